//! Reads the text files that users supply: configurations, connector files and secrets.
//!
//! Every such file has a size limit and may be UTF-8 or UTF-16, with or without a byte order mark.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The file name that stands for standard input on the command line.
const STANDARD_INPUT: &str = "-";

/// Reads a file that was named on the command line, where `-` is standard input. The result is UTF-8 unless the file
/// has another 8-bit encoding.
pub(crate) fn read_argument(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    read_binary_argument(path, limit).and_then(transcode_utf16)
}

/// Like [`read_argument`], for a file that is not text.
pub(crate) fn read_binary_argument(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    if path == Path::new(STANDARD_INPUT) {
        read_from(io::stdin().lock(), limit)
    } else {
        read_from(File::open(path)?, limit)
    }
}

/// Like [`read_argument`], but `-` is an ordinary file name.
pub(crate) fn read_file(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    read_from(File::open(path)?, limit).and_then(transcode_utf16)
}

fn read_from(source: impl Read, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let length = source.take(limit).read_to_end(&mut bytes)?;
    if u64::try_from(length).is_ok_and(|length| length >= limit) {
        let mebibytes = limit >> 20;
        return Err(invalid(format!(
            "[file_too_large] the file has {limit} bytes or more, and must be smaller than {mebibytes} MiB"
        )));
    }
    Ok(bytes)
}

fn transcode_utf16(bytes: Vec<u8>) -> io::Result<Vec<u8>> {
    walpost_core::util::text_file::to_utf8(bytes).map_err(invalid)
}

/// Decodes bytes as UTF-8. The error names the first invalid line.
pub(crate) fn utf8(bytes: Vec<u8>) -> io::Result<String> {
    String::from_utf8(bytes).map_err(|error| {
        let valid = error.as_bytes().iter().take(error.utf8_error().valid_up_to());
        let line = valid.filter(|byte| **byte == b'\n').count() + 1;
        invalid(format!("[file_encoding] line {line} is not valid UTF-8; save the file as UTF-8"))
    })
}

/// Returns whether a nonexistent path looks like a file's content or a URL. Such a value may contain a secret, so
/// messages must not repeat it.
pub(crate) fn looks_like_content(path: &Path) -> bool {
    let text = path.to_string_lossy();
    let has_syntax = text.contains(['\n', '=', '"']) || text.contains("://") || text.contains("-----BEGIN");
    // A long name without a dot is probably base64, as copied from a Kubernetes Secret.
    let is_encoded = text.len() > 100 && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(&byte));
    (has_syntax || is_encoded) && !path.exists()
}

/// Formats a path for an error message, hiding it if it may be a secret.
pub(crate) fn shown(path: &Path) -> String {
    if looks_like_content(path) {
        "(value not shown: it looks like a file's content, but a file name is expected)".to_owned()
    } else {
        path.display().to_string()
    }
}

fn invalid(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "a = \"größe 😀\"\r\n";

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn decodes_all_supported_encodings() {
        for text in [TEXT.to_owned(), format!("\u{feff}{TEXT}")] {
            for bytes in [utf16(&text, u16::to_le_bytes), utf16(&text, u16::to_be_bytes), text.into_bytes()] {
                assert_eq!(
                    read_from(bytes.as_slice(), 1 << 20).and_then(transcode_utf16).and_then(utf8).unwrap(),
                    TEXT,
                    "{bytes:?}"
                );
            }
        }
    }

    #[test]
    fn rejects_corrupt_and_oversized_files() {
        for bytes in [&b"\xFF\xFEa\0b"[..], b"\xFF\xFE\0\xD8a\0", b"\xFF\xFE\0\0a\0\0\0", b"\x1F\x8B\x08", b"a\n\xFC"] {
            let error = read_from(bytes, 1 << 20).and_then(transcode_utf16).and_then(utf8).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{bytes:?}");
        }
        assert!(read_from(io::repeat(b'a'), 1 << 20).unwrap_err().to_string().contains("1 MiB"));
        assert_eq!(read_from(io::repeat(b'a').take((1 << 20) - 1), 1 << 20).unwrap().len(), (1 << 20) - 1);
    }
}
