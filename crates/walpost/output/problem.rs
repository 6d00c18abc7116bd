//! Lays out a problem on labelled lines: what is wrong, each cause, and the next step.

use serde::{Deserialize, Serialize};
use walpost_core::problem::Problem;
use walpost_core::problem::Reason;
use walpost_core::problem::hint::{Hint, Part};

/// One labelled line of a report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Line {
    pub(crate) label: String,
    pub(crate) text: Hint,
}

impl Line {
    pub(crate) fn new(label: &str, text: impl Into<Hint>) -> Self {
        Self { label: label.to_owned(), text: text.into() }
    }

    /// Returns the lines for what is wrong, each cause, and the next step.
    pub(crate) fn of_problem(label: &str, problem: impl Into<Problem>) -> Vec<Self> {
        let problem = problem.into();
        let mut lines = vec![Self::new(label, format!("{} {}", problem.code, problem.summary()))];
        if let Some(Reason::Text(cause)) = problem.cause.as_deref() {
            lines.push(Self::new("cause", cause));
        }
        for cause in problem.causes() {
            let text = match cause.cause.as_deref() {
                Some(Reason::Text(_)) => cause.to_string(),
                Some(Reason::Problem(_)) | None => format!("{} {}", cause.code, cause.summary()),
            };
            lines.push(Self::new("cause", text));
        }
        if !problem.hint.is_empty() {
            lines.push(Self::new("hint", problem.hint));
        }
        lines
    }
}

/// The labelled lines of one problem. Its commands stay whole when a terminal wraps it.
#[derive(Debug, Clone)]
pub(crate) struct ProblemLines {
    pub(super) text: Hint,
    /// The column in which the text of each line starts. With 0, it follows the label.
    column: usize,
    /// Whether the line `status` is green.
    pub(super) is_healthy: bool,
}

impl ProblemLines {
    pub(crate) fn new(label: &str, problem: impl Into<Problem>) -> Self {
        Self::of_lines(0, &Line::of_problem(label, problem))
    }

    pub(crate) fn of_lines(column: usize, lines: &[Line]) -> Self {
        let mut problem = Self { text: Hint::default(), column, is_healthy: false };
        for Line { label, text } in lines {
            problem = problem.line(label, text.clone());
        }
        problem
    }

    /// Appends a line.
    pub(crate) fn line(self, label: &str, value: impl Into<Hint>) -> Self {
        let Self { text, column, is_healthy } = self;
        let newline = if text.is_empty() { "" } else { "\n" };
        let mut text = text.text(format!("{newline}{:column$}", format!("{label}: ")));
        // The indentation keeps a newline in a value from passing as a labelled line.
        for part in value.into().parts() {
            let indented = part.to_string().replace('\n', "\n  ");
            text = if matches!(part, Part::Text(_)) { text.text(indented) } else { text.shell(indented) };
        }
        Self { text, column, is_healthy }
    }

    /// Says whether the lines describe a healthy relay.
    pub(crate) fn healthy_if(self, is_healthy: bool) -> Self {
        Self { is_healthy, ..self }
    }

    pub(crate) fn into_text(self) -> Hint {
        self.text
    }
}

#[cfg(test)]
mod tests {
    use walpost_core::codes;

    use super::*;

    #[test]
    fn separators_stay_in_their_part() {
        let failure = Problem::new(codes::USAGE, "cannot read a; b: c").cause("d; e").hint("f");
        let expected = "error: [usage] cannot read a; b: c\ncause: d; e\nhint: f";
        assert_eq!(ProblemLines::new("error", failure).text.to_string(), expected);
    }

    #[test]
    fn each_line_has_at_most_one_code() {
        let failure = Problem::new(codes::ROWS_HELD, "a")
            .because(Problem::new(codes::SINK_STALLED, "b").because(Problem::new(codes::TOPIC_MISSING, "c")));
        let expected = "problem:  [rows_held] a\ncause:    [sink_stalled] b\ncause:    [topic_missing] c";
        assert_eq!(ProblemLines::of_lines(10, &Line::of_problem("problem", failure)).text.to_string(), expected);
    }

    #[test]
    fn value_cannot_imitate_a_line() {
        let failure = Problem::new(codes::USAGE, "a\nhint: b");
        assert_eq!(ProblemLines::new("error", failure).text.to_string(), "error: [usage] a\n  hint: b");
    }
}
