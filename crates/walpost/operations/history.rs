//! Records operations in the audit trail.
//!
//! An entry is written before its operation acts, so a killed command leaves one too. A failure to write it is a
//! warning, because a setup without the table, or with its DLQ in Kafka and its database down, must keep working.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting::{Lifetime, raise};
use walpost_core::severity::Severity;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_postgres::client::sql;
use walpost_postgres::objects::RelayTable;
use walpost_postgres::own_records::history::deletes::{Account, DeleteRecorder};
use walpost_postgres::own_records::history::facts::Facts;
use walpost_postgres::own_records::history::{self, Start};
use walpost_postgres::{ConnectionSettings, Error as PostgresError};

use crate::config::settings::Backfill;
use crate::config::{Environment, Process, Settings};
use crate::operations::reconfiguring::profile;
use crate::operations::setting_up::support;
use crate::output;

const STATEMENT_TIMEOUT: Duration = Duration::from_secs(5);

const BACKFILL: &str = "backfill";

/// Stands for a key, which is never recorded because it may be erased later.
pub(crate) const HIDDEN_KEY: &str = "[key]";

/// Who records an operation.
#[derive(Debug)]
pub(crate) struct Audit<'a> {
    settings: &'a Settings,
    operator: String,
    note: Option<String>,
}

/// The entry of a running operation.
#[derive(Debug)]
pub(crate) struct Entry {
    connection: ConnectionSettings,
    /// `None` if it could not be written.
    pub(crate) id: Option<i64>,
    /// The progress that stays in the entry when the operation ends.
    progress: Option<String>,
}

impl<'a> Audit<'a> {
    /// Removes `keys` from the note.
    pub(crate) fn new(settings: &'a Settings, note: Option<&str>, keys: &[String]) -> Self {
        let note = note.map(|note| keys.iter().fold(note.to_owned(), |note, key| without_key(&note, key)));
        Self { settings, operator: operator_name(&Process), note }
    }

    pub(crate) async fn begin(&self, operation: &str, subject: &str) -> Entry {
        self.write(self.start(operation, subject)).await
    }

    /// Records a backfill that has finished.
    pub(crate) async fn add_backfill(&self, backfill: &Backfill, rows: u64) {
        let condition = condition_hash(backfill);
        let subject = match &condition {
            Some(hash) => format!("{}, the rows of condition {hash}", backfill.table),
            None => format!("{}, all rows", backfill.table),
        };
        let facts = Facts::Backfill { table: backfill.table.to_string(), condition };
        self.add_to_today(Start { facts: Some(&facts), ..self.start(BACKFILL, &subject) }, rows).await;
    }

    /// Records work of the running relay, which has already warned about a missing table.
    pub(crate) async fn add_to_today(&self, start: Start<'_>, events: u64) {
        let add = async {
            let sql = connect(self.settings.connection()).await?;
            if !RelayTable::History.is_usable(&sql).await? {
                return Ok(());
            }
            history::add_to_today(&sql, start, events).await
        };
        if let Err(error) = add.await {
            let warning = not_recorded().because(error);
            raise!(Finding::of(Severity::Warning, "walpost.history", warning), Lifetime::HOUR);
        }
    }

    pub(crate) fn start<'s>(&'s self, operation: &'s str, subject: &'s str) -> Start<'s> {
        let relay = self.settings.name();
        Start {
            relay,
            operation,
            subject,
            note: self.note.as_deref(),
            operator: &self.operator,
            pruned_before: None,
            facts: None,
        }
    }

    pub(crate) async fn write(&self, start: Start<'_>) -> Entry {
        let write = async {
            let sql = connect(self.settings.connection()).await?;
            if RelayTable::History.is_usable(&sql).await? {
                return history::begin(&sql, start).await.map(Ok);
            }
            Ok(Err(not_recorded().cause("the table is missing or not writable").hint(support::remedy(&sql).await?)))
        };
        let written = write.await.unwrap_or_else(|error| Err(not_recorded().because(error)));
        Entry::of(self.settings, written.inspect_err(output::warning).ok())
    }
}

impl Entry {
    pub(crate) fn of(settings: &Settings, id: Option<i64>) -> Self {
        Self { connection: settings.connection().clone(), id, progress: None }
    }

    /// Stores the point from which the operation starts.
    pub(crate) async fn record_start(&mut self, progress: String) -> Result<(), PostgresError> {
        let Some(id) = self.id else { return Ok(()) };
        history::update(&connect(&self.connection).await?, id, 0, Some(self.progress.insert(progress)), false).await
    }

    /// Records that the operation has succeeded for this many events.
    pub(crate) async fn finish(&self, events: u64) {
        self.end(events, true).await;
    }

    /// Records the number of events of an operation that may have failed.
    pub(crate) async fn end(&self, events: u64, is_finished: bool) {
        let Some(id) = self.id else { return };
        let progress = self.progress.as_deref();
        let update =
            async { history::update(&connect(&self.connection).await?, id, events, progress, is_finished).await };
        warn_if_unrecorded(id, update.await);
    }

    /// Returns what adds the deletes in the table with this OID to the entry, in their own transactions.
    pub(crate) async fn recorder(&self, sql: &sql::Session, table: u32) -> Result<DeleteRecorder, PostgresError> {
        let Some(id) = self.id else { return Ok(DeleteRecorder::default()) };
        DeleteRecorder::new(sql, Account::Entry(id), table).await
    }

    /// Like [`end`](Self::end), for an operation whose [recorder](Self::recorder) has added the events.
    pub(crate) async fn end_recorded(&self, is_finished: bool) {
        let Some(id) = self.id else { return };
        let update = async { history::end(&connect(&self.connection).await?, id, is_finished).await };
        warn_if_unrecorded(id, update.await);
    }
}

fn warn_if_unrecorded(id: i64, result: Result<(), PostgresError>) {
    if let Err(error) = result {
        let what = format!("entry {id} of walpost.history lacks the result of this operation");
        output::warning(&Problem::new(codes::HISTORY_NOT_RECORDED, what).because(error));
    }
}

/// Opens a session for the audit trail. The operation's own may be inside a transaction, or may have failed.
pub(crate) async fn connect(connection: &ConnectionSettings) -> Result<sql::Session, PostgresError> {
    sql::Session::connect(connection, STATEMENT_TIMEOUT).await
}

/// Returns the time before which a recorded prune may have removed rows of a table.
pub(crate) async fn pruned_before(sql: &sql::Session, table: &TableName) -> Result<Option<Timestamp>, PostgresError> {
    if !RelayTable::History.is_usable(sql).await? {
        return Ok(None);
    }
    Ok(history::prunes(sql).await?.remove(&table.to_string()))
}

/// Like [`pruned_before`], for all outboxes. It leaves out those without a prune.
pub(crate) async fn pruned_outboxes(
    sql: &sql::Session,
    settings: &Settings,
) -> Result<Vec<(String, Timestamp)>, PostgresError> {
    if !RelayTable::History.is_usable(sql).await? {
        return Ok(Vec::new());
    }
    let tables: BTreeSet<String> = settings.outboxes().iter().map(|outbox| outbox.table.to_string()).collect();
    Ok(history::prunes(sql).await?.into_iter().filter(|(table, _)| tables.contains(table)).collect())
}

/// Returns whether the last recorded backfill of a table had another `where`.
pub(crate) async fn backfill_differs(
    sql: &sql::Session,
    settings: &Settings,
    backfill: &Backfill,
) -> Result<bool, PostgresError> {
    if !RelayTable::History.is_usable(sql).await? {
        return Ok(false);
    }
    for entry in history::all_of(sql, BACKFILL).await? {
        if let Some(Facts::Backfill { table, condition }) = entry.facts
            && entry.relay == settings.name()
            && table == backfill.table.to_string()
        {
            return Ok(condition != condition_hash(backfill));
        }
    }
    Ok(false)
}

/// The condition is hashed, because it may name a key.
fn condition_hash(backfill: &Backfill) -> Option<String> {
    backfill.selection.condition.as_ref().map(|condition| profile::digest(condition.trim()))
}

fn not_recorded() -> Problem {
    Problem::new(codes::HISTORY_NOT_RECORDED, "cannot record this operation in walpost.history")
}

/// Replaces a key wherever it is not part of a longer word.
fn without_key(note: &str, key: &str) -> String {
    let mut result = String::new();
    let mut copied = 0;
    for (start, _) in note.match_indices(key).filter(|_| !key.is_empty()) {
        let end = start + key.len();
        if !note[..start].ends_with(char::is_alphanumeric) && !note[end..].starts_with(char::is_alphanumeric) {
            result.push_str(&note[copied..start]);
            result.push_str(HIDDEN_KEY);
            copied = end;
        }
    }
    result + &note[copied..]
}

/// Returns `user@host`, which is recorded with a mark in addition to the database role.
pub(crate) fn operator_name(environment: &dyn Environment) -> String {
    let user = environment
        .variable("USER")
        .or_else(|| environment.variable("LOGNAME"))
        .unwrap_or_else(|| "unknown".to_owned());
    let host =
        environment.read(Path::new("/proc/sys/kernel/hostname")).ok().or_else(|| environment.variable("HOSTNAME"));
    match host.as_deref().map(str::trim) {
        Some(host) if !host.is_empty() => format!("{user}@{host}"),
        _ => user,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::fake::Fake;

    #[test]
    fn operator_name_has_user_and_host_when_known() {
        let host = ("/proc/sys/kernel/hostname", "db-1\n");
        let fake = |user: Option<&str>| match user {
            Some(user) => Fake::default().with_variable("USER", user),
            None => Fake::default(),
        };
        assert_eq!(operator_name(&fake(Some("alice")).with_file(host.0, host.1)), "alice@db-1");
        assert_eq!(operator_name(&fake(None).with_file(host.0, host.1)), "unknown@db-1");
        assert_eq!(operator_name(&fake(Some("alice")).with_variable("HOSTNAME", "box")), "alice@box");
        assert_eq!(operator_name(&fake(Some("alice"))), "alice");
    }

    #[test]
    fn note_loses_the_key_only_as_a_whole_word() {
        assert_eq!(without_key("42 asked in ticket 1420 (user 42)", "42"), "[key] asked in ticket 1420 (user [key])");
        assert_eq!(without_key("é", ""), "é");
    }
}
