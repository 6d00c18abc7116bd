//! The calls of the SQL functions, which both drivers share.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::{Delivery, Error, Inbox, Latency, Message, OnGap, OnUnknownVersion};

pub(crate) const RECEIVE: &str = "SELECT walpost_inbox.receive($1, $2, $3, $4, $5, $6, $7, $8, $9, $10)";
/// `least` keeps the interval from overflowing, so that the function reports an excessive age itself.
pub(crate) const PRUNE: &str = "SELECT walpost_inbox.prune($1, least($2, 1e12) * interval '1 second', $3)";
pub(crate) const RECORD_LATENCY: &str = "SELECT walpost_inbox.record_latency($1, $2, to_timestamp($3))";
/// Returns microseconds, because tokio-postgres has no interval type. Returns no row if nothing was recorded.
pub(crate) const LATENCY: &str = "
    SELECT count,
        (extract(epoch FROM p50) * 1e6)::bigint AS p50,
        (extract(epoch FROM p95) * 1e6)::bigint AS p95,
        (extract(epoch FROM p99) * 1e6)::bigint AS p99,
        (extract(epoch FROM max) * 1e6)::bigint AS max
    FROM walpost_inbox.latency($1, least($2, 1e12) * interval '1 second')
    WHERE count > 0";

/// The parameters of [`RECEIVE`], in order.
pub(crate) struct Arguments<'a> {
    pub(crate) consumer: &'a str,
    pub(crate) message_id: &'a str,
    pub(crate) aggregate_type: Option<&'a str>,
    pub(crate) aggregate_id: Option<&'a str>,
    pub(crate) sequence: Option<i64>,
    pub(crate) first_sequence: Option<i64>,
    pub(crate) on_gap: &'static str,
    pub(crate) schema_version: Option<i32>,
    pub(crate) known_versions: Option<&'a [i32]>,
    pub(crate) on_unknown_version: &'static str,
}

impl<'a> Arguments<'a> {
    pub(crate) fn new(inbox: &'a Inbox, message: &'a Message) -> Self {
        let position = message.position.as_ref();
        Self {
            consumer: &inbox.consumer,
            message_id: message.id(),
            aggregate_type: position.map(|position| position.aggregate_type.as_str()),
            aggregate_id: position.map(|position| position.aggregate_id.as_str()),
            sequence: position.map(|position| position.sequence),
            first_sequence: inbox.first_sequence,
            on_gap: match inbox.on_gap {
                OnGap::Fail => "fail",
                OnGap::Accept => "accept",
            },
            schema_version: message.schema_version(),
            known_versions: inbox.versions_of(message.event_type()),
            on_unknown_version: match inbox.on_unknown_version {
                OnUnknownVersion::Fail => "fail",
                OnUnknownVersion::Skip => "skip",
            },
        }
    }
}

/// Parses the result of [`RECEIVE`].
pub(crate) fn delivery(result: &str) -> Result<Delivery, Error> {
    match result {
        "first" => Ok(Delivery::First),
        "duplicate" => Ok(Delivery::Duplicate),
        "stale" => Ok(Delivery::Stale),
        "skipped" => Ok(Delivery::Skipped),
        _ => Err(Error::unknown_result(result)),
    }
}

/// Converts a time for [`RECORD_LATENCY`].
pub(crate) fn epoch_seconds(time: SystemTime) -> f64 {
    match time.duration_since(UNIX_EPOCH) {
        Ok(after) => after.as_secs_f64(),
        Err(before) => -before.duration().as_secs_f64(),
    }
}

/// Parses the result of [`LATENCY`]. `column` reads a column by its name.
pub(crate) fn read_latency<E>(column: impl Fn(&str) -> Result<i64, E>) -> Result<Latency, E> {
    let unsigned = |name| column(name).map(i64::unsigned_abs);
    Ok(Latency {
        count: unsigned("count")?,
        p50: Duration::from_micros(unsigned("p50")?),
        p95: Duration::from_micros(unsigned("p95")?),
        p99: Duration::from_micros(unsigned("p99")?),
        max: Duration::from_micros(unsigned("max")?),
    })
}
