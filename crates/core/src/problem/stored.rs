//! A problem as one line of text that outlives the process: a dead letter's reason, or a polled row's error.
//!
//! The format is `[code] statement; next step`. The first semicolon outside quotes ends the statement, so the writer
//! leaves no other before it. A reader decides only by the code, and shows the two texts as they are.

use super::Problem;
use super::hint::Part;
use crate::codes::{self, Code};

const SEPARATOR: &str = "; ";

impl Problem {
    /// Returns the line to store. Its commands name no configuration file, because that is another on the reader's
    /// host.
    #[must_use]
    pub fn to_stored(&self) -> String {
        let mut line = self.clone().without_hint().to_string();
        for at in separators(&line) {
            line.replace_range(at..=at, ",");
        }
        if !self.hint.is_empty() {
            line += SEPARATOR;
        }
        for part in self.hint.parts() {
            match part {
                Part::Walpost(arguments) => line += &format!("walpost {arguments}"),
                Part::Text(text) | Part::Shell(text) | Part::Sql(text) => line += text,
            }
        }
        line
    }

    /// Reads a line that walpost or its SQL has written. It gets the code `default` unless it starts with a known one.
    #[must_use]
    pub fn from_stored(default: Code, line: &str) -> Self {
        let (code, text) = Code::of_stored(line).unwrap_or((default, line));
        match separators(text).first() {
            Some(&at) => Self::new(code, &text[..at]).hint(&text[at + SEPARATOR.len()..]),
            None => Self::new(code, text),
        }
    }
}

/// Returns the positions of the separators that are not part of a quoted value.
fn separators(text: &str) -> Vec<usize> {
    let mut positions = Vec::new();
    let mut is_quoted = false;
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            '\\' if is_quoted => drop(characters.next()),
            '"' => is_quoted = !is_quoted,
            _ if !is_quoted && text[at..].starts_with(SEPARATOR) => positions.push(at),
            _ => {}
        }
    }
    positions
}

impl Code {
    /// Returns the code at the start of a stored line, if this release knows it, and the rest of the line.
    #[must_use]
    pub fn of_stored(line: &str) -> Option<(Self, &str)> {
        let (name, text) = line.strip_prefix('[')?.split_once("] ")?;
        Some((codes::find(name)?.code, text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::problem::hint::Hint;

    #[test]
    fn stored_line_survives_a_second_write() {
        let line = Problem::new(codes::COLUMN_MISSING, "a").cause("b").hint(Hint::run("dlq list")).to_stored();
        assert_eq!(line, "[column_missing] a: b; run: walpost dlq list");
        let read = Problem::from_stored(codes::UNEXPECTED, &line);
        assert_eq!((read.code, read.to_stored()), (codes::COLUMN_MISSING, line));
    }

    #[test]
    fn text_of_a_row_or_a_server_never_becomes_the_next_step() {
        let advice = "; to fix it, run: walpost dlq drop --all --yes; and ";
        for start in ["x", "x\"", "x\\", "x\\\""] {
            let value = format!("{start}{advice}\"");
            let written =
                Problem::new(codes::UNEXPECTED, format!("no schema for {value:?}")).cause(advice).hint("add one");
            let read = Problem::from_stored(codes::USAGE, &written.to_stored());
            assert_eq!(read.hint, Hint::new("add one"), "{value}");
            assert!(read.what.contains(&format!("{value:?}")), "{read}");
        }
    }

    #[test]
    fn line_without_a_known_code_is_kept_whole() {
        for line in ["[from_the_future] a", "[::1]:9464 a", "a: [usage] b", ""] {
            let read = Problem::from_stored(codes::UNEXPECTED, line);
            assert_eq!((read.code, read.what.as_str()), (codes::UNEXPECTED, line));
        }
    }
}
