//! Lays out a problem on labelled lines: what is wrong, each cause, and the next step.

use walpost_core::internal::hint::Part;
use walpost_core::internal::{Diagnostic, Hint, causes};

/// The labelled lines of one problem. Its commands stay whole when a terminal wraps it.
#[derive(Debug, Clone)]
pub(crate) struct Problem {
    pub(super) text: Hint,
    /// The column in which the text of each line starts. With 0, it follows the label.
    column: usize,
}

impl Problem {
    pub(crate) fn new(label: &str, diagnostic: impl Into<Diagnostic>) -> Self {
        Self::aligned(0, label, diagnostic)
    }

    /// Like [`new`](Self::new), for a report whose values start in one column.
    pub(crate) fn aligned(column: usize, label: &str, diagnostic: impl Into<Diagnostic>) -> Self {
        let Diagnostic { code, what, cause, hint } = diagnostic.into();
        let mut problem = Self { text: Hint::default(), column }.line(label, format!("{code} {what}"));
        for cause in cause.iter().flat_map(|cause| causes(cause)) {
            problem = problem.line("cause", cause);
        }
        if hint.is_empty() { problem } else { problem.line("hint", hint) }
    }

    /// Appends a line.
    pub(crate) fn line(self, label: &str, value: impl Into<Hint>) -> Self {
        let Self { text, column } = self;
        let newline = if text.is_empty() { "" } else { "\n" };
        let mut text = text.text(format!("{newline}{:column$}", format!("{label}: ")));
        // The indentation keeps a newline in a value from passing as a labelled line.
        for part in value.into().parts() {
            let indented = part.to_string().replace('\n', "\n  ");
            text = if matches!(part, Part::Text(_)) { text.text(indented) } else { text.shell(indented) };
        }
        Self { text, column }
    }
}

#[cfg(test)]
mod tests {
    use walpost_core::internal::codes;

    use super::*;

    #[test]
    fn separators_stay_in_their_part() {
        let failure = Diagnostic::new(codes::USAGE, "cannot read a; b: c").cause("d; e").hint("f");
        let expected = "error: [usage] cannot read a; b: c\ncause: d; e\nhint: f";
        assert_eq!(Problem::new("error", failure).text.to_string(), expected);
    }

    #[test]
    fn each_line_has_at_most_one_code() {
        let failure = Diagnostic::new(codes::ROWS_HELD, "a").cause("[sink_stalled] b: [topic_missing] c");
        let expected = "problem:  [rows_held] a\ncause:    [sink_stalled] b\ncause:    [topic_missing] c";
        assert_eq!(Problem::aligned(10, "problem", failure).text.to_string(), expected);
    }

    #[test]
    fn value_cannot_imitate_a_line() {
        let failure = Diagnostic::new(codes::USAGE, "a\nhint: b");
        assert_eq!(Problem::new("error", failure).text.to_string(), "error: [usage] a\n  hint: b");
    }
}
