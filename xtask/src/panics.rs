//! Why tests failed, for the very end of a run: where the harness tells it, it lies under thousands of lines.

/// How much of a message is told, in lines and in characters of each.
const LINES: usize = 4;
const WIDTH: usize = 400;

/// The beginnings of the messages that were read.
#[derive(Debug, Default)]
pub(crate) struct Panics {
    told: String,
    lines_left: usize,
}

impl Panics {
    /// Takes a line that a test program printed.
    pub(crate) fn read(&mut self, line: &str) {
        if line.starts_with("thread '") && line.contains(" panicked at ") {
            self.lines_left = LINES;
        } else if line.is_empty() || line.starts_with("stack backtrace") || line.starts_with("note: run with") {
            self.lines_left = 0;
        }
        if let Some(left) = self.lines_left.checked_sub(1) {
            self.lines_left = left;
            self.told.extend("\n    ".chars().chain(line.chars().take(WIDTH)));
        }
    }

    /// To be appended to a sentence.
    pub(crate) fn told(&self) -> &str {
        &self.told
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_beginning_of_each_message_is_kept_and_nothing_else() {
        let printed = "test a ... FAILED\nthread 'a' panicked at a.rs:1:1:\nlost\nstack backtrace:\n0\n\
                       thread 'b' panicked at b.rs:1:1:\n1\n2\n3\n4";
        let mut panics = Panics::default();
        printed.lines().for_each(|line| panics.read(line));
        let told: Vec<&str> = panics.told().lines().skip(1).map(str::trim).collect();
        assert_eq!(
            told,
            ["thread 'a' panicked at a.rs:1:1:", "lost", "thread 'b' panicked at b.rs:1:1:", "1", "2", "3"]
        );
    }
}
