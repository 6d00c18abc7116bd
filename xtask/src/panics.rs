//! Collects panic messages to repeat at the end of a run, because thousands of lines can follow the harness's report.

/// The number of lines kept per message, and of characters per line.
const LINES: usize = 4;
const WIDTH: usize = 400;

/// The first lines of each panic message seen so far.
#[derive(Debug, Default)]
pub(crate) struct Panics {
    summary: String,
    lines_left: usize,
}

impl Panics {
    /// Processes one line of a test binary's output.
    pub(crate) fn read(&mut self, line: &str) {
        if line.starts_with("thread '") && line.contains(" panicked at ") {
            self.lines_left = LINES;
        } else if line.is_empty() || line.starts_with("stack backtrace") || line.starts_with("note: run with") {
            self.lines_left = 0;
        }
        if let Some(left) = self.lines_left.checked_sub(1) {
            self.lines_left = left;
            self.summary.extend("\n    ".chars().chain(line.chars().take(WIDTH)));
        }
    }

    /// Returns the collected lines, formatted for appending to an error message.
    pub(crate) fn summary(&self) -> &str {
        &self.summary
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_only_the_start_of_each_panic_message() {
        let printed = "test a ... FAILED\nthread 'a' panicked at a.rs:1:1:\nlost\nstack backtrace:\n0\n\
                       thread 'b' panicked at b.rs:1:1:\n1\n2\n3\n4";
        let mut panics = Panics::default();
        printed.lines().for_each(|line| panics.read(line));
        let summary: Vec<&str> = panics.summary().lines().skip(1).map(str::trim).collect();
        assert_eq!(
            summary,
            ["thread 'a' panicked at a.rs:1:1:", "lost", "thread 'b' panicked at b.rs:1:1:", "1", "2", "3"]
        );
    }
}
