//! Formats dead letters as a table.

use std::time::Duration;

use console::Term;
use unicode_width::UnicodeWidthChar as _;
use walpost_core::dlq::admin::{Affected, CauseKind, Listed};
use walpost_core::problem::hint::{Hint, Part};
use walpost_core::problem::subject::Subject;
use walpost_core::problem::{Problem, Reason};

use super::reason::ShownReason;
use crate::config::Settings;
use crate::output::{is_terminal_control, laid_out_after};

/// The maximum width of a line in a preview.
const WIDTH: usize = 120;

/// The maximum width of an outbox name or a key.
const NAME_WIDTH: usize = 24;

/// How much of `NAME_WIDTH` shows the end of a key that is too long.
const KEY_END_WIDTH: usize = 7;

const GAP: &str = "  ";
const INDENT: &str = "    ";

/// A table of dead letters that is printed page by page. Columns may widen between pages, but never shrink.
#[derive(Debug)]
pub(super) struct EntryTable {
    widths: Vec<usize>,
    /// The rows and columns of the terminal, if the output is one.
    terminal: Option<(u16, u16)>,
    /// The next step that was printed last. The entries of one incident share it.
    last_hint: Hint,
}

impl EntryTable {
    /// Creates an empty table. On a terminal, a long reason wraps onto its own lines. In a pipe, each dead letter is
    /// one line with its whole reason.
    pub(super) fn new() -> Self {
        Self { widths: Vec::new(), terminal: Term::stdout().size_checked(), last_hint: Hint::default() }
    }

    /// Returns the lines of the next page. The first page starts with the headings.
    pub(super) fn lines<S>(&mut self, settings: &Settings, entries: &[Listed<S>]) -> Vec<String> {
        let headings = ["ID", "STATE", "CAUSE", "AGE", "ATTEMPTS", "OUTBOX", "KEY", "REASON"];
        let mut rows = Vec::new();
        if self.widths.is_empty() {
            rows.push((headings.map(str::to_owned).to_vec(), ShownReason::plain("REASON")));
        }
        for entry in entries {
            let reason = ShownReason::of(settings, entry);
            rows.push((row(entry, &reason), reason));
        }
        self.layout(rows)
    }

    /// Each row has its cells, and the parts of the reason that is its last cell.
    fn layout(&mut self, rows: Vec<(Vec<String>, ShownReason)>) -> Vec<String> {
        let (cells, reasons): (Vec<_>, Vec<_>) = rows.into_iter().unzip();
        let mut lines = Vec::new();
        for ((start, reason), parts) in padded(cells.into_iter(), &mut self.widths).into_iter().zip(reasons) {
            match self.terminal {
                Some((_, columns)) if width(&start) + width(&reason) > columns.into() => {
                    lines.push(start.trim_end().to_owned());
                    let ShownReason { statement, hint } = parts;
                    let options =
                        textwrap::Options::new(columns.into()).initial_indent(INDENT).subsequent_indent(INDENT);
                    lines
                        .push(textwrap::fill(&statement, options.word_splitter(textwrap::WordSplitter::NoHyphenation)));
                    if !hint.is_empty() && hint != self.last_hint {
                        let text =
                            laid_out_after(INDENT.len(), &Hint::new("hint: ").append(hint.clone()), &Term::stdout());
                        lines.extend(console::strip_ansi_codes(&text).lines().map(|line| format!("{INDENT}{line}")));
                        self.last_hint = hint;
                    }
                }
                _ => lines.push(start + &reason),
            }
        }
        lines
    }
}

/// Returns what people read for a stored cause. The stored `route` means a closed topic, not the row's route.
pub(crate) fn shown_cause(cause: CauseKind) -> &'static str {
    if cause == CauseKind::Route { "topic" } else { cause.word() }
}

fn row<S>(entry: &Listed<S>, reason: &ShownReason) -> Vec<String> {
    vec![
        entry.id.to_string(),
        entry.name().to_string(),
        shown_cause(entry.cause).to_owned(),
        entry.age.map_or("-".to_owned(), age),
        entry.attempts.to_string(),
        cut(&printable(&entry.outbox.to_string()), NAME_WIDTH),
        shortened(&printable(entry.key.as_deref().unwrap_or("-"))),
        reason.to_line().to_string(),
    ]
}

/// Formats the preview of a marking command, with one row per key.
pub(super) fn affected(affected: &[Affected]) -> Vec<String> {
    let row = |affected: &Affected| {
        vec![
            affected.entries.to_string(),
            affected.first.to_string(),
            affected.in_front.to_string(),
            affected.behind.to_string(),
            cut(&affected.outbox.to_string(), NAME_WIDTH),
            affected.key.clone().unwrap_or_else(|| "-".to_owned()),
        ]
    };
    let headings =
        ["SELECTED", "FIRST ID", "UNMARKED BEFORE", "UNMARKED AFTER", "OUTBOX", "KEY"].map(str::to_owned).to_vec();
    aligned(std::iter::once(headings).chain(affected.iter().map(row)), &mut Vec::new())
}

/// Aligns rows into columns of at least `widths`. The last column is truncated to fit the line.
fn aligned(rows: impl Iterator<Item = Vec<String>>, widths: &mut Vec<usize>) -> Vec<String> {
    let fit = |(start, last): (String, String)| format!("{start}{}", cut(&last, WIDTH.saturating_sub(width(&start))));
    padded(rows, widths).into_iter().map(fit).collect()
}

/// Returns two parts for each row: the padded cells before the last one, and the last cell.
fn padded(rows: impl Iterator<Item = Vec<String>>, widths: &mut Vec<usize>) -> Vec<(String, String)> {
    let rows: Vec<Vec<String>> = rows.map(|row| row.iter().map(|cell| printable(cell)).collect()).collect();
    for row in &rows {
        widths.resize(widths.len().max(row.len()), 0);
        for (widest, cell) in widths.iter_mut().zip(row) {
            *widest = (*widest).max(width(cell));
        }
    }
    rows.iter().map(|row| line(row, widths)).collect()
}

fn line(row: &[String], widths: &[usize]) -> (String, String) {
    let Some((last, cells)) = row.split_last() else { return Default::default() };
    let mut line = String::new();
    for (cell, column) in cells.iter().zip(widths) {
        line.push_str(cell);
        line.extend(std::iter::repeat_n(' ', column.saturating_sub(width(cell))));
        line.push_str(GAP);
    }
    (line, last.clone())
}

/// Escapes characters that would break the line, move the cursor or change the text direction.
pub(in crate::commands) fn printable(text: &str) -> String {
    let mut printable = String::with_capacity(text.len());
    for character in text.chars() {
        if is_terminal_control(character) {
            printable.extend(character.escape_default());
        } else {
            printable.push(character);
        }
    }
    printable
}

/// Like [`printable`], for a line whose commands must stay whole.
pub(in crate::commands) fn printable_line(line: &Hint) -> Hint {
    let mut escaped = Hint::default();
    for part in line.parts() {
        let text = printable(&part.to_string());
        escaped = if matches!(part, Part::Text(_)) { escaped.text(text) } else { escaped.shell(text) };
    }
    escaped
}

/// Like [`printable`], for each part of a problem.
pub(in crate::commands) fn printable_problem(problem: Problem) -> Problem {
    let cause = problem.cause.map(|cause| match *cause {
        Reason::Text(text) => Reason::Text(printable(&text)),
        Reason::Problem(cause) => printable_problem(*cause).into(),
    });
    Problem {
        subject: Subject::other(printable(&problem.subject.to_string())),
        what: printable(&problem.what),
        cause: cause.map(Box::new),
        hint: printable_line(&problem.hint),
        ..problem
    }
}

/// Truncates text to `max_width` columns, ending it with an ellipsis if it was too long.
fn cut(text: &str, max_width: usize) -> String {
    if width(text) <= max_width {
        return text.to_owned();
    }
    let mut short = String::new();
    let mut taken = 1;
    for character in text.chars() {
        taken += width_of(character);
        if taken > max_width {
            break;
        }
        short.push(character);
    }
    short.push('…');
    short
}

/// Shortens a key to its start and its end, because similar keys often differ only in their last characters.
fn shortened(key: &str) -> String {
    if width(key) <= NAME_WIDTH {
        return key.to_owned();
    }
    let mut end = String::new();
    let mut taken = 0;
    for character in key.chars().rev() {
        taken += width_of(character);
        if taken > KEY_END_WIDTH {
            break;
        }
        end.insert(0, character);
    }
    format!("{}{end}", cut(key, NAME_WIDTH - KEY_END_WIDTH))
}

/// Returns the number of terminal columns that the text occupies.
fn width(text: &str) -> usize {
    text.chars().map(width_of).sum()
}

/// Returns the number of terminal columns that a character occupies. Control characters, which have no defined width,
/// count as one.
fn width_of(character: char) -> usize {
    character.width().unwrap_or(1)
}

/// Formats a duration in its largest unit.
pub(in crate::commands) fn age(age: Duration) -> String {
    let seconds = age.as_secs();
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{}m", seconds / 60),
        3600..86_400 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_uses_the_largest_unit() {
        for (seconds, expected) in
            [(0, "0s"), (59, "59s"), (60, "1m"), (3599, "59m"), (3600, "1h"), (86_399, "23h"), (864_000, "10d")]
        {
            assert_eq!(age(Duration::from_secs(seconds)), expected);
        }
    }

    #[test]
    fn shortened_keys_keep_their_ends_and_fit_the_column() {
        let (first, second) = ("customer-0000000000000000-eu-0001", "customer-0000000000000000-eu-0002");
        assert!(shortened(first).starts_with("customer-0000") && shortened(first).ends_with("…eu-0001"));
        assert_ne!(shortened(first), shortened(second));
        for key in ["short", first, &"東京".repeat(20), &"ü".repeat(40)] {
            assert!(width(&shortened(key)) <= NAME_WIDTH, "{}", shortened(key));
        }
        assert_eq!(shortened("short"), "short");
    }

    #[test]
    fn long_reason_is_whole_in_a_pipe_and_wrapped_on_a_terminal() {
        let shown = ShownReason { statement: format!("{}the cause", "word ".repeat(40)), hint: "the next step".into() };
        let reason = format!("{}; the next step", shown.statement);
        let text = |terminal| {
            let mut table = EntryTable { widths: Vec::new(), terminal, last_hint: Hint::default() };
            table.layout(vec![(vec!["1".to_owned(), reason.clone()], shown.clone())]).join("\n")
        };
        assert_eq!(text(None), format!("1  {reason}"));
        for columns in [80, 120] {
            let shown = text(Some((24, columns)));
            assert!(shown.lines().all(|line| width(line) <= columns.into()), "{shown}");
            assert_eq!(shown.matches("word").count(), 40, "{shown}");
            assert!(shown.ends_with("word the cause\n    hint: the next step"), "{shown}");
        }
    }

    #[test]
    fn aligns_wide_characters_and_limits_line_width() {
        let long = "reason ".repeat(40);
        let rows = [["1", "größe", &long], ["100", "東京", "short"], ["7", "a\nb\u{1b}[2J", "…"]];
        let cells = |row: [&str; 3]| row.map(str::to_owned).to_vec();
        let mut widths = Vec::new();
        let rows = std::iter::once(["ID", "KEY", "REASON"]).chain(rows).map(cells);
        let lines = aligned(rows, &mut widths);
        assert_eq!(lines[0], "ID   KEY            REASON");
        assert!(lines[1].starts_with("1    größe          reason") && lines[1].ends_with('…'), "{}", lines[1]);
        assert_eq!(width(&lines[1]), WIDTH);
        assert_eq!(lines[2], "100  東京           short");
        assert_eq!(lines[3], r"7    a\nb\u{1b}[2J  …");
        let next = aligned([["2", "\u{202e}c", "x"]].into_iter().map(cells), &mut widths);
        assert_eq!(next, [r"2    \u{202e}c      x"], "the next page lines up with the first");
    }
}
