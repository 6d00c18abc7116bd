//! Captures the records that a process prints, one per line, and echoes them as they arrive.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};

use anyhow::{Context as _, Result};
use walpost_testkit::servers::spawn_dependent;

/// A child process and its output lines, including those of earlier processes. Dropping it kills the process.
pub(super) struct Capture {
    lines: Arc<Mutex<Vec<String>>>,
    reader: Option<JoinHandle<()>>,
    child: Child,
}

impl Capture {
    /// Starts a process and captures its standard output, appending to the lines of `before`.
    pub(super) fn spawn(mut command: Command, before: Option<&Self>) -> Result<Self> {
        let mut child = spawn_dependent({
            command.stdout(Stdio::piped());
            command
        })?;
        let output = child.stdout.take().context("cannot capture the child's standard output")?;
        let lines = before.map(|before| Arc::clone(&before.lines)).unwrap_or_default();
        let reader = thread::spawn({
            let lines = Arc::clone(&lines);
            move || read_lines(output, &lines)
        });
        Ok(Self { lines, reader: Some(reader), child })
    }

    pub(super) fn child(&mut self) -> &mut Child {
        &mut self.child
    }

    /// Waits until all output of an exited process has been read.
    pub(super) fn read_to_end(&mut self) {
        if let Some(reader) = self.reader.take() {
            // The thread has no result other than the lines.
            let _ = reader.join();
        }
    }

    /// Returns the orders that appear in no line.
    pub(super) fn missing<'o>(&self, orders: &'o [String]) -> Vec<&'o str> {
        orders.iter().filter(|order| self.count(order) == 0).map(String::as_str).collect()
    }

    /// Returns the number of lines that contain the order.
    pub(super) fn count(&self, order: &str) -> usize {
        let lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        lines.iter().filter(|line| line.contains(order)).count()
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
        self.read_to_end();
    }
}

/// Shortens a line of the `stdout` sink to its topic, key and value.
fn readable(line: &str) -> Option<String> {
    let record: serde_json::Value = serde_json::from_str(line).ok()?;
    let [topic, key, value] = ["topic", "key", "value"].map(|name| record[name].as_str());
    Some(format!("{}  {}  {}", topic?, key?, value?))
}

fn read_lines(output: ChildStdout, lines: &Mutex<Vec<String>>) {
    for line in BufReader::new(output).lines().map_while(Result::ok) {
        say!("    arrived      {}", readable(&line).as_ref().unwrap_or(&line));
        lines.lock().unwrap_or_else(PoisonError::into_inner).push(line);
    }
}

#[cfg(test)]
mod tests {
    use walpost_testkit::servers::dependent;

    use super::*;

    fn capture_of(words: &str, before: Option<&Capture>) -> Capture {
        let mut echo = dependent("printf");
        echo.arg("%s\\n").args(words.split(' '));
        let mut capture = Capture::spawn(echo, before).unwrap();
        capture.read_to_end();
        capture
    }

    #[test]
    fn reports_missing_and_duplicate_records() {
        let capture = capture_of("order-1 order-2 order-2", None);
        let orders = ["order-1", "order-2", "order-3"].map(str::to_owned);
        assert_eq!(capture.missing(&orders), ["order-3"]);
        assert_eq!(capture.count("order-2"), 2);
    }

    #[test]
    fn keeps_lines_of_earlier_process() {
        let first = capture_of("order-1", None);
        let second = capture_of("order-2", Some(&first));
        assert!(second.missing(&["order-1", "order-2"].map(str::to_owned)).is_empty());
    }
}
