//! Groups: capturing, named, atomic, lookaround, and inline flags (`(?idmsuxU-idmsuxU)`).

use super::RegexError;
use super::flags::Flags;
use super::pattern::{Atom, Kind, Part, Translator};

impl Translator {
    /// Parses a group from `(` through the matching `)`. Returns `None` for a group that only sets flags, which then
    /// apply until the enclosing group ends.
    pub(super) fn group(&mut self) -> Result<Option<Atom>, RegexError> {
        let start = self.cursor.position();
        let outer = self.flags;
        self.cursor.skip(1);
        self.skip_comments();
        let (open, kind) = if !self.cursor.take("?") {
            (self.open_capture(), Kind::Consuming)
        } else if let Some(open) = self.take_lookaround() {
            (open, Kind::ZeroWidth)
        } else if self.cursor.take(":") {
            ("(?:", Kind::Consuming)
        } else if self.cursor.take(">") {
            ("(?>", Kind::Consuming)
        } else if self.cursor.take("<") {
            (self.open_named()?, Kind::Consuming)
        } else {
            self.inline_flags()?;
            if self.cursor.take(")") {
                return Ok(None);
            }
            if !self.cursor.take(":") {
                return Err(self.cursor.error("the group type or inline flag is unknown"));
            }
            ("(?:", Kind::Consuming)
        };
        let number = self.groups.opened;
        let lookbehind = usize::from(open.starts_with("(?<"));
        self.lookbehind_depth += lookbehind;
        let inner = self.nested(Self::alternatives)?;
        self.lookbehind_depth -= lookbehind;
        if !self.cursor.take(")") {
            return Err(RegexError::at(start, "the group is not closed"));
        }
        if open == "(" {
            self.groups.closed.push(number);
        }
        self.flags = outer;
        let can_be_empty = inner.can_be_empty || kind == Kind::ZeroWidth;
        Ok(Some(Atom { part: Part { text: format!("{open}{})", inner.text), can_be_empty }, kind }))
    }

    fn take_lookaround(&mut self) -> Option<&'static str> {
        [("=", "(?="), ("!", "(?!"), ("<=", "(?<="), ("<!", "(?<!")]
            .into_iter()
            .find_map(|(kind, open)| self.cursor.take(kind).then_some(open))
    }

    fn open_capture(&mut self) -> &'static str {
        self.groups.opened += 1;
        "("
    }

    fn open_named(&mut self) -> Result<&'static str, RegexError> {
        let position = self.cursor.position();
        let name = self.group_name()?;
        let open = self.open_capture();
        match self.groups.named.insert(name.clone(), self.groups.opened) {
            None => Ok(open),
            Some(_) => Err(RegexError::at(position, format!("the group name \"{name}\" is already in use"))),
        }
    }

    /// Parses a group name and the closing `>`.
    pub(super) fn group_name(&mut self) -> Result<String, RegexError> {
        let position = self.cursor.position();
        let name = self.cursor.take_while(|ch| ch.is_ascii_alphanumeric());
        if !name.starts_with(|first: char| first.is_ascii_alphabetic()) || !self.cursor.take(">") {
            let message = "a group name must match [a-zA-Z][a-zA-Z0-9]* and end with \">\"";
            return Err(RegexError::at(position, message));
        }
        Ok(name)
    }

    fn inline_flags(&mut self) -> Result<(), RegexError> {
        let mut on = true;
        while let Some(flag) = self.cursor.special(0) {
            let Flags { case_insensitive, multiline, dot_all, unix_lines, .. } = &mut self.flags;
            match flag {
                'i' => *case_insensitive = on,
                'm' => *multiline = on,
                's' => *dot_all = on,
                'd' => *unix_lines = on,
                'u' => self.flags.unicode_case = on,
                'x' => self.flags.comments = on,
                'U' => {
                    self.flags.unicode_case = on;
                    self.flags.unicode_classes = on;
                }
                'c' => return Err(self.cursor.error("canonical equivalence (?c) cannot be translated")),
                '-' if on => on = false,
                _ => return Ok(()),
            }
            self.cursor.skip(1);
        }
        Ok(())
    }
}
