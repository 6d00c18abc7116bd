//! Limits and decodes the text files that users supply.

use std::io::{self, Read};

use crate::codes;
use crate::problem::Problem;

/// The bytes of a file are not text in a supported encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotText {
    line: usize,
}

impl NotText {
    fn problem(self) -> Problem {
        Problem::new(codes::FILE_ENCODING, format!("line {} is not UTF-8 text", self.line))
            .hint("save the file as plain text in UTF-8")
    }
}

crate::error_with_problem!(NotText);

impl From<NotText> for io::Error {
    fn from(error: NotText) -> Self {
        Self::new(io::ErrorKind::InvalidData, error.problem())
    }
}

/// Decodes UTF-8, or the encoding that a byte order mark names, and removes that mark. Windows PowerShell 5 writes
/// UTF-16 with a mark for `> file`.
///
/// # Errors
/// The bytes are invalid in that encoding, or contain a NUL. UTF-16 without a mark is often valid UTF-8 with NULs, and
/// would otherwise become a wrong password.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    let invalid = if is_malformed { char::REPLACEMENT_CHARACTER } else { '\0' };
    match text.split_once(invalid) {
        Some((before, _)) => Err(NotText { line: before.matches('\n').count() + 1 }),
        None => Ok(text.into_owned()),
    }
}

/// Removes the line break and the blank lines that an editor or `echo` adds after a file's value. Spaces at the end of
/// the value's own line stay, because they can be part of a password.
#[must_use]
pub fn without_final_newline(text: &str) -> &str {
    let (value, blank) = text.split_at(text.trim_end().len());
    blank.find(['\r', '\n']).and_then(|spaces| text.get(..value.len() + spaces)).unwrap_or(text)
}

/// Reads a whole file, and fails as soon as it has `limit` bytes.
pub fn read_limited(source: impl Read, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let length = source.take(limit).read_to_end(&mut bytes)?;
    if u64::try_from(length).is_ok_and(|length| length >= limit) {
        let mebibytes = limit >> 20;
        let what = format!("the file has {limit} bytes or more, and must be smaller than {mebibytes} MiB");
        return Err(io::Error::new(io::ErrorKind::InvalidData, Problem::new(codes::FILE_TOO_LARGE, what)));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "a = \"größe 😀 \u{fffd}\"\r\n";

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn byte_order_mark_selects_the_encoding() {
        let marked = format!("\u{feff}{TEXT}");
        for bytes in [TEXT.into(), utf16(&marked, u16::to_le_bytes), utf16(&marked, u16::to_be_bytes), marked.into()] {
            assert_eq!(decode(&bytes).as_deref(), Ok(TEXT), "{bytes:?}");
        }
    }

    #[test]
    fn error_names_the_first_line_that_is_not_text() {
        for (case, bytes, line) in [
            ("Latin-1", &b"a\n\xFC"[..], 2),
            ("UTF-16 without a mark", b"a\0b\0", 1),
            ("truncated UTF-16", b"\xFF\xFEa\0b", 1),
            ("an unpaired surrogate", b"\xFF\xFE\0\xD8a\0", 1),
            ("UTF-32", b"\xFF\xFE\0\0a\0\0\0", 1),
            ("gzip", b"\x1F\x8B\x08", 1),
        ] {
            assert_eq!(decode(bytes), Err(NotText { line }), "{case}");
        }
    }

    #[test]
    fn strips_trailing_blank_lines() {
        for text in ["a b ", "a b \n", "a b \r\n", "a b \r", "a b \n\n", "a b \n  \n"] {
            assert_eq!(without_final_newline(text), "a b ", "{text:?}");
        }
        assert_eq!(without_final_newline("a\nb\n"), "a\nb");
    }
}
