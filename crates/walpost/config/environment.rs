//! Access to the environment variables and files that a configuration refers to. It is a trait so that tests need not
//! change the environment of their own process.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::io;
use std::path::Path;
use std::sync::OnceLock;

use crate::input;

/// The size limit of a configuration file and of each file that it includes.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// A source of environment variables and files.
pub(crate) trait Environment {
    /// Returns the value of an environment variable, or `None` if it is unset or not UTF-8.
    fn variable(&self, name: &str) -> Option<String>;

    /// Returns the names of all environment variables.
    fn variable_names(&self) -> Vec<String> {
        Vec::new()
    }

    /// Reads a text file.
    ///
    /// # Errors
    /// The file cannot be read or is not UTF-8.
    fn read(&self, path: &Path) -> io::Result<String>;

    /// Reads the configuration file itself. [`Process`] treats `-` as standard input.
    ///
    /// # Errors
    /// The file cannot be read, is too large, or is not text.
    fn read_configuration(&self, path: &Path) -> io::Result<String> {
        self.read(path)
    }

    /// Checks that a path is readable. It may be a binary file or a directory, such as a directory of certificates.
    ///
    /// # Errors
    /// Returns the I/O error that prevents reading it.
    fn can_read(&self, path: &Path) -> io::Result<()> {
        match self.read(path) {
            Err(error) if !matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::IsADirectory) => {
                Err(error)
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the file is world-readable.
    fn is_readable_by_all(&self, path: &Path) -> bool;

    /// Returns the UUID of this process, which is sent in one of Debezium's context headers.
    fn run_id(&self) -> String;
}

/// Generates a version 4 UUID (RFC 9562) from the random seed of hash maps. It only distinguishes runs, so it need not
/// be cryptographically secure.
fn random_uuid() -> String {
    let random = || RandomState::new().build_hasher().finish();
    let (high, low) = (random() & !0xF000 | 0x4000, random() >> 2 | 1 << 63);
    let digits = format!("{high:016x}{low:016x}");
    let mut uuid = String::with_capacity(36);
    for (index, digit) in digits.chars().enumerate() {
        if [8, 12, 16, 20].contains(&index) {
            uuid.push('-');
        }
        uuid.push(digit);
    }
    uuid
}

/// The real environment variables and file system of this process.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Process;

impl Environment for Process {
    fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }

    fn variable_names(&self) -> Vec<String> {
        std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()).collect()
    }

    fn read(&self, path: &Path) -> io::Result<String> {
        input::read_file(path, MAX_FILE_BYTES)
    }

    fn read_configuration(&self, path: &Path) -> io::Result<String> {
        input::read_argument(path, MAX_FILE_BYTES)
    }

    fn is_readable_by_all(&self, path: &Path) -> bool {
        use std::os::unix::fs::PermissionsExt;
        const READABLE_BY_OTHERS: u32 = 0o004;
        std::fs::metadata(path).is_ok_and(|file| file.is_file() && file.permissions().mode() & READABLE_BY_OTHERS != 0)
    }

    fn run_id(&self) -> String {
        static RUN_ID: OnceLock<String> = OnceLock::new();
        RUN_ID.get_or_init(random_uuid).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_id_is_a_stable_random_v4_uuid() {
        assert_eq!(Process.run_id(), Process.run_id());
        let (one, other) = (random_uuid(), random_uuid());
        assert_ne!(one, other);
        let parts: Vec<&str> = one.split('-').collect();
        assert_eq!(parts.iter().map(|part| part.len()).collect::<Vec<_>>(), [8, 4, 4, 4, 12], "{one}");
        assert!(parts[2].starts_with('4') && parts[3].starts_with(['8', '9', 'a', 'b']), "{one}");
    }
}
