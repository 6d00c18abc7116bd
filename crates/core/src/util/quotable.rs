//! Decides whether a message may quote the value of a column that should hold a name, such as a route or a status.
//!
//! A wrong configuration or a faulty writer can put a payload there, and messages never quote one.

const MAX_CHARACTERS: usize = 100;
const MAX_WORDS: usize = 4;

/// These occur in documents, form data and email addresses.
const DATA_CHARACTERS: [char; 5] = ['{', '[', '"', '=', '@'];

/// Returns whether the value looks like a name.
#[must_use]
pub fn is_quotable(value: &str) -> bool {
    let is_short = value.chars().nth(MAX_CHARACTERS).is_none();
    is_short && value.split_whitespace().count() <= MAX_WORDS && !value.contains(DATA_CHARACTERS)
}
