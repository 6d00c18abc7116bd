//! Decodes text files in the encodings that editors and shells write: UTF-8 or UTF-16, with or without a byte order
//! mark.

/// Converts UTF-16 to UTF-8 and removes a byte order mark. Other bytes are returned as they are. Windows PowerShell 5
/// writes UTF-16 for `> file`.
///
/// # Errors
/// The file is compressed, UTF-32, or invalid UTF-16.
pub fn to_utf8(bytes: Vec<u8>) -> Result<Vec<u8>, &'static str> {
    let (body, unit): (_, fn([u8; 2]) -> u16) = match bytes.as_slice() {
        [0xEF, 0xBB, 0xBF, rest @ ..] => return Ok(rest.to_vec()),
        [0xFF, 0xFE, 0, 0, ..] | [0, 0, 0xFE, 0xFF, ..] => {
            return Err("[file_encoding] the file is UTF-32; save it as UTF-8");
        }
        [0x1F, 0x8B, ..] | [b'P', b'K', 3, 4, ..] => {
            return Err("[file_compressed] the file is compressed; unpack it first");
        }
        [0xFF, 0xFE, rest @ ..] => (rest, u16::from_le_bytes),
        [0xFE, 0xFF, rest @ ..] => (rest, u16::from_be_bytes),
        // Without a byte order mark, the zero bytes of two ASCII characters show the byte order.
        all @ [1..=0x7F, 0, 1..=0x7F, 0, ..] => (all, u16::from_le_bytes),
        all @ [0, 1..=0x7F, 0, 1..=0x7F, ..] => (all, u16::from_be_bytes),
        _ => return Ok(bytes),
    };
    let (pairs, odd) = body.as_chunks::<2>();
    let text: Result<String, _> = char::decode_utf16(pairs.iter().copied().map(unit)).collect();
    match text {
        Ok(text) if odd.is_empty() => Ok(text.into_bytes()),
        _ => Err("[file_encoding] the file starts as UTF-16 but is not valid UTF-16; save it as UTF-8"),
    }
}

/// Removes the line break and the blank lines that an editor or `echo` adds after a file's value. Spaces at the end of
/// the value's own line stay, because they can be part of a password.
#[must_use]
pub fn without_final_newline(text: &str) -> &str {
    let (value, blank) = text.split_at(text.trim_end().len());
    blank.find(['\r', '\n']).and_then(|spaces| text.get(..value.len() + spaces)).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strips_trailing_blank_lines() {
        for text in ["a b ", "a b \n", "a b \r\n", "a b \r", "a b \n\n", "a b \n  \n"] {
            assert_eq!(without_final_newline(text), "a b ", "{text:?}");
        }
        assert_eq!(without_final_newline("a\nb\n"), "a\nb");
    }
}
