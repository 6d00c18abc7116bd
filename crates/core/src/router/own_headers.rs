//! The headers in which the router passes facts to a destination.

use crate::record::Header;

/// The header with an event's type, which a record has if the destination's address needs it.
pub const TYPE_HEADER: &str = "walpost-type";

/// Starts the name of the header that [`unique_id`] reads.
pub(super) const UNIQUE_ID: &str = "walpost-unique-id ";

/// Returns the table and the event ID from the header that marks a record whose ID is unique.
///
/// A record has no field for them. The header has them in its name and a null value, because no destination with
/// deduplication IDs sends such a header.
#[must_use]
pub fn unique_id(header: &Header) -> Option<&str> {
    header.name.strip_prefix(UNIQUE_ID).filter(|_| header.value.is_none())
}
