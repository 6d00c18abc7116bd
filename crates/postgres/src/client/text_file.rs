//! Reads the password, service, certificate and key files of a connection.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::util::text_file::decode;

/// Far above the size of a bundle of all public root certificates.
const MAX_BYTES: u64 = 16 << 20;

/// Returns the file's text.
pub(crate) fn read(path: &Path) -> io::Result<String> {
    Ok(decode(&read_bytes(path)?)?)
}

/// Returns a certificate or a key for OpenSSL. A file that is not text stays as it is, because a key may be in DER
/// format, and OpenSSL ignores any bytes between PEM blocks.
pub(crate) fn read_pem_or_der(path: &Path) -> io::Result<Vec<u8>> {
    let bytes = read_bytes(path)?;
    Ok(decode(&bytes).map_or(bytes, String::into_bytes))
}

fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut file = File::open(path)?.take(MAX_BYTES);
    file.read_to_end(&mut bytes)?;
    if file.limit() == 0 {
        let what = format!("the file must be smaller than {} MiB", MAX_BYTES >> 20);
        return Err(io::Error::other(Problem::new(codes::FILE_TOO_LARGE, what)));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strips_byte_order_mark() {
        let path = std::env::temp_dir().join(format!("walpost-text-file-{}", std::process::id()));
        for bytes in [&b"a:b"[..], b"\xEF\xBB\xBFa:b", b"\xFF\xFEa\0:\0b\0"] {
            std::fs::write(&path, bytes).unwrap();
            assert_eq!(read(&path).unwrap(), "a:b");
        }
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    fn rejects_endless_file() {
        assert!(read(Path::new("/dev/zero")).unwrap_err().to_string().starts_with("[file_too_large]"));
    }
}
