//! The cases in which walpost differs from Debezium, each with its exact difference.
//!
//! Any other difference in these cases fails the test, and so does a case that no longer differs.

/// How walpost differs from the recording.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Difference {
    /// The relay refuses to start, and its error contains these values.
    RefusesStart(&'static [&'static str]),
    /// The record with this `id` header is not published.
    OmitsRecord(&'static str),
    /// Debezium treats an update of the primary key as a delete and an insert, and publishes the insert. walpost
    /// publishes no updates.
    OmitsKeyUpdates,
    /// walpost stops at an update of the primary key, because `table.op.invalid.behavior` is `fatal`.
    StopsAtKeyUpdate,
    /// Every record arrives, but the schema in its value differs.
    ValuesDiffer,
}

use Difference::{OmitsKeyUpdates, OmitsRecord, RefusesStart, StopsAtKeyUpdate, ValuesDiffer};

pub(super) const NOT_YET: &[(&str, Difference)] = &[
    // Debezium represents a date as a number of days, and accepts that as a partition. 1082 is the OID of `date`.
    ("routes-partition-of-date", RefusesStart(&["\"pt\"", "1082"])),
    // PostgreSQL reports a row of an inheriting table under that table's name, which is not an outbox.
    ("streams-inheritance", OmitsRecord("00000000-0000-4000-8000-000000000002")),
    // After a rename, the schema's name and the optionality of its fields differ.
    ("streams-table-moved-to-schema", ValuesDiffer),
    ("streams-table-renamed", ValuesDiffer),
    ("streams-message-key-columns", OmitsKeyUpdates),
    ("streams-unavailable-value-in-header", OmitsKeyUpdates),
    ("streams-update-key-of-primary", OmitsKeyUpdates),
    ("streams-update-of-composite-primary-key", OmitsKeyUpdates),
    ("streams-update-of-primary-key-extended-headers", OmitsKeyUpdates),
    ("streams-update-of-primary-key-fatal", StopsAtKeyUpdate),
    ("streams-update-of-primary-key-json-headers", OmitsKeyUpdates),
    ("streams-update-of-primary-key-json-headers-off", OmitsKeyUpdates),
    ("streams-update-of-primary-key-string-headers", OmitsKeyUpdates),
    ("streams-update-of-primary-key-updates-skipped", OmitsKeyUpdates),
    ("streams-update-of-replica-identity-index", OmitsKeyUpdates),
    ("streams-update-of-toasted-row-primary-key", OmitsKeyUpdates),
];

/// The known difference of a case, if it has one.
pub(super) fn difference_of(case: &str) -> Option<Difference> {
    NOT_YET.iter().find(|(name, _)| *name == case).map(|(_, difference)| *difference)
}
