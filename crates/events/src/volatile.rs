//! The parts of a record that differ each time a row is routed, so that a comparison can leave them out.
//!
//! Ciphertext is random. The time of a CloudEvent is the record's timestamp, which a comparison checks separately
//! because a table does not show when its rows were committed.

use std::borrow::Cow;

use memchr::memmem;

use crate::cloudevents::{CONTENT_TYPE, STRUCTURED, TIME_HEADER, TIME_MEMBER};
use crate::redact::cipher::{KEY_ID_HEADER, PREFIX, SALT_HEADER};

/// Returns whether a header's value can differ between two records of the same row.
#[must_use]
pub fn is_volatile_header(name: &str, value: &[u8]) -> bool {
    matches!(name, SALT_HEADER | KEY_ID_HEADER | TIME_HEADER) || value.starts_with(PREFIX.as_bytes())
}

/// Returns a record's value with every volatile byte replaced by `*`.
#[must_use]
pub fn stable_value<'a>(value: &'a [u8], headers: &[(&str, Option<&[u8]>)]) -> Cow<'a, [u8]> {
    let header = |wanted: &str| headers.iter().rfind(|(name, _)| *name == wanted).and_then(|(_, value)| *value);
    let mut stable = Cow::Borrowed(value);
    let mut blank = |start: usize, is_part: fn(&u8) -> bool| {
        stable.to_mut()[start..].iter_mut().take_while(|byte| is_part(byte)).for_each(|byte| *byte = b'*');
    };
    if let Some(salt) = header(SALT_HEADER) {
        for start in memmem::find_iter(value, &[PREFIX.as_bytes(), salt].concat()) {
            blank(start + PREFIX.len(), |byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));
        }
    }
    if header(CONTENT_TYPE) == Some(STRUCTURED.as_bytes())
        && let Some(start) = memmem::find(value, TIME_MEMBER.as_bytes())
    {
        blank(start + TIME_MEMBER.len(), |byte| *byte != b'"');
    }
    stable
}
