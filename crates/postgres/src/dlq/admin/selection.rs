//! Translates DLQ filters and selections into SQL conditions and parameters.

use tokio_postgres::types::ToSql;
use walpost_core::dlq::admin::{Filter, TimeBound};

use super::super::text::{self, Charset};
use crate::client::server_time::ServerTime;

/// The conditions of a [`Filter`]; the order of the parameters is that of `Parameters`.
pub(super) const MATCHES_FILTER: &str = "entry.relay = $1 AND ($2::bigint[] IS NULL OR entry.id = ANY ($2))
    AND ($3::text IS NULL OR entry.outbox_schema = $3) AND ($4::text IS NULL OR entry.outbox_table = $4)
    AND ($5::text IS NULL OR entry.topic = $5) AND ($6::text IS NULL OR entry.key = $6)
    AND ($7::text IS NULL OR strpos(lower(entry.reason), lower($7)) > 0)
    AND ($8::text[] IS NULL OR entry.cause = ANY ($8)) AND ($9::text[] IS NULL OR entry.state = ANY ($9))
    AND ($10::timestamptz IS NULL OR entry.first_at >= $10)
    AND ($11::float8 IS NULL OR entry.first_at >= now() - make_interval(secs => $11))
    AND ($12::timestamptz IS NULL OR entry.first_at < $12)
    AND ($13::float8 IS NULL OR entry.first_at < now() - make_interval(secs => $13))
    AND ($14::timestamptz IS NULL OR entry.commit_time < $14)
    AND ($15::float8 IS NULL OR entry.commit_time < now() - make_interval(secs => $15))";

/// The relay's open dead letters; `is_selected` is true for those in the
/// [`Selection`](walpost_core::dlq::admin::Selection).
///
/// It uses window functions instead of joins. After a burst of dead letters the planner expects one row, and would
/// choose nested loops whose time grows with the square of the real count. `OFFSET` makes it sort the entries, and not
/// fetch each one through the index of the queues.
pub(super) const SELECTED: &str = "
WITH flagged AS (
    SELECT entry.id, entry.queue, entry.outbox_schema, entry.outbox_table, entry.key, entry.state, entry.cause,
        entry.marked_at, {is_deferred} AS is_deferred,
        ({fits} AND ($16::bigint IS NULL OR entry.id <= (
            SELECT max(id) FROM (
                SELECT entry.id FROM walpost.dead_letter AS entry
                WHERE {fits} AND entry.state IN ('waiting', 'replay', 'drop') ORDER BY entry.id LIMIT $16::bigint
            ) AS within_limit
        ))) IS TRUE AS matches
    FROM walpost.dead_letter AS entry WHERE entry.relay = $1 AND entry.state IN ('waiting', 'replay', 'drop')
    OFFSET 0
), entries AS (
    SELECT *, matches OR $17::bool AND queue IS NOT NULL
        AND (state = 'waiting' OR state = 'replay' AND (state = ANY ($9)) IS TRUE)
        AND bool_or(matches) OVER (PARTITION BY queue ORDER BY id) AS is_selected
    FROM flagged
)";

/// A filter, converted to SQL parameters.
pub(super) struct Parameters<'a> {
    relay: &'a str,
    ids: Option<&'a [i64]>,
    schema: Option<&'a str>,
    table: Option<&'a str>,
    topic: Option<String>,
    key: Option<String>,
    reason: Option<String>,
    causes: Option<Vec<&'static str>>,
    states: Option<Vec<&'static str>>,
    since: (Option<ServerTime>, Option<f64>),
    until: (Option<ServerTime>, Option<f64>),
    committed_before: (Option<ServerTime>, Option<f64>),
    limit: Option<i64>,
}

impl<'a> Parameters<'a> {
    pub(super) fn new(filter: &'a Filter, relay: &'a str, charset: Charset) -> Self {
        let text = |text: &Option<String>| text.as_ref().map(|text| text::write(text.as_bytes(), charset));
        let outbox = filter.outbox.as_ref();
        Self {
            relay,
            ids: non_empty(filter.ids.as_slice()),
            schema: outbox.map(|outbox| outbox.schema.as_str()),
            table: outbox.map(|outbox| outbox.table.as_str()),
            topic: text(&filter.topic),
            key: text(&filter.key),
            reason: text(&filter.reason),
            causes: non_empty(&filter.causes).map(|causes| causes.iter().map(|cause| cause.word()).collect()),
            states: non_empty(&filter.states).map(|states| states.iter().map(|state| state.word()).collect()),
            since: time_parameters(filter.since),
            until: time_parameters(filter.until),
            committed_before: time_parameters(filter.committed_before),
            limit: filter.limit.map(i64::from),
        }
    }

    /// Returns the parameters in the order that [`MATCHES_FILTER`] expects.
    pub(super) fn of_filter(&self) -> [&(dyn ToSql + Sync); 16] {
        [
            &self.relay,
            &self.ids,
            &self.schema,
            &self.table,
            &self.topic,
            &self.key,
            &self.reason,
            &self.causes,
            &self.states,
            &self.since.0,
            &self.since.1,
            &self.until.0,
            &self.until.1,
            &self.committed_before.0,
            &self.committed_before.1,
            &self.limit,
        ]
    }
}

/// Returns `None` for an empty list, which does not restrict the filter.
fn non_empty<T>(list: &[T]) -> Option<&[T]> {
    Some(list).filter(|list| !list.is_empty())
}

fn time_parameters(when: Option<TimeBound>) -> (Option<ServerTime>, Option<f64>) {
    match when {
        None => (None, None),
        Some(TimeBound::At(time)) => (Some(ServerTime(time)), None),
        Some(TimeBound::Ago(time)) => (None, Some(time.as_secs_f64())),
    }
}
