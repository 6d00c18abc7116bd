//! The SQL of the relay's DLQ table. In every statement, `$1` is the relay's name.
//!
//! A *queue* holds the entries of one outbox, route and key. Its *head* is its first open entry.
//!
//! Dead letters come in bursts, so the planner's statistics often say that no row is open when thousands are. The
//! statements leave the planner no quadratic plan:
//!
//! - A statement names its rows with `id = ANY (…)` instead of leaving that to a join with the table.
//! - An update tests the state with `NOT IN`, which matches no partial index, so the primary key finds the rows.
//! - A lookup of one queue uses a range and orders by `queue, id`. With `=` the planner may walk the primary key.

use super::row::COLUMNS;

const OPEN_STATES: &str = "'waiting', 'replay', 'drop'";
const MARKED_STATES: &str = "'replay', 'drop'";

/// Stores a batch of entries. `$2` is the `marked_by` of an automatic replay, and the other parameters are arrays.
///
/// IDs follow the order of the arrays, because INSERT … SELECT evaluates defaults after ORDER BY. An existing entry
/// keeps its ID, state and cause: after a crash the row is delivered again, and its key is then parked by its own
/// entry.
///
/// A parked entry is marked for replay at once if its queue is empty or the queue's last entry is marked for replay,
/// unless an earlier entry of this batch is a new failure with the same key.
pub(super) const INSERT_ENTRIES: &str = "
WITH batch AS (
    SELECT entry.*,
           sha256(queue_text) AS queue,
           -- The identifier is unsigned, but PostgreSQL returns it as signed.
           (SELECT system_identifier::numeric + CASE WHEN system_identifier < 0 THEN 18446744073709551616 ELSE 0 END
            FROM pg_control_system()) AS system_identifier
    FROM unnest($3::bigint[], $4::pg_lsn[], $5::bigint[], $6::timestamptz[],
                $7::text[], $8::text[], $9::text[], $10::text[], $11::text[], $12::bytea[],
                $13::text[], $14::text[],
                $15::text[], $16::integer[], $17::bytea[], $18::text[], $19::bigint[], $20::bytea[], $21::integer[],
                $22::bytea[], $23::bytea[], $24::bytea[])
    WITH ORDINALITY AS entry (timeline, commit_lsn, ordinal, commit_time,
                              outbox_schema, outbox_table, event_id, route, key, queue_text,
                              cause, reason,
                              topic, partition, record_key, headers, timestamp_ms, payload, payload_column,
                              relation_message, insert_message, row_sha256, batch_index)
), queues AS (
    SELECT parked.queue, coalesce(last_entry.state = 'replay', true) AS is_unblocked
    FROM (SELECT DISTINCT queue FROM batch WHERE cause = 'parked') AS parked
    LEFT JOIN LATERAL (
        -- With this comparison, the index finds the last entry. The primary key would scan all later entries.
        SELECT queue, state FROM walpost.dead_letter
        WHERE relay = $1 AND state IN ('waiting', 'replay', 'drop')
          AND (queue, id) <= (parked.queue, 9223372036854775807)
        ORDER BY queue DESC, id DESC LIMIT 1
    ) AS last_entry ON last_entry.queue = parked.queue
), classified AS (
    SELECT batch.*,
           cause <> 'parked' AND NOT EXISTS (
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
WHERE stored.state IN ('waiting', 'replay', 'drop')
RETURNING id, timeline, commit_lsn, ordinal, attempts = 1 AS is_new,
          id < (SELECT coalesce(max(id), 0) FROM walpost.dead_letter) AS is_before_others";

/// Summarizes the open entries of each key.
///
/// The earliest commit time and the earliest LSN of a key are computed separately, because LSNs of different clusters
/// are not comparable. A negative ordinal is treated as 0, which at worst parks too many rows.
pub(super) const PARKED_KEYS: &str = "
SELECT queue, outbox_schema, outbox_table, route, key,
       min(id) AS id,
       min(id) FILTER (WHERE state <> 'drop') AS first_kept_id,
       array_agg(DISTINCT substring(relation_message FROM 2 FOR 4)) AS relation_ids,
       count(*) AS entries,
       min(commit_time) AS commit_time,
       (array_agg(commit_lsn ORDER BY commit_lsn, ordinal))[1] AS commit_lsn,
       greatest(0, (array_agg(ordinal ORDER BY commit_lsn, ordinal))[1]) AS ordinal,
       bool_and(timeline = 0) AS is_filled
FROM walpost.dead_letter
WHERE relay = $1 AND state IN ('waiting', 'replay', 'drop') AND (queue IS NOT NULL OR key IS NOT NULL)
GROUP BY queue, outbox_schema, outbox_table, route, key
ORDER BY min(id)";

/// Counts the open entries.
pub(super) const TOTALS: &str = "
SELECT count(*) AS entries,
       count(*) FILTER (WHERE cause <> 'parked') AS failed_entries,
       coalesce(sum(octet_length(insert_message)::bigint) FILTER (WHERE cause = 'parked'), 0)::bigint AS parked_bytes
FROM walpost.dead_letter
WHERE relay = $1 AND state IN ('waiting', 'replay', 'drop')";

/// Returns the query for the marked entries that are ready to be processed: at most `$2` entries, and about `$3` bytes.
///
/// The query skips through the index from the head of one queue to the head of the next, so a long queue costs no more
/// than a short one. If nothing is marked, it stops after the first probe. From each queue whose head is marked, it
/// takes the entries up to the first unmarked one. The queues share the limit equally.
pub(super) fn marked(is_overtaking: bool) -> String {
    let blocking_states = if is_overtaking { MARKED_STATES } else { OPEN_STATES };
    format!(
        "WITH RECURSIVE heads AS (
             (SELECT queue, id, state FROM walpost.dead_letter
              WHERE relay = $1 AND state IN ({blocking_states}) AND queue IS NOT NULL
                AND EXISTS (SELECT FROM walpost.dead_letter WHERE relay = $1 AND state IN ({MARKED_STATES}))
              ORDER BY queue, id LIMIT 1)
             UNION ALL
             SELECT next_head.queue, next_head.id, next_head.state
             FROM heads CROSS JOIN LATERAL (
                 SELECT queue, id, state FROM walpost.dead_letter
                 WHERE relay = $1 AND state IN ({blocking_states}) AND queue > heads.queue
                 ORDER BY queue, id LIMIT 1
             ) AS next_head
         ), marked_heads AS (
             SELECT queue, id FROM heads WHERE state IN ({MARKED_STATES}) ORDER BY id LIMIT $2::bigint
         ), selected AS (
             SELECT front.id
             FROM marked_heads CROSS JOIN LATERAL (
                 SELECT id, bool_and(state <> 'waiting') OVER (ORDER BY id) AS is_unblocked
                 FROM (SELECT id, state FROM walpost.dead_letter AS entry
                       WHERE relay = $1 AND state IN ({blocking_states})
                         AND entry.queue BETWEEN marked_heads.queue AND marked_heads.queue
                       ORDER BY queue, id
                       LIMIT greatest(1, $2::bigint / (SELECT count(*) FROM marked_heads))) AS first_entries
             ) AS front
             WHERE is_unblocked
             UNION ALL
             (SELECT id FROM walpost.dead_letter
              WHERE relay = $1 AND state IN ({MARKED_STATES}) AND queue IS NULL
              ORDER BY id LIMIT $2::bigint)
             ORDER BY id LIMIT $2::bigint
         ), sizes AS (
             SELECT id,
                    sum(octet_length(insert_message)::bigint + coalesce(octet_length(payload), 0))
                        OVER (ORDER BY id ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS earlier_bytes
             FROM walpost.dead_letter
             WHERE id = ANY (ARRAY(SELECT id FROM selected))
         )
         SELECT entry.state, entry.accepts_changed, entry.marked_at, {COLUMNS}
         FROM walpost.dead_letter AS entry
         WHERE id = ANY (ARRAY(SELECT id FROM sizes WHERE earlier_bytes IS NULL OR earlier_bytes < $3::bigint))
         ORDER BY id"
    )
}

/// Stores the outcomes of replays and drops. The state `waiting` stands for a failed replay.
///
/// A parked entry whose replay fails becomes a failed entry. Repeating the call after a lost response changes nothing.
/// A failed replay clears only the mark that the relay acted on, so a newer request from an operator stays pending.
pub(super) const CONCLUDE: &str = "
UPDATE walpost.dead_letter AS entry
SET last_at = now(),
    state = CASE WHEN outcome.state <> 'waiting' THEN outcome.state
                 WHEN entry.state = 'replay'
                  AND (outcome.clears_any_mark OR entry.marked_at IS NOT DISTINCT FROM outcome.marked_at) THEN 'waiting'
                 ELSE entry.state END,
    attempts = attempts + CASE WHEN outcome.state = 'dropped' THEN 0 ELSE 1 END,
    ended_at = CASE WHEN outcome.state <> 'waiting' THEN now() END,
    reason = coalesce(outcome.reason, entry.reason),
    marked_by = CASE WHEN outcome.state <> 'waiting' OR entry.marked_at IS NOT NULL THEN marked_by END,
    cause = CASE WHEN outcome.state = 'waiting' AND cause = 'parked' THEN 'row' ELSE cause END
FROM unnest($2::bigint[], $3::text[], $4::text[], $5::bool[], $6::timestamptz[])
    AS outcome (id, state, reason, clears_any_mark, marked_at)
WHERE entry.relay = $1 AND entry.id = outcome.id AND entry.id = ANY ($2)
  AND entry.state NOT IN ('sent', 'dropped')
  AND (outcome.state <> 'waiting' OR entry.state <> 'waiting')";

/// Returns the statement that releases the entries parked behind those in `$4`, which were just sent or dropped.
pub(super) fn release_after_concluded() -> String {
    release(
        "queues AS (
             SELECT DISTINCT queue FROM walpost.dead_letter
             WHERE relay = $1 AND id = ANY ($4::bigint[]) AND queue IS NOT NULL
         )",
    )
}

/// Returns the statement that releases parked entries in all queues. This covers a blocking entry that was deleted
/// manually, or was concluded by a relay version without automatic replay.
pub(super) fn release_all() -> String {
    release(&format!(
        "heads AS (
             (SELECT queue, id, state, cause, marked_at FROM walpost.dead_letter
              WHERE relay = $1 AND state IN ({OPEN_STATES}) AND queue IS NOT NULL
              ORDER BY queue, id LIMIT 1)
             UNION ALL
             SELECT next_head.*
             FROM heads CROSS JOIN LATERAL (
                 SELECT queue, id, state, cause, marked_at FROM walpost.dead_letter
                 WHERE relay = $1 AND state IN ({OPEN_STATES}) AND queue > heads.queue
                 ORDER BY queue, id LIMIT 1
             ) AS next_head
         ), queues AS (
             SELECT queue FROM heads WHERE state = 'waiting' AND cause = 'parked' AND marked_at IS NULL
         )"
    ))
}

/// Returns a statement that marks about `$3` parked entries for replay, with `$2` as their `marked_by`. `queues`
/// defines the common table expression of that name.
///
/// In each queue it stops at the first entry that is waiting after its own failure, is marked for drop, or was unmarked
/// by an operator. An entry that an operator has marked or unmarked has a `marked_at`.
fn release(queues: &str) -> String {
    format!(
        "WITH RECURSIVE {queues}, released AS (
             SELECT front.id
             FROM queues CROSS JOIN LATERAL (
                 SELECT id, state,
                        bool_and(state = 'replay' OR (state = 'waiting' AND cause = 'parked' AND marked_at IS NULL))
                            OVER (ORDER BY id) AS is_unblocked
                 FROM (SELECT queue, id, state, cause, marked_at FROM walpost.dead_letter
                       WHERE relay = $1 AND state IN ({OPEN_STATES}) AND (queue, id) >= (queues.queue, 0)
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
