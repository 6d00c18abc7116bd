//! Stores [topic queues](walpost_core::dlq::topic_queue).
//!
//! A queued row is a deferred entry with `attempts = 0`. Release 0.8.0 takes it for one that is deferred by key, and so
//! keeps its order. Each attempt of that release raises the count, which makes the row an ordinary entry here too.
//!
//! `walpost.deferred_topic` has each queue's size and reason, and changes in the same transaction as the rows. Other
//! programs do not maintain it, so only the rows themselves say which queues exist.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use tokio_postgres::Row;
use tokio_postgres::types::{PgLsn, ToSql};
use walpost_core::dlq::admin::FOLLOWS;
use walpost_core::dlq::deferral::Deferred;
use walpost_core::dlq::topic_queue::{Page, PageRequest, QueueSize, QueueStep, StoredQueue};
use walpost_core::dlq::{Cause, DeadLetter, DeadLetterId, Marked, Request};
use walpost_core::position::{Identity, Place, Timeline};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::router::outbox::Outboxes;
use walpost_core::table::TableName;

use super::transaction::Sending;
use super::{DlqTable, Statement, cause_for_probes, count, marked};
use crate::client::server_time::ServerTime;
use crate::client::sql;
use crate::dlq::row::{self, COLUMNS, field};
use crate::dlq::statements::{self, BATCH, IS_IN_TOPIC_QUEUE, SYSTEM_IDENTIFIER};
use crate::dlq::{Error, text};
use crate::objects::RelayTable;

/// A queue with fewer rows is counted again at each start, in case another program has changed it.
const RECOUNTED_ROWS: u32 = 60_000;

/// If a step deletes at least this many rows, a second connection reads the next page.
const MANY_SENT_ROWS: usize = 500;

/// The columns with which a row can be routed again, apart from `insert_message`.
const ROW_COLUMNS: &str =
    "id, timeline, commit_lsn, ordinal, commit_time, outbox_schema, outbox_table, relation_message, state";

/// Returns the condition for the rows of one topic's queue. With `=`, the planner may walk the primary key.
fn in_queue(topic: &str) -> String {
    format!("relay = $1 AND {IS_IN_TOPIC_QUEUE} AND topic BETWEEN {topic} AND {topic}")
}

/// A row waits from its commit on, also if it was deferred much later. The time of a filled row can be any.
const WAITS_SINCE: &str = "CASE WHEN timeline = 0 THEN first_at ELSE least(commit_time, first_at) END";

/// Returns the common table expression `heads`, which has the first row of each queue.
pub(in crate::dlq) fn heads() -> String {
    format!(
        "heads AS (
             (SELECT topic AS name, id, {WAITS_SINCE} AS since, reason FROM walpost.dead_letter
              WHERE relay = $1 AND {IS_IN_TOPIC_QUEUE} AND topic IS NOT NULL ORDER BY topic, id LIMIT 1)
             UNION ALL
             SELECT next_head.*
             FROM heads CROSS JOIN LATERAL (
                 SELECT topic, id, {WAITS_SINCE}, reason FROM walpost.dead_letter
                 WHERE relay = $1 AND {IS_IN_TOPIC_QUEUE} AND topic > heads.name ORDER BY topic, id LIMIT 1
             ) AS next_head
         )"
    )
}

/// Returns the query for each queue's reason, size and age. It counts the rows only of a queue without stored counts.
pub(in crate::dlq) fn summary(has_counts: bool) -> String {
    let counts = match has_counts {
        true => "SELECT topic, reason, rows, bytes FROM walpost.deferred_topic WHERE relay = $1",
        false => "SELECT '' AS topic, '' AS reason, 0::bigint AS rows, 0::bigint AS bytes WHERE false",
    };
    format!(
        "WITH RECURSIVE {}, drops AS (
             SELECT topic, count(*) AS rows FROM walpost.dead_letter
             WHERE relay = $1 AND state = 'drop' AND attempts + 0 = 0 GROUP BY topic
         )
         SELECT coalesce(counts.reason, heads.reason) AS reason,
                coalesce(counts.rows, (SELECT count(*) FROM walpost.dead_letter WHERE {})) AS rows,
                coalesce(counts.bytes, 0) AS bytes, coalesce(drops.rows, 0) AS dropping,
                CASE WHEN isfinite(since) THEN extract(epoch FROM now() - since)::float8 ELSE 0 END AS age
         FROM heads LEFT JOIN ({counts}) AS counts ON counts.topic = heads.name
                    LEFT JOIN drops ON drops.topic = heads.name",
        heads(),
        in_queue("heads.name"),
    )
}

/// Appends a batch, with the result columns of [`statements::insert_entries`]. `$2` is the hash of the routing.
pub(super) fn append() -> String {
    format!(
        "WITH appended AS (
             INSERT INTO walpost.dead_letter (
                 relay, system_identifier, timeline, commit_lsn, ordinal, commit_time,
                 outbox_schema, outbox_table, event_id, route, key, queue, attempts, cause, reason,
                 topic, partition, record_key, headers, timestamp_ms, payload, payload_column,
                 relation_message, insert_message, row_sha256
             )
             SELECT $1, {SYSTEM_IDENTIFIER}, timeline, commit_lsn, ordinal, commit_time,
                    outbox_schema, outbox_table, event_id, route, key, sha256(queue_text), 0, cause, reason,
                    topic, partition, record_key, headers::json, timestamp_ms, payload, payload_column,
                    relation_message, insert_message, row_sha256
             FROM {BATCH} ORDER BY batch_index
             ON CONFLICT (relay, system_identifier, timeline, commit_lsn, ordinal) DO NOTHING
             RETURNING id, timeline, commit_lsn, ordinal, topic, reason, octet_length(insert_message) AS bytes
         ), counted AS (
             INSERT INTO walpost.deferred_topic AS counts (relay, topic, reason, rows, bytes, routing)
             SELECT $1, topic, min(reason COLLATE \"C\"), count(*), sum(bytes), $2 FROM appended GROUP BY topic
             ON CONFLICT (relay, topic) DO UPDATE
             SET rows = counts.rows + excluded.rows, bytes = counts.bytes + excluded.bytes,
                 reason = CASE WHEN counts.rows > 0 THEN counts.reason ELSE excluded.reason END
         )
         SELECT id, timeline, commit_lsn, ordinal, NULL::text AS reason, true AS is_new,
                id < (SELECT coalesce(max(id), 0) FROM walpost.dead_letter) AS is_before_others
         FROM appended"
    )
}

/// Returns the statement that subtracts the rows of the query `leaving` from the counts.
fn subtract(leaving: &str) -> String {
    format!(
        "UPDATE walpost.deferred_topic AS counts
         SET rows = greatest(0, counts.rows - leaving.rows), bytes = greatest(0, counts.bytes - leaving.bytes)
         FROM (SELECT topic, count(*) AS rows, sum(bytes) AS bytes FROM ({leaving}) AS entries GROUP BY topic) AS leaving
         WHERE counts.relay = $1 AND counts.topic = leaving.topic"
    )
}

/// The entry's ID is in `$2`. The subquery keeps the planner from estimating each of a page's IDs.
const IS_NAMED: &str = "entry.id = ANY ((SELECT $2::bigint[])::bigint[])";

/// The entry is still in its queue. No index serves this condition, so the planner must use the primary key.
const IS_QUEUED: &str = "(entry.relay = $1 AND entry.attempts = 0) IS TRUE AND entry.state NOT IN ('sent', 'dropped')";

/// The preceding [`delete`] has spared an entry. Without this test, each statement would look up all its IDs again.
const HAS_SPARED: &str = "(SELECT current_setting('walpost.has_spared')::bool)";

/// Subtracts the queued entries among the IDs `$2`, which the next statement takes out of their queues.
pub(super) fn uncount(condition: &str) -> String {
    subtract(&format!(
        "SELECT topic, octet_length(insert_message) AS bytes FROM walpost.dead_letter AS entry
         WHERE {IS_NAMED} AND {IS_QUEUED} AND {condition}"
    ))
}

/// Deletes the sent entries `$2`, apart from those that an operator has marked meanwhile.
fn delete(has_counts: bool) -> String {
    let uncounted = if has_counts { subtract("TABLE deleted") } else { "SELECT".to_owned() };
    format!(
        "WITH deleted AS (
             DELETE FROM walpost.dead_letter AS entry WHERE {IS_NAMED} AND {IS_QUEUED} AND entry.state <> 'drop'
             RETURNING topic, octet_length(insert_message) AS bytes
         ), uncounted AS ({uncounted})
         SELECT set_config('walpost.has_spared', (count(*) < cardinality($2::bigint[]))::text, true) FROM deleted"
    )
}

/// Deletes the counts of the queue `$2` if it is empty. A search from the ID `$3` usually decides that, and does not pass
/// the index entries of all deleted rows.
fn remove_empty() -> String {
    let first = |from: &str| {
        format!(
            "(SELECT id FROM walpost.dead_letter
              WHERE relay = $1 AND {IS_IN_TOPIC_QUEUE} AND (topic, id) >= ($2::text, {from}) AND topic <= $2
              ORDER BY topic, id LIMIT 1)"
        )
    };
    format!(
        "DELETE FROM walpost.deferred_topic WHERE relay = $1 AND topic = $2 AND coalesce({}, {}) IS NULL",
        first("$3::bigint"),
        first("0")
    )
}

const EXPLAIN: &str = "UPDATE walpost.deferred_topic SET reason = $3 WHERE relay = $1 AND topic = $2";

/// Returns the clauses that select `$4` rows of the queue `$2` after the ID `$3`, and one more to show that it goes on.
fn next_rows() -> String {
    format!(
        "FROM walpost.dead_letter
         WHERE relay = $1 AND {IS_IN_TOPIC_QUEUE} AND (topic, id) > ($2::text, $3::bigint) AND topic <= $2
         ORDER BY topic, id LIMIT $4::bigint + 1"
    )
}

/// Returns the query for all those rows. It leaves out the message of a row that exceeds its share of `$5` bytes.
///
/// This takes half the time of a [`page`], which must add up the sizes.
fn page_of_small_rows() -> String {
    let small = "CASE WHEN octet_length(insert_message) <= $5::bigint / $4::bigint THEN insert_message END";
    format!("SELECT {ROW_COLUMNS}, {small} {}", next_rows())
}

/// Returns the query for at most `$4` of those rows, and about `$5` bytes.
fn page(columns: &str) -> String {
    format!(
        "SELECT * FROM (
             SELECT {columns}, lead(true) OVER earlier IS NULL AS is_last,
                    sum(octet_length(insert_message)::bigint) OVER earlier AS earlier_bytes,
                    count(*) OVER earlier AS earlier_rows
             FROM (SELECT * {}) AS entry
             WINDOW earlier AS (ORDER BY topic, id ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING)
         ) AS page
         WHERE earlier_rows = 0 OR (earlier_rows < $4 AND earlier_bytes < $5::bigint)",
        next_rows()
    )
}

impl DlqTable {
    /// Finds the queues that earlier sessions have left, and moves their rows if the outboxes now give them other
    /// topics. If `is_allowed` and `walpost.deferred_topic` is usable, the session may create more. Call it before the
    /// inventory, and while no other instance streams.
    ///
    /// # Errors
    /// The tables cannot be read or written.
    pub async fn open_topic_queues(&mut self, outboxes: Outboxes, is_allowed: bool) -> Result<(), Error> {
        let relay = self.relay.clone();
        let session = self.take_session().await?;
        let has_counts = RelayTable::DeferredTopic.is_usable(&session).await?;
        self.session = Some(session);
        if has_counts {
            // This waits for a last write of the previous instance.
            let lock = "LOCK TABLE walpost.deferred_topic IN SHARE MODE";
            self.execute(&[(lock, Vec::new()), ("SELECT", Vec::new())]).await?;
        }
        let has_moved = self.route_queues_again(outboxes, has_counts).await?;
        if has_counts {
            self.recount(has_moved).await?;
        }
        let counts = match has_counts {
            true => "SELECT topic, reason, rows, bytes FROM walpost.deferred_topic WHERE relay = $1",
            false => "SELECT name AS topic, reason, 0::bigint AS rows, 0::bigint AS bytes FROM heads",
        };
        let query = format!(
            "WITH RECURSIVE {}
             SELECT counts.*, heads.id AS first_id, last.*
             FROM heads JOIN ({counts}) AS counts ON counts.topic = heads.name
             CROSS JOIN LATERAL (
                 SELECT id, commit_lsn, ordinal, commit_time, timeline = 0 AS is_filled, outbox_schema, outbox_table, route,
                        system_identifier = {SYSTEM_IDENTIFIER} AS is_of_this_cluster
                 FROM walpost.dead_letter WHERE {} ORDER BY topic DESC, id DESC LIMIT 1
             ) AS last",
            heads(),
            in_queue("heads.name")
        );
        let rows = self.execute(&[(&query, vec![&relay])]).await?;
        self.deferral.queues = rows.iter().map(|row| stored_queue(row, has_moved)).collect::<Result<_, _>>()?;
        self.deferral.is_active |= !rows.is_empty();
        self.deferral.has_topic_queues = is_allowed && has_counts;
        // Without the counts, the rows of a queue that exists anyway cannot be followed by more.
        self.deferral.may_append = self.deferral.is_configured && has_counts;
        Ok(())
    }

    /// Corrects the counts of the short queues, or of all if `is_whole`, and records the routing.
    async fn recount(&mut self, is_whole: bool) -> Result<(), Error> {
        let relay = self.relay.clone();
        let routing = self.routing.clone();
        let statement = format!(
            "WITH RECURSIVE {}, removed AS (
                 DELETE FROM walpost.deferred_topic WHERE relay = $1 AND topic <> ALL (ARRAY(SELECT name FROM heads))
             )
             INSERT INTO walpost.deferred_topic AS counts (relay, topic, reason, rows, bytes, routing)
             SELECT $1, name, reason, size.rows, size.bytes, $2
             FROM heads CROSS JOIN LATERAL (
                 SELECT count(*) AS rows, coalesce(sum(octet_length(insert_message)), 0) AS bytes
                 FROM walpost.dead_letter WHERE {}
             ) AS size
             WHERE $3 OR NOT EXISTS (SELECT FROM walpost.deferred_topic
                                     WHERE relay = $1 AND topic = name AND rows >= {RECOUNTED_ROWS})
             ON CONFLICT (relay, topic) DO UPDATE SET rows = excluded.rows, bytes = excluded.bytes, routing = $2",
            heads(),
            in_queue("heads.name")
        );
        self.execute(&[(&statement, vec![&relay, &routing, &is_whole])]).await.map(drop)
    }

    /// Returns the topics that have a queue, each with the hash of its routing if that is stored.
    pub(super) async fn routings(&mut self, has_counts: bool) -> Result<Vec<(String, Option<Vec<u8>>)>, Error> {
        let relay = self.relay.clone();
        let routing = match has_counts {
            true => "(SELECT routing FROM walpost.deferred_topic WHERE relay = $1 AND topic = name)",
            false => "NULL::bytea",
        };
        let query = format!("WITH RECURSIVE {} SELECT name, {routing} AS routing FROM heads", heads());
        let rows = self.execute(&[(&query, vec![&relay])]).await?;
        rows.iter().map(|row| Ok((field(row, "name")?, field(row, "routing")?))).collect()
    }

    /// Returns how many of these entries are in a queue, and are not marked. Only a filter drops such a row.
    pub(super) async fn count_unmarked_in_queues(&mut self, ids: &[i64]) -> Result<u64, Error> {
        if ids.is_empty() || !self.deferral.is_active {
            return Ok(0);
        }
        let relay = self.relay.clone();
        let query = format!(
            "SELECT FROM walpost.dead_letter AS entry WHERE {IS_NAMED} AND {IS_QUEUED} AND entry.state <> 'drop'"
        );
        Ok(self.execute(&[(&query, vec![&relay, &ids])]).await?.len() as u64)
    }

    pub(super) async fn step_topic(&mut self, step: &QueueStep) -> Result<Page, Error> {
        let relay = self.relay.clone();
        let charset = self.charset().await?;
        let topic = text::write(step.topic.as_bytes(), charset);
        let sent: Vec<i64> = step.sent.iter().map(|id| id.0).collect();
        let reason = step.reason.as_ref().map(|reason| text::write(reason.problem().to_stored().as_bytes(), charset));
        let has_counts = self.routing.is_some();
        let delete = delete(has_counts);
        let uncount = uncount(HAS_SPARED);
        let keep_marked = format!(
            "UPDATE walpost.dead_letter AS entry
             SET state = 'sent', attempts = 1, last_at = now(), ended_at = now(),
                 payload = NULL, payload_column = NULL, insert_message = ''
             WHERE {IS_NAMED} AND {IS_QUEUED} AND {HAS_SPARED}"
        );
        let remove_empty = remove_empty();
        let last_sent = sent.last().copied().unwrap_or_default();
        let mut statements: Vec<Statement<'_>> = Vec::new();
        if !sent.is_empty() {
            statements.push((&delete, vec![&relay, &sent]));
            if has_counts {
                statements.push((&uncount, vec![&relay, &sent]));
            }
            statements.push((&keep_marked, vec![&relay, &sent]));
            if has_counts {
                statements.push((&remove_empty, vec![&relay, &topic, &last_sent]));
            }
        }
        if has_counts && reason.is_some() {
            statements.push((EXPLAIN, vec![&relay, &topic, &reason]));
        }
        if let Some(request) = step.read.filter(|request| is_worth_reading_beside(request, &step.sent)) {
            if let Some(page) = self.execute_beside_read(&statements, &topic, request).await? {
                return Ok(page);
            }
        } else if !statements.is_empty() {
            self.execute_sending(Sending::AtOnce, &statements).await?;
        }
        match step.read {
            Some(request) => self.read_page(&topic, request).await,
            None => Ok(Page::default()),
        }
    }

    /// Runs the statements while a second connection reads a page. Returns the page only if it is plain, and if more
    /// rows follow it, so that the end of a queue is always found after the deletion.
    async fn execute_beside_read(
        &mut self,
        statements: &[Statement<'_>],
        topic: &str,
        request: PageRequest,
    ) -> Result<Option<Page>, Error> {
        let relay = self.relay.clone();
        let connection = self.connection.clone();
        let mut reader = std::mem::take(&mut self.page_reader);
        let read = async {
            let [rows, bytes] = page_limits(request);
            let parameters: [&(dyn ToSql + Sync); 5] = [&relay, &topic, &request.after.0, &rows, &bytes];
            let rows = reader.read(&connection, &page_of_small_rows(), &parameters).await.unwrap_or_default();
            match rows.split_at_checked(request.size.records) {
                Some((page, [_next])) => plain_page(page, false),
                _ => Ok(None),
            }
        };
        let (executed, page) = tokio::join!(self.execute_sending(Sending::AtOnce, statements), read);
        self.page_reader = reader;
        executed?;
        page
    }

    /// Reads a page of the queue with this stored name.
    pub(super) async fn read_page(&mut self, topic: &str, request: PageRequest) -> Result<Page, Error> {
        let relay = self.relay.clone();
        let [rows, bytes] = page_limits(request);
        let parameters: Vec<&(dyn ToSql + Sync)> = vec![&relay, &topic, &request.after.0, &rows, &bytes];
        let mut page = None;
        if !request.with_records {
            let mut rows = self.execute(&[(&page_of_small_rows(), parameters.clone())]).await?;
            let is_last = rows.len() <= request.size.records;
            rows.truncate(request.size.records);
            page = plain_page(&rows, is_last)?;
        }
        if page.is_none() && !request.with_records {
            let query = self::page(&format!("{ROW_COLUMNS}, insert_message"));
            let rows = self.execute(&[(&query, parameters.clone())]).await?;
            page = plain_page(&rows, is_last(&rows)?)?;
        }
        let page = match page {
            Some(page) => page,
            None => {
                let query = self::page(&format!("entry.state, entry.accepts_changed, {COLUMNS}"));
                let rows = self.execute(&[(&query, parameters)]).await?;
                Page { entries: rows.iter().map(marked).collect::<Result<_, _>>()?, is_last: is_last(&rows)? }
            }
        };
        self.release_buffers(page.entries.iter().map(|entry| &entry.letter));
        Ok(page)
    }

    pub(super) async fn separate_from_topics(
        &mut self,
        rows: &[(DeadLetterId, DeadLetter)],
    ) -> Result<Vec<bool>, Error> {
        let relay = self.relay.clone();
        let charset = self.charset().await?;
        let write = |bytes: &[u8]| text::write(bytes, charset);
        let mut ids = Vec::new();
        let mut causes = Vec::new();
        let mut reasons = Vec::new();
        let mut schemas = Vec::new();
        let mut tables = Vec::new();
        let mut routes = Vec::new();
        let mut keys = Vec::new();
        let mut queues = Vec::new();
        for (id, entry) in rows {
            let parked = entry.parking_key.as_ref();
            ids.push(id.0);
            causes.push(entry.cause.kind().word());
            reasons.push(entry.cause.stored_reason().map(|reason| write(reason.as_bytes())));
            schemas.push(entry.table.schema.as_str());
            tables.push(entry.table.table.as_str());
            routes.push(parked.and_then(|parked| parked.route.as_deref().map(write)));
            keys.push(parked.map(|parked| write(&parked.key)));
            queues.push(parked.map(row::queue));
        }
        let separate = format!(
            "UPDATE walpost.dead_letter AS entry
             SET attempts = 1, last_at = now(), cause = new.cause, reason = new.reason,
                 state = CASE WHEN entry.state = 'drop' THEN 'drop' ELSE 'waiting' END,
                 marked_at = CASE WHEN entry.state = 'drop' THEN entry.marked_at END,
                 outbox_schema = new.outbox_schema, outbox_table = new.outbox_table,
                 route = new.route, key = new.key, queue = sha256(new.queue_text)
             FROM unnest($2::bigint[], $3::text[], $4::text[], $5::text[], $6::text[], $7::text[], $8::text[], $9::bytea[])
                 AS new (id, cause, reason, outbox_schema, outbox_table, route, key, queue_text)
             WHERE entry.id = new.id AND entry.id = ANY ($2::bigint[]) AND {IS_QUEUED}
             RETURNING entry.id, entry.reason"
        );
        let uncount = uncount("true");
        let release = statements::release_after_concluded(self.blocking());
        let mut transaction: Vec<Statement<'_>> = Vec::new();
        if self.routing.is_some() {
            transaction.push((&uncount, vec![&relay, &ids]));
        }
        transaction
            .push((&separate, vec![&relay, &ids, &causes, &reasons, &schemas, &tables, &routes, &keys, &queues]));
        transaction.push((&release, vec![&relay, &FOLLOWS, &super::RELEASE_BATCH, &ids]));
        let mut separated = BTreeSet::new();
        for row in self.execute(&transaction).await? {
            let id = DeadLetterId(field(&row, "id")?);
            self.probes.add(id, &cause_for_probes(&row)?);
            separated.insert(id);
        }
        Ok(rows.iter().map(|(id, _)| separated.contains(id)).collect())
    }
}

/// Returns the most rows and bytes of a page.
fn page_limits(request: PageRequest) -> [i64; 2] {
    [request.size.records, request.size.bytes].map(|limit| i64::try_from(limit).unwrap_or(1 << 40))
}

/// Returns whether the deletion of the sent rows takes a while, and cannot change the page.
fn is_worth_reading_beside(request: &PageRequest, sent: &[DeadLetterId]) -> bool {
    sent.len() >= MANY_SENT_ROWS && !request.with_records && sent.iter().all(|id| *id <= request.after)
}

fn stored_queue(row: &Row, has_moved: bool) -> Result<StoredQueue, Error> {
    let unescaped = |column| Ok::<_, Error>(field::<Option<&str>>(row, column)?.and_then(text::read));
    let topic: Arc<str> = String::from_utf8_lossy(&unescaped("topic")?.unwrap_or_default()).into();
    let reason = Deferred::from_stored(&String::from_utf8_lossy(&unescaped("reason")?.unwrap_or_default()));
    let reason = reason.unwrap_or_else(|| Deferred::behind(&topic, false));
    let last: Option<Place> = row::place(row).ok();
    let is_proof = field(row, "is_of_this_cluster")? && !has_moved;
    Ok(StoredQueue {
        size: QueueSize { rows: count(row, "rows")?, bytes: count(row, "bytes")? },
        first: DeadLetterId(field(row, "first_id")?),
        reason: reason.into(),
        settled_until: last.filter(|last| is_proof && !last.is_filled),
        route: (row::outbox(row)?, unescaped("route")?.map(Bytes::from)),
        topic,
    })
}

fn is_last(rows: &[Row]) -> Result<bool, Error> {
    rows.last().map_or(Ok(true), |row| field(row, "is_last"))
}

/// Reads the [`ROW_COLUMNS`] and the message by position, because a search by name costs more than routing the row.
/// Returns `None` if a row lacks its message, or if it is marked or damaged, and so needs its other columns.
fn plain_page(rows: &[Row], is_last: bool) -> Result<Option<Page>, Error> {
    let cause = Cause::Queued(Deferred::behind("", false).into());
    let mut relation = Bytes::new();
    let mut entries = Vec::with_capacity(rows.len());
    for row in rows {
        let timeline = u32::try_from(sql::field::<i64>(row, 1)?);
        let ordinal = u64::try_from(sql::field::<i64>(row, 3)?);
        let (Ok(timeline), Ok(ordinal), "waiting") = (timeline, ordinal, sql::field(row, 8)?) else { return Ok(None) };
        let Some(insert) = sql::field::<Option<&[u8]>>(row, 9)? else { return Ok(None) };
        let commit_lsn = Lsn::new(sql::field::<PgLsn>(row, 2)?.into());
        let stored_relation: &[u8] = sql::field(row, 7)?;
        if relation != stored_relation {
            relation = Bytes::copy_from_slice(stored_relation);
        }
        let insert = Bytes::copy_from_slice(insert);
        let letter = DeadLetter {
            identity: Identity { timeline: Timeline(timeline), commit_lsn, ordinal },
            commit_time: sql::field::<ServerTime>(row, 4)?.0,
            table: TableName { schema: sql::field(row, 5)?, table: sql::field(row, 6)? },
            parking_key: None,
            event_id: None,
            cause: cause.clone(),
            record: None,
            row: walpost_core::dlq::Row { relation: relation.clone(), insert, reference: None },
        };
        entries.push(Marked { id: DeadLetterId(sql::field(row, 0)?), request: Request::Replay, letter, fetched: None });
    }
    Ok(Some(Page { entries, is_last }))
}
