//! Stores the audit trail in `walpost.history`.

pub mod deletes;
pub mod facts;

use std::collections::BTreeMap;

use serde::Serialize;
use tokio_postgres::Row;
use walpost_core::time::Timestamp;

use self::facts::{Facts, MEMBER, progress_with};
use super::earlier;
use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::server_time::ServerTime;
use crate::client::sql::{BACKGROUND_WRITE, Session, field};

const FORMAT_VERSION: i32 = 1;

const SELECT: &str = "SELECT *, progress ->> 'facts_1' AS facts FROM walpost.history";

/// Ends the subject of an operation that was asked to stop. The progress of a fill has no room for that, because
/// an instance of 0.8.0 recognizes an unfinished fill only by an equal progress.
const STOPPED: &str = ", stopped by a signal";

/// An operation that is about to start.
#[derive(Debug, Clone, Copy)]
pub struct Start<'a> {
    /// The relay's name.
    pub relay: &'a str,
    /// The kind of operation.
    pub operation: &'a str,
    /// What it selects.
    pub subject: &'a str,
    /// The operator's note.
    pub note: Option<&'a str>,
    /// The user and the host.
    pub operator: &'a str,
    /// For a prune, a time after that of every row that it removes.
    pub pruned_before: Option<Timestamp>,
    /// What code needs to know about it.
    pub facts: Option<&'a Facts>,
}

/// A recorded operation. Its JSON is the output of `walpost history --json`, so the names are stable.
#[derive(Debug, Clone, Serialize)]
#[allow(missing_docs, reason = "the migration documents the columns")]
pub struct Entry {
    pub id: i64,
    pub relay: String,
    pub operation: String,
    pub subject: String,
    pub note: Option<String>,
    pub operator: String,
    pub role: String,
    pub started_at: String,
    pub finished_at: Option<String>,
    pub events: Option<i64>,
    /// Whether it was asked to stop.
    #[serde(skip)]
    pub was_stopped: bool,
    #[serde(skip)]
    pub facts: Option<Facts>,
}

/// Records the start of an operation, and returns its ID.
pub async fn begin(session: &Session, start: Start<'_>) -> Result<i64, Error> {
    let texts = [start.relay, start.operation, start.subject, start.operator].map(quote_literal).join(", ");
    let note = optional(start.note);
    let pruned_before = optional_time(start.pruned_before);
    let progress = progress_with(start.facts);
    let statements = format!(
        "{BACKGROUND_WRITE};
         INSERT INTO walpost.history (format_version, relay, operation, subject, operator, note, pruned_before, progress)
         VALUES ({FORMAT_VERSION}, {texts}, {note}, {pruned_before}, {progress}) RETURNING id"
    );
    session.text_row(&statements).await?.number(0)
}

/// Stores how far an operation has come. `progress` is JSON. An entry with facts keeps those instead.
pub async fn update(
    session: &Session,
    id: i64,
    events: u64,
    progress: Option<&str>,
    is_finished: bool,
) -> Result<(), Error> {
    let progress = optional(progress);
    let statements = format!(
        "{BACKGROUND_WRITE};
         UPDATE walpost.history
         SET events = {events}, progress = CASE WHEN progress ? '{MEMBER}' THEN progress ELSE {progress} END,
             finished_at = CASE WHEN {is_finished} THEN now() END
         WHERE id = {id} AND finished_at IS NULL"
    );
    session.execute_batch(&statements).await
}

/// Ends an operation whose events a [`DeleteRecorder`](deletes::DeleteRecorder) has recorded.
pub async fn end(session: &Session, id: i64, is_finished: bool) -> Result<(), Error> {
    let statements = format!(
        "{BACKGROUND_WRITE};
         UPDATE walpost.history SET events = coalesce(events, 0), finished_at = CASE WHEN {is_finished} THEN now() END
         WHERE id = {id}"
    );
    session.execute_batch(&statements).await
}

/// Adds a round of a recurring operation to its entry of this UTC day.
pub async fn add_to_today(session: &Session, start: Start<'_>, events: u64) -> Result<(), Error> {
    let query = "SELECT max(id) FROM walpost.history
                 WHERE (relay, operation, subject) = ($1, $2, $3) AND started_at >= date_trunc('day', now(), 'UTC')";
    let id = match session.query_value(query, &[&start.relay, &start.operation, &start.subject]).await? {
        Some(id) => id,
        None => begin(session, start).await?,
    };
    let statements = format!(
        "{BACKGROUND_WRITE};
         UPDATE walpost.history SET events = coalesce(events, 0) + {events}, finished_at = now() WHERE id = {id}"
    );
    session.execute_batch(&statements).await
}

/// Returns the newest operations that were active since a time, the newest first.
pub async fn list(session: &Session, since: Option<Timestamp>, limit: i64) -> Result<Vec<Entry>, Error> {
    let since = optional_time(since);
    let query = format!(
        "{SELECT} WHERE (coalesce(finished_at, started_at) >= {since}) IS NOT FALSE
         ORDER BY id DESC LIMIT $1"
    );
    session.query(&query, &[&limit]).await?.iter().map(entry).collect()
}

/// Returns a relay's newest operations of these kinds that were active since a time, unless they are known to have had
/// no events.
pub async fn with_events(
    session: &Session,
    relay: &str,
    operations: &[&str],
    since: Option<Timestamp>,
    limit: usize,
) -> Result<Vec<Entry>, Error> {
    let since = optional_time(since);
    let query = format!(
        "{SELECT}
         WHERE relay = $1 AND operation = ANY ($2) AND (events > 0 OR finished_at IS NULL)
           AND (coalesce(finished_at, started_at) >= {since}) IS NOT FALSE
         ORDER BY id DESC LIMIT {limit}"
    );
    session.query(&query, &[&relay, &operations]).await?.iter().map(entry).collect()
}

/// Returns the number of finished operations. Unlike their highest ID, it also grows when an earlier one finishes last.
pub async fn count_finished(session: &Session) -> Result<i64, Error> {
    session.query_value("SELECT count(*) FROM walpost.history WHERE finished_at IS NOT NULL", &[]).await
}

/// Returns the progress of a relay's unfinished operation.
pub async fn progress(session: &Session, relay: &str, id: i64) -> Result<Option<String>, Error> {
    let query = "SELECT max(progress::text) FROM walpost.history WHERE (id, relay, format_version) = ($1, $2, $3)";
    session.query_value(query, &[&id, &relay, &FORMAT_VERSION]).await
}

/// Records that an unfinished operation was asked to stop.
pub async fn mark_stopped(session: &Session, id: i64) -> Result<(), Error> {
    let update = format!("UPDATE walpost.history SET subject = subject || '{STOPPED}' WHERE id = {id}");
    session.execute_batch(&format!("{BACKGROUND_WRITE}; {update}")).await
}

/// Looks for a relay's unfinished operations of one kind that have this progress. If there are any, returns how many of
/// them were not asked to stop.
pub async fn failures(session: &Session, relay: &str, operation: &str, progress: &str) -> Result<Option<i64>, Error> {
    let query =
        format!("{SELECT} WHERE (relay, operation, progress) = ($1, $2, $3::text::jsonb) AND finished_at IS NULL");
    let mut failures = None;
    for row in session.query(&query, &[&relay, &operation, &progress]).await? {
        *failures.get_or_insert(0) += i64::from(!entry(&row)?.was_stopped);
    }
    Ok(failures)
}

/// Returns the newest entry of a relay's operation.
pub async fn latest(session: &Session, relay: &str, operation: &str) -> Result<Option<Entry>, Error> {
    let query = format!("{SELECT} WHERE (relay, operation) = ($1, $2) ORDER BY started_at DESC, id DESC LIMIT 1");
    session.query(&query, &[&relay, &operation]).await?.first().map(entry).transpose()
}

/// Returns the entries of a rare operation, of all relays, the newest first.
pub async fn all_of(session: &Session, operation: &str) -> Result<Vec<Entry>, Error> {
    let query = format!("{SELECT} WHERE operation = $1 ORDER BY started_at DESC, id DESC");
    session.query(&query, &[&operation]).await?.iter().map(entry).collect()
}

/// Returns, by the name of each pruned table, the time before which a prune may have removed its rows.
pub async fn prunes(session: &Session) -> Result<BTreeMap<String, Timestamp>, Error> {
    let query = format!(
        "SELECT operation, subject, NULL::text AS note, facts, max(pruned_before) AS pruned_before
         FROM ({SELECT}) AS entries
         WHERE pruned_before IS NOT NULL AND events IS DISTINCT FROM 0
         GROUP BY operation, subject, facts ORDER BY max(pruned_before)"
    );
    let mut prunes = BTreeMap::new();
    for row in session.query(&query, &[]).await? {
        if let Some(Facts::Prune { table }) = facts(&row)? {
            prunes.insert(table, field::<ServerTime>(&row, "pruned_before")?.0);
        }
    }
    Ok(prunes)
}

fn facts(row: &Row) -> Result<Option<Facts>, Error> {
    let stored: Option<&str> = field(row, "facts")?;
    match stored.map(serde_json::from_str) {
        Some(Ok(facts)) => Ok(Some(facts)),
        _ => Ok(earlier::facts_of(field(row, "operation")?, field(row, "subject")?, field(row, "note")?)),
    }
}

fn entry(row: &Row) -> Result<Entry, Error> {
    let text = |time: ServerTime| time.0.to_rfc3339();
    Ok(Entry {
        id: field(row, "id")?,
        relay: field(row, "relay")?,
        operation: field(row, "operation")?,
        subject: field(row, "subject")?,
        note: field(row, "note")?,
        operator: field(row, "operator")?,
        role: field(row, "role")?,
        started_at: text(field(row, "started_at")?),
        finished_at: field::<Option<ServerTime>>(row, "finished_at")?.map(text),
        events: field(row, "events")?,
        was_stopped: field::<&str>(row, "subject")?.ends_with(STOPPED),
        facts: facts(row)?,
    })
}

fn optional(text: Option<&str>) -> String {
    text.map_or("NULL".to_owned(), quote_literal)
}

fn optional_time(time: Option<Timestamp>) -> String {
    format!("{}::timestamptz", optional(time.map(Timestamp::to_rfc3339).as_deref()))
}
