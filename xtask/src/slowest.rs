//! Reports the slowest tests. It parses the times in the test harness's output, and passes the output on without them.
//!
//! The harness reports times only on nightly, or with `RUSTC_BOOTSTRAP`. That variable is set for the test binaries and
//! not for the compiler, so it causes no rebuild.

/// Cargo arguments that let the test binaries accept unstable options.
pub(crate) const CARGO: [&str; 2] = ["--config", r#"target."cfg(all())".runner=["env", "RUSTC_BOOTSTRAP=1"]"#];
/// Test harness arguments that enable timing.
pub(crate) const HARNESS: [&str; 2] = ["-Zunstable-options", "--report-time"];

/// The maximum number of slow tests to report per binary.
const MAX_REPORTED: usize = 10;
/// The duration in seconds at which a test counts as slow.
const SLOW: f32 = 5.0;

/// The slow tests of the current test binary.
#[derive(Debug, Default)]
pub(crate) struct Slowest(Vec<(f32, String)>);

impl Slowest {
    /// Returns the text to print for this line. A binary's result line is followed by its slowest tests.
    pub(crate) fn read(&mut self, line: &str) -> String {
        if line.starts_with("test result: ") {
            return line.to_owned() + &self.take_summary();
        }
        let Some((seconds, outcome)) = timed(line) else { return line.to_owned() };
        if seconds >= SLOW {
            self.0.push((seconds, outcome.trim_start_matches("test ").to_owned()));
        }
        outcome.to_owned()
    }

    fn take_summary(&mut self) -> String {
        let mut slow = std::mem::take(&mut self.0);
        slow.sort_by(|(one, _), (other, _)| other.total_cmp(one));
        slow.iter().take(MAX_REPORTED).map(|(seconds, outcome)| format!("\n    {seconds:.1} s: {outcome}")).collect()
    }
}

/// Splits `test name ... ok <1.234s>` into the time and the rest.
fn timed(line: &str) -> Option<(f32, &str)> {
    let (outcome, time) = line.strip_suffix("s>")?.rsplit_once(" <")?;
    Some((time.parse().ok()?, outcome)).filter(|_| outcome.starts_with("test "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strips_times_and_lists_slowest_tests_after_result() {
        let mut slowest = Slowest::default();
        for (line, printed) in [
            ("running 3 tests", "running 3 tests"),
            ("test a::quick ... ok <0.100s>", "test a::quick ... ok"),
            ("test a::slow ... ok <7.260s>", "test a::slow ... ok"),
            ("test a::slower ... FAILED <61.000s>", "test a::slower ... FAILED"),
            ("test a::left_out ... ignored", "test a::left_out ... ignored"),
            ("a line that ends as <such>", "a line that ends as <such>"),
            ("test result: ok.", "test result: ok.\n    61.0 s: a::slower ... FAILED\n    7.3 s: a::slow ... ok"),
            ("test result: ok.", "test result: ok."),
        ] {
            assert_eq!(slowest.read(line), printed, "{line}");
        }
    }
}
