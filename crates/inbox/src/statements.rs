//! The calls of the SQL functions, which both drivers share.

use crate::{Delivery, Error, Inbox, Message, OnGap, OnUnknownVersion};

pub(crate) const RECEIVE: &str = "SELECT walpost_inbox.receive($1, $2, $3, $4, $5, $6, $7, $8, $9, $10)";
/// `least` keeps the interval from overflowing, so that the function reports an excessive age itself.
pub(crate) const PRUNE: &str = "SELECT walpost_inbox.prune($1, least($2, 1e12) * interval '1 second', $3)";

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
