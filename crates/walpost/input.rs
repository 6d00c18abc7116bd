//! Reads the text files that users supply: configurations, connector files and secrets.
//!
//! Every such file has a size limit and is UTF-8, or UTF-16 with a byte order mark.

use std::fs::File;
use std::io;
use std::path::Path;

use walpost_core::util::text_file::{decode, read_limited};

/// The file name that stands for standard input on the command line.
const STANDARD_INPUT: &str = "-";

/// Reads a file that was named on the command line, where `-` is standard input.
pub(crate) fn read_argument(path: &Path, limit: u64) -> io::Result<String> {
    Ok(decode(&read_binary_argument(path, limit)?)?)
}

/// Like [`read_argument`], for a file that is not text.
pub(crate) fn read_binary_argument(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    if path == Path::new(STANDARD_INPUT) {
        read_limited(io::stdin().lock(), limit)
    } else {
        read_binary_file(path, limit)
    }
}

/// Like [`read_argument`], but `-` is an ordinary file name.
pub(crate) fn read_file(path: &Path, limit: u64) -> io::Result<String> {
    Ok(decode(&read_binary_file(path, limit)?)?)
}

/// Like [`read_file`], for a file that may not be text.
pub(crate) fn read_binary_file(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    read_limited(File::open(path)?, limit)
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

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[test]
    fn rejects_oversized_files() {
        assert!(read_limited(io::repeat(b'a'), 1 << 20).unwrap_err().to_string().contains("1 MiB"));
        assert_eq!(read_limited(io::repeat(b'a').take((1 << 20) - 1), 1 << 20).unwrap().len(), (1 << 20) - 1);
    }
}
