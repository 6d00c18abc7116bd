//! Turns the members of a JSON column into headers.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;

use super::column::Column;
use super::event::Event;
use super::own_headers::UNIQUE_ID;
use crate::codes;
use crate::diagnostics::row_error::RowError;
use crate::record::{Header, Headers};
use crate::util::json_object::{MAX_MEMBERS, listed_members, members};

/// Appends a header for each member, unless walpost or the configuration sets a header of that name.
///
/// Many frameworks copy an incoming message's headers into the events that it causes. Such a member must not replace
/// the new event's ID or type. `configured` ignores case, because HTTP does.
#[inline(never)]
pub(super) fn append(
    column: &Column,
    configured: &[Arc<str>],
    event: &Event<'_>,
    headers: &mut Headers,
) -> Result<(), RowError> {
    let Some(text) = column.text(event)? else { return Ok(()) };
    // Serializers write these for a missing or empty map.
    if matches!(text.trim_ascii(), b"" | b"null") {
        return Ok(());
    }
    let members = members(text).or_else(|| listed_members(text)).ok_or_else(|| {
        let problem = format!(
            "is not a JSON object with at most {MAX_MEMBERS} members, or a list of objects with a key and a value"
        );
        column.error(codes::HEADERS_INVALID, &problem)
    })?;
    for (name, value) in members {
        let is_own = name == "id" || name.starts_with(UNIQUE_ID);
        if is_own || configured.iter().any(|other| other.eq_ignore_ascii_case(&name)) {
            continue;
        }
        // librdkafka's consumers would see the name truncated.
        if name.contains('\0') {
            return Err(column.error(codes::HEADERS_INVALID, "has a member whose name contains a zero byte"));
        }
        let value = value.map(|value| match value {
            Cow::Borrowed(value) => event.bytes_of(value),
            Cow::Owned(value) => Bytes::from(value),
        });
        headers.push(Header { name: name.into(), value });
    }
    Ok(())
}
