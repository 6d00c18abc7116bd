//! Implements the relay's access to the DLQ table, on a separate session that never blocks the stream.
//!
//! The session has a statement timeout and commits synchronously, regardless of the role's default. If the connection
//! is lost, a statement times out or a call is canceled, the next call reconnects.
//!
//! Dead letters come in bursts, so the planner's statistics often say that no row is open when thousands are. The
//! statements leave the planner no quadratic plan:
//!
//! - A statement names its rows with `id = ANY (…)` instead of leaving that to a join with the table.
//! - An update tests the state with `NOT IN`, which matches no partial index, so the primary key finds the rows.
//! - A lookup of one queue uses a range and orders by `queue, id`. With `=` the planner may walk the primary key.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tokio_postgres::Row;
use tokio_postgres::types::{PgLsn, ToSql};
use walpost_core::diagnostics::failure::chain;
use walpost_core::dlq::admin::FOLLOWS;
use walpost_core::dlq::{Conclusion, DeadLetter, DeadLetterId, Inventory, Marked, Request};
use walpost_core::port::DeadLetters;

use super::parked::{self, KeyEntries};
use super::row::{Batch, COLUMNS, field};
use super::text::{self, Charset};
use super::{Error, LARGE_ROW, row};
use crate::admin::failover;
use crate::client::connection::ConnectionSettings;
use crate::client::error::Error as SqlError;
use crate::client::server_time::ServerTime;
use crate::client::sql::Session;

/// The statement timeout. It is generous, because an entry is as large as its row.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(60);

/// How long to wait for standbys before reporting that they lag.
const STANDBY_LIMIT: Duration = Duration::from_secs(5);

/// The size limit for one result of [`DeadLetters::marked`]. The first entry is returned even if it is larger.
const MAX_MARKED_BYTES: i64 = 16 << 20;

/// The interval between purges. If a purge deletes a full batch, the next one is not delayed.
const PURGE_INTERVAL: Duration = Duration::from_secs(60);
const PURGE_BATCH: i64 = 500;

const SERVER_ENCODING: &str = "SELECT current_setting('server_encoding') AS server_encoding";

/// How many parked entries are marked for automatic replay at once, across all queues. More are marked when these have
/// been sent, so concluding the first entry of a long queue is as fast as for a short one.
const RELEASE_BATCH: i64 = 1000;

// The system identifier is unsigned, but PostgreSQL returns it as signed. Ids follow the order of the parameters,
// because INSERT … SELECT evaluates defaults after ORDER BY. An existing entry keeps its id, state and cause: after a
// crash the row is delivered again, and its key is then parked by its own entry.
//
// A parked entry is marked for replay at once if its queue is empty or the queue's last entry is marked for replay,
// unless an earlier entry of this batch is a new failure with the same key. Comparing `(queue, id)` lets the index find
// the last entry, whereas the primary key would scan all later entries.
const INSERT_ENTRIES: &str = "
WITH given AS (
    SELECT letter.*, sha256(queue_text) AS queue,
        (SELECT system_identifier::numeric + CASE WHEN system_identifier < 0 THEN 18446744073709551616 ELSE 0 END FROM pg_control_system()) AS cluster
    FROM unnest($3::bigint[], $4::pg_lsn[], $5::bigint[], $6::timestamptz[], $7::text[], $8::text[], $9::text[], $10::text[], $11::text[], $12::bytea[],
        $13::text[], $14::text[], $15::text[], $16::integer[], $17::bytea[], $18::text[], $19::bigint[], $20::bytea[], $21::integer[], $22::bytea[],
        $23::bytea[], $24::bytea[]) WITH ORDINALITY AS letter (timeline, commit_lsn, ordinal, commit_time, outbox_schema, outbox_table, event_id, route,
        key, queue_text, cause, reason, topic, partition, record_key, headers, timestamp_ms, payload, payload_column, relation_message, insert_message,
        row_sha256, place)
), tail AS (
    SELECT one.queue, coalesce(last.state = 'replay', true) AS goes FROM (SELECT DISTINCT queue FROM given WHERE cause = 'parked') AS one
    LEFT JOIN LATERAL (
        SELECT queue, state FROM walpost.dead_letter WHERE relay = $1 AND state IN ('waiting', 'replay', 'drop')
        AND (queue, id) <= (one.queue, 9223372036854775807) ORDER BY queue DESC, id DESC LIMIT 1
    ) AS last ON last.queue = one.queue
), judged AS (
    SELECT given.*, cause = 'parked' AND tail.goes AND NOT coalesce(bool_or(cause <> 'parked' AND NOT EXISTS (
            SELECT FROM walpost.dead_letter AS known WHERE known.relay = $1 AND known.system_identifier = given.cluster
            AND known.timeline = given.timeline AND known.commit_lsn = given.commit_lsn AND known.ordinal = given.ordinal
        )) OVER (PARTITION BY given.queue ORDER BY place ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING), false) AS follows
    FROM given LEFT JOIN tail USING (queue)
)
INSERT INTO walpost.dead_letter AS stored (relay, system_identifier, timeline, commit_lsn, ordinal, commit_time, outbox_schema, outbox_table,
    event_id, route, key, queue, state, marked_by, cause, reason, topic, partition, record_key, headers, timestamp_ms, payload, payload_column,
    relation_message, insert_message, row_sha256)
SELECT $1, cluster, timeline, commit_lsn, ordinal, commit_time, outbox_schema, outbox_table, event_id, route, key, queue,
    CASE WHEN follows THEN 'replay' ELSE 'waiting' END, CASE WHEN follows THEN $2::text END, cause, reason, topic, partition, record_key, headers::json,
    timestamp_ms, payload, payload_column, relation_message, insert_message, row_sha256
FROM judged ORDER BY place
ON CONFLICT (relay, system_identifier, timeline, commit_lsn, ordinal) DO UPDATE
SET attempts = stored.attempts + 1, last_at = now() WHERE stored.state IN ('waiting', 'replay', 'drop')
RETURNING id, timeline, commit_lsn, ordinal, attempts = 1 AS is_new";

// The earliest commit time and the earliest LSN of a key are computed separately, because LSNs of different clusters
// are not comparable. A negative ordinal is treated as 0, which at worst parks too many rows.
const PARKED_KEYS: &str = "
SELECT queue, outbox_schema, outbox_table, route, key, min(id) AS id, min(id) FILTER (WHERE state <> 'drop') AS kept, count(*) AS letters,
       min(commit_time) AS commit_time, (array_agg(commit_lsn ORDER BY commit_lsn, ordinal))[1] AS commit_lsn,
       greatest(0, (array_agg(ordinal ORDER BY commit_lsn, ordinal))[1]) AS ordinal, bool_and(timeline = 0) AS is_filled
FROM walpost.dead_letter
WHERE relay = $1 AND state IN ('waiting', 'replay', 'drop') AND (queue IS NOT NULL OR key IS NOT NULL)
GROUP BY queue, outbox_schema, outbox_table, route, key ORDER BY min(id)";

const TOTALS: &str = "
SELECT count(*) AS letters, count(*) FILTER (WHERE cause <> 'parked') AS roots,
       coalesce(sum(octet_length(insert_message)::bigint) FILTER (WHERE cause = 'parked'), 0)::bigint AS parked_bytes
FROM walpost.dead_letter WHERE relay = $1 AND state IN ('waiting', 'replay', 'drop')";

/// Builds the query for the marked entries that are ready to be processed.
///
/// The query skips through the index from the head of one queue to the head of the next, so a long queue costs no more
/// than a short one. If nothing is marked, it stops after the first probe. From each queue whose head is marked, it
/// takes the entries up to the first unmarked one. The queues share the limit equally.
macro_rules! marked {
    ($blocking_states:literal) => {
        concat!(
            "WITH RECURSIVE head AS (
                (SELECT queue, id, state FROM walpost.dead_letter WHERE relay = $1 AND state IN (",
            $blocking_states,
            ") AND queue IS NOT NULL
                 AND EXISTS (SELECT FROM walpost.dead_letter WHERE relay = $1 AND state IN ('replay', 'drop'))
                 ORDER BY queue, id LIMIT 1)
                UNION ALL
                SELECT next.queue, next.id, next.state FROM head CROSS JOIN LATERAL (
                    SELECT queue, id, state FROM walpost.dead_letter WHERE relay = $1 AND state IN (",
            $blocking_states,
            ") AND queue > head.queue ORDER BY queue, id LIMIT 1) AS next
            ), ready AS (
                SELECT queue, id FROM head WHERE state IN ('replay', 'drop') ORDER BY id LIMIT $2::bigint
            ), chosen AS (
                SELECT run.id FROM ready CROSS JOIN LATERAL (
                    SELECT id, bool_and(state <> 'waiting') OVER (ORDER BY id) AS goes FROM (
                        SELECT id, state FROM walpost.dead_letter AS letter WHERE relay = $1 AND state IN (",
            $blocking_states,
            ") AND letter.queue BETWEEN ready.queue AND ready.queue ORDER BY queue, id
                        LIMIT greatest(1, $2::bigint / (SELECT count(*) FROM ready))) AS first) AS run WHERE goes
                UNION ALL
                (SELECT id FROM walpost.dead_letter WHERE relay = $1 AND state IN ('replay', 'drop') AND queue IS NULL ORDER BY id LIMIT $2::bigint)
                ORDER BY id LIMIT $2::bigint
            ), weighed AS (
                SELECT id, sum(octet_length(insert_message)::bigint + coalesce(octet_length(payload), 0))
                           OVER (ORDER BY id ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS before
                FROM walpost.dead_letter WHERE id = ANY (ARRAY(SELECT id FROM chosen))
            )
            SELECT letter.state, letter.accepts_changed, letter.marked_at, {columns} FROM walpost.dead_letter AS letter
            WHERE id = ANY (ARRAY(SELECT id FROM weighed WHERE before IS NULL OR before < $3::bigint)) ORDER BY id"
        )
    };
}

const MARKED: &str = marked!("'waiting', 'replay', 'drop'");
const MARKED_OVERTAKING: &str = marked!("'replay', 'drop'");

// A parked entry whose replay fails becomes a failed entry. Repeating the call after a lost response changes nothing. A
// failed replay clears only the mark that the relay acted on, so a newer request from an operator stays pending.
const CONCLUDE: &str = "
UPDATE walpost.dead_letter AS letter SET last_at = now(),
    state = CASE WHEN ended.state <> 'waiting' OR letter.state = 'replay' AND (ended.is_any_mark OR letter.marked_at IS NOT DISTINCT FROM ended.marked_at)
            THEN ended.state ELSE letter.state END,
    attempts = attempts + CASE WHEN ended.state = 'dropped' THEN 0 ELSE 1 END,
    ended_at = CASE WHEN ended.state <> 'waiting' THEN now() END,
    reason = coalesce(ended.reason, letter.reason),
    marked_by = CASE WHEN ended.state <> 'waiting' OR letter.marked_at IS NOT NULL THEN marked_by END,
    cause = CASE WHEN ended.state = 'waiting' AND cause = 'parked' THEN 'row' ELSE cause END
FROM unnest($2::bigint[], $3::text[], $4::text[], $5::bool[], $6::timestamptz[]) AS ended (id, state, reason, is_any_mark, marked_at)
WHERE letter.relay = $1 AND letter.id = ended.id AND letter.id = ANY ($2) AND letter.state NOT IN ('sent', 'dropped')
AND (ended.state <> 'waiting' OR letter.state <> 'waiting')";

/// Builds the statement that marks parked entries for replay once nothing blocks them.
///
/// In each queue it stops at the first entry that is waiting after its own failure, is marked for drop, or was unmarked
/// by an operator. An entry that an operator has marked or unmarked has a `marked_at`.
macro_rules! release {
    ($queues:literal) => {
        concat!(
            "WITH RECURSIVE ",
            $queues,
            ", run AS (
                SELECT front.id FROM one CROSS JOIN LATERAL (
                    SELECT id, state, bool_and(state = 'replay' OR state = 'waiting' AND cause = 'parked' AND marked_at IS NULL) OVER (ORDER BY id) AS goes
                    FROM (
                        SELECT queue, id, state, cause, marked_at FROM walpost.dead_letter WHERE relay = $1 AND state IN ('waiting', 'replay', 'drop')
                        AND (queue, id) >= (one.queue, 0) ORDER BY queue, id LIMIT greatest(1, $3::bigint / (SELECT count(*) FROM one))
                    ) AS first WHERE queue = one.queue
                ) AS front WHERE goes AND state = 'waiting'
            )
            UPDATE walpost.dead_letter AS letter SET state = 'replay', marked_by = $2::text
            WHERE letter.id = ANY (ARRAY(SELECT id FROM run)) AND letter.state NOT IN ('replay', 'drop', 'sent', 'dropped')
            AND letter.cause = 'parked' AND letter.marked_at IS NULL"
        )
    };
}

/// Releases the entries that are parked behind the entries just sent or dropped.
const RELEASE_AFTER_CONCLUDED: &str = release!(
    "one AS (SELECT DISTINCT queue FROM walpost.dead_letter WHERE relay = $1 AND id = ANY ($4::bigint[]) AND queue IS NOT NULL)"
);

/// Releases parked entries in all queues. This covers a blocking entry that was deleted manually, or was concluded by a
/// relay version without automatic replay.
const RELEASE_ALL: &str = release!(
    "head AS (
        (SELECT queue, id, state, cause, marked_at FROM walpost.dead_letter WHERE relay = $1 AND state IN ('waiting', 'replay', 'drop')
         AND queue IS NOT NULL ORDER BY queue, id LIMIT 1)
        UNION ALL
        SELECT next.* FROM head CROSS JOIN LATERAL (
            SELECT queue, id, state, cause, marked_at FROM walpost.dead_letter WHERE relay = $1 AND state IN ('waiting', 'replay', 'drop')
            AND queue > head.queue ORDER BY queue, id LIMIT 1) AS next
    ), one AS (SELECT queue FROM head WHERE state = 'waiting' AND cause = 'parked' AND marked_at IS NULL)"
);

const PURGE: &str = "
DELETE FROM walpost.dead_letter WHERE id = ANY (ARRAY(
    SELECT id FROM walpost.dead_letter WHERE relay = $1 AND state IN ('sent', 'dropped') AND ended_at < now() - make_interval(secs => $2::float8)
    ORDER BY ended_at LIMIT $3::bigint))
RETURNING id";

/// The DLQ of one relay, stored in `walpost.dead_letter`.
#[derive(Debug)]
pub struct DlqTable {
    connection: ConnectionSettings,
    relay: String,
    keep_ended: Duration,
    is_for_standbys: bool,
    session: Option<Session>,
    /// The WAL flush position after the last new entry, as seen by the current session.
    written_lsn: Option<PgLsn>,
    charset: Option<Charset>,
    purged: Option<Instant>,
    /// The `marked_at` of each entry that [`DeadLetters::marked`] has returned and that is not concluded yet.
    mark_times: BTreeMap<DeadLetterId, Option<ServerTime>>,
}

/// A statement and its parameters.
type Statement<'a> = (&'a str, Vec<&'a (dyn ToSql + Sync)>);

impl DlqTable {
    /// Creates the store for a relay. It connects on first use, and deletes sent and dropped entries after
    /// `keep_ended`.
    #[must_use]
    pub fn new(connection: ConnectionSettings, relay: impl Into<String>, keep_ended: Duration) -> Self {
        Self {
            connection,
            relay: relay.into(),
            keep_ended,
            is_for_standbys: false,
            session: None,
            written_lsn: None,
            charset: None,
            purged: None,
            mark_times: BTreeMap::new(),
        }
    }

    /// Sets whether a write waits until the standbys in `synchronized_standby_slots` have the entry. Their copy of the
    /// slot follows the primary's. Without the wait, a failover could leave the row neither published nor in the DLQ.
    #[must_use]
    pub fn for_standbys(self, is_for_standbys: bool) -> Self {
        Self { is_for_standbys, ..self }
    }

    /// Waits until the standbys have the entries. Without new entries it waits for the same LSN as before, because a
    /// standby with constant lag would never reach a moving target.
    async fn wait_for_standbys(&mut self, has_new: bool) -> Result<(), Error> {
        // Use the session that wrote the entries. A new one might reach a standby that was promoted without them.
        let session = self.session.take().ok_or(SqlError::Ended)?;
        let written_lsn = match self.written_lsn.filter(|_| !has_new) {
            Some(written_lsn) => written_lsn,
            None => *self.written_lsn.insert(failover::flushed(&session).await?),
        };
        let has_arrived = failover::wait_for_standbys(&session, written_lsn, STANDBY_LIMIT).await?;
        self.session = Some(session);
        if has_arrived { Ok(()) } else { Err(Error::StandbyLags) }
    }

    /// Runs statements atomically and returns their rows. Retries once if an idle connection turns out to be closed, so
    /// the statements must be idempotent.
    async fn execute(&mut self, statements: &[Statement<'_>]) -> Result<Vec<Row>, Error> {
        let was_open = self.session.is_some();
        match self.attempt(statements).await {
            Err(Error::Postgres { source: SqlError::Connection { .. } | SqlError::Ended }) if was_open => {
                self.attempt(statements).await
            }
            result => result,
        }
    }

    /// Takes the session out of `self` while it runs. If the call fails or is canceled, the session is closed and the
    /// server rolls back.
    async fn attempt(&mut self, statements: &[Statement<'_>]) -> Result<Vec<Row>, Error> {
        let session = self.take_session().await?;
        let rows = match statements {
            [(statement, parameters)] => session.query(statement, parameters).await?,
            _ => transact(&session, statements).await?,
        };
        self.session = Some(session);
        Ok(rows)
    }

    async fn take_session(&mut self) -> Result<Session, SqlError> {
        match self.session.take().filter(|session| !session.is_closed()) {
            Some(session) => Ok(session),
            None => {
                self.written_lsn = None;
                let session = Session::connect(&self.connection, STATEMENT_TIMEOUT).await?;
                session.execute_batch("SET synchronous_commit = on; SET default_transaction_read_only = off").await?;
                Ok(session)
            }
        }
    }

    /// Closes the connection if one of these rows has enlarged its buffers. The next call reconnects.
    fn release_buffers<'a>(&mut self, mut entries: impl Iterator<Item = &'a DeadLetter>) {
        if entries.any(|entry| entry.row.insert.len() >= LARGE_ROW) {
            self.session = None;
        }
    }

    /// Returns the characters that the database can store. The result is cached, because the encoding never changes.
    async fn charset(&mut self) -> Result<Charset, Error> {
        if let Some(charset) = self.charset {
            return Ok(charset);
        }
        let rows = self.execute(&[(SERVER_ENCODING, Vec::new())]).await?;
        let row = rows.first().ok_or(SqlError::Ended)?;
        Ok(*self.charset.insert(Charset::of(field(row, "server_encoding")?)))
    }

    /// Deletes a batch of sent and dropped entries that are older than `keep_ended`.
    ///
    /// If the row of a purged entry is delivered again, it is treated as new. For that, the relay would have to stop
    /// right after concluding the entry and stay down for the whole retention period. The result is a duplicate, not a
    /// loss.
    async fn purge(&mut self) {
        if self.purged.is_some_and(|at| at.elapsed() < PURGE_INTERVAL) {
            return;
        }
        self.purged = Some(Instant::now());
        let (relay, seconds) = (self.relay.clone(), self.keep_ended.as_secs_f64());
        match self.execute(&[(PURGE, vec![&relay, &seconds, &PURGE_BATCH])]).await {
            Ok(rows) if i64::try_from(rows.len()).is_ok_and(|count| count >= PURGE_BATCH) => self.purged = None,
            Ok(_) => {}
            Err(error) => {
                tracing::warn!(
                    code = "dlq_cleanup_failed",
                    reason = chain(&error),
                    "cannot delete expired dead letters"
                );
            }
        }
    }
}

async fn transact(session: &Session, statements: &[Statement<'_>]) -> Result<Vec<Row>, SqlError> {
    let mut rows = Vec::new();
    session.execute_batch("BEGIN").await?;
    for (statement, parameters) in statements {
        rows.extend(session.query(statement, parameters).await?);
    }
    session.execute_batch("COMMIT").await?;
    Ok(rows)
}

impl DeadLetters for DlqTable {
    type Error = Error;

    async fn inventory(&mut self) -> Result<Inventory, Error> {
        let relay = self.relay.clone();
        let mut inventory = Inventory::default();
        let rows = self.execute(&[(PARKED_KEYS, vec![&relay])]).await?;
        inventory.parked = parked::keys(rows.iter().map(key_entries).collect::<Result<_, _>>()?)?;
        // Release parked entries only after every entry's key has been validated.
        self.execute(&[(RELEASE_ALL, vec![&relay, &FOLLOWS, &RELEASE_BATCH])]).await?;
        if let Some(row) = self.execute(&[(TOTALS, vec![&relay])]).await?.first() {
            inventory.letters = count(row, "letters")?;
            inventory.roots = count(row, "roots")?;
            inventory.parked_bytes = count(row, "parked_bytes")?;
        }
        self.purge().await;
        Ok(inventory)
    }

    async fn set_aside(&mut self, entries: &[DeadLetter]) -> Result<Vec<bool>, Error> {
        if entries.is_empty() {
            return Ok(Vec::new());
        }
        let relay = self.relay.clone();
        let batches = Batch::split(entries, self.charset().await?)?;
        let mut statements: Vec<Statement<'_>> = Vec::new();
        for batch in &batches {
            let mut parameters: Vec<&(dyn ToSql + Sync)> = vec![&relay, &FOLLOWS];
            parameters.extend(batch.parameters());
            statements.push((INSERT_ENTRIES, parameters));
        }
        let mut new = BTreeSet::new();
        for row in self.execute(&statements).await? {
            if field(&row, "is_new")? {
                new.insert(row::identity(&row)?);
            }
        }
        if self.is_for_standbys {
            self.wait_for_standbys(!new.is_empty()).await?;
        }
        self.release_buffers(entries.iter());
        // If a row occurs twice, only the first occurrence is new.
        Ok(entries.iter().map(|entry| new.remove(&entry.identity)).collect())
    }

    async fn marked(&mut self, limit: usize, is_overtaking: bool) -> Result<Vec<Marked>, Error> {
        let relay = self.relay.clone();
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        let statement = if is_overtaking { MARKED_OVERTAKING } else { MARKED }.replace("{columns}", COLUMNS);
        let rows = self.execute(&[(&statement, vec![&relay, &limit, &MAX_MARKED_BYTES])]).await?;
        self.purge().await;
        let marked = read_marked(&rows, is_overtaking)?;
        self.release_buffers(marked.iter().map(|marked| &marked.letter));
        for row in &rows {
            self.mark_times.insert(DeadLetterId(field(row, "id")?), field(row, "marked_at")?);
        }
        Ok(marked)
    }

    async fn conclude(&mut self, outcomes: &[(DeadLetterId, Conclusion)]) -> Result<(), Error> {
        if outcomes.is_empty() {
            return Ok(());
        }
        let relay = self.relay.clone();
        let charset = self.charset().await?;
        let ids: Vec<i64> = outcomes.iter().map(|(id, _)| id.0).collect();
        let states: Vec<&str> = outcomes.iter().map(|(_, outcome)| state_of(outcome)).collect();
        let reason = |outcome: &Conclusion| match outcome {
            Conclusion::Returned(reason) => Some(text::write(reason.as_bytes(), charset)),
            Conclusion::Sent | Conclusion::Dropped => None,
        };
        let reasons: Vec<Option<String>> = outcomes.iter().map(|(_, outcome)| reason(outcome)).collect();
        let clears_any_mark: Vec<bool> = outcomes.iter().map(|(id, _)| !self.mark_times.contains_key(id)).collect();
        let marked_at: Vec<Option<ServerTime>> =
            outcomes.iter().map(|(id, _)| self.mark_times.get(id).copied().flatten()).collect();
        let ended: Vec<i64> = outcomes.iter().filter(|(_, outcome)| outcome.is_final()).map(|(id, _)| id.0).collect();
        let conclude: Statement<'_> = (CONCLUDE, vec![&relay, &ids, &states, &reasons, &clears_any_mark, &marked_at]);
        // This must be a separate statement, so that it sees the new states.
        let release: Statement<'_> = (RELEASE_AFTER_CONCLUDED, vec![&relay, &FOLLOWS, &RELEASE_BATCH, &ended]);
        self.execute(if ended.is_empty() { vec![conclude] } else { vec![conclude, release] }.as_slice()).await?;
        for (id, _) in outcomes {
            self.mark_times.remove(id);
        }
        self.purge().await;
        Ok(())
    }

    async fn tidy(&mut self) {
        self.purge().await;
    }
}

fn state_of(outcome: &Conclusion) -> &'static str {
    match outcome {
        Conclusion::Sent => "sent",
        Conclusion::Dropped => "dropped",
        Conclusion::Returned(_) => "waiting",
    }
}

/// Reads a row of [`PARKED_KEYS`].
fn key_entries(row: &Row) -> Result<KeyEntries, Error> {
    let key = match row::parking_key(row, field(row, "id")?) {
        Ok(key) => Ok(key),
        Err(Error::Value { field, .. }) => Err(field),
        Err(error) => return Err(error),
    };
    Ok(KeyEntries {
        queue: field::<Option<&[u8]>>(row, "queue")?.map(<[u8]>::to_vec),
        key,
        first_kept: field(row, "kept")?,
        entries: count(row, "letters")?,
        first: row::place(row)?,
    })
}

/// Reads marked entries in order. Unless overtaking is allowed, a damaged entry blocks later entries with the same key.
fn read_marked(rows: &[Row], is_overtaking: bool) -> Result<Vec<Marked>, Error> {
    let mut damaged: BTreeSet<&[u8]> = BTreeSet::new();
    let mut all = Vec::with_capacity(rows.len());
    for row in rows {
        let queue: Option<&[u8]> = field(row, "queue")?;
        if queue.is_some_and(|queue| damaged.contains(queue)) {
            continue;
        }
        let one = marked(row)?;
        if one.fetched.is_some() && one.request != Request::Drop && !is_overtaking {
            damaged.extend(queue);
        }
        all.push(one);
    }
    Ok(all)
}

/// Reads a marked entry. A damaged entry carries the reason why it cannot be replayed, but can still be dropped.
fn marked(row: &Row) -> Result<Marked, Error> {
    let id = DeadLetterId(field(row, "id")?);
    let (entry, fetched) = match row::read(row) {
        Ok((_, entry)) => (entry, None),
        Err(Error::Value { field, .. }) => (row::read_damaged(row)?, Some(Err(damaged_message(id, field)))),
        Err(error) => return Err(error),
    };
    let request = match field(row, "state")? {
        "replay" if field(row, "accepts_changed")? => Request::ReplayChanged,
        "replay" => Request::Replay,
        "drop" => Request::Drop,
        _ => return Err(Error::Value { id: id.0, field: "state" }),
    };
    Ok(Marked { id, request, letter: entry, fetched })
}

fn damaged_message(id: DeadLetterId, column: &str) -> String {
    format!(
        "[dlq_entry_damaged] the column {column} of the dead letter has an invalid value; correct it in \
         walpost.dead_letter and replay the entry, or drop it with: walpost dlq drop --id {}",
        id.0
    )
}

/// Reads a count, which is never negative.
fn count(row: &Row, column: &'static str) -> Result<u64, Error> {
    let number: i64 = field(row, column)?;
    Ok(u64::try_from(number).unwrap_or_default())
}
