//! Escapes bytes as text that any database can store and that converts back exactly.
//!
//! pgoutput normally sends UTF-8, but a SQL_ASCII database can hold any bytes, and a topic or reason can contain
//! characters that the database encoding lacks. An entry that could not be written for such a reason would block the
//! stream permanently. So a backslash is doubled, and a byte that cannot be stored is written as `\xHH`. Almost all
//! text stays unchanged, and different inputs never produce the same text.

use std::fmt::Write;

/// The characters that a database can store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Charset {
    /// All of Unicode except NUL.
    Unicode,
    /// Only ASCII is safe. Which other characters work depends on the encoding.
    Ascii,
}

impl Charset {
    /// Returns the character set for a `server_encoding`.
    pub(super) fn of(server_encoding: &str) -> Self {
        if server_encoding == "UTF8" { Self::Unicode } else { Self::Ascii }
    }
}

/// Escapes bytes as text.
pub(super) fn write(bytes: &[u8], charset: Charset) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\\' => text.push_str("\\\\"),
                '\0' => escape(&mut text, &[0]),
                other if other.is_ascii() || charset == Charset::Unicode => text.push(other),
                other => escape(&mut text, other.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        escape(&mut text, chunk.invalid());
    }
    text
}

fn escape(text: &mut String, bytes: &[u8]) {
    for byte in bytes {
        // Writing to a `String` cannot fail.
        let _ = write!(text, "\\x{byte:02x}");
    }
}

/// Reverses [`write()`]. Returns `None` if the text has an invalid escape.
pub(crate) fn read(text: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((plain, escaped)) = rest.split_once('\\') {
        bytes.extend_from_slice(plain.as_bytes());
        rest = match escaped.strip_prefix('\\') {
            Some(after) => {
                bytes.push(b'\\');
                after
            }
            None => {
                let digits = escaped.strip_prefix('x')?;
                bytes.push(u8::from_str_radix(digits.get(..2)?, 16).ok()?);
                digits.get(2..)?
            }
        };
    }
    bytes.extend_from_slice(rest.as_bytes());
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_any_bytes() {
        let cases: &[(&[u8], &str, &str)] = &[
            (b"", "", ""),
            (b"order-7", "order-7", "order-7"),
            (b"it's \"quoted\"\n", "it's \"quoted\"\n", "it's \"quoted\"\n"),
            ("größe ✓".as_bytes(), "größe ✓", r"gr\xc3\xb6\xc3\x9fe \xe2\x9c\x93"),
            (br"a\b\x00", r"a\\b\\x00", r"a\\b\\x00"),
            (b"nul\0", r"nul\x00", r"nul\x00"),
            (b"latin \xe4\xff", r"latin \xe4\xff", r"latin \xe4\xff"),
            (b"\xc3", r"\xc3", r"\xc3"),
        ];
        for (bytes, unicode, ascii) in cases {
            for (charset, expected) in [(Charset::Unicode, unicode), (Charset::Ascii, ascii)] {
                let text = write(bytes, charset);
                assert_eq!(text, *expected);
                assert_eq!(read(&text).as_deref(), Some(*bytes), "{text}");
            }
        }
    }

    #[test]
    fn rejects_invalid_escapes() {
        for text in [r"\", r"a\n", r"\x", r"\x1", r"\xg0", r"\x0ä"] {
            assert_eq!(read(text), None, "{text}");
        }
    }

    #[test]
    fn only_utf8_stores_every_character() {
        for (encoding, charset) in
            [("UTF8", Charset::Unicode), ("LATIN1", Charset::Ascii), ("SQL_ASCII", Charset::Ascii)]
        {
            assert_eq!(Charset::of(encoding), charset);
        }
    }
}
