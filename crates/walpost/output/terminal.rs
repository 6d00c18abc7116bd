//! Colours and wraps the lines of a report for a terminal.

use std::sync::LazyLock;

use console::{Style, Term};
use fancy_regex::{Captures, Regex};
use textwrap::{Options, WordSplitter};
use walpost_core::diagnostics::code;

/// A command or statement in a message. It ends where the sentence goes on.
const COMMAND: &str = r"(?x)
    ( (run:?|with:|from:|then|[Nn]ext:) \s+ \K walpost\s
    | WALPOST_\w+= | kafka-[\w-]+\.sh\s-- | \b(ALTER|BEGIN;|CREATE\s[A-Z]+|DELETE\sFROM|DROP|GRANT|UPDATE\s\S+\sSET)\s
    | :\s \K SELECT\s )
    .*? (?= [;,]\s(and|for|if|or|otherwise|the|then|to|which|with)\b | \.\s[A-Z] | $ )";

/// Stands for the spaces of a command while its line is wrapped. Escaped text cannot contain it.
const GLUE: &str = "\u{2028}";

/// A longer line quotes a huge value, and is left to the terminal.
const MAX_WRAPPED_BYTES: usize = 4000;

/// Returns the text as this stream should show it.
pub(super) fn laid_out(text: &str, stream: &Term) -> String {
    if !stream.is_term() {
        return text.to_owned();
    }
    let mut lines = Vec::new();
    for line in text.split('\n') {
        // Nobody needs to look up the code of a part that is fine.
        let line = &line.strip_prefix("ok: ").map_or(line.to_owned(), |text| format!("ok: {}", code::split(text).1));
        // The label comes first, or in `explain` after the event's ID.
        let mut words = line.split_whitespace().take(2);
        let word = words.find(|word| word.ends_with(':') || *word == "Creating").unwrap_or_default();
        let label = style_of(word, line).force_styling(has_colours()).apply_to(word);
        lines.push(wrapped(line, stream.size().1.into()).replacen(word, &label.to_string(), 1));
    }
    lines.join("\n")
}

/// Returns whether the user wants colours on a terminal.
pub(crate) fn has_colours() -> bool {
    std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty()) && !console::is_dumb()
}

fn style_of(word: &str, line: &str) -> Style {
    let bold = Style::new().bold();
    match word.strip_suffix(':').unwrap_or(word) {
        "status" if line.contains(" healthy") => bold.green(),
        "ok" | "Creating" | "Next" | "published" => bold.green(),
        "error" | "problem" | "status" | "dead" => bold.red(),
        "warning" | "pending" | "parked" | "unproven" => bold.yellow(),
        "note" | "cause" | "hint" => bold.cyan(),
        _ => Style::new(),
    }
}

/// Continues a line under the text after its label.
fn wrapped(line: &str, width: usize) -> String {
    static COMMANDS: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(COMMAND).ok());
    let commands = COMMANDS.as_ref().filter(|_| line.len() <= MAX_WRAPPED_BYTES);
    let glued =
        commands.map(|regex| regex.try_replacen(line, 0, |found: &Captures<'_, str>| found[0].replace(' ', GLUE)));
    let Some(Ok(glued)) = glued else { return line.to_owned() };
    let text = line.trim_start().split_once(' ').filter(|(label, _)| label.ends_with(':'));
    let indent = " ".repeat(text.map_or(2, |(_, text)| line.len() - text.trim_start().len()).min(12));
    let options = Options::new(width).subsequent_indent(&indent).break_words(false);
    textwrap::fill(&glued, options.word_splitter(WordSplitter::NoHyphenation)).replace(GLUE, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wraps_between_words_and_keeps_each_command_on_one_line() {
        let grant = "GRANT USAGE ON SCHEMA a TO b; GRANT SELECT, DELETE ON a.b, a.c TO b";
        let line =
            format!("hint: walpost needs a long-lived role, so run: {grant}; then run: walpost init --with-outbox");
        let expected = [
            "hint: walpost needs a",
            "long-lived role, so run:",
            &format!("{grant};"),
            "then run:",
            "walpost init --with-outbox",
        ];
        assert_eq!(wrapped(&line, 30), expected.join("\n      "));
    }
}
