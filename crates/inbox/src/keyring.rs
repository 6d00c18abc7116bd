//! Loads the keys that decrypt records.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fmt, fs, io};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};

use crate::{Decryptor, Error, ErrorKind};

const KEY_ID_HEADER: &str = "walpost.key_id";
const SALT_HEADER: &str = "walpost.salt";

/// The salt's 18 bytes, as base64url.
const SALT_LENGTH: usize = 24;

const NOT_A_KEY: &str = "it is not 32 bytes as base64 or hex";

/// Encryption keys by their IDs. Its `Debug` output shows only the IDs.
#[derive(Clone, Default)]
pub struct Keyring {
    keys: BTreeMap<String, [u8; 32]>,
}

impl Keyring {
    /// Creates an empty keyring.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Loads each file named `ID.key`. Follows symbolic links and skips names that start with a dot, so the directory
    /// can be a mounted Kubernetes secret.
    ///
    /// # Errors
    ///
    /// Fails if the directory has no key file, or a key file is unreadable or malformed.
    pub fn from_directory(directory: impl AsRef<Path>) -> Result<Self, Error> {
        let (directory, mut keyring) = (directory.as_ref(), Self::new());
        let unreadable = |error: io::Error| invalid_key(directory.display(), error);
        for entry in fs::read_dir(directory).map_err(unreadable)? {
            let path = entry.map_err(unreadable)?.path();
            let id = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".key"));
            let Some(id) = id.filter(|id| !id.is_empty() && !id.starts_with('.') && !path.is_dir()) else { continue };
            let bytes = fs::read(&path).map_err(|error| invalid_key(path.display(), error))?;
            let key = str::from_utf8(&bytes).ok().and_then(parse);
            keyring.keys.insert(id.to_owned(), key.ok_or_else(|| invalid_key(path.display(), NOT_A_KEY))?);
        }
        if keyring.keys.is_empty() {
            return Err(invalid_key(directory.display(), "the directory has no *.key file"));
        }
        Ok(keyring)
    }

    /// Adds or replaces a key. `text` is the content of a key file: 32 bytes as base64 or hex.
    ///
    /// # Errors
    ///
    /// Fails if the text is not a key.
    pub fn insert(&mut self, id: impl Into<String>, text: &str) -> Result<(), Error> {
        // The message omits the ID, which is the key if the caller swapped the arguments.
        let key = parse(text).ok_or_else(|| invalid_key("the given text", NOT_A_KEY))?;
        self.keys.insert(id.into(), key);
        Ok(())
    }

    /// Returns the decryptor for the record with these headers. If the record is not encrypted, the decryptor returns
    /// its input unchanged.
    ///
    /// # Errors
    ///
    /// Fails if the keyring lacks the record's key, or `walpost.key_id` or `walpost.salt` is malformed or the only one.
    pub fn decryptor<N: AsRef<str>, V: AsRef<[u8]>>(
        &self,
        headers: impl IntoIterator<Item = (N, Option<V>)>,
    ) -> Result<Decryptor, Error> {
        let (mut id, mut salt) = (None, None);
        // The relay appends its headers, so the last one of each name counts.
        for (name, value) in headers {
            match name.as_ref() {
                KEY_ID_HEADER => id = value,
                SALT_HEADER => salt = value,
                _ => {}
            }
        }
        let (id, salt) = match (&id, &salt) {
            (None, None) => return Ok(Decryptor::unencrypted()),
            (Some(id), Some(salt)) if is_salt(salt.as_ref()) => (String::from_utf8_lossy(id.as_ref()), salt.as_ref()),
            _ => {
                return Err(Error::invalid(format_args!(
                    "the header `{KEY_ID_HEADER}` or `{SALT_HEADER}` is missing or malformed; pass the record's \
                     headers unchanged"
                )));
            }
        };
        let key = self.keys.get(id.as_ref()).ok_or_else(|| self.unknown_key(&id))?;
        Ok(Decryptor::new(&id, key, salt))
    }

    fn unknown_key(&self, id: &str) -> Error {
        let id: String = id.chars().take(100).collect();
        let message = format!(
            "[inbox_key_unknown] cannot decrypt the record: its key ID is {id:?}, but the keyring has only {:?}; add \
             that key, and load the keyring again",
            self.keys.keys()
        );
        Error::new(ErrorKind::UnknownKey, message)
    }
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keyring").field("ids", &self.keys.keys()).finish_non_exhaustive()
    }
}

fn is_salt(text: &[u8]) -> bool {
    text.len() == SALT_LENGTH && URL_SAFE_NO_PAD.decode(text).is_ok()
}

/// Decodes a key, ignoring a byte order mark and surrounding white space.
fn parse(text: &str) -> Option<[u8; 32]> {
    let text = text.trim_start_matches('\u{feff}').trim();
    let bytes = if text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        (0..64).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).ok()).collect::<Option<_>>()?
    } else {
        let text = text.trim_end_matches('=');
        STANDARD_NO_PAD.decode(text).or_else(|_| URL_SAFE_NO_PAD.decode(text)).ok()?
    };
    bytes.try_into().ok()
}

fn invalid_key(source: impl fmt::Display, cause: impl fmt::Display) -> Error {
    let message =
        format!("[inbox_key_invalid] cannot load a key from {source}: {cause}; use a copy of the relay's key file");
    Error::new(ErrorKind::InvalidKey, message)
}
