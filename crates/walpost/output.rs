//! Writes command output to standard output, and errors to standard error.
//!
//! A write error does not interrupt a command, which may be halfway through its work. The first one is saved, and
//! [`settled`] reports it at the end. A closed pipe, as with `| head`, is not an error.

mod terminal;

use std::fmt::Arguments;
use std::io::{self, IsTerminal as _, Write};
use std::sync::{Mutex, PoisonError};

use console::Term;
pub(crate) use terminal::has_colours;
use walpost_core::diagnostics::code;
use walpost_core::diagnostics::finding::Finding;
pub(crate) use walpost_core::internal::counted;
use walpost_core::internal::{Diagnostic, codes};

use crate::exit::Exit;

/// The first error from writing to standard output.
static WRITE_ERROR: Mutex<Option<io::Error>> = Mutex::new(None);

/// Prints a line.
pub fn line(line: Arguments<'_>) {
    let mut stdout = io::stdout().lock();
    // Redirected output may be SQL or data, and must stay exact.
    keep(if stdout.is_terminal() {
        writeln!(stdout, "{}", escaped(&line.to_string()))
    } else {
        writeln!(stdout, "{line}")
    });
}

/// Prints a line of a report for people, which a terminal shows coloured and wrapped.
pub(crate) fn report(line: &str) {
    keep(writeln!(io::stdout().lock(), "{}", terminal::laid_out(&escaped(line), &Term::stdout())));
}

/// Prints a line to standard error. A failure to write it cannot be reported anywhere.
pub(crate) fn error_line(line: &str) {
    let _ = writeln!(io::stderr().lock(), "{}", terminal::laid_out(&escaped(line), &Term::stderr()));
}

/// Prints a warning to standard error, on one line.
pub(crate) fn warning(warning: &Diagnostic) {
    error_line(&format!("warning: {warning}").replace('\n', "\n  "));
}

/// Returns whether this is a control character, a line or paragraph separator, or a bidirectional formatting character.
pub(crate) fn is_terminal_control(character: char) -> bool {
    let is_format =
        matches!(u32::from(character), 0x061C | 0x200E | 0x200F | 0x2028 | 0x2029 | 0x202A..=0x202E | 0x2066..=0x2069);
    character.is_control() || is_format
}

/// Escapes the control characters that a terminal would act on, except newlines and tabs.
pub(crate) fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\n' | '\t' => escaped.push(character),
            _ if is_terminal_control(character) => escaped += &format!("\\u{:04x}", u32::from(character)),
            _ => escaped.push(character),
        }
    }
    escaped
}

/// Lays out a diagnostic on up to three labelled lines.
pub(crate) fn diagnostic(label: &str, diagnostic: &Diagnostic) -> String {
    let Diagnostic { code, what, cause, hint } = diagnostic;
    lines(label, &format!("{code} {what}"), cause.as_deref(), hint.as_deref())
}

/// Like [`diagnostic`], for a finding.
pub(crate) fn finding(label: &str, finding: &Finding) -> String {
    let message = code::in_context(&finding.subject, &finding.sentence);
    if finding.remedy.is_empty() {
        labelled(label, &message)
    } else {
        lines(label, &message, None, Some(&finding.remedy))
    }
}

/// Like [`diagnostic`], for a message that exists only as text of the form `what failed: cause; next step`.
///
/// Separators inside quotes, backticks or parentheses do not count, because they belong to a value.
pub(crate) fn labelled(label: &str, message: &str) -> String {
    let (problem, hint) = split(message, "; ", |_| true);
    // A short prefix, such as a configuration key or an address, is context and not a statement of what failed.
    let (summary, cause) = split(problem, ": ", |before| code::split(before).1.split(' ').count() >= 3);
    lines(label, summary, cause, hint.map(|hint| hint.trim_start_matches("hint: ")))
}

fn lines(label: &str, summary: &str, cause: Option<&str>, hint: Option<&str>) -> String {
    // The indentation keeps a newline in a value from passing as a labelled line.
    let line = |label: &str, text: &str| format!("{label}: {}", text.replace('\n', "\n  "));
    let mut lines = vec![line(label, summary)];
    lines.extend(cause.map(|cause| line("cause", cause)));
    lines.extend(hint.map(|hint| line("hint", hint)));
    lines.join("\n")
}

/// Splits at the first top-level separator for which `accepts` approves of the preceding text.
fn split<'a>(text: &'a str, separator: &str, accepts: impl Fn(&str) -> bool) -> (&'a str, Option<&'a str>) {
    let is_top_level = |before: &str| {
        let count = |character| before.matches(character).count();
        count('"') % 2 == 0 && count('`') % 2 == 0 && count('(') <= count(')')
    };
    // The limit keeps the scan linear for a message that quotes a huge value.
    let mut parts = text.match_indices(separator).take(100).map(|(at, _)| (&text[..at], &text[at + separator.len()..]));
    parts.find(|(before, _)| is_top_level(before) && accepts(before)).map_or((text, None), |(a, b)| (a, Some(b)))
}

/// Writes raw bytes to standard output.
pub fn bytes(bytes: &[u8]) {
    keep(io::stdout().lock().write_all(bytes));
}

/// Saves the error of a write to standard output, unless an earlier one is saved.
pub fn keep(outcome: io::Result<()>) {
    match outcome {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {}
        Err(error) => {
            WRITE_ERROR.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(error);
        }
    }
}

/// Flushes standard output and reports a saved write error. Returns the final exit status: a failed command keeps its
/// own.
#[must_use]
pub fn settled(exit: Exit) -> Exit {
    keep(io::stdout().lock().flush());
    let Some(error) = WRITE_ERROR.lock().unwrap_or_else(PoisonError::into_inner).take() else { return exit };
    let failure = Diagnostic::new(codes::OUTPUT_FAILED, "cannot write to standard output").cause(error.to_string());
    error_line(&diagnostic("error", &failure));
    match exit {
        Exit::Success => Exit::OutputClosed,
        failed => failed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_terminal_control_characters() {
        assert_eq!(escaped("a\x1b[31m\u{9b}\u{202e}\r\n\t東"), "a\\u001b[31m\\u009b\\u202e\\u000d\n\t東");
    }

    #[test]
    fn separators_in_a_diagnostic_stay_in_their_part() {
        let failure = Diagnostic::new(codes::USAGE, "cannot read a; b: c").cause("d; e").hint("f");
        assert_eq!(diagnostic("error", &failure), "error: [usage] cannot read a; b: c\ncause: d; e\nhint: f");
    }

    #[test]
    fn lays_out_error_cause_and_hint() {
        for (message, expected) in [
            ("[a] cannot read x: denied; run: y; z", "error: [a] cannot read x\ncause: denied\nhint: run: y; z"),
            ("[a] x is missing; create it", "error: [a] x is missing\nhint: create it"),
            ("[a] source.url: cannot parse it: bad port", "error: [a] source.url: cannot parse it\ncause: bad port"),
            ("[a] the key \"b: c; d\" is bad (e: f; g)", "error: [a] the key \"b: c; d\" is bad (e: f; g)"),
            ("a\nhint: b", "error: a\n  hint: b"),
            ("", "error: "),
        ] {
            assert_eq!(labelled("error", message), expected);
        }
    }
}
