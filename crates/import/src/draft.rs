//! Builds the text of a walpost.toml. A comment above each key names the original option, and options without a key are
//! listed at the end.

use std::fmt::Write;

use textwrap::{Options, WordSplitter};
use walpost_core::quoting::is_terminal_control;

use super::text::{Reference, literal, quoted, redacted, translate};
use crate::Support;
use crate::options::DECIDE_PREFIX;

/// The value of a line whose only purpose is to make walpost reject the file.
pub(crate) const BLOCKED: &str = "delete this line when decided";

/// The column at which comments wrap.
const WIDTH: usize = 120;

/// A walpost.toml under construction.
#[derive(Debug, Default)]
pub(crate) struct Draft {
    body: String,
    checks: usize,
    /// The lines that walpost rejects until the user has decided.
    undecided: Vec<String>,
    variables: Vec<String>,
    omitted: Vec<Omitted>,
}

/// An option that has no key in walpost.
#[derive(Debug)]
struct Omitted {
    heading: Heading,
    text: String,
}

/// The heading under which an omitted option is listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Heading {
    Unknown,
    Cannot,
    Better,
    Needless,
}

impl Heading {
    fn line(self) -> &'static str {
        match self {
            Self::Unknown => "UNKNOWN: not a known option of Debezium, Kafka Connect or the Kafka producer",
            Self::Cannot => "CANNOT: not supported by walpost",
            Self::Better => "Handled differently by walpost",
            Self::Needless => "Not needed by walpost",
        }
    }
}

impl From<Support> for Heading {
    fn from(support: Support) -> Self {
        match support {
            Support::Cannot | Support::Decide => Self::Cannot,
            Support::Needless => Self::Needless,
            Support::Same | Support::Better => Self::Better,
        }
    }
}

impl Draft {
    /// Starts a section.
    pub(crate) fn section(&mut self, header: &str) {
        let gap = if self.body.is_empty() { "" } else { "\n" };
        self.body.push_str(&format!("{gap}{header}\n"));
    }

    /// Writes a comment.
    pub(crate) fn comment(&mut self, text: &str) {
        wrap(&mut self.body, "# ", text);
    }

    /// Writes a CHECK comment, which the user should review.
    pub(crate) fn check(&mut self, text: &str) {
        self.checks += 1;
        wrap(&mut self.body, "# ", &format!("CHECK {text}"));
    }

    /// Writes a DECIDE comment for an unsupported option that would change the records. Call [`Self::undecided`] next.
    pub(crate) fn decide(&mut self, option: &str, value: &str, why: &str) {
        let value = redacted(option, value);
        wrap(&mut self.body, "# ", &format!("DECIDE {option} = {value}: {why}"));
    }

    /// Writes a line that walpost rejects, so that the file cannot run until the user has decided. Either the key or
    /// the value must be invalid for walpost.
    pub(crate) fn undecided(&mut self, key: &str, translated: &str) {
        let line = format!("{} = {}", quoted(key), quoted(&redacted(key, translated)));
        let _ = writeln!(self.body, "{line}");
        self.undecided.push(line);
    }

    /// Writes a DECIDE comment and a line that makes walpost reject the file. The current section must be one that
    /// holds properties, such as `[sink.kafka]`.
    pub(crate) fn block(&mut self, option: &str, value: &str, why: &str) {
        self.decide(option, value, why);
        self.undecided(&format!("{DECIDE_PREFIX}{option}"), BLOCKED);
    }

    /// Writes a key with a literal value, escaping `$` where needed.
    pub(crate) fn key(&mut self, key: &str, value: &str) {
        self.interpolated(key, &literal(value));
    }

    /// Writes a key with a value in walpost's syntax, in which `${…}` is a reference.
    pub(crate) fn interpolated(&mut self, key: &str, translated: &str) {
        self.raw(key, &quoted(translated));
    }

    /// Translates a value's Connect references into walpost's syntax. A reference that only Connect can resolve stays
    /// unchanged, so that walpost rejects it and explains why.
    pub(crate) fn translate(&mut self, value: &str) -> String {
        translate(value, |reference| {
            if let Reference::Variable(name) = reference {
                self.require_variable(name);
            }
            reference.to_walpost().unwrap_or_else(|| {
                let Reference::Foreign(text) = reference else { return String::new() };
                self.check(&format!("only Connect can resolve {text}; replace it with its value."));
                text.clone()
            })
        })
    }

    /// Writes a key with a value that is already formatted as TOML.
    pub(crate) fn raw(&mut self, key: &str, value: &str) {
        // Writing to a `String` cannot fail.
        let _ = writeln!(self.body, "{key} = {value}");
    }

    /// Writes an option under its quoted name. The value must use the reference syntax of the current section.
    pub(crate) fn option(&mut self, name: &str, translated: &str) {
        self.raw(&quoted(name), &quoted(translated));
    }

    /// Records an environment variable that must be set before walpost starts, unless it has a default.
    pub(crate) fn require_variable(&mut self, variable: &str) {
        let has_default = variable.contains(":-");
        if !has_default && !self.variables.iter().any(|known| known == variable) {
            self.variables.push(variable.to_owned());
        }
    }

    /// Records an option that has no key, to be listed at the end of the file.
    pub(crate) fn omit(&mut self, heading: Heading, name: &str, value: &str, why: &str) {
        let value = redacted(name, value);
        self.omitted.push(Omitted { heading, text: format!("{name} = {value}: {why}") });
    }

    /// Returns the complete file, which starts with the `header` comments, and the lines in it that walpost rejects.
    pub(crate) fn finish(mut self, header: &[String]) -> (String, Vec<String>) {
        let mut file = String::new();
        for paragraph in header {
            wrap(&mut file, "# ", paragraph);
        }
        if !self.variables.is_empty() {
            wrap(&mut file, "# ", &format!("Required environment variables: {}.", self.variables.join(", ")));
        }
        let cannot = self.omitted.iter().filter(|option| option.heading <= Heading::Cannot).count();
        if self.checks + cannot > 0 {
            let summary = format!(
                "Review before the first start: {} marked CHECK, {cannot} marked CANNOT or UNKNOWN (at the end).",
                self.checks
            );
            wrap(&mut file, "# ", &summary);
        }
        if !self.undecided.is_empty() {
            let warning = "walpost rejects this file until you resolve each DECIDE comment, because consumers would \
                           receive different records. Delete the line below the comment, or replace it with a \
                           supported setting.";
            wrap(&mut file, "# ", warning);
        }
        file.push('\n');
        file.push_str(&self.body);
        self.omitted.sort_by_key(|option| option.heading);
        let mut last = None;
        for Omitted { heading, text } in &self.omitted {
            if last.replace(*heading) != Some(*heading) {
                let _ = writeln!(file, "\n# {}", heading.line());
            }
            wrap(&mut file, "#   ", text);
        }
        (file, self.undecided)
    }
}

/// Writes a comment, wrapped at whitespace.
pub fn wrap(out: &mut String, prefix: &str, text: &str) {
    let words: Vec<&str> = text.split_whitespace().collect();
    // TOML forbids control characters in comments, and they should not reach a terminal either.
    let text = words.join(" ").replace(is_terminal_control, "\u{FFFD}");
    let options = Options::new(WIDTH).initial_indent(prefix).subsequent_indent(prefix).break_words(false);
    *out += &textwrap::fill(&text, options.word_splitter(WordSplitter::NoHyphenation));
    out.push('\n');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_starts_with_summary_and_ends_with_omitted_options() {
        let mut draft = Draft::default();
        draft.require_variable("PGPASSWORD");
        draft.section("[source]");
        draft.check("this: it may be otherwise.");
        draft.key("slot", "s");
        draft.decide("converters", "isbn", "they are Java.");
        draft.undecided("converters", "isbn");
        draft.omit(Heading::Needless, "b", "2", "why not.");
        draft.omit(Heading::Cannot, "a.password", "hunter2", "why.");
        draft.section("[sink]");
        let (file, undecided) = draft.finish(&["Made so.".to_owned()]);
        assert_eq!(undecided, ["\"converters\" = \"isbn\""]);
        let expected = "# Made so.\n# Required environment variables: PGPASSWORD.\n\
                        # Review before the first start: 1 marked CHECK, 1 marked CANNOT or UNKNOWN (at the end).\n\
                        # walpost rejects this file until you resolve each DECIDE comment, because consumers would \
                        receive different records.\n\
                        # Delete the line below the comment, or replace it with a supported setting.\n\n\
                        [source]\n# CHECK this: it may be otherwise.\nslot = \"s\"\n\
                        # DECIDE converters = isbn: they are Java.\n\
                        \"converters\" = \"isbn\"\n\n[sink]\n\n\
                        # CANNOT: not supported by walpost\n#   a.password = (not shown): why.\n\n\
                        # Not needed by walpost\n#   b = 2: why not.\n";
        assert_eq!(file, expected);
    }

    #[test]
    fn control_characters_cannot_break_the_toml() {
        let mut draft = Draft::default();
        let odd = "\u{0}\u{1b}[31m\u{7f}\n[sink]\r\ntype = 'x'\u{85}a = 1\u{2028}\u{b}\u{c}b = 2";
        draft.section("[source]");
        draft.check(odd);
        draft.option(odd, odd);
        draft.omit(Heading::Unknown, odd, odd, odd);
        let (file, _) = draft.finish(&[odd.to_owned()]);
        let (table, errors) = toml::de::DeTable::parse_recoverable(&file);
        assert!(errors.is_empty(), "{errors:?}: {file:?}");
        let source = table.get_ref().get("source").unwrap().get_ref().as_table().unwrap();
        assert_eq!((table.get_ref().len(), source.len()), (1, 1), "{file}");
        assert_eq!(source.get(odd).unwrap().get_ref().as_str(), Some(odd));
    }

    #[test]
    fn wraps_long_comments() {
        let mut draft = Draft::default();
        draft.comment(&"word ".repeat(60));
        assert!(draft.body.lines().count() > 2 && draft.body.lines().all(|line| line.len() <= WIDTH), "{}", draft.body);
    }
}
