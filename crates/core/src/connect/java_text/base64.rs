//! Base64 with padding (RFC 4648, sections 4 and 5).

use base64::Engine as _;
use base64::engine::general_purpose::{GeneralPurpose, STANDARD, URL_SAFE};

/// Appends `bytes` in standard Base64, like `Base64.getEncoder()`.
pub(crate) fn base64(out: &mut Vec<u8>, bytes: &[u8]) {
    encode(out, bytes, &STANDARD);
}

/// Appends `bytes` in URL-safe Base64, like `Base64.getUrlEncoder()`.
pub(crate) fn base64_url(out: &mut Vec<u8>, bytes: &[u8]) {
    encode(out, bytes, &URL_SAFE);
}

fn encode(out: &mut Vec<u8>, bytes: &[u8], engine: &GeneralPurpose) {
    let start = out.len();
    out.resize(start + bytes.len().div_ceil(3) * 4, 0);
    // `encode_slice` fails only if the slice is too short, and this one has exactly the padded length.
    let encoded = engine.encode_slice(bytes, out.get_mut(start..).unwrap_or_default());
    debug_assert_eq!(encoded, Ok(out.len() - start));
}

#[cfg(test)]
mod tests {
    use super::{base64, base64_url};

    #[test]
    fn encodes_as_rfc_4648() {
        let cases: [(&[u8], &str); 10] = [
            (b"", ""),
            (b"f", "Zg=="),
            (b"fo", "Zm8="),
            (b"foo", "Zm9v"),
            (b"foob", "Zm9vYg=="),
            (b"foobar", "Zm9vYmFy"),
            (&[0xDE, 0xAD, 0xBE, 0xEF], "3q2+7w=="),
            (&[1, 2], "AQI="),
            (&[0xFF, 0xFF, 0xFF], "////"),
            (&[0xFB, 0xFF], "+/8="),
        ];
        for (bytes, expected) in cases {
            let (mut standard, mut url_safe) = (Vec::new(), Vec::new());
            base64(&mut standard, bytes);
            base64_url(&mut url_safe, bytes);
            assert_eq!(String::from_utf8(standard).unwrap(), expected, "{bytes:?}");
            let expected = expected.replace('+', "-").replace('/', "_");
            assert_eq!(String::from_utf8(url_safe).unwrap(), expected, "{bytes:?}");
        }
    }

    #[test]
    fn appends_to_existing_output() {
        let mut out = b"x:".to_vec();
        base64(&mut out, b"f");
        base64_url(&mut out, &[0xFB, 0xFF]);
        assert_eq!(out, b"x:Zg==-_8=");
    }
}
