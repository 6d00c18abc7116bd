//! Checks the backfills that the file or `init --older-rows send` asks for, and finds the next one to run.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use walpost_core::codes;
use walpost_core::connect::postgres_text::Kind;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::router::outbox::Outbox;
use walpost_core::severity::Severity;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_postgres::backfill::{FORMAT_VERSION, Stored};
use walpost_postgres::client::error::Class;
use walpost_postgres::client::identifier::quote_literal;
use walpost_postgres::client::long_reads::{mark, unmark};
use walpost_postgres::client::sql;
use walpost_postgres::objects::RelayTable;
use walpost_postgres::own_records::destination::{note, store_note};
use walpost_postgres::own_records::publisher::slot_source;
use walpost_postgres::snapshot::{Cursor, Selection};
use walpost_postgres::{Error as PostgresError, backfill, snapshot};

use crate::config::Settings;
use crate::config::settings::Backfill;
use crate::exit::CommandError;
use crate::operations::history;
use crate::operations::long_reads;
use crate::operations::rows::coverage;
use crate::operations::rows::tables::Readable;

/// The note with the [`Requests`]. The name is part of a stored format.
const REQUESTS: &str = "backfills_1";

/// The column that orders each backfill that an operator has asked for without the file, by the table's name.
pub(crate) type Requests = BTreeMap<String, String>;

pub(crate) async fn requests(sql: &sql::Session, settings: &Settings) -> Result<Requests, PostgresError> {
    Ok(note(sql, &slot_source(settings.slot()), REQUESTS).await?.unwrap_or_default())
}

/// Returns `false` if the role cannot store them.
pub(crate) async fn store_requests(
    sql: &sql::Session,
    settings: &Settings,
    requests: &Requests,
) -> Result<bool, PostgresError> {
    store_note(sql, &slot_source(settings.slot()), REQUESTS, Some(requests)).await
}

/// Forgets the request for a finished backfill, which a renamed relay would otherwise repeat.
pub(crate) async fn forget_request(
    sql: &sql::Session,
    settings: &Settings,
    table: &TableName,
) -> Result<(), PostgresError> {
    let mut requests = requests(sql, settings).await?;
    if requests.remove(&table.to_string()).is_some() {
        store_requests(sql, settings, &requests).await?;
    }
    Ok(())
}

/// Cancels a requested backfill, and returns whether there was one. It fails once the backfill has begun.
pub(crate) async fn cancel_request(
    sql: &sql::Session,
    settings: &Settings,
    table: &TableName,
) -> Result<bool, CommandError> {
    if !requests(sql, settings).await?.contains_key(&table.to_string()) {
        return Ok(false);
    }
    if RelayTable::Backfill.is_usable(sql).await? && backfill::load(sql, settings.name(), table).await?.is_some() {
        let what = format!("the relay has already begun to send the older rows of {table}");
        let hint = "let it finish, because a key would otherwise get only some of its older events";
        return Err(CommandError::refusal(Problem::new(codes::ROWS_BEFORE_SLOT, what).hint(hint)));
    }
    forget_request(sql, settings, table).await?;
    Ok(true)
}

/// Returns the configured backfills and the requested ones.
async fn wanted(sql: &sql::Session, settings: &Settings) -> Result<Vec<Backfill>, PostgresError> {
    let requests = if settings.is_polling() { Requests::new() } else { requests(sql, settings).await? };
    Ok(with_requests(settings, &requests))
}

fn with_requests(settings: &Settings, requests: &Requests) -> Vec<Backfill> {
    let mut wanted: Vec<Backfill> = settings.backfills().into_iter().cloned().collect();
    for outbox in settings.outboxes().iter().filter(|outbox| !is_configured(settings, &outbox.table)) {
        if let Some(column) = requests.get(&outbox.table.to_string()) {
            wanted
                .push(Backfill { table: outbox.table.clone(), selection: Selection::new(vec![column.clone()], None) });
        }
    }
    wanted
}

/// The next step for a table whose existing rows would not be published.
pub(crate) fn suggestion() -> Hint {
    Hint::new("to publish them, add [outbox.backfill] with order_by = \"COLUMN\" below that [[outbox]], and run: ")
        .walpost("init")
}

/// A backfill that has not finished.
#[derive(Debug)]
pub(crate) struct Pending {
    pub(crate) backfill: Backfill,
    pub(crate) readable: Readable,
    pub(crate) outbox: Outbox,
    /// `None` if it has not started.
    pub(crate) stored: Option<Stored>,
}

/// Returns whether [`pending`] may find a backfill, without reading any outbox.
pub(crate) async fn may_be_pending(sql: &sql::Session, settings: &Settings) -> Result<bool, PostgresError> {
    let wanted = wanted(sql, settings).await?;
    if wanted.is_empty() {
        return Ok(false);
    }
    if !RelayTable::Backfill.is_usable(sql).await? {
        return Ok(true);
    }
    for backfill in &wanted {
        let stored = backfill::load(sql, settings.name(), &backfill.table).await?;
        if stored.is_none_or(|stored| !stored.is_finished) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns whether a backfill of this table is wanted, and is known not to have finished.
pub(crate) async fn is_unfinished(
    sql: &sql::Session,
    settings: &Settings,
    table: &TableName,
) -> Result<bool, PostgresError> {
    let is_wanted = wanted(sql, settings).await?.iter().any(|backfill| backfill.table == *table);
    if !is_wanted || !RelayTable::Backfill.is_usable(sql).await? {
        return Ok(false);
    }
    Ok(backfill::load(sql, settings.name(), table).await?.is_none_or(|stored| !stored.is_finished))
}

/// Returns each backfill that has not finished, or the problem that prevents it. A missing progress table is such a
/// problem unless the caller `will_create` it.
pub(crate) async fn pending(
    sql: &sql::Session,
    settings: &Settings,
    will_create: bool,
) -> Result<Vec<Result<Pending, Finding>>, PostgresError> {
    pending_among(sql, settings, &wanted(sql, settings).await?, will_create).await
}

/// Returns the problems that would prevent these backfills, before a set-up has stored the requests.
pub(crate) async fn obstacles(
    sql: &sql::Session,
    settings: &Settings,
    requests: &Requests,
) -> Result<Vec<Finding>, PostgresError> {
    let pending = pending_among(sql, settings, &with_requests(settings, requests), true).await?;
    Ok(pending.into_iter().filter_map(Result::err).collect())
}

async fn pending_among(
    sql: &sql::Session,
    settings: &Settings,
    wanted: &[Backfill],
    will_create: bool,
) -> Result<Vec<Result<Pending, Finding>>, PostgresError> {
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    let has_table = RelayTable::Backfill.is_usable(sql).await?;
    if !has_table && !will_create {
        let message = "the table does not exist, or the role cannot read and write it";
        let remedy = crate::operations::setting_up::support::remedy(sql).await?;
        return Ok(vec![Err(Finding::error(codes::BACKFILL_TABLE_MISSING, "walpost.backfill", message, remedy))]);
    }
    let mut found = Vec::new();
    for (backfill, outbox) in wanted.iter().filter_map(|backfill| {
        Some((backfill, settings.outboxes().iter().find(|outbox| outbox.table == backfill.table)?))
    }) {
        let stored = if has_table { backfill::load(sql, settings.name(), &backfill.table).await? } else { None };
        if stored.as_ref().is_some_and(|stored| stored.is_finished) {
            continue;
        }
        found.push(match Readable::open(sql, outbox, &coverage::publications(sql, settings).await?).await? {
            Ok(mut readable) => {
                // The other columns may differ between the table and the stream.
                let id_column = crate::operations::rows::tables::id_path(outbox);
                let id = readable.table.columns.iter().position(|column| id_column.as_column() == Some(&column.name));
                readable.key = id.filter(|_| !readable.has_identity).map_or(readable.key, |id| vec![id]);
                let pending = Pending { backfill: backfill.clone(), readable, outbox: outbox.clone(), stored };
                let subject = Subject::outbox(&backfill.table);
                mark(sql).await?;
                let problem = long_reads::yielding(settings.connection(), pending.problem(sql, settings)).await?;
                unmark(sql).await?;
                problem.map_or(Ok(pending), |problem| Err(Finding::of(Severity::Error, subject, problem)))
            }
            Err(finding) => Err(finding),
        });
    }
    Ok(found)
}

impl Pending {
    /// Returns why the backfill cannot run, if it cannot.
    async fn problem(&self, sql: &sql::Session, settings: &Settings) -> Result<Option<Problem>, PostgresError> {
        let (selection, Readable { table, shape, .. }) = (&self.backfill.selection, &self.readable);
        let invalid = |what: String, remedy: &str| Ok(Some(Problem::new(codes::BACKFILL_INVALID, what).hint(remedy)));
        if let Some(stored) = &self.stored {
            if stored.format_version > FORMAT_VERSION {
                return invalid("a newer walpost started the backfill".to_owned(), "finish it with that version");
            }
            if stored.order_by != selection.order_by {
                let restart = restart_statement(settings, &table.name);
                let remedy = Hint::new("restore order_by, or start again, with duplicates, by running: ").sql(restart);
                let what = format!("the backfill started with order_by = {:?}", stored.order_by);
                return Ok(Some(Problem::new(codes::BACKFILL_INVALID, what).hint(remedy)));
            }
        }
        for name in &selection.order_by {
            // Resuming compares the values' texts, which can differ between equal values of other types.
            let is_exact = |kind: Kind| {
                kind.is_integer() || matches!(kind, Kind::Timestamp | Kind::Timestamptz | Kind::Uuid | Kind::Text)
            };
            if !shape.kind_of(name).is_some_and(is_exact) {
                let what = format!("the table has no integer, timestamp, uuid or text column \"{name}\"");
                return invalid(what, "correct order_by under [outbox.backfill]");
            }
            if snapshot::is_nondeterministic(sql, table, name).await? {
                let what = format!("the order_by column \"{name}\" has a nondeterministic collation");
                return invalid(what, "choose another column");
            }
        }
        if let (false, [id]) = (self.readable.has_identity, self.readable.key_names().as_slice())
            && snapshot::has_duplicates(sql, table, id).await?
        {
            let what = format!("the table publishes no primary key, and its column \"{id}\" is not unique");
            return invalid(what, "add a primary key before the slot is created, or make the event IDs unique");
        }
        match snapshot::validate(sql, table, selection).await {
            Err(error @ PostgresError::Server { .. })
                if !matches!(error.class(), Class::Transient | Class::ShuttingDown) =>
            {
                let rejected = Problem::new(codes::BACKFILL_INVALID, "the server rejects the condition").because(error);
                return Ok(Some(
                    rejected.hint("correct `where` under [outbox.backfill], and qualify names with their schema"),
                ));
            }
            result => result?,
        }
        // The NULLs of later rows do not matter, because the stream brings those rows.
        let is_nullable = |name: &&String| shape.description.column(name).is_some_and(|column| !column.not_null);
        for name in selection.order_by.iter().filter(is_nullable).filter(|_| self.stored.is_none()) {
            if snapshot::has_nulls(sql, table, selection, name).await? {
                let what = format!("some rows have NULL in the order_by column \"{name}\", so they have no order");
                return invalid(what, "fill in the column, choose another, or exclude those rows with `where`");
            }
        }
        Ok(None)
    }
}

/// Warns about each finished backfill whose `where` has changed since, because that publishes no further row.
pub(crate) async fn changed_conditions(sql: &sql::Session, settings: &Settings) -> Result<Vec<Finding>, PostgresError> {
    let mut findings = Vec::new();
    if settings.backfills().is_empty() || !RelayTable::Backfill.is_usable(sql).await? {
        return Ok(findings);
    }
    for configured in settings.backfills() {
        let table = &configured.table;
        if !backfill::load(sql, settings.name(), table)
            .await?
            .is_some_and(|stored| stored.is_finished && stored.is_partial)
        {
            continue;
        }
        if configured.selection.condition.is_none() || history::backfill_differs(sql, settings, configured).await? {
            let message = "the backfill finished with another `where`, so the rows that it excluded are not published";
            let restart = restart_statement(settings, table);
            let remedy =
                Hint::new("remove [outbox.backfill], or start again, with duplicates, by running: ").sql(restart);
            findings.push(Finding::warning(codes::BACKFILL_WHERE_CHANGED, Subject::outbox(table), message, remedy));
        }
    }
    Ok(findings)
}

/// Returns whether a backfill has started and not finished.
pub(crate) async fn is_under_way(sql: &sql::Session, settings: &Settings) -> Result<bool, PostgresError> {
    for Backfill { table, .. } in &wanted(sql, settings).await? {
        if backfill::load(sql, settings.name(), table).await?.is_some_and(|stored| !stored.is_finished) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the number of rows that the backfills have published, or `None` if all have finished.
pub(crate) async fn progress(sql: &sql::Session, settings: &Settings) -> Result<Option<u64>, PostgresError> {
    if !may_be_pending(sql, settings).await? {
        return Ok(None);
    }
    let mut rows = 0;
    if RelayTable::Backfill.is_usable(sql).await? {
        for Backfill { table, .. } in &wanted(sql, settings).await? {
            rows += backfill::load(sql, settings.name(), table).await?.map_or(0, |stored| stored.rows);
        }
    }
    Ok(Some(rows))
}

/// Returns the statement that makes a backfill start again.
pub(crate) fn restart_statement(settings: &Settings, table: &TableName) -> String {
    let [relay, schema, table] = [settings.name(), table.schema.as_str(), table.table.as_str()].map(quote_literal);
    format!("DELETE FROM walpost.backfill WHERE (relay, outbox_schema, outbox_table) = ({relay}, {schema}, {table})")
}

/// Gives a renamed table the progress of its backfill, which would otherwise start again. Only the stored entries have
/// the table's OID under its former name, so call it before a plan replaces them.
pub(crate) async fn follow_renames(sql: &sql::Session, settings: &Settings) -> Result<(), PostgresError> {
    if settings.backfills().is_empty() || !RelayTable::Backfill.is_usable(sql).await? {
        return Ok(());
    }
    for Backfill { table, .. } in settings.backfills() {
        if backfill::load(sql, settings.name(), table).await?.is_none() {
            backfill::inherit(sql, settings.name(), settings.slot(), table).await?;
        }
    }
    Ok(())
}

pub(crate) fn is_configured(settings: &Settings, table: &TableName) -> bool {
    settings.backfills().iter().any(|backfill| backfill.table == *table)
}

/// The progress that an exactly-once relay commits to its checkpoint topic, as JSON.
#[derive(Debug, Serialize, Deserialize)]
struct Record {
    format_version: i32,
    /// Identifies the row in `walpost.backfill`.
    started_at_postgres_micros: i64,
    position: u64,
    last_key: Vec<String>,
    rows: u64,
}

/// Encodes the cursor of the backfill that started at this time.
pub(crate) fn encode(started_at: Timestamp, cursor: Cursor) -> Vec<u8> {
    let (position, rows, started_at_postgres_micros) =
        (cursor.position.get(), cursor.rows, started_at.postgres_micros());
    let record = Record {
        format_version: FORMAT_VERSION,
        started_at_postgres_micros,
        position,
        last_key: cursor.last_key,
        rows,
    };
    serde_json::to_vec(&record).unwrap_or_default()
}

/// Decodes a cursor. Returns `Ok(None)` if it belongs to another backfill.
#[cfg_attr(not(feature = "kafka"), allow(dead_code, reason = "only a checkpoint topic holds such records"))]
pub(crate) fn decode(started_at: Timestamp, bytes: &[u8]) -> Result<Option<Cursor>, String> {
    let record: Record = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    if record.format_version > FORMAT_VERSION {
        return Err(format!("it has format version {}", record.format_version));
    }
    let is_ours = record.started_at_postgres_micros == started_at.postgres_micros();
    Ok(is_ours.then(|| Cursor::new(Lsn::new(record.position), record.last_key, record.rows)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_fixture_of_format_1() {
        let fixture = include_str!("../../../../tests/fixtures/formats/backfill-1.json").trim_end();
        let started_at = Timestamp::from_postgres_micros(851_594_400_000_000);
        let last_key = vec!["2026-12-26 10:00:00+00".to_owned(), "a\"b".to_owned()];
        let cursor = Cursor::new(Lsn::new(851_594_400_000_007), last_key, 3500);
        assert_eq!(decode(started_at, fixture.as_bytes()), Ok(Some(cursor.clone())));
        assert_eq!(encode(started_at, cursor), fixture.as_bytes());
        assert_eq!(decode(Timestamp::default(), fixture.as_bytes()), Ok(None));
        assert!(
            decode(started_at, fixture.replace("\"format_version\":1", "\"format_version\":2").as_bytes()).is_err()
        );
    }
}
