//! Keeps the record of since when the relay has followed each outbox without a break, on which pruning relies.
//!
//! Everything that can make the relay skip rows must end these periods. A changed publication, slot name, sink type or
//! ID column does so by changing the period's `setup`. Commands that move the checkpoint call [`end_all`].

use walpost_core::protocol::lsn::Lsn;
use walpost_core::table::TableName;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect;
use walpost_postgres::admin::inspect::{InsertPath, Publication};
use walpost_postgres::admin::preflight::Coverage;
use walpost_postgres::client::sql;
use walpost_postgres::retention::coverage::{Period, Periods};

use crate::backends::factory;
use crate::config::Settings;

/// The reason for updating the periods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// Setup has left the checkpoint at this position.
    SetUp { position: Lsn, is_first_checkpoint: bool },
    /// The relay starts to stream at this position.
    Start { position: Lsn, has_checkpoint: bool },
    /// A publication has changed while the relay streams.
    Change,
}

/// Reads the configured publications, as far as they concern the outboxes.
pub(crate) async fn publications(sql: &sql::Session, settings: &Settings) -> Result<Vec<Publication>, PostgresError> {
    let paths = inspect::insert_paths(sql, &factory::subject(settings).outboxes).await?;
    publications_on(sql, settings.source().publications(), &paths).await
}

/// Reads these publications, as far as they concern the outboxes with these insert paths.
pub(crate) async fn publications_on(
    sql: &sql::Session,
    names: &[String],
    paths: &[InsertPath],
) -> Result<Vec<Publication>, PostgresError> {
    // An outbox that is a partition may be published under the name of an ancestor.
    let tables = paths.iter().flat_map(|path| path.ancestors().iter().chain([&path.outbox]));
    inspect::publications_of(sql, names, &tables.map(|table| table.table.as_str()).collect::<Vec<_>>()).await
}

/// Describes everything that must stay the same during an outbox's period.
pub(crate) fn setup_of(settings: &Settings, publications: &[Publication], table: &TableName) -> String {
    let entries = Coverage::of(publications, &factory::subject(settings)).fingerprint(table);
    // Dead letters name their rows by the ID column.
    let outbox = settings.outboxes().iter().find(|outbox| outbox.table == *table);
    let id = outbox.map_or("", |outbox| &outbox.router.options().table_field_event_id);
    format!("{} {} {id} {entries}", settings.source().slot(), settings.sink().word())
}

/// Continues each period that is still valid, and begins the others. Does nothing if the role cannot write the table.
pub(crate) async fn update(sql: &sql::Session, settings: &Settings, occasion: Occasion) -> Result<(), PostgresError> {
    let Some(periods) = Periods::open(sql, settings.name()).await? else { return Ok(()) };
    // With the slot store, a slot that was advanced or recreated goes unnoticed.
    let outboxes = settings.outboxes().iter().filter(|_| settings.checkpoint().is_beside_the_slot());
    let tables: Vec<&TableName> = outboxes.map(|outbox| &outbox.table).collect();
    let stored = periods.load().await?;
    for period in stored.iter().filter(|period| !tables.contains(&&period.table)) {
        periods.end(&period.table).await?;
    }
    let publications = publications(sql, settings).await?;
    for table in tables {
        let setup = setup_of(settings, &publications, table);
        let period = stored.iter().find(|period| period.table == *table && period.setup == setup);
        match (period.filter(|period| continues(period.awaits_start, occasion)), occasion) {
            (Some(Period { awaits_start: Some(_), .. }), Occasion::Start { .. }) => periods.confirm(table).await?,
            (Some(_), _) => {}
            (None, Occasion::SetUp { position, .. }) => periods.begin(table, &setup, Some(position)).await?,
            (None, _) => periods.begin(table, &setup, None).await?,
        }
    }
    Ok(())
}

/// Returns whether a period with an unchanged setup is still valid. One that setup began requires the checkpoint not to
/// move before the relay confirms it, because a relay that ran in between did not know the outbox or the period.
fn continues(awaits_start: Option<Lsn>, occasion: Occasion) -> bool {
    let is_at = |position| awaits_start.is_none_or(|awaited| awaited == position);
    match occasion {
        Occasion::SetUp { position, is_first_checkpoint } => !is_first_checkpoint && is_at(position),
        Occasion::Start { position, has_checkpoint } => has_checkpoint && is_at(position),
        Occasion::Change => true,
    }
}

/// Ends all periods. Call it before an action that may skip rows.
pub(crate) async fn end_all(sql: &sql::Session, settings: &Settings) -> Result<(), PostgresError> {
    let Some(periods) = Periods::open(sql, settings.name()).await? else { return Ok(()) };
    for period in periods.load().await? {
        periods.end(&period.table).await?;
    }
    Ok(())
}

/// Like [`end_all`], for a caller without a session.
pub(crate) async fn connect_and_end_all(settings: &Settings) -> Result<(), PostgresError> {
    let connection = settings.source().connection();
    end_all(&sql::Session::connect(connection, connection.connect_timeout()).await?, settings).await
}
