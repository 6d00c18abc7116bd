//! Removes, masks, hashes or encrypts parts of a payload, and headers.

pub(crate) mod cipher;
pub mod matches;
pub(crate) mod path;
mod redaction;
mod streak;
#[cfg(test)]
mod tests;

use matches::Matches;
pub use path::Path;
use redaction::Redaction;
use walpost_core::diagnostics::row_error::RowError;

use crate::Key;
use crate::spellings::Spellings;

/// The replacement of a masked value.
pub const MASK: &str = "***";

/// What happens to a value. If several rules match it, the first of these applies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Remove it.
    Drop,
    /// Replace it with [`MASK`].
    Mask,
    /// Replace it with its HMAC.
    Hash(Key),
    /// Encrypt it. All rules of an outbox must have the same key, because a record names only one.
    Encrypt(Key),
}

impl Action {
    fn rank(&self) -> u8 {
        match self {
            Self::Drop => 0,
            Self::Mask => 1,
            Self::Hash(_) => 2,
            Self::Encrypt(_) => 3,
        }
    }
}

/// The redaction rules of one outbox.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Redactor {
    /// Both lists are sorted by rank.
    paths: Vec<(Path, Action)>,
    headers: Vec<(String, Action)>,
    /// The paths come first.
    matches: Matches,
}

impl Redactor {
    /// Creates a redactor from the rules for payload paths and for header names.
    #[must_use]
    pub fn new(mut paths: Vec<(Path, Action)>, mut headers: Vec<(String, Action)>) -> Self {
        paths.sort_by_key(|(_, action)| action.rank());
        headers.sort_by_key(|(_, action)| action.rank());
        let path_rules = paths.iter().map(|(path, _)| path.to_string());
        let header_rules = headers.iter().map(|(name, _)| format!("header:{}", name.to_lowercase()));
        let matches = Matches::new(path_rules.chain(header_rules));
        Self { paths, headers, matches }
    }

    /// Returns the rules with their numbers of matches.
    #[must_use]
    pub fn matches(&self) -> &Matches {
        &self.matches
    }

    /// Returns whether any rule applies to the payload.
    #[must_use]
    pub fn has_paths(&self) -> bool {
        !self.paths.is_empty()
    }

    /// Returns whether a rule applies to this header.
    #[must_use]
    pub fn redacts_header(&self, name: &str) -> bool {
        self.header_rule(name).is_some()
    }

    /// Returns a payload for display, in which every value that a rule matches is masked.
    ///
    /// # Errors
    /// The payload cannot be redacted.
    pub fn masked(&self, payload: &[u8]) -> Result<Vec<u8>, RowError> {
        let paths = self.paths.iter().map(|(path, _)| (path.clone(), Action::Mask)).collect();
        let masked = Self::new(paths, Vec::new()).start(&Spellings::default()).payload(payload)?;
        Ok(masked.map_or_else(|| payload.to_vec(), String::into_bytes))
    }

    /// Returns a rule's path that overlaps the value at `steps` in the payload.
    #[must_use]
    pub fn overlapping_path(&self, steps: &[String], is_container: bool) -> Option<&Path> {
        self.paths.iter().map(|(path, _)| path).find(|path| path.overlaps(steps, is_container))
    }

    /// Returns the name of a header that a rule applies to, if there is one.
    #[must_use]
    pub fn first_header(&self) -> Option<&str> {
        self.headers.first().map(|(name, _)| name.as_str())
    }

    /// Starts the redaction of one record.
    pub(crate) fn start<'a>(&'a self, spellings: &'a Spellings) -> Redaction<'a> {
        Redaction::new(self, spellings)
    }

    /// Returns the number and the action of the rule for a header.
    fn header_rule(&self, name: &str) -> Option<(usize, &Action)> {
        let index = self.headers.iter().position(|(wanted, _)| wanted.eq_ignore_ascii_case(name))?;
        let (_, action) = &self.headers[index];
        Some((self.paths.len() + index, action))
    }
}
