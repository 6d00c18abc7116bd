//! Configuration errors and warnings, each with its key, its position and a message.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};

use walpost_core::codes;
use walpost_core::problem::{Problem, Reason};

/// How many errors are reported for one file. A file with more is almost certainly the wrong file.
pub(super) const MAX_ERRORS: usize = 100;

/// A position in the file. Lines and columns start at 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    /// The line number.
    pub line: usize,
    /// The column, counted in characters.
    pub column: usize,
}

impl Place {
    /// Returns the position of a byte offset in `text`.
    pub(super) fn of(text: &str, byte: usize) -> Self {
        let before = text.get(..byte).unwrap_or(text);
        let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
        Self {
            line: before.matches('\n').count() + 1,
            column: before.get(line_start..).map_or(0, |line| line.chars().count()) + 1,
        }
    }
}

/// An error or a warning about one key. An error prevents startup, and a warning does not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KeyFinding {
    /// The key with its section, such as `source.slot` or `outbox[1].table`. Empty if the finding is about the whole
    /// file.
    pub key: String,
    /// The position in the file, or `None` if there is none, as for a missing section.
    pub place: Option<Place>,
    /// What is wrong, and how to fix it. It never contains a secret.
    pub problem: Problem,
}

impl KeyFinding {
    /// Returns whether it says that walpost ignores an environment variable.
    pub(crate) fn is_about_ignored_variable(&self) -> bool {
        self.problem.code == codes::DATABASE_URL_IGNORED || (self.place.is_none() && self.key.starts_with("WALPOST_"))
    }

    /// Returns whether it is about a variable or a file that this machine lacks.
    pub(crate) fn is_missing_secret(&self) -> bool {
        [codes::CONFIG_VARIABLE_UNSET, codes::CONFIG_FILE_UNREADABLE].contains(&self.problem.code)
    }

    /// Returns the start of its line, as in `3:8: source.slot: `. The position and the key may each be missing.
    pub(crate) fn location(&self) -> String {
        let place = self.place.map(|Place { line, column }| format!("{line}:{column}: ")).unwrap_or_default();
        if self.key.is_empty() { place } else { format!("{place}{}: ", self.key) }
    }
}

impl fmt::Display for KeyFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.location(), self.problem)
    }
}

/// Collects the errors and warnings of one file.
#[derive(Debug, Default)]
pub(super) struct Findings {
    errors: Vec<KeyFinding>,
    warnings: Vec<KeyFinding>,
    /// The correct names of the keys and sections that the file misspells.
    misspelled: BTreeSet<String>,
}

impl Findings {
    /// Records that the file misspells this key or section, so that it is not also reported as missing.
    pub(super) fn mark_misspelled(&mut self, key: impl Into<String>) {
        self.misspelled.insert(key.into());
    }

    /// Returns whether this key or section is invalid or misspelled. Callers use it to suppress follow-up errors.
    pub(super) fn has_error_for(&self, key: &str) -> bool {
        self.misspelled.contains(key) || self.errors.iter().any(|error| error.key == key)
    }

    /// Returns whether a key that starts with `prefix` is invalid.
    pub(super) fn has_error_under(&self, prefix: &str) -> bool {
        self.errors.iter().any(|error| error.key.starts_with(prefix))
    }

    /// Records an error. A reason without a code gets `config_invalid_value`.
    pub(super) fn error(&mut self, key: impl Into<String>, place: Option<Place>, reason: impl Into<Reason>) {
        if self.errors.len() < MAX_ERRORS {
            let problem = reason.into().or_code(codes::CONFIG_INVALID_VALUE);
            self.errors.push(KeyFinding { key: key.into(), place, problem });
        } else if !self.is_full() {
            let problem = Problem::new(codes::CONFIG_TOO_MANY_ERRORS, format!("stopped after {MAX_ERRORS} errors"))
                .hint("check that this is a walpost configuration");
            self.errors.push(KeyFinding { key: String::new(), place: None, problem });
        }
    }

    /// Returns whether further errors are discarded.
    pub(super) fn is_full(&self) -> bool {
        self.errors.len() > MAX_ERRORS
    }

    /// Records a warning. A reason without a code gets `config_warning`.
    pub(super) fn warn(&mut self, key: impl Into<String>, place: Option<Place>, reason: impl Into<Reason>) {
        let problem = reason.into().or_code(codes::CONFIG_WARNING);
        self.warnings.push(KeyFinding { key: key.into(), place, problem });
    }

    pub(super) fn has_errors(&self) -> bool {
        !self.errors.is_empty()
    }

    /// Returns the errors and the warnings, each in file order. Findings without a position come last.
    pub(super) fn into_sorted(self) -> (Vec<KeyFinding>, Vec<KeyFinding>) {
        let sorted = |mut findings: Vec<KeyFinding>| {
            findings.sort_by_key(|finding| (finding.place.is_none(), finding.place));
            findings
        };
        (sorted(self.errors), sorted(self.warnings))
    }
}

/// The reason why a configuration file could not be loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The file cannot be read.
    #[error("{0}")]
    Unreadable(Box<Problem>),
    /// The file is invalid. Displays as one line per error.
    #[error("{}", lines(.path, .errors))]
    Invalid {
        /// The path of the file.
        path: PathBuf,
        /// All errors, in file order. Never empty.
        errors: Vec<KeyFinding>,
    },
}

/// Formats one line per finding, prefixed with the file name in compiler style so that editors can jump to it.
pub(super) fn lines(path: &Path, findings: &[KeyFinding]) -> String {
    let lines: Vec<_> = findings
        .iter()
        .map(|finding| match finding.place {
            Some(_) => format!("{}:{finding}", path.display()),
            None => format!("{}: {finding}", path.display()),
        })
        .collect();
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_count_lines_and_characters_from_one() {
        let text = "a\nbé = 1\n";
        for (byte, line, column) in [(0, 1, 1), (2, 2, 1), (5, 2, 3), (10, 3, 1), (99, 3, 1)] {
            assert_eq!(Place::of(text, byte), Place { line, column }, "byte {byte}");
        }
    }

    #[test]
    fn sorts_findings_by_position_with_unpositioned_last() {
        let mut findings = Findings::default();
        findings.error("c", None, "");
        findings.error("b", Some(Place { line: 2, column: 1 }), "");
        findings.error("a", Some(Place { line: 1, column: 9 }), "");
        let (errors, _) = findings.into_sorted();
        assert_eq!(errors.iter().map(|error| error.key.as_str()).collect::<Vec<_>>(), ["a", "b", "c"]);
    }
}
