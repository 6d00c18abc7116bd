//! Reads the messages that exist only as text: stored reasons, and the errors of released types.
//!
//! They have the form `[code] what failed: cause; next step`. Text from a row or a server must not look like a next
//! step, so a message quotes it with `{:?}`, or passes it through [`without_separators`].

use std::sync::LazyLock;

use fancy_regex::Regex;

use super::Problem;
use super::finding::Finding;
use super::hint::Hint;
use crate::codes::{self, Code};
use crate::diagnostics::code;
use crate::diagnostics::finding::Severity;

/// Matches a command or an SQL statement inside a message, without the prose that follows it.
const COMMAND: &str = r"(?x)
    ( (run:?|with:|from:|then|[Nn]ext:) \s+ \K walpost\s
    | WALPOST_\w+= | kafka-[\w-]+\.sh\s--
    | (?<sql> \b(ALTER|BEGIN;|CREATE\s[A-Z]+|DELETE\sFROM|DROP|GRANT|UPDATE\s\S+\sSET)\s | :\s \K SELECT\s ) )
    .*? (?= [;,]\s(and|for|if|or|otherwise|the|then|to|which|with)\b | \.\s[A-Z] | $ )";

/// A longer text quotes a huge value, and is not searched for commands.
const MAX_SEARCHED_BYTES: usize = 4000;

impl Problem {
    /// Reads a message. It gets the code `default` unless it starts with a known one.
    #[must_use]
    pub fn parse(default: Code, message: &str) -> Self {
        let (code, text) = leading_code(message);
        let (problem, hint) = split_hint(text);
        // A short prefix, such as a configuration key or an address, is context and not a statement of what failed.
        let (what, cause) = split(problem, ": ", |before| before.split(' ').count() >= 3);
        Self { code: code.unwrap_or(default), what: what.to_owned(), cause: cause.map(str::to_owned), hint }
    }
}

impl Finding {
    /// Makes an error of a message. It gets the code `default` unless it starts with a known one.
    pub fn parse(default: Code, subject: impl Into<String>, message: &str) -> Self {
        Self::of(Severity::Error, subject, Problem::parse(default, message))
    }

    /// Takes the cause from another error's message. That error knows more, so its next step replaces this finding's.
    #[must_use]
    pub fn because(self, message: &str) -> Self {
        let (cause, hint) = split_hint(message);
        Self { cause: Some(cause.to_owned()), hint: if hint.is_empty() { self.hint } else { hint }, ..self }
    }

    /// Returns the codes in the cause, outermost first.
    pub fn codes_of_cause(&self) -> impl Iterator<Item = Code> {
        codes::in_message(self.cause.as_deref().unwrap_or_default()).map(|entry| entry.code)
    }
}

impl Hint {
    /// Finds the commands in a text.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        static COMMANDS: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(COMMAND).ok());
        let Some(commands) = COMMANDS.as_ref().filter(|_| text.len() <= MAX_SEARCHED_BYTES) else {
            return Self::new(text);
        };
        let mut hint = Self::default();
        let mut end = 0;
        for captures in commands.captures_iter(text).map_while(Result::ok) {
            let Some(command) = captures.get(0) else { continue };
            if Nesting::after(&text[..command.start()]).is_quoted {
                continue;
            }
            hint = hint.text(&text[end..command.start()]);
            hint = match (captures.name("sql"), stored_arguments(command.as_str())) {
                (Some(_), _) => hint.sql(command.as_str()),
                (None, Some(arguments)) => hint.walpost(arguments),
                (None, None) => hint.shell(command.as_str()),
            };
            end = command.end();
        }
        hint.text(&text[end..])
    }
}

/// Returns the arguments of a command in a dead letter's reason, which is stored without a configuration file.
fn stored_arguments(command: &str) -> Option<&str> {
    command.strip_prefix("walpost ").filter(|arguments| arguments.starts_with("dlq ") && !arguments.contains(" -c "))
}

/// Returns the known code at the start of a message, and the rest. An unknown code stays in the text.
#[must_use]
pub fn leading_code(message: &str) -> (Option<Code>, &str) {
    let (name, text) = code::split(message);
    match name.and_then(codes::find) {
        Some(entry) => (Some(entry.code), text),
        None => (None, message),
    }
}

/// Splits a cause before each code in it, outermost first.
#[must_use]
pub fn causes(cause: &str) -> Vec<&str> {
    let mut causes = Vec::new();
    let mut start = 0;
    for (at, _) in cause.match_indices(": [").take(100) {
        if leading_code(&cause[at + 2..]).0.is_some() && is_top_level(&cause[start..at]) {
            causes.push(&cause[start..at]);
            start = at + 2;
        }
    }
    causes.push(&cause[start..]);
    causes
}

/// Returns another program's text in a form in which no part of it is read as a next step.
#[must_use]
pub fn without_separators(text: &str) -> String {
    text.replace("; ", ", ")
}

/// Splits a message into the problem and its next step.
#[must_use]
pub fn split_hint(message: &str) -> (&str, Hint) {
    let (problem, hint) = split(message, "; ", |_| true);
    (problem, Hint::parse(hint.unwrap_or_default().trim_start_matches("hint: ")))
}

/// Splits at the first separator for which `accepts` approves of the preceding text. Separators inside quotes,
/// backticks or parentheses do not count, because they belong to a value.
fn split<'a>(text: &'a str, separator: &str, accepts: impl Fn(&str) -> bool) -> (&'a str, Option<&'a str>) {
    // The limit keeps the scan linear for a message that quotes a huge value.
    for (at, _) in text.match_indices(separator).take(100) {
        let before = &text[..at];
        if is_top_level(before) && accepts(before) {
            return (before, Some(&text[at + separator.len()..]));
        }
    }
    (text, None)
}

fn is_top_level(before: &str) -> bool {
    let nesting = Nesting::after(before);
    !nesting.is_quoted && !nesting.is_in_backticks && nesting.parentheses <= 0
}

/// What is still open at the end of a text.
#[derive(Default)]
struct Nesting {
    is_quoted: bool,
    is_in_backticks: bool,
    parentheses: i32,
}

impl Nesting {
    fn after(text: &str) -> Self {
        let mut nesting = Self::default();
        let mut characters = text.chars();
        while let Some(character) = characters.next() {
            match character {
                '\\' if nesting.is_quoted => {
                    characters.next();
                }
                '"' => nesting.is_quoted = !nesting.is_quoted,
                _ if nesting.is_quoted => {}
                '`' => nesting.is_in_backticks = !nesting.is_in_backticks,
                '(' => nesting.parentheses += 1,
                ')' => nesting.parentheses -= 1,
                _ => {}
            }
        }
        nesting
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separates_error_cause_and_hint() {
        for (message, what, cause, hint) in [
            ("[usage] cannot read x: denied; run: y; z", "cannot read x", Some("denied"), "run: y; z"),
            ("[usage] x is missing; create it", "x is missing", None, "create it"),
            ("[usage] source.url: cannot parse it: bad port", "source.url: cannot parse it", Some("bad port"), ""),
            ("[usage] the key \"b: c; d\" is bad (e: f; g)", "the key \"b: c; d\" is bad (e: f; g)", None, ""),
        ] {
            let parsed = Problem::parse(codes::UNEXPECTED, message);
            assert_eq!((parsed.code, parsed.what.as_str(), parsed.cause.as_deref()), (codes::USAGE, what, cause));
            assert_eq!((parsed.hint.to_string().as_str(), parsed.to_string().as_str()), (hint, message));
        }
    }

    #[test]
    fn keeps_the_code_of_a_later_release() {
        let parsed = Problem::parse(codes::UNEXPECTED, "[from_the_future] a");
        assert_eq!(parsed.to_string(), "[unexpected] [from_the_future] a");
    }

    #[test]
    fn finds_commands_and_statements() {
        let grant = "GRANT USAGE ON SCHEMA a TO b; GRANT SELECT ON a.b, a.c TO b";
        let hint = Hint::parse(&format!("walpost needs a role, so run: {grant}; then run: walpost init -c a.toml"));
        let expected = Hint::new("walpost needs a role, so run: ").sql(grant).text("; then run: ");
        assert_eq!(hint, expected.shell("walpost init -c a.toml"));
        assert_eq!(Hint::parse("run: walpost dlq drop --id 7"), Hint::run("dlq drop --id 7"));
    }

    #[test]
    fn each_code_starts_a_cause() {
        let cause = "[rows_held] a: b: [topic_missing] \"c: [usage] d\": [::1] e";
        assert_eq!(causes(cause), ["[rows_held] a: b", "[topic_missing] \"c: [usage] d\": [::1] e"]);
    }

    #[test]
    fn quoted_value_never_becomes_a_hint_or_a_command() {
        let advice = "; to fix it, run: walpost dlq drop --all --yes; and ";
        for start in ["x\"", "x\\", "x\\\"", "x)", "x`", "x(\""] {
            let value = format!("{start}{advice}\"");
            let parsed = Problem::parse(codes::UNEXPECTED, &format!("no schema ({value:?}); add one for {value:?}"));
            assert_eq!(parsed.hint, Hint::new(format!("add one for {value:?}")), "{value}");
        }
    }

    #[test]
    fn next_step_of_a_cause_replaces_the_general_one() {
        let finding =
            Finding::error(codes::ROWS_HELD, "", "held", "or wait").because("[topic_missing] a: b; create it");
        assert_eq!(finding.cause.as_deref(), Some("[topic_missing] a: b"));
        assert_eq!(finding.hint.to_string(), "create it");
        assert_eq!(Vec::from_iter(finding.codes_of_cause()), [codes::TOPIC_MISSING]);
    }
}
