//! Writes command output to standard output, and errors to standard error.
//!
//! A write error does not interrupt a command, which may be halfway through its work. The first one is saved, and
//! [`settled`] reports it at the end. A closed pipe, as with `| head`, is not an error.

mod problem;
mod terminal;

use std::fmt::Arguments;
use std::io::{self, IsTerminal as _, Write};
use std::sync::{Mutex, PoisonError};

use console::Term;
pub(crate) use problem::{Line, ProblemLines};
pub(crate) use terminal::{laid_out, laid_out_after, laid_out_lines};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
pub(crate) use walpost_core::quoting::is_terminal_control;
pub(crate) use walpost_core::util::counted::counted;

use crate::exit::Exit;
use crate::progress;

/// The first error from writing to standard output.
static WRITE_ERROR: Mutex<Option<io::Error>> = Mutex::new(None);

/// Prints a line.
pub(crate) fn line(line: Arguments<'_>) {
    let mut stdout = io::stdout().lock();
    // Redirected output may be SQL or data, and must stay exact.
    keep(if stdout.is_terminal() {
        writeln!(stdout, "{}", escaped(&line.to_string()))
    } else {
        writeln!(stdout, "{line}")
    });
}

/// Prints a line of a report for people, which a terminal shows coloured and wrapped. Only the typed commands of a
/// [`Hint`] stay on one line.
pub(crate) fn report(line: impl Into<Hint>) {
    keep(writeln!(io::stdout().lock(), "{}", laid_out(&line.into(), &Term::stdout())));
}

/// Prints a line to standard error. A failure to write it cannot be reported anywhere.
pub(crate) fn error_line(line: impl Into<Hint>) {
    write_error(&line.into());
}

fn write_error(text: &Hint) {
    progress::suspend(|| {
        let _ = writeln!(io::stderr().lock(), "{}", laid_out(text, &Term::stderr()));
    });
}

/// Prints a problem as part of a report.
pub(crate) fn report_problem(problem: &ProblemLines) {
    keep(writeln!(io::stdout().lock(), "{}", laid_out_lines(problem, &Term::stdout())));
}

/// Prints a finding as part of a report.
pub(crate) fn report_finding(label: &str, finding: &Finding) {
    report_problem(&ProblemLines::new(label, finding.clone()));
}

/// Prints a problem to standard error.
pub(crate) fn error_problem(problem: &ProblemLines) {
    write_error(&problem.text);
}

/// Prints a warning to standard error.
pub(crate) fn warning(warning: &Problem) {
    error_problem(&ProblemLines::new("warning", warning.clone()));
}

/// Prints a warning as part of a report.
pub(crate) fn report_warning(warning: Problem) {
    report_problem(&ProblemLines::new("warning", warning));
}

/// Prints a note to standard error.
pub(crate) fn note(note: Problem) {
    error_problem(&ProblemLines::new("note", note));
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

/// Writes raw bytes to standard output.
pub(crate) fn bytes(bytes: &[u8]) {
    keep(io::stdout().lock().write_all(bytes));
}

/// Saves the error of a write to standard output, unless an earlier one is saved.
pub(crate) fn keep(outcome: io::Result<()>) {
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
pub(crate) fn settled(exit: Exit) -> Exit {
    keep(io::stdout().lock().flush());
    let Some(error) = WRITE_ERROR.lock().unwrap_or_else(PoisonError::into_inner).take() else { return exit };
    let failure = Problem::new(codes::OUTPUT_FAILED, "cannot write to standard output").cause(error.to_string());
    error_problem(&ProblemLines::new("error", failure));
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
}
