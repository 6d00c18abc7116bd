//! Secret keys.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

const KEY_BYTES: usize = 32;
const MAX_ID_LENGTH: usize = 64;

/// A 256-bit key and its ID. `Debug` shows only the ID.
#[derive(Clone)]
pub struct Key {
    id: String,
    mac: Hmac<Sha256>,
}

impl Key {
    /// Parses the content of a key file: 32 bytes as base64 or hex.
    ///
    /// # Errors
    /// The ID or the content is invalid. The message never contains the content.
    pub fn parse(id: &str, text: &str) -> Result<Self, String> {
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
        if !(1..=MAX_ID_LENGTH).contains(&id.len()) || !id.bytes().all(is_legal) {
            return Err(format!(
                "the file's name is the key's ID, so it must have 1 to {MAX_ID_LENGTH} letters, digits, `.`, `_` or \
                 `-`; rename the file"
            ));
        }
        let text = text.trim();
        let bytes = if text.len() == 2 * KEY_BYTES { from_hex(text) } else { STANDARD.decode(text).ok() };
        let mac = bytes.filter(|bytes| bytes.len() == KEY_BYTES).and_then(|bytes| Hmac::new_from_slice(&bytes).ok());
        let mac = mac.ok_or("a key must be 32 bytes in base64 or hex; create one with: openssl rand -base64 32")?;
        Ok(Self { id: id.to_owned(), mac })
    }

    /// Returns the key's ID.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the HMAC-SHA256 of `context`, which serves as a hash or as a derived key.
    #[must_use]
    pub fn derive(&self, context: &[u8]) -> [u8; 32] {
        self.mac.clone().chain_update(context).finalize().into_bytes().into()
    }

    /// Returns whether two keys have the same bytes, whatever their IDs.
    #[must_use]
    pub fn is_same_secret(&self, other: &Self) -> bool {
        self.derive(b"") == other.derive(b"")
    }
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let (pairs, _) = text.as_bytes().as_chunks::<2>();
    pairs.iter().map(|&[high, low]| u8::try_from(digit(high)? * 16 + digit(low)?).ok()).collect()
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id && self.is_same_secret(other)
    }
}

impl Eq for Key {}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Key").field("id", &self.id).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base64_and_hex_spell_the_same_key() {
        let key = Key::parse("k", &"0B".repeat(32)).unwrap();
        assert_eq!(Key::parse("k", &format!("{}\r\n", STANDARD.encode([11; 32]))).unwrap(), key);
        assert_ne!(Key::parse("k", &"0c".repeat(32)).unwrap(), key);
        assert_eq!(format!("{key:?}"), "Key { id: \"k\", .. }");
    }

    #[test]
    fn rejects_other_lengths_and_unusable_ids() {
        for text in ["", "password", &"0b".repeat(16), &"+b".repeat(32), &STANDARD.encode([1; 31])] {
            assert!(Key::parse("k", text).is_err(), "{text}");
        }
        for id in ["", "a b", "ä", &"k".repeat(65)] {
            assert!(Key::parse(id, &"0b".repeat(32)).is_err(), "{id}");
        }
    }
}
