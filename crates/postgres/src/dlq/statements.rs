//! The SQL of the relay's DLQ table. In every statement, `$1` is the relay's name.
//!
//! A *queue* holds the entries of one outbox, route and key. Its *head* is its first open entry.
//!
//! The rows of [topic queues](super::store::topics) belong to none of these queues, so the statements leave them out.
//!
//! Dead letters come in bursts, so the planner's statistics often say that no row is open when thousands are. The
//! statements leave the planner no quadratic plan:
//!
//! - A statement names its rows with `id = ANY (…)` instead of leaving that to a join with the table.
//! - An update tests the state with `NOT IN`, which matches no partial index, so the primary key finds the rows.
//!   `IS TRUE` does the same for the test of the relay.
//! - A lookup of one queue uses a range and orders by `queue, id`. With `=` the planner may walk the primary key.
//!   The session discourages sorts, so a statement must not order the table's rows by `id` alone unless it names them.

use super::row::COLUMNS;

pub(super) const IS_OPEN: &str = "state IN ('waiting', 'replay', 'drop')";
/// The entry is open, and is not in its topic's queue.
pub(super) const IS_ORDINARY: &str = "state IN ('waiting', 'replay', 'drop') AND attempts > 0";
/// The entry is in its topic's queue.
pub(super) const IS_IN_TOPIC_QUEUE: &str = "state IN ('waiting', 'replay', 'drop') AND attempts = 0";
const IS_MARKED: &str = "(state IN ('replay', 'drop') AND attempts > 0)";
pub(super) const IS_DEFERRED: &str = "(cause = 'route' AND starts_with(reason, '[row_deferred] '))";
/// The entry is neither parked nor deferred.
pub(super) const HAS_FAILED: &str =
    "(cause = 'row' OR (cause = 'route' AND NOT starts_with(reason, '[row_deferred] ')))";

/// The cluster's identifier. It is unsigned, but PostgreSQL returns it as signed.
pub(super) const SYSTEM_IDENTIFIER: &str = "
(SELECT system_identifier::numeric + CASE WHEN system_identifier < 0 THEN 18446744073709551616 ELSE 0 END
 FROM pg_control_system())";

/// The entries of a [`Batch`](super::row::Batch), whose arrays are the parameters from `$3` on.
pub(super) const BATCH: &str = "
unnest($3::bigint[], $4::pg_lsn[], $5::bigint[], $6::timestamptz[],
       $7::text[], $8::text[], $9::text[], $10::text[], $11::text[], $12::bytea[],
       $13::text[], $14::text[],
       $15::text[], $16::integer[], $17::bytea[], $18::text[], $19::bigint[], $20::bytea[], $21::integer[],
       $22::bytea[], $23::bytea[], $24::bytea[])
WITH ORDINALITY AS entry (timeline, commit_lsn, ordinal, commit_time,
                          outbox_schema, outbox_table, event_id, route, key, queue_text,
                          cause, reason,
                          topic, partition, record_key, headers, timestamp_ms, payload, payload_column,
                          relation_message, insert_message, row_sha256, batch_index)";

/// The most queues among which one poll chooses, so that its cost does not grow with the DLQ.
const MAX_MARKED_HEADS: u32 = 1000;

/// Which waiting entries block the later ones of their queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Blocking {
    All,
    /// Failed rows may be overtaken, but deferred rows and those parked behind them may not.
    ExceptFailed,
    None,
}

impl Blocking {
    /// Returns the condition that an entry takes part in the order of its queue.
    pub(super) fn is_queued(self) -> String {
        match self {
            Self::All => IS_ORDINARY.to_owned(),
            Self::ExceptFailed => format!("{IS_ORDINARY} AND NOT (state = 'waiting' AND {HAS_FAILED})"),
            Self::None => IS_MARKED.to_owned(),
        }
    }

    /// Returns the condition that an open entry parks its key.
    fn parks(self) -> String {
        if self == Self::ExceptFailed { format!("NOT {HAS_FAILED}") } else { "true".to_owned() }
    }

    /// Returns the subquery for the head of the queue that this expression names.
    pub(super) fn head_of(self, queue: &str) -> String {
        format!(
            "(SELECT id, state, cause, reason, attempts FROM walpost.dead_letter
              WHERE relay = $1 AND {} AND queue BETWEEN {queue} AND {queue} ORDER BY queue, id LIMIT 1)",
            self.is_queued()
        )
    }
}

/// Stores a batch of entries. `$2` is the `marked_by` of an automatic replay, and the other parameters are arrays.
///
/// IDs follow the order of the arrays, because INSERT … SELECT evaluates defaults after ORDER BY. An existing entry
/// keeps its ID, state and cause: after a crash the row is delivered again, and its key is then parked by its own
/// entry.
///
/// A parked entry is marked for replay at once if its queue is empty or the queue's last entry is marked for replay,
/// unless an earlier entry of this batch is a new failure with the same key.
pub(super) fn insert_entries(blocking: Blocking) -> String {
    let is_queued = blocking.is_queued();
    let parks = blocking.parks();
    format!(
        "
WITH batch AS (
    SELECT entry.*,
           sha256(queue_text) AS queue,
           {SYSTEM_IDENTIFIER} AS system_identifier
    FROM {BATCH}
), queues AS (
    SELECT parked.queue, coalesce(last_entry.state = 'replay', true) AS is_unblocked
    FROM (SELECT DISTINCT queue FROM batch WHERE cause = 'parked') AS parked
    LEFT JOIN LATERAL (
        -- With this comparison, the index finds the last entry. The primary key would scan all later entries.
        SELECT queue, state FROM walpost.dead_letter
        WHERE relay = $1 AND {is_queued}
          AND (queue, id) <= (parked.queue, 9223372036854775807)
        ORDER BY queue DESC, id DESC LIMIT 1
    ) AS last_entry ON last_entry.queue = parked.queue
), classified AS (
    SELECT batch.*,
           cause <> 'parked' AND {parks} AND NOT EXISTS (
               SELECT FROM walpost.dead_letter AS stored
               WHERE stored.relay = $1 AND stored.system_identifier = batch.system_identifier
                 AND stored.timeline = batch.timeline AND stored.commit_lsn = batch.commit_lsn
                 AND stored.ordinal = batch.ordinal
           ) AS is_new_failure
    FROM batch
), with_marks AS (
    SELECT classified.*,
           cause = 'parked' AND queues.is_unblocked
               AND NOT coalesce(bool_or(is_new_failure) OVER earlier_entries, false) AS is_marked
    FROM classified LEFT JOIN queues USING (queue)
    WINDOW earlier_entries AS (
        PARTITION BY classified.queue ORDER BY batch_index ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING
    )
)
INSERT INTO walpost.dead_letter AS stored (
    relay, system_identifier, timeline, commit_lsn, ordinal, commit_time,
    outbox_schema, outbox_table, event_id, route, key, queue,
    state, marked_by, cause, reason,
    topic, partition, record_key, headers, timestamp_ms, payload, payload_column,
    relation_message, insert_message, row_sha256
)
SELECT $1, system_identifier, timeline, commit_lsn, ordinal, commit_time,
       outbox_schema, outbox_table, event_id, route, key, queue,
       CASE WHEN is_marked THEN 'replay' ELSE 'waiting' END, CASE WHEN is_marked THEN $2::text END, cause, reason,
       topic, partition, record_key, headers::json, timestamp_ms, payload, payload_column,
       relation_message, insert_message, row_sha256
FROM with_marks ORDER BY batch_index
ON CONFLICT (relay, system_identifier, timeline, commit_lsn, ordinal) DO UPDATE
SET attempts = stored.attempts + 1, last_at = now()
WHERE stored.state IN ('waiting', 'replay', 'drop') AND stored.attempts > 0
RETURNING id, timeline, commit_lsn, ordinal, reason, attempts = 1 AS is_new,
          id < (SELECT coalesce(max(id), 0) FROM walpost.dead_letter) AS is_before_others"
    )
}

/// Deletes the sent entries of the rows in the arrays `$2` to `$4`, so that those rows can be queued again.
/// It spares the IDs above `$5`.
///
/// After a restart, an older row of their key may have been sent again, and must not stay the last record. That cannot
/// have happened while a newer row of the key is open.
pub(super) fn forget_sent(blocking: Blocking) -> String {
    let is_queued = blocking.is_queued();
    format!(
        "DELETE FROM walpost.dead_letter
         WHERE id = ANY (ARRAY(
             SELECT sent.id
             FROM unnest($2::bigint[], $3::pg_lsn[], $4::bigint[]) AS batch (timeline, commit_lsn, ordinal)
             CROSS JOIN LATERAL (
                 SELECT id, queue, state FROM walpost.dead_letter AS entry
                 WHERE (relay, system_identifier, entry.timeline, entry.commit_lsn, entry.ordinal)
                     = ($1, {SYSTEM_IDENTIFIER}, batch.timeline, batch.commit_lsn, batch.ordinal)
                 OFFSET 0
             ) AS sent
             LEFT JOIN LATERAL (
                 SELECT queue, timeline, commit_lsn, ordinal FROM walpost.dead_letter
                 WHERE relay = $1 AND {is_queued} AND (queue, id) <= (sent.queue, 9223372036854775807)
                 ORDER BY queue DESC, id DESC LIMIT 1
             ) AS last_entry ON last_entry.queue = sent.queue AND last_entry.timeline > 0
             WHERE sent.state = 'sent' AND sent.queue IS NOT NULL AND sent.id <= $5
               AND ((last_entry.commit_lsn, last_entry.ordinal) >= (batch.commit_lsn, batch.ordinal)) IS NOT TRUE
         ))"
    )
}

/// Summarizes the open entries of each key.
///
/// The earliest commit time and the earliest LSN of a key are computed separately, because LSNs of different clusters
/// are not comparable. A negative ordinal is treated as 0, which at worst parks too many rows.
pub(super) fn parked_keys(blocking: Blocking) -> String {
    let parks = blocking.parks();
    format!(
        "
SELECT queue, outbox_schema, outbox_table, route, key,
       min(id) AS id,
       min(id) FILTER (WHERE state <> 'drop') AS first_kept_id,
       array_agg(DISTINCT substring(relation_message FROM 2 FOR 4)) AS relation_ids,
       count(*) AS entries,
       bool_or({HAS_FAILED}) AS has_failed,
       min(commit_time) AS commit_time,
       (array_agg(commit_lsn ORDER BY commit_lsn, ordinal))[1] AS commit_lsn,
       greatest(0, (array_agg(ordinal ORDER BY commit_lsn, ordinal))[1]) AS ordinal,
       bool_and(timeline = 0) AS is_filled
FROM walpost.dead_letter
WHERE relay = $1 AND {IS_ORDINARY} AND {parks} AND (queue IS NOT NULL OR key IS NOT NULL)
GROUP BY queue, outbox_schema, outbox_table, route, key
ORDER BY min(id)"
    )
}

/// Returns a row if any of the queues with the texts `$2` has an entry.
pub(super) fn any_head(blocking: Blocking) -> String {
    let head = blocking.head_of("sha256(queue_text)");
    format!("SELECT FROM unnest($2::bytea[]) AS queue_text CROSS JOIN LATERAL {head} AS head LIMIT 1")
}

/// Counts the open entries, and finds one of at least `$2` bytes that the relay is about to read.
pub(super) fn totals() -> String {
    format!(
        "SELECT count(*) AS entries,
                count(*) FILTER (WHERE {HAS_FAILED}) AS failed_entries,
                min(id) FILTER (WHERE octet_length(insert_message) >= $2 AND (state = 'replay' OR {IS_DEFERRED}))
                    AS large_id,
                coalesce(sum(octet_length(insert_message)) FILTER (WHERE NOT {HAS_FAILED}), 0)::bigint AS parked_bytes
         FROM walpost.dead_letter
         WHERE relay = $1 AND {IS_ORDINARY}"
    )
}

/// Returns the query for the marked entries that are ready to be processed: at most `$2` entries, and about `$3` bytes.
/// It also returns the deferred entries in `$4`. If there is no room for all, the oldest go first.
///
/// The query skips through the index from one queue with a mark to the next, so a long queue costs no more than a short
/// one, and a queue without marks costs nothing. It stops after [`MAX_MARKED_HEADS`] queues that have work. From each
/// queue whose head is marked, it takes the entries up to the first unmarked one. The queues and the deferred entries
/// share the limit equally, because the next poll waits for the slowest queue. A drop need not wait for a deferred
/// head, or for its turn in a topic's queue.
pub(super) fn marked(blocking: Blocking, has_topic_queues: bool) -> String {
    let is_queued = blocking.is_queued();
    let head = blocking.head_of("marked_queues.queue");
    let entries = entries_within("ARRAY(SELECT id FROM selected)");
    format!(
        "WITH RECURSIVE marked_queues AS (
             (SELECT queue FROM walpost.dead_letter
              WHERE relay = $1 AND {IS_MARKED} AND queue IS NOT NULL
              ORDER BY queue, id LIMIT 1)
             UNION ALL
             SELECT next_queue.queue
             FROM marked_queues CROSS JOIN LATERAL (
                 SELECT queue FROM walpost.dead_letter
                 WHERE relay = $1 AND {IS_MARKED} AND queue > marked_queues.queue
                 ORDER BY queue, id LIMIT 1
             ) AS next_queue
         ), heads AS (
             SELECT queue, head.* FROM marked_queues CROSS JOIN LATERAL {head} AS head
             WHERE {IS_MARKED} OR ({IS_DEFERRED} AND (
                 SELECT true FROM walpost.dead_letter
                 WHERE relay = $1 AND state = 'drop' AND attempts > 0
                   AND queue BETWEEN marked_queues.queue AND marked_queues.queue
                 ORDER BY queue, id LIMIT 1))
             LIMIT {MAX_MARKED_HEADS}
         ), marked_heads AS (
             SELECT queue, id FROM heads WHERE {IS_MARKED} ORDER BY id LIMIT $2::bigint
         ), ready AS (
             SELECT front.id
             FROM marked_heads CROSS JOIN LATERAL (
                 SELECT id, bool_and(state <> 'waiting') OVER (ORDER BY id) AS is_unblocked
                 FROM (SELECT id, state FROM walpost.dead_letter AS entry
                       WHERE relay = $1 AND {is_queued}
                         AND entry.queue BETWEEN marked_heads.queue AND marked_heads.queue
                       ORDER BY queue, id
                       LIMIT greatest(1, $2::bigint / (SELECT count(*) + cardinality($4::bigint[]) FROM marked_heads))
                 ) AS first_entries
             ) AS front
             WHERE is_unblocked
             UNION ALL
             (SELECT id FROM walpost.dead_letter
              WHERE relay = $1 AND {IS_MARKED} AND queue IS NULL
              ORDER BY queue, id LIMIT $2::bigint)
             ORDER BY id LIMIT $2::bigint
         ), selected AS (
             SELECT id FROM ready
             UNION ALL
             SELECT drops.id
             FROM heads CROSS JOIN LATERAL (
                 SELECT id FROM walpost.dead_letter
                 WHERE relay = $1 AND state = 'drop' AND attempts > 0
                   AND queue BETWEEN heads.queue AND heads.queue
                 ORDER BY queue, id LIMIT $2::bigint
             ) AS drops
             WHERE state = 'waiting' AND {IS_DEFERRED}
             UNION ALL
             (SELECT id FROM walpost.dead_letter
              WHERE {has_topic_queues} AND relay = $1 AND state = 'drop' AND attempts = 0
              ORDER BY commit_lsn LIMIT $2::bigint)
             UNION ALL
             SELECT unnest($4::bigint[])
             ORDER BY id LIMIT $2::bigint
         ) {entries}"
    )
}

/// Returns the query for the entries in this array of IDs, in order and up to about `$3` bytes.
pub(super) fn entries_within(ids: &str) -> String {
    format!(
        "SELECT entry.state, entry.accepts_changed, entry.marked_at, {COLUMNS}
         FROM walpost.dead_letter AS entry
         WHERE id = ANY (ARRAY(
             SELECT id
             FROM (SELECT id,
                          sum(octet_length(insert_message)::bigint + coalesce(octet_length(payload), 0))
                              OVER (ORDER BY id ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS earlier_bytes
                   FROM walpost.dead_letter
                   WHERE id = ANY ({ids}) AND state NOT IN ('sent', 'dropped')) AS sizes
             WHERE earlier_bytes IS NULL OR earlier_bytes < $3::bigint
         ))
         ORDER BY id"
    )
}

/// Stores the outcomes of replays and drops. The state `waiting` stands for a failed replay.
///
/// A parked or deferred entry whose replay fails becomes a failed entry, unless the new reason defers it. Repeating the
/// call after a lost response changes nothing, and neither does a probe that fails as before. A failed replay clears
/// only the mark that the relay acted on, so a newer request from an operator stays pending.
///
/// A sent entry loses its payload and its row if it was deferred, or parked behind a deferred one. `$7` says whether
/// any can be, and `$8` has the queues whose parked entries follow a failed one instead.
pub(super) fn conclude() -> String {
    let is_cleared = format!(
        "outcome.state = 'sent'
         AND ({IS_DEFERRED} OR ($7 AND cause = 'parked' AND (queue = ANY ($8::bytea[])) IS NOT TRUE))"
    );
    format!(
        "
UPDATE walpost.dead_letter AS entry
SET last_at = now(),
    state = CASE WHEN outcome.state <> 'waiting' THEN outcome.state
                 WHEN entry.state = 'replay'
                  AND (outcome.clears_any_mark OR entry.marked_at IS NOT DISTINCT FROM outcome.marked_at) THEN 'waiting'
                 ELSE entry.state END,
    attempts = attempts + CASE WHEN outcome.state = 'dropped' THEN 0 ELSE 1 END,
    ended_at = CASE WHEN outcome.state <> 'waiting' THEN now() END,
    reason = coalesce(new_reason, reason),
    payload = CASE WHEN {is_cleared} THEN NULL ELSE payload END,
    payload_column = CASE WHEN {is_cleared} THEN NULL ELSE payload_column END,
    insert_message = CASE WHEN {is_cleared} THEN ''::bytea ELSE insert_message END,
    marked_by = CASE WHEN outcome.state <> 'waiting' OR entry.marked_at IS NOT NULL THEN marked_by END,
    cause = CASE WHEN outcome.state <> 'waiting' OR {HAS_FAILED} THEN cause
                 WHEN starts_with(new_reason, '[row_deferred] ') THEN 'route'
                 ELSE 'row' END
FROM unnest($2::bigint[], $3::text[], $4::text[], $5::bool[], $6::timestamptz[])
    AS outcome (id, state, new_reason, clears_any_mark, marked_at)
WHERE (entry.relay = $1) IS TRUE AND entry.id = outcome.id AND entry.id = ANY ($2)
  AND entry.state NOT IN ('sent', 'dropped')
  AND (outcome.state <> 'waiting' OR entry.state <> 'waiting' OR ({IS_DEFERRED} AND new_reason <> reason))"
    )
}

/// Returns the statement that releases the entries parked behind those in `$4`, which have just stopped blocking.
pub(super) fn release_after_concluded(blocking: Blocking) -> String {
    release(
        blocking,
        "queues AS (
             SELECT DISTINCT queue FROM walpost.dead_letter
             WHERE (relay = $1) IS TRUE AND id = ANY ($4::bigint[]) AND queue IS NOT NULL
         )",
    )
}

/// Returns the statement that releases parked entries in all queues. This covers a blocking entry that was deleted
/// manually, or was concluded by a relay version without automatic replay.
pub(super) fn release_all(blocking: Blocking) -> String {
    let is_queued = blocking.is_queued();
    release(
        blocking,
        &format!(
            "heads AS (
             (SELECT queue, id, state, cause, marked_at FROM walpost.dead_letter
              WHERE relay = $1 AND {is_queued} AND queue IS NOT NULL
              ORDER BY queue, id LIMIT 1)
             UNION ALL
             SELECT next_head.*
             FROM heads CROSS JOIN LATERAL (
                 SELECT queue, id, state, cause, marked_at FROM walpost.dead_letter
                 WHERE relay = $1 AND {is_queued} AND queue > heads.queue
                 ORDER BY queue, id LIMIT 1
             ) AS next_head
         ), queues AS (
             SELECT queue FROM heads WHERE state = 'waiting' AND cause = 'parked' AND marked_at IS NULL
         )"
        ),
    )
}

/// Returns a statement that marks about `$3` parked entries for replay, with `$2` as their `marked_by`. `queues`
/// defines the common table expression of that name.
///
/// In each queue it stops at the first entry that is waiting after its own failure, is marked for drop, or was unmarked
/// by an operator. An entry that an operator has marked or unmarked has a `marked_at`.
fn release(blocking: Blocking, queues: &str) -> String {
    let is_queued = blocking.is_queued();
    format!(
        "WITH RECURSIVE {queues}, released AS (
             SELECT front.id
             FROM queues CROSS JOIN LATERAL (
                 SELECT id, state,
                        bool_and(state = 'replay' OR (state = 'waiting' AND cause = 'parked' AND marked_at IS NULL))
                            OVER (ORDER BY id) AS is_unblocked
                 FROM (SELECT queue, id, state, cause, marked_at FROM walpost.dead_letter
                       WHERE relay = $1 AND {is_queued} AND (queue, id) >= (queues.queue, 0)
                       ORDER BY queue, id
                       LIMIT greatest(1, $3::bigint / (SELECT count(*) FROM queues))) AS first_entries
                 WHERE queue = queues.queue
             ) AS front
             WHERE is_unblocked AND state = 'waiting'
         )
         UPDATE walpost.dead_letter AS entry
         SET state = 'replay', marked_by = $2::text
         WHERE entry.id = ANY (ARRAY(SELECT id FROM released))
           AND entry.state NOT IN ('replay', 'drop', 'sent', 'dropped')
           AND entry.cause = 'parked' AND entry.marked_at IS NULL"
    )
}

/// Deletes at most `$3` entries that were sent or dropped more than `$2` seconds ago.
pub(super) const PURGE: &str = "
DELETE FROM walpost.dead_letter
WHERE id = ANY (ARRAY(
    SELECT id FROM walpost.dead_letter
    WHERE relay = $1 AND state IN ('sent', 'dropped') AND ended_at < now() - make_interval(secs => $2::float8)
    ORDER BY ended_at LIMIT $3::bigint
))
RETURNING id";
