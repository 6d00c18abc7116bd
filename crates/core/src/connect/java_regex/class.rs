//! Character classes: `[a-z&&[^b]]`.
//!
//! The grammar follows Java's parser, including its quirks: a leading `]` is a literal, a class is the union of its
//! members, and everything from `&&` to the next bracket is one operand, including any further `&&`.

use super::RegexError;
use super::escape::Escape;
use super::pattern::{Translator, is_whitespace};
use super::set::Set;

impl Translator {
    /// Parses a class from `[` through the matching `]`.
    pub(super) fn bracket(&mut self) -> Result<Set, RegexError> {
        let start = self.cursor.position();
        self.cursor.skip(1);
        let negated = self.cursor.take("^");
        let set = self.nested(|inner| inner.members(start))?;
        self.cursor.skip(1);
        Ok(set.negate_if(negated))
    }

    /// Parses members up to the closing `]`, without consuming it.
    fn members(&mut self, start: usize) -> Result<Set, RegexError> {
        let mut all: Option<Set> = None;
        loop {
            let member = match self.cursor.special(0) {
                Some(']') => match all {
                    Some(set) => return Ok(set),
                    None => self.range()?,
                },
                Some('[') => self.bracket()?,
                Some('&') if self.cursor.starts_with("&&") => {
                    let right = self.right_operand(start)?;
                    all = Some(all.map_or(right.clone(), |left| left.intersect(&right)));
                    continue;
                }
                _ if self.cursor.token(0).is_none() => {
                    return Err(RegexError::at(start, "the character class is not closed"));
                }
                _ => self.range()?,
            };
            all = Some(all.map_or(member.clone(), |set| set.union(&member)));
        }
    }

    /// Parses the right operand of `&&`. Only `]` or another `&&` may follow it.
    fn right_operand(&mut self, start: usize) -> Result<Set, RegexError> {
        let position = self.cursor.position();
        self.cursor.skip(2);
        let mut all: Option<Set> = None;
        while !matches!(self.cursor.special(0), Some(']' | '&')) {
            let member = match self.cursor.special(0) {
                Some('[') => self.bracket()?,
                _ => self.nested(|inner| inner.members(start))?,
            };
            all = Some(all.map_or(member.clone(), |set| set.union(&member)));
        }
        if self.cursor.starts_with("]") || self.cursor.starts_with("&&") {
            return all.ok_or_else(|| RegexError::at(position, "\"&&\" has no right operand"));
        }
        Err(self.cursor.error("a single \"&\" cannot follow \"&&\"; escape it as \\&"))
    }

    /// Parses a character, a range, or an escape for a set of characters.
    fn range(&mut self) -> Result<Set, RegexError> {
        let position = self.cursor.position();
        let from = match self.class_character()? {
            Escape::Char(ch) => ch,
            Escape::Set(set) => return Ok(set),
        };
        let is_range = self.cursor.special(0) == Some('-')
            && self.cursor.token(1).is_some()
            && !matches!(self.cursor.special(1), Some('[' | ']'));
        if !is_range {
            return self.set_of(from, from, position);
        }
        self.cursor.skip(1);
        match self.class_character()? {
            Escape::Char(to) if from <= to => self.set_of(from, to, position),
            Escape::Char(_) => Err(RegexError::at(position, "the range ends before it begins")),
            Escape::Set(_) => Err(RegexError::at(position, "the end of the range is not a single character")),
        }
    }

    fn class_character(&mut self) -> Result<Escape, RegexError> {
        match self.cursor.special(0) {
            // At the start of a range, Java still reads `\v` as a vertical tab, its meaning before it became a class.
            Some('\\') if self.cursor.special(1) == Some('v') && self.cursor.special(2) == Some('-') => {
                self.cursor.skip(2);
                Ok(Escape::Char('\u{B}'))
            }
            Some('\\') => self.escape(),
            Some(ch) if self.flags.comments && (is_whitespace(ch) || ch == '#') => Err(self.cursor.error(
                "whitespace and \"#\" are not supported in a character class under (?x); escape them with a \
                     backslash",
            )),
            _ => match self.cursor.advance() {
                Some(token) => Ok(Escape::Char(token.ch)),
                None => Err(self.cursor.error("the character class is not closed")),
            },
        }
    }
}
