//! Colours and wraps the lines of a report for a terminal.

use console::{Style, Term};
use textwrap::{Options, WordSplitter};
use walpost_core::codes::Code;
use walpost_core::problem::hint::{Hint, Part};

use super::{ProblemLines, escaped};

/// Stands for the spaces of a command while its line is wrapped. Escaped text cannot contain it.
const GLUE: &str = "\u{2028}";

/// A longer line quotes a huge value, and is left to the terminal.
const MAX_WRAPPED_BYTES: usize = 4000;

/// Returns the text as this stream should show it.
pub(crate) fn laid_out(text: &Hint, stream: &Term) -> String {
    laid_out_after(0, text, stream)
}

/// Like [`laid_out`], for lines before which the caller puts a margin of this width.
pub(crate) fn laid_out_after(margin: usize, text: &Hint, stream: &Term) -> String {
    lay_out(margin, text, false, stream)
}

/// Like [`laid_out`], for labelled lines.
pub(crate) fn laid_out_lines(lines: &ProblemLines, stream: &Term) -> String {
    lay_out(0, &lines.text, lines.is_healthy, stream)
}

fn lay_out(margin: usize, text: &Hint, is_healthy: bool, stream: &Term) -> String {
    if !stream.is_term() {
        return escaped(&text.to_string());
    }
    let width = usize::from(stream.size().1).saturating_sub(margin);
    let mut lines = Vec::new();
    for line in glued(text).split('\n') {
        // Nobody needs to look up the code of a part that is fine.
        let fine = line.strip_prefix("ok: ").and_then(Code::of_stored);
        let line = &fine.map_or(line.to_owned(), |(_, text)| format!("ok: {text}"));
        // The label comes first, or in `explain` after the event's ID.
        let mut words = line.split_whitespace().take(2);
        let word = words.find(|word| word.ends_with(':') || *word == "Creating").unwrap_or_default();
        let label = style_of(word, is_healthy).force_styling(has_colours()).apply_to(word);
        lines.push(wrapped(line, width).replacen(word, &label.to_string(), 1));
    }
    lines.join("\n")
}

/// Escapes the text, and makes one word of each command.
fn glued(text: &Hint) -> String {
    let mut glued = String::new();
    for part in text.parts() {
        let words = escaped(&part.to_string());
        glued += &if matches!(part, Part::Text(_)) { words } else { words.replace(' ', GLUE) };
    }
    glued
}

/// Returns whether the user wants colours on a terminal.
fn has_colours() -> bool {
    std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty()) && !console::is_dumb()
}

fn style_of(word: &str, is_healthy: bool) -> Style {
    let bold = Style::new().bold();
    match word.strip_suffix(':').unwrap_or(word) {
        "status" if is_healthy => bold.green(),
        "ok" | "Creating" | "Next" | "published" => bold.green(),
        "error" | "problem" | "status" | "failed" => bold.red(),
        "warning" | "pending" | "deferred" | "retrying" | "parked" | "unproven" => bold.yellow(),
        "note" | "cause" | "hint" | "effect" | "also" => bold.cyan(),
        _ => Style::new(),
    }
}

/// Continues a line under the text after its label.
fn wrapped(line: &str, width: usize) -> String {
    if line.len() > MAX_WRAPPED_BYTES {
        return line.replace(GLUE, " ");
    }
    let text = line.trim_start().split_once(' ').filter(|(label, _)| label.ends_with(':'));
    let margin = line.len() - line.trim_start().len();
    let after_label = text.map_or(2, |(_, text)| line.len() - text.trim_start().len()).min(12);
    let indent = " ".repeat(after_label.max(margin.min(16)));
    let options = Options::new(width).subsequent_indent(&indent).break_words(false);
    textwrap::fill(line, options.word_splitter(WordSplitter::NoHyphenation)).replace(GLUE, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wraps_between_words_and_keeps_each_command_on_one_line() {
        let grant = "GRANT USAGE ON SCHEMA a TO b; GRANT SELECT, DELETE ON a.b, a.c TO b";
        let line = Hint::new("hint: walpost needs a long-lived role, so run: ")
            .sql(grant)
            .text("; then run: ")
            .walpost("init --with-outbox");
        let expected = [
            "hint: walpost needs a",
            "long-lived role, so run:",
            &format!("{grant};"),
            "then run:",
            "walpost init --with-outbox",
        ];
        assert_eq!(wrapped(&glued(&line), 30), expected.join("\n      "));
    }

    #[test]
    fn wraps_prose_that_looks_like_sql() {
        let line = Hint::new("note: ALTER TABLE or pg_repack has rewritten the table");
        assert_eq!(wrapped(&glued(&line), 30), "note: ALTER TABLE or pg_repack\n      has rewritten the table");
    }
}
