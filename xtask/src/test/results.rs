//! Reads the JSON events of Rust's test harness, and keeps what the summary needs.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

const START_OF_EVENT: &str = r#"{ "type": "#;

/// The number of slow tests to report, and the duration in seconds at which a test counts as slow.
const MAX_SLOWEST: usize = 5;
const SLOW: f64 = 5.0;

/// The number of lines that the summary repeats of a panic message, and of characters per line.
const LINES: usize = 4;
const WIDTH: usize = 400;

/// The outcomes of the tests of one or more programs.
#[derive(Debug, Default)]
pub(super) struct Results {
    pub(super) passed: usize,
    /// The start of each failed test's message.
    pub(super) failed: BTreeMap<String, String>,
    /// The number of tests that did not start, because their program ended early.
    pub(super) not_run: usize,
    running: BTreeSet<String>,
    slow: Vec<(f64, String)>,
}

impl Results {
    /// Records a line of a program's output, and returns the text to print for it.
    pub(super) fn read(&mut self, line: &str) -> Option<String> {
        // Output without a final line break precedes the event on its line.
        let (output, event) = line.split_at(line.rfind(START_OF_EVENT).unwrap_or_default());
        let event: Value = serde_json::from_str(event).unwrap_or_default();
        let text = match event["type"].as_str() {
            Some("test") => self.read_test(&event),
            Some("suite") => None,
            _ => return Some(line.to_owned()),
        };
        if output.is_empty() { text } else { Some(format!("{output}\n{}", text.unwrap_or_default())) }
    }

    fn read_test(&mut self, event: &Value) -> Option<String> {
        let name = event["name"].as_str()?;
        let seconds = event["exec_time"].as_f64().unwrap_or_default();
        if seconds >= SLOW {
            self.slow.push((seconds, name.to_owned()));
        }
        let output = [&event["stdout"], &event["message"]].map(|text| text.as_str().unwrap_or_default()).concat();
        let outcome = match event["event"].as_str()? {
            "started" => {
                self.running.insert(name.to_owned());
                return None;
            }
            "timeout" => return Some(format!("test {name} has been running for over a minute")),
            "ok" => {
                self.passed += 1;
                "ok"
            }
            _ => {
                self.failed.insert(name.to_owned(), start_of_panic(&output));
                "FAILED"
            }
        };
        self.running.remove(name);
        Some(format!("test {name} ... {outcome} ({seconds:.1} s)\n{output}").trim_end().to_owned())
    }

    /// Counts the tests that were running when their program ended as failed.
    pub(super) fn fail_running(&mut self, cause: &str) {
        for name in std::mem::take(&mut self.running) {
            self.failed.insert(name, cause.to_owned());
        }
    }

    pub(super) fn add(&mut self, other: Self) {
        self.passed += other.passed;
        self.not_run += other.not_run;
        self.failed.extend(other.failed);
        self.slow.extend(other.slow);
    }

    /// Returns one line for each of the slowest tests.
    pub(super) fn slowest(&self) -> Vec<String> {
        let mut slow = self.slow.clone();
        slow.sort_by(|(one, _), (other, _)| other.total_cmp(one));
        slow.iter().take(MAX_SLOWEST).map(|(seconds, name)| format!("{seconds:.0} s: {name}")).collect()
    }
}

/// Returns the first lines of a test's panic message, because thousands of lines can precede and follow it.
fn start_of_panic(output: &str) -> String {
    // A test can also fail without a panic, by returning an error. That ends its output.
    let last_lines = output.lines().count().saturating_sub(LINES);
    let start = output.lines().position(|line| line.contains(" panicked at ")).unwrap_or(last_lines);
    let mut lines: Vec<String> = Vec::new();
    for line in output.lines().skip(start).take(LINES) {
        if line.starts_with("stack backtrace") || line.starts_with("note: run with") {
            break;
        }
        lines.push(line.chars().take(WIDTH).collect());
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn event(name: &str, event: &str, seconds: f64) -> String {
        json!({ "type": "test", "name": name, "event": event, "exec_time": seconds }).to_string()
    }

    #[test]
    fn counts_outcomes_and_lists_slowest_tests() {
        let mut results = Results::default();
        for (line, printed) in [
            (event("quick", "ok", 0.1), "test quick ... ok (0.1 s)"),
            (event("slow", "ok", 7.0), "test slow ... ok (7.0 s)"),
            (event("slower", "failed", 61.0), "test slower ... FAILED (61.0 s)"),
            ("a server's output".to_owned(), "a server's output"),
        ] {
            assert_eq!(results.read(&line).unwrap(), printed);
        }
        assert_eq!(results.passed, 2);
        assert_eq!(Vec::from_iter(results.failed.keys()), ["slower"]);
        assert_eq!(results.slowest(), ["61 s: slower", "7 s: slow"]);
    }

    #[test]
    fn event_counts_after_output_without_a_line_break() {
        let mut results = Results::default();
        let printed = results.read(r#"x{ "type": "test", "name": "a", "event": "ok" }"#);
        assert_eq!(printed.unwrap(), "x\ntest a ... ok (0.0 s)");
        assert_eq!(results.passed, 1);
    }

    #[test]
    fn returned_error_is_the_message() {
        assert_eq!(start_of_panic("Error: no\n"), "Error: no");
    }

    #[test]
    fn test_that_never_ends_fails() {
        let mut results = Results::default();
        for (name, kind) in [("ends", "started"), ("aborts", "started"), ("ends", "ok"), ("aborts", "timeout")] {
            results.read(&event(name, kind, 0.0));
        }
        results.fail_running("signal 6");
        assert_eq!(Vec::from_iter(results.failed.keys()), ["aborts"]);
    }

    #[test]
    fn keeps_only_the_start_of_each_panic_message() {
        let panic = "thread 'a' panicked at a.rs:1:1:";
        assert_eq!(start_of_panic(&format!("log\n{panic}\nlost\nstack backtrace:\n0")), format!("{panic}\nlost"));
        assert_eq!(start_of_panic(&format!("{panic}\n1\n2\n3\n4")), format!("{panic}\n1\n2\n3"));
    }
}
