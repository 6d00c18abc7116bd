//! Keeps the record of since when the relay has followed each outbox without a break, on which pruning relies.
//!
//! Everything that can make the relay skip rows must end these periods. A changed publication, slot name, sink type,
//! filter or ID column does so by changing the period's `setup`. Commands that move the checkpoint call [`end_all`].
//!
//! The ranges refine a period for each table and partition, and keep what it has proven after it has ended.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;
use walpost_core::internal::lasting::{self, Lifetime, log_finding};
use walpost_core::internal::{Finding, Hint, codes};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect;
use walpost_postgres::admin::inspect::{InsertPath, Publication};
use walpost_postgres::admin::preflight::Coverage;
use walpost_postgres::client::identifier::SlotName;
use walpost_postgres::client::sql;
use walpost_postgres::internal::horizon;
use walpost_postgres::internal::outbox_records::OutboxRecords;
use walpost_postgres::internal::retention::{Attachments, Gap, Ranges, Subject, Update, has_moved_during, leaves};
use walpost_postgres::retention::coverage::{Period, Periods};

use crate::backends::factory;
use crate::config::Settings;
use crate::operations::rows::{gaps, tables};

/// How long one update may spend on listing unproven rows, because it can delay the start of the stream.
const LISTING_LIMIT: Duration = Duration::from_secs(5);

/// The reason for updating the periods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occasion<'a> {
    /// Setup has left the checkpoint at this position.
    SetUp { position: Lsn, is_first_checkpoint: bool },
    /// The relay starts to stream at this position.
    Start { position: Lsn, has_checkpoint: bool },
    /// A publication has changed while the relay streams.
    Change,
    /// The relay has settled the events of all transactions before this one. The dormant leaves have no new rows.
    Settled { horizon: i64, dormant: &'a BTreeSet<u32> },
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
    let tables: BTreeSet<&str> = tables.map(|table| table.table.as_str()).collect();
    inspect::publications_of(sql, names, &Vec::from_iter(tables)).await
}

/// Describes everything that must stay the same during an outbox's period.
fn setup_of(settings: &Settings, publications: &[Publication], outbox: &Outbox) -> String {
    let entries = Coverage::of(publications, &factory::subject_of(settings, [outbox])).fingerprint(&outbox.table);
    // Dead letters name their rows by the ID column.
    let id = outbox.router.source(&outbox.router.options().table_field_event_id);
    let filter = tables::configured_filter(outbox).map(|filter| format!(" {filter}")).unwrap_or_default();
    format!("{} {} {id} {entries}{filter}", settings.slot(), settings.sink_type())
}

/// Returns whether nothing that could make the relay skip rows has changed since the outbox's period began.
pub(crate) async fn is_unchanged(
    sql: &sql::Session,
    settings: &Settings,
    publications: &[Publication],
    outbox: &Outbox,
    period: &Period,
) -> Result<bool, PostgresError> {
    Ok(period.setup == setup_of(settings, publications, outbox) && !has_moved_during(sql, period).await?)
}

/// Returns the slot with which a period was begun.
pub(crate) fn slot_of(period: &Period) -> Option<SlotName> {
    SlotName::new(period.setup.split(' ').next()?).ok()
}

/// Returns the sink type of a period, if it was begun with the configured slot.
pub(crate) fn sink_of<'a>(period: &'a Period, settings: &Settings) -> Option<&'a str> {
    period.setup.split(' ').nth(1).filter(|_| slot_of(period).as_ref() == Some(settings.slot()))
}

/// Describes an outbox for its ranges. Returns `None` unless it is published.
pub(crate) async fn subject(
    sql: &sql::Session,
    settings: &Settings,
    publications: &[Publication],
    outbox: &Outbox,
    period: Period,
) -> Result<Option<Subject>, PostgresError> {
    let relations = Coverage::of(publications, &factory::subject_of(settings, [outbox])).relations();
    let Some((id, _)) = relations.into_iter().find(|(_, table)| *table == outbox.table) else { return Ok(None) };
    let id_column = tables::id_path(outbox);
    let id_source = outbox.router.source(&outbox.router.options().table_field_event_id);
    let filter = tables::row_filter(outbox, publications).unwrap_or_default();
    let scope = format!("{} {id_source} {filter}", settings.sink_type());
    Ok(Some(Subject { outbox: id, leaves: leaves(sql, &outbox.table).await?, period, scope, id_column }))
}

/// Returns the attached partitions that a stream includes if it starts at the slot's position or later.
pub(crate) async fn attachments_at_slot(sql: &sql::Session, settings: &Settings) -> Result<Attachments, PostgresError> {
    let mut attachments = Attachments::of_any_stream(sql).await?;
    if !attachments.is_complete()
        && let Some(backlog) = horizon::backlog(sql, settings.slot()).await?
    {
        attachments.add_before(backlog.oldest_xid);
    }
    Ok(attachments)
}

/// Like [`update_for_stream`], for a command that does not stream.
pub(crate) async fn update(
    sql: &sql::Session,
    settings: &Settings,
    occasion: Occasion<'_>,
) -> Result<(), PostgresError> {
    let attachments = match occasion {
        Occasion::SetUp { .. } => attachments_at_slot(sql, settings).await?,
        // A relay may be streaming, and its start is unknown.
        _ => Attachments::of_any_stream(sql).await?,
    };
    update_for_stream(sql, settings, occasion, &attachments).await
}

/// Continues each period that is still valid, and begins the others. Does nothing if the role cannot write the table.
pub(crate) async fn update_for_stream(
    sql: &sql::Session,
    settings: &Settings,
    occasion: Occasion<'_>,
    attachments: &Attachments,
) -> Result<(), PostgresError> {
    let Some(periods) = Periods::open(sql, settings.name()).await? else { return Ok(()) };
    // With the slot store, a slot that was advanced or recreated goes unnoticed.
    let outboxes = settings.outboxes().iter().filter(|_| settings.checkpoint().is_beside_the_slot());
    let outboxes: Vec<&Outbox> = outboxes.collect();
    let stored = periods.load().await?;
    for period in stored.iter().filter(|period| outboxes.iter().all(|outbox| outbox.table != period.table)) {
        if !(continues(None, occasion) && is_covered_by_deferral(sql, settings, period).await?) {
            periods.end(&period.table).await?;
        }
    }
    let publications = publications(sql, settings).await?;
    let mut begun = Vec::new();
    for outbox in &outboxes {
        let table = &outbox.table;
        let period = stored.iter().find(|period| period.table == *table);
        let awaits_start = match period.filter(|period| period.awaits_start.is_some()) {
            Some(period) if !is_covered_by_deferral(sql, settings, period).await? => period.awaits_start,
            _ => None,
        };
        let valid = match period.filter(|_| continues(awaits_start, occasion)) {
            Some(period) if is_unchanged(sql, settings, &publications, outbox, period).await? => Some(period),
            _ => None,
        };
        match (valid, occasion) {
            (Some(Period { awaits_start: Some(_), .. }), Occasion::Start { .. }) => periods.confirm(table).await?,
            (Some(_), _) => {}
            // A command has ended the period, because it is about to skip rows.
            (None, Occasion::Settled { .. }) if period.is_none() => {}
            (None, _) => {
                periods.begin(table, &setup_of(settings, &publications, outbox), occasion.awaited_start()).await?;
                begun.push(table);
            }
        }
    }
    update_ranges(sql, settings, &publications, periods.load().await?, occasion, &begun, attachments).await
}

/// Returns whether an instance whose file lacks the outbox leaves its period intact.
async fn is_covered_by_deferral(
    sql: &sql::Session,
    settings: &Settings,
    period: &Period,
) -> Result<bool, PostgresError> {
    if !settings.dead_letter().defers || !settings.checkpoint().is_beside_the_slot() {
        return Ok(false);
    }
    let records = OutboxRecords { session: sql, slot: settings.slot() };
    Ok(records.load().await?.iter().any(|record| record.covers(period)))
}

/// Extends or begins the ranges of these periods. `begun` has the outboxes whose period is new.
async fn update_ranges(
    sql: &sql::Session,
    settings: &Settings,
    publications: &[Publication],
    periods: Vec<Period>,
    occasion: Occasion<'_>,
    begun: &[&TableName],
    attachments: &Attachments,
) -> Result<(), PostgresError> {
    let Some(ranges) = Ranges::open(sql, settings.name()).await? else { return Ok(()) };
    let deadline = Instant::now() + LISTING_LIMIT;
    let mut followed = Vec::new();
    for period in periods {
        let Some(outbox) = settings.outboxes().iter().find(|outbox| outbox.table == period.table) else { continue };
        let horizon = occasion.horizon().filter(|_| period.awaits_start.is_none());
        let Some(subject) = subject(sql, settings, publications, outbox, period).await? else { continue };
        let update = Update {
            attachments,
            horizon,
            dormant: occasion.dormant(),
            is_new_period: begun.contains(&&outbox.table),
            deadline,
        };
        if ranges.may_have_been_unlogged(&subject).await? {
            gaps::record(sql, settings, outbox, None).await?;
        }
        for gap in ranges.update(&subject, update).await? {
            report_gap(&outbox.table, &gap);
        }
        followed.push(subject);
    }
    let detached = ranges.forget_former_leaves(&followed).await?;
    // A running relay reports a detach when it happens.
    if matches!(occasion, Occasion::Start { .. }) {
        for partition in detached {
            tracing::warn!(
                code = "outbox_partition_detached",
                partition,
                "a partition was detached while the relay was stopped; rows that are inserted into it are not published"
            );
        }
    }
    Ok(())
}

/// Returns the outboxes with a table or partition that may have been unlogged since their ranges were last updated.
pub(crate) async fn formerly_unlogged<'a>(
    sql: &sql::Session,
    settings: &'a Settings,
    publications: &[Publication],
) -> Result<Vec<(&'a Outbox, Subject)>, PostgresError> {
    let mut found = Vec::new();
    let Some(ranges) = Ranges::open(sql, settings.name()).await? else { return Ok(found) };
    for period in periods(sql, settings).await? {
        if let Some(outbox) = settings.outboxes().iter().find(|outbox| outbox.table == period.table)
            && let Some(subject) = subject(sql, settings, publications, outbox, period).await?
            && is_unchanged(sql, settings, publications, outbox, &subject.period).await?
            && ranges.may_have_been_unlogged(&subject).await?
        {
            found.push((outbox, subject));
        }
    }
    Ok(found)
}

/// Begins new ranges for the rewritten leaves of an outbox, from a command that does not stream.
pub(crate) async fn begin_new_ranges(
    sql: &sql::Session,
    settings: &Settings,
    subject: &Subject,
) -> Result<(), PostgresError> {
    let Some(ranges) = Ranges::open(sql, settings.name()).await? else { return Ok(()) };
    let attachments = &Attachments::of_any_stream(sql).await?;
    let deadline = Instant::now() + LISTING_LIMIT;
    let update = Update { attachments, horizon: None, dormant: None, is_new_period: false, deadline };
    ranges.update(subject, update).await?;
    Ok(())
}

fn report_gap(table: &TableName, gap: &Gap) {
    let message = if gap.has_new_scope {
        "the earlier rows are unproven, because the sink type, a filter, the ID column or the server has changed"
    } else {
        "some rows may have missed the stream, because the partition was attached or rewritten, the publication or the \
         configuration changed, or the slot was repaired"
    };
    let hint =
        Hint::new("pruning keeps them. With Kafka, NATS or Redis, find out with: ").walpost("reconcile --since TIME");
    let finding = Finding::warning(codes::ROWS_UNPROVEN, format!("outbox {table}"), message, hint);
    let partition = (gap.leaf != *table).then(|| gap.leaf.to_string());
    log_finding!(&finding, %table, partition, rows = gap.rows);
    if gap.has_new_scope {
        lasting::show_setting(finding, Lifetime::HOUR);
    } else {
        lasting::show(finding, Lifetime::HOUR);
    }
}

/// Records that a backfill which started at this time has published all rows of an outbox.
pub(crate) async fn backfilled(
    sql: &sql::Session,
    settings: &Settings,
    table: &TableName,
    started_at: Timestamp,
) -> Result<(), PostgresError> {
    let Some(periods) = Periods::open(sql, settings.name()).await? else { return Ok(()) };
    periods.backfilled(table, started_at).await?;
    let period = periods.load().await?.into_iter().find(|period| period.table == *table);
    let outbox = settings.outboxes().iter().find(|outbox| outbox.table == *table);
    if let Some(ranges) = Ranges::open(sql, settings.name()).await?
        && let Some((period, outbox)) = period.zip(outbox)
        && let Some(subject) = subject(sql, settings, &publications(sql, settings).await?, outbox, period).await?
    {
        ranges.backfilled(&subject, started_at).await?;
    }
    Ok(())
}

impl<'a> Occasion<'a> {
    fn awaited_start(self) -> Option<Lsn> {
        if let Self::SetUp { position, .. } = self { Some(position) } else { None }
    }

    fn horizon(self) -> Option<i64> {
        if let Self::Settled { horizon, .. } = self { Some(horizon) } else { None }
    }

    fn dormant(self) -> Option<&'a BTreeSet<u32>> {
        if let Self::Settled { dormant, .. } = self { Some(dormant) } else { None }
    }
}

/// Returns whether a period with an unchanged setup is still valid. One that setup began requires the checkpoint not to
/// move before the relay confirms it, because a relay that ran in between did not know the outbox or the period.
fn continues(awaits_start: Option<Lsn>, occasion: Occasion<'_>) -> bool {
    let is_at = |position| awaits_start.is_none_or(|awaited| awaited == position);
    match occasion {
        Occasion::SetUp { position, is_first_checkpoint } => !is_first_checkpoint && is_at(position),
        Occasion::Start { position, has_checkpoint } => has_checkpoint && is_at(position),
        Occasion::Change | Occasion::Settled { .. } => true,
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

/// Returns the relay's periods. There are none if the role cannot use the table.
pub(crate) async fn periods(sql: &sql::Session, settings: &Settings) -> Result<Vec<Period>, PostgresError> {
    match Periods::open(sql, settings.name()).await? {
        Some(periods) => periods.load().await,
        None => Ok(Vec::new()),
    }
}
