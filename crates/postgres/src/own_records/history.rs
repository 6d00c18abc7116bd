//! Stores the audit trail in `walpost.history`.

pub mod deletes;

use serde::Serialize;
use tokio_postgres::Row;
use walpost_core::time::Timestamp;

use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::server_time::ServerTime;
use crate::client::sql::{BACKGROUND_WRITE, Session, field};

const FORMAT_VERSION: i32 = 1;

/// Ends the subject of an operation that was asked to stop. Its progress must stay as it is for earlier releases.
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
}

/// Records the start of an operation, and returns its ID.
pub async fn begin(session: &Session, start: Start<'_>) -> Result<i64, Error> {
    let texts = [start.relay, start.operation, start.subject, start.operator].map(quote_literal).join(", ");
    let note = optional(start.note);
    let pruned_before = optional_time(start.pruned_before);
    let statements = format!(
        "{BACKGROUND_WRITE};
         INSERT INTO walpost.history (format_version, relay, operation, subject, operator, note, pruned_before)
         VALUES ({FORMAT_VERSION}, {texts}, {note}, {pruned_before}) RETURNING id"
    );
    session.text_row(&statements).await?.number(0)
}

/// Stores how far an operation has come. `progress` is JSON.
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
         SET events = {events}, progress = {progress}, finished_at = CASE WHEN {is_finished} THEN now() END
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
        "SELECT * FROM walpost.history WHERE (coalesce(finished_at, started_at) >= {since}) IS NOT FALSE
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
        "SELECT * FROM walpost.history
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
    let query = "SELECT * FROM walpost.history
                 WHERE (relay, operation, progress) = ($1, $2, $3::text::jsonb) AND finished_at IS NULL";
    let mut failures = None;
    for row in session.query(query, &[&relay, &operation, &progress]).await? {
        *failures.get_or_insert(0) += i64::from(!entry(&row)?.was_stopped);
    }
    Ok(failures)
}

/// Returns the newest entry of a relay's operation whose subject starts with this text.
pub async fn latest(session: &Session, relay: &str, operation: &str, subject: &str) -> Result<Option<Entry>, Error> {
    let query = "SELECT * FROM walpost.history WHERE (relay, operation) = ($1, $2) AND starts_with(subject, $3)
                 ORDER BY started_at DESC, id DESC LIMIT 1";
    session.query(query, &[&relay, &operation, &subject]).await?.first().map(entry).transpose()
}

/// Returns the time before which a prune may have removed rows of a table. A prune's subject starts with that name.
pub async fn pruned_before(session: &Session, table: &str) -> Result<Option<Timestamp>, Error> {
    let query = "SELECT max(pruned_before) FROM walpost.history
                 WHERE starts_with(subject, $1 || ', ') AND events IS DISTINCT FROM 0";
    let time: Option<ServerTime> = session.query_value(query, &[&table]).await?;
    Ok(time.map(|time| time.0))
}

/// Like [`pruned_before`], for several tables. It leaves out those without a prune.
pub async fn pruned_tables(session: &Session, tables: &[String]) -> Result<Vec<(String, Timestamp)>, Error> {
    // The equality lets the server use a hash join. It is not enough, because a name can contain the separator.
    let query = "SELECT name, max(pruned_before) AS pruned_before FROM unnest($1::text[]) AS name
                 JOIN walpost.history ON split_part(subject, ', ', 1) = split_part(name, ', ', 1)
                 WHERE starts_with(subject, name || ', ') AND events IS DISTINCT FROM 0 AND pruned_before IS NOT NULL
                 GROUP BY name ORDER BY name";
    let mut pruned = Vec::new();
    for row in session.query(query, &[&tables]).await? {
        pruned.push((field(&row, "name")?, field::<ServerTime>(&row, "pruned_before")?.0));
    }
    Ok(pruned)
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
    })
}

fn optional(text: Option<&str>) -> String {
    text.map_or("NULL".to_owned(), quote_literal)
}

fn optional_time(time: Option<Timestamp>) -> String {
    format!("{}::timestamptz", optional(time.map(Timestamp::to_rfc3339).as_deref()))
}
