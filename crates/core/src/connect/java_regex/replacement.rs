//! Replacement strings: `$1`, `${name}` and backslash escapes, as `Matcher.replaceFirst` interprets them.

use fancy_regex::Captures;

use super::RegexError;
use super::pattern::{Groups, Pattern};

/// A replacement string, parsed for one pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Replacement {
    parts: Vec<Part>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Text(String),
    Group(usize),
}

impl Replacement {
    /// Parses a replacement string that refers to the groups of `pattern`.
    ///
    /// Java detects errors only when it applies the replacement, once per record. walpost detects them at startup.
    ///
    /// # Errors
    /// Fails if a group reference or escape is incomplete, or if a referenced group does not exist.
    pub(crate) fn new(text: &str, pattern: &Pattern) -> Result<Self, RegexError> {
        let characters: Vec<char> = text.chars().collect();
        Parser { characters: &characters, next: 0, groups: pattern.groups(), parts: Vec::new() }.parse()
    }

    /// Returns the literal text if the replacement refers to no group.
    pub(crate) fn fixed(&self) -> Option<&str> {
        match self.parts.as_slice() {
            [] => Some(""),
            [Part::Text(text)] => Some(text),
            _ => None,
        }
    }

    /// Builds the replacement text. `group` returns the text that a numbered group captured.
    pub(crate) fn expand<'t>(&self, group: impl Fn(usize) -> Option<&'t str>) -> String {
        let parts = self.parts.iter().map(|part| match part {
            Part::Text(text) => text.as_str(),
            Part::Group(number) => group(*number).unwrap_or_default(),
        });
        parts.collect()
    }

    /// Returns `text` with the match `found` replaced.
    pub(crate) fn replace(&self, text: &str, found: &Captures<'_, str>) -> String {
        let expanded = self.expand(|number| found.get(number).map(|group| group.as_str()));
        let (before, after) = found.get(0).map_or((text, ""), |whole| {
            (text.get(..whole.start()).unwrap_or_default(), text.get(whole.end()..).unwrap_or_default())
        });
        [before, &expanded, after].concat()
    }
}

struct Parser<'r> {
    characters: &'r [char],
    next: usize,
    groups: &'r Groups,
    parts: Vec<Part>,
}

impl Parser<'_> {
    fn parse(mut self) -> Result<Replacement, RegexError> {
        while let Some(ch) = self.advance() {
            match ch {
                '\\' => match self.advance() {
                    Some(escaped) => self.push(escaped),
                    None => return Err(self.error("the trailing backslash escapes nothing")),
                },
                '$' => {
                    let group = self.group()?;
                    self.parts.push(Part::Group(group));
                }
                ch => self.push(ch),
            }
        }
        Ok(Replacement { parts: self.parts })
    }

    fn group(&mut self) -> Result<usize, RegexError> {
        match self.peek() {
            Some('{') => self.named(),
            Some('0'..='9') => self.numbered(),
            _ => Err(self.error("\"$\" is followed by neither a number nor {name}; write \\$ for a literal \"$\"")),
        }
    }

    fn named(&mut self) -> Result<usize, RegexError> {
        let dollar = self.next;
        self.next += 1;
        let mut name = String::new();
        while let Some(ch) = self.peek().filter(char::is_ascii_alphanumeric) {
            name.push(ch);
            self.next += 1;
        }
        if self.advance() != Some('}') {
            return Err(RegexError::at(dollar, "the group name is not closed with \"}\""));
        }
        let number = self.groups.named.get(&name).copied();
        number.ok_or_else(|| RegexError::at(dollar, format!("the pattern has no group named \"{name}\"")))
    }

    /// Parses a group number. The first digit is always consumed, and each further digit only if a group with the
    /// resulting number exists.
    fn numbered(&mut self) -> Result<usize, RegexError> {
        let dollar = self.next;
        let mut number = None;
        while let Some(digit) = self.peek().and_then(|ch| ch.to_digit(10)).and_then(|digit| usize::try_from(digit).ok())
        {
            let longer = number.unwrap_or(0_usize).saturating_mul(10).saturating_add(digit);
            if number.is_some() && longer > self.groups.opened {
                break;
            }
            number = Some(longer);
            self.next += 1;
        }
        let number = number.filter(|number| *number <= self.groups.opened);
        number.ok_or_else(|| {
            RegexError::at(
                dollar,
                format!("the group number exceeds the pattern's group count of {}", self.groups.opened),
            )
        })
    }

    fn push(&mut self, ch: char) {
        match self.parts.last_mut() {
            Some(Part::Text(text)) => text.push(ch),
            _ => self.parts.push(Part::Text(ch.to_string())),
        }
    }

    fn peek(&self) -> Option<char> {
        self.characters.get(self.next).copied()
    }

    fn advance(&mut self) -> Option<char> {
        let ch = self.peek()?;
        self.next += 1;
        Some(ch)
    }

    fn error(&self, message: &str) -> RegexError {
        RegexError::at(self.next, message)
    }
}
