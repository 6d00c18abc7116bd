//! Table-driven parsing of Debezium and Kafka Connect options.
//!
//! Each table entry holds an option's name, type, default, documentation and parser. The reference page and the parser
//! use the same table, so they cannot disagree. Unknown names and invalid values are errors, never ignored.

use std::borrow::Cow;

use crate::problem::Reason;

/// The definition of one option that is parsed into `O`.
#[derive(Debug)]
pub struct KnownOption<O: 'static> {
    /// The option's name in Debezium or Kafka Connect.
    pub name: &'static str,
    /// The value's type, or the list of allowed values.
    pub kind: &'static str,
    /// The default as text, or `None` if the option is unset by default.
    pub default: Option<&'static str>,
    /// A paragraph for the configuration reference.
    pub doc: &'static str,
    /// Parses a value and stores it. The error message does not include the option's name.
    pub(crate) set: fn(&mut O, &str) -> Result<(), String>,
}

/// An invalid option, detected at startup.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{option}: {reason}")]
pub struct OptionError {
    /// The option's name, as the user wrote it.
    pub option: Cow<'static, str>,
    /// What is wrong and what to write instead.
    pub reason: Reason,
}

impl OptionError {
    /// Creates an error.
    pub fn new(option: impl Into<Cow<'static, str>>, reason: impl Into<Reason>) -> Self {
        Self { option: option.into(), reason: reason.into() }
    }
}

/// Successfully parsed options, and any warnings about them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Parsed<O> {
    /// The options.
    pub options: O,
    /// One message for each warning.
    pub warnings: Vec<String>,
}

/// Applies each pair to the default options. Returns the options, the names that were set, and all errors.
pub(crate) fn read<'a, O: Default>(
    pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
    set: impl Fn(&mut O, &'a str, &'a str) -> Result<(), String>,
) -> (O, Vec<&'a str>, Vec<OptionError>) {
    let (mut options, mut seen, mut errors) = (O::default(), Vec::new(), Vec::new());
    for (name, value) in pairs {
        if seen.contains(&name) {
            errors.push(OptionError::new(name.to_owned(), "this option is set twice"));
        } else if let Err(reason) = set(&mut options, name, value) {
            errors.push(OptionError::new(name.to_owned(), reason));
        }
        seen.push(name);
    }
    (options, seen, errors)
}

/// Parses one of a fixed set of keywords, ignoring case and surrounding whitespace.
pub(crate) fn word<T: Copy>(value: &str, words: &[(&str, T)]) -> Result<T, String> {
    let found = words.iter().find(|(word, _)| word.eq_ignore_ascii_case(value.trim()));
    found.map(|(_, meaning)| *meaning).ok_or_else(|| {
        let words: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
        format!("\"{value}\" is not one of {}", words.join(", "))
    })
}

pub(crate) fn boolean(value: &str) -> Result<bool, String> {
    word(value, &[("true", true), ("false", false)])
}
