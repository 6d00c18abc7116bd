//! The messages that a walsender sends ("Message Formats" in PostgreSQL's manual).
//!
//! `postgres-protocol` encodes the messages that walpost sends. It is not used for decoding, because it lacks
//! CopyBothResponse and needs a separate buffer for each message.

use bytes::{Buf, Bytes};

use crate::client::error::{Error, Phase, ServerError};

/// The first byte of a message.
pub(crate) mod tag {
    pub(crate) const AUTHENTICATION: u8 = b'R';
    pub(crate) const BACKEND_KEY_DATA: u8 = b'K';
    pub(crate) const COMMAND_COMPLETE: u8 = b'C';
    pub(crate) const COPY_BOTH_RESPONSE: u8 = b'W';
    pub(crate) const COPY_DATA: u8 = b'd';
    pub(crate) const COPY_DONE: u8 = b'c';
    pub(crate) const DATA_ROW: u8 = b'D';
    pub(crate) const ERROR_RESPONSE: u8 = b'E';
    pub(crate) const NOTICE_RESPONSE: u8 = b'N';
    pub(crate) const PARAMETER_STATUS: u8 = b'S';
    pub(crate) const READY_FOR_QUERY: u8 = b'Z';
    pub(crate) const ROW_DESCRIPTION: u8 = b'T';
}

/// The size of the tag and the length field. The length counts everything except the tag.
pub(super) const HEADER: usize = 5;

/// The server builds each message in one allocation, which is limited to 1 GiB (`MaxAllocSize`).
const MAX_LENGTH: usize = (1 << 30) + HEADER;
/// libpq's limit for message types that carry no data (`VALID_LONG_MESSAGE_TYPE`), and for all messages before login.
const MAX_LENGTH_WITHOUT_DATA: usize = 30_000;

/// A complete message. It does not implement `Debug`, because it may contain a payload.
pub(crate) struct Message {
    pub(crate) tag: u8,
    pub(crate) body: Bytes,
}

/// The columns of a command's result. NULL becomes an empty string.
pub(crate) type Row = Vec<String>;

/// Returns the length of the message at the start of `bytes`, including its header, or `None` if the header is
/// incomplete.
pub(super) fn length(bytes: &[u8], phase: Phase) -> Result<Option<usize>, Error> {
    let Some([tag, declared @ ..]) = bytes.first_chunk::<HEADER>() else { return Ok(None) };
    let declared = u32::from_be_bytes(*declared);
    let length = (declared as usize).saturating_add(1);
    let has_data = matches!(*tag, tag::COPY_DATA | tag::DATA_ROW | tag::ERROR_RESPONSE | tag::NOTICE_RESPONSE);
    if (HEADER..=if has_data && phase != Phase::Connecting { MAX_LENGTH } else { MAX_LENGTH_WITHOUT_DATA })
        .contains(&length)
    {
        return Ok(Some(length));
    }
    Err(Error::Protocol {
        phase,
        reason: format!("message {:?} has an invalid length of {declared} bytes", char::from(*tag)),
    })
}

impl Message {
    /// Parses the columns of a DataRow.
    pub(super) fn row(&self) -> Option<Row> {
        let mut rest = &self.body[..];
        let cells = rest.try_get_u16().ok()?;
        let cell = |_| {
            let length = usize::try_from(rest.try_get_i32().ok()?).unwrap_or(0);
            Some(String::from_utf8_lossy(rest.split_off(..length)?).into_owned())
        };
        (0..cells).map(cell).collect()
    }

    /// Parses the fields of an ErrorResponse or NoticeResponse. Before login, they are in the server's encoding.
    pub(super) fn fields(&self) -> ServerError {
        let field = |code: u8| {
            let text = self.body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(&[code]))?;
            Some(String::from_utf8_lossy(text).into_owned())
        };
        let sqlstate = field(b'C');
        // The detail of a data exception contains row data.
        let detail = field(b'D').filter(|_| !sqlstate.as_ref().is_some_and(|sqlstate| sqlstate.starts_with("22")));
        ServerError { sqlstate, message: field(b'M').unwrap_or_default(), detail, hint: field(b'H') }
    }

    pub(crate) fn unexpected(&self, phase: Phase) -> Error {
        Error::Protocol { phase, reason: format!("unexpected message {:?}", char::from(self.tag)) }
    }

    pub(super) fn malformed(&self, phase: Phase) -> Error {
        Error::Protocol { phase, reason: format!("message {:?} is truncated", char::from(self.tag)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(body: &'static [u8]) -> Message {
        Message { tag: b'?', body: Bytes::from_static(body) }
    }

    #[test]
    fn rejects_implausible_lengths() {
        for (bytes, expected) in [
            (&b"d\0\0\0"[..], Some(None)),
            (b"c\0\0\0\x04", Some(Some(5))),
            (b"d\x40\0\0\x04", Some(Some(MAX_LENGTH))),
            (b"d\x40\0\0\x05", None),
            (b"d\0\0\0\x03", None),
            (b"d\xFF\xFF\xFF\xFF", None),
            (b"R\0\x01\0\0", None),
            (b"HTTP/1.1 400", None),
        ] {
            assert_eq!(length(bytes, Phase::Streaming).ok(), expected, "{bytes:?}");
        }
        assert!(length(b"E\0\x01\0\0", Phase::Connecting).is_err());
    }

    #[test]
    fn rejects_truncated_row() {
        let whole = b"\0\x03\0\0\0\x02ab\xFF\xFF\xFF\xFF\0\0\0\x01c";
        assert_eq!(message(whole).row().unwrap(), ["ab", "", "c"]);
        for length in 0..whole.len() {
            assert_eq!(message(&whole[..length]).row(), None, "{length}");
        }
    }

    #[test]
    fn error_keeps_fields_but_omits_row_data() {
        let shown = |body| message(body).fields().to_string();
        assert_eq!(
            shown(b"SERROR\0C55000\0Mlost\0Dwhy\0Hmend\0\0"),
            "lost (why) [SQLSTATE 55000] (the server's hint: mend)"
        );
        assert_eq!(shown(b"C22P02\0Mno json\0DToken \"pearl\" is invalid.\0\0"), "no json [SQLSTATE 22P02]");
        assert_eq!(shown(b"Mung\xFCltig"), "ung\u{FFFD}ltig");
    }
}
