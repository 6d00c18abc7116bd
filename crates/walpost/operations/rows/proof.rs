//! Proves by their transaction IDs which rows the relay has settled in WAL mode.
//!
//! [`walpost_postgres::retention`] describes the proof.

use walpost_core::codes;
use walpost_core::continuity::{OutboxFacts, Records, Setup};
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::quoting::shell_word;
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::checks;
use walpost_postgres::admin::inspect::{self, OutboxSubject, Publication};
use walpost_postgres::client::sql;
use walpost_postgres::continuity::{stored_periods, stored_ranges, table_facts};
use walpost_postgres::retention::proof::Proof;

use super::changes::Changes;
use super::tables::{self, Readable};
use crate::config::Settings;
use crate::exit::CommandError;
use crate::operations::error::SetupError;
use crate::operations::rows::coverage;

pub(crate) fn set_up_hint(settings: &Settings) -> Hint {
    let role = shell_word(settings.connection().user());
    Hint::as_owner(format!("init --with-prune --grant-to {role}")).text(", and restart the relay")
}

/// The relay's periods and ranges, and the publications that they must match.
pub(crate) struct Prover<'a> {
    sql: &'a sql::Session,
    settings: &'a Settings,
    records: Records,
    pub(crate) publications: Vec<Publication>,
}

impl<'a> Prover<'a> {
    pub(crate) async fn load(sql: &'a sql::Session, settings: &'a Settings) -> Result<Self, PostgresError> {
        let (periods, ranges) =
            tokio::try_join!(stored_periods(sql, settings.name()), stored_ranges(sql, settings.name()))?;
        let records = Records { periods, ranges, ..Records::default() };
        Ok(Self { sql, settings, records, publications: coverage::publications(sql, settings).await? })
    }

    /// Returns whether the relay has begun a period for this table, even one that is no longer valid.
    pub(crate) fn has_period(&self, table: &TableName) -> bool {
        self.records.period(table).is_some_and(|period| period.awaits_start.is_none())
    }

    /// Returns the proof for a configured outbox, or the reason why no row is proven.
    pub(crate) async fn proof(&self, outbox: &Outbox, readable: &Readable) -> Result<Proof, SetupError> {
        let Self { sql, settings, .. } = *self;
        let facts = followed(sql, settings, &self.publications, &self.records, outbox).await?;
        let id_path = tables::id_path(outbox);
        let mut proof =
            Proof::of(sql, &self.records, &facts, &readable.table, &id_path, readable.zone.as_deref()).await?;
        if tables::row_filter(outbox, &self.publications).is_some() {
            proof.suspects = Some(Changes::read(sql, settings, &outbox.table).await?.suspects());
        }
        Ok(proof)
    }
}

pub(crate) fn unproven(table: &TableName, cause: &str, remedy: impl Into<Hint>) -> SetupError {
    let what = format!("cannot prove that the rows of {table} were published");
    CommandError::refusal(Problem::new(codes::PRUNE_UNPROVEN, what).cause(cause).hint(remedy)).into()
}

/// Describes the outbox, if the relay follows it and its period is valid.
async fn followed(
    sql: &sql::Session,
    settings: &Settings,
    publications: &[Publication],
    records: &Records,
    outbox: &Outbox,
) -> Result<OutboxFacts, SetupError> {
    let start = Hint::new("start the relay with this configuration");
    let table = &outbox.table;
    let paths = inspect::insert_paths(sql, &[OutboxSubject { table: table.clone(), columns: Vec::new() }]).await?;
    let bypasses = checks::bypasses(&paths, publications);
    if let Some(bypass) = bypasses.iter().find(|bypass| bypass.is_error()) {
        return Err(CommandError::refusal(bypass).into());
    }
    let facts = facts_of(sql, settings, std::slice::from_ref(outbox), publications).await?.pop();
    let facts = facts.unwrap_or_else(|| OutboxFacts::missing(table.clone()));
    let (cause, remedy) = match records.period(table) {
        None if !settings.checkpoint().is_beside_the_slot() => (
            "checkpoint.store = \"slot\" cannot reveal a recreated or advanced slot",
            Hint::new("choose another store"),
        ),
        None => (
            "walpost.coverage has no record of the table, or the role cannot read and write it",
            Hint::new("if an error or a repair has stopped the relay, start it. Otherwise, ")
                .append(set_up_hint(settings)),
        ),
        Some(_) if facts.entries.is_empty() => ("no publication has the table", Hint::run("check")),
        Some(period) if !facts.is_unchanged_in(period) => {
            ("the publication, schema, slot, sink type, filter or ID column is not what the relay last used", start)
        }
        Some(period) if period.awaits_start.is_some() => ("the relay has not read the table yet", start),
        Some(_) => return Ok(facts),
    };
    Err(unproven(table, cause, remedy))
}

/// Returns the facts about each of these configured tables, apart from its bypasses.
pub(crate) async fn facts_of(
    sql: &sql::Session,
    settings: &Settings,
    outboxes: &[Outbox],
    publications: &[Publication],
) -> Result<Vec<OutboxFacts>, PostgresError> {
    let names: Vec<&TableName> = outboxes.iter().map(|outbox| &outbox.table).collect();
    let mut all = table_facts(sql, &names, publications).await?;
    let sink = settings.sink_type();
    for (facts, outbox) in all.iter_mut().zip(outboxes) {
        // Dead letters name their rows by the ID column.
        let id = outbox.router.source(&outbox.router.mapping().id_column);
        let relay = format!("{} {sink} {id}", settings.slot());
        facts.setup = Setup { relay, filter: tables::configured_filter(outbox) };
        facts.scope = format!("{sink} {id} {}", tables::row_filter(outbox, publications).unwrap_or_default());
    }
    Ok(all)
}
