//! Buffers a section that several outboxes share, so that it can be written once with comments and then without.

use super::draft::{BLOCKED, Draft};
use crate::options::DECIDE_PREFIX;

/// A section's options and comments.
#[derive(Debug, Clone, Default)]
pub(crate) struct Section(Vec<Line>);

#[derive(Debug, Clone)]
enum Line {
    Comment(String),
    Check(String),
    Pair(String, String),
    Number(String, u32),
    Undecided { option: String, key: String, value: String, translated: String, why: String },
}

impl Section {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn comment(&mut self, text: &str) {
        self.0.push(Line::Comment(text.to_owned()));
    }

    pub(crate) fn check(&mut self, text: &str) {
        self.0.push(Line::Check(text.to_owned()));
    }

    pub(crate) fn pair(&mut self, name: &str, value: &str) {
        self.0.push(Line::Pair(name.to_owned(), value.to_owned()));
    }

    pub(crate) fn number(&mut self, name: &str, value: u32) {
        self.0.push(Line::Number(name.to_owned(), value));
    }

    /// Adds an unsupported option that would change the records, as a line that walpost rejects. `translated` is its
    /// value in the section's syntax.
    pub(crate) fn undecided(&mut self, (option, value): (&str, &str), key: &str, translated: &str, why: &str) {
        let [option, key, value, translated, why] = [option, key, value, translated, why].map(str::to_owned);
        self.0.push(Line::Undecided { option, key, value, translated, why });
    }

    /// Adds a DECIDE comment and a rejected line, like [`Draft::block`].
    pub(crate) fn block(&mut self, option: &str, value: &str, why: &str) {
        self.undecided((option, value), &format!("{DECIDE_PREFIX}{option}"), BLOCKED, why);
    }

    /// Returns the value of an option.
    pub(crate) fn get(&self, option: &str) -> Option<&str> {
        self.0.iter().find_map(|line| match line {
            Line::Pair(name, value) if name == option => Some(value.as_str()),
            _ => None,
        })
    }

    /// Returns the value of an option, to change it.
    pub(crate) fn get_mut(&mut self, option: &str) -> Option<&mut String> {
        self.0.iter_mut().find_map(|line| match line {
            Line::Pair(name, value) if name == option => Some(value),
            _ => None,
        })
    }

    /// Appends the lines of `other`.
    pub(crate) fn append(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Writes the section. The header is omitted if the section has only comments.
    pub(crate) fn write(&self, header: &str, with_comments: bool, draft: &mut Draft) {
        let has_pairs = self.0.iter().any(|line| !matches!(line, Line::Comment(_) | Line::Check(_)));
        if has_pairs {
            draft.section(header);
        }
        for line in &self.0 {
            match line {
                Line::Comment(text) if with_comments => draft.comment(text),
                Line::Check(text) if with_comments => draft.check(text),
                Line::Comment(_) | Line::Check(_) => {}
                Line::Pair(name, value) => draft.option(name, value),
                Line::Number(name, value) => draft.raw(name, &value.to_string()),
                Line::Undecided { option, key, value, translated, why } => {
                    if with_comments {
                        draft.decide(option, value, why);
                    }
                    draft.undecided(key, translated);
                }
            }
        }
    }
}
