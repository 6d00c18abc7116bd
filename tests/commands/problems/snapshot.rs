//! Compares what `status`, `check`, `wait` and the log say about a problem with a file in `tests/fixtures/problems`.
//!
//! The commands run in a terminal of 80 columns. Names and numbers differ between runs, so they are replaced, and line
//! breaks are not compared. To rewrite the files, set `UPDATE_SNAPSHOTS=1`, and read the difference.

use std::fs;
use std::path::Path;
use std::process::Command;

use fancy_regex::Regex;
use walpost_testkit::relay::{Relay, Says as _, Walpost};
use walpost_testkit::servers::wait_until;

use crate::support::rig::{LIMIT, Rig, eventually};

const COLUMNS: usize = 80;

/// The test servers and their first rows cause these, whatever the problem is.
const UNRELATED: [&str; 7] = [
    "[rows_before_slot]",
    "[fsync_off]",
    "[synchronous_commit_off]",
    "[wal_retention_unlimited]",
    "[topic_single_replica]",
    "[topic_min_insync_one]",
    "[destination_untested]",
];

/// Patterns of the values that differ between runs, and what replaces each.
const VALUES: [(&str, &str); 9] = [
    (r",\s+\d+\s+identical\s+error\(s\)\s+suppressed", ""),
    (r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "UUID"),
    (r"\b[0-9A-F]+/[0-9A-F]+\b", "LSN"),
    (r"\d{4}-\d\d-\d\dT[\d:.]+Z", "TIME"),
    (r#"instance="[^"]*""#, "instance=ID"),
    (r"(?m)^\d\d:\d\d:\d\d", "HH:MM:SS"),
    (r"\b\d+(\.\d+)?\s*(seconds?|minutes?|ms|s|m)\b", "N s"),
    (r"\b\d+(\.\d+)?\s+(B|KiB|MiB)\b", "N B"),
    (r"(?<![\w.])(?!40[14]\b|503\b)\d+\b(?!\.\d)", "N"),
];

/// A staged problem.
pub(super) struct Staged<'a> {
    pub(super) rig: &'a Rig,
    /// The relay, which may have exited.
    pub(super) relay: Option<&'a Relay>,
    /// A pattern that `status` matches once the problem has developed.
    pub(super) symptom: &'a str,
    /// The codes of the log events that belong to the problem.
    pub(super) logged: &'a [&'a str],
}

impl Staged<'_> {
    #[track_caller]
    pub(super) fn assert_matches(&self, name: &str) {
        let log = self.log();
        if let Some(relay) = self.relay {
            let address = relay.http_address(LIMIT).unwrap();
            let config = self.rig.config.clone().set("http", "listen", &format!("\"{address}\""));
            self.rig.walpost.configure(&config).unwrap();
        }
        eventually(self.symptom, || self.rig.call(&["status"]).output.says(self.symptom));
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/fixtures/problems/{name}.txt"));
        if std::env::var_os("UPDATE_SNAPSHOTS").is_some() {
            return fs::write(path, self.commands() + &log).unwrap();
        }
        let expected = fs::read_to_string(path).unwrap();
        let mut actual = String::new();
        // A relay that retries passes through several states.
        let outcome = wait_until("the snapshot", LIMIT, || {
            actual = self.commands() + &log;
            actual.split_whitespace().eq(expected.split_whitespace())
        });
        assert!(outcome.is_ok(), "expected:\n{expected}\nactual:\n{actual}");
    }

    fn commands(&self) -> String {
        ["status", "check", "wait --timeout 2s"].map(|arguments| self.in_terminal(arguments)).concat()
    }

    fn in_terminal(&self, arguments: &str) -> String {
        let (output, exit) = in_terminal(&self.rig.walpost, arguments);
        format!("$ walpost {arguments}\n{}(exit code {exit})\n\n", self.normalized(&without_unrelated(&output)))
    }

    /// Returns the first log event of each code, without its time and its target.
    fn log(&self) -> String {
        let Some(relay) = self.relay else { return String::new() };
        let mut text = "$ walpost run\n".to_owned();
        for code in self.logged {
            let line = relay.wait_for_log(&format!("code=\"{code}\""), LIMIT).unwrap();
            let [_, level, _, event] =
                Vec::from_iter(line.replace("  ", " ").splitn(4, ' ').map(str::to_owned)).try_into().unwrap();
            text += &self.normalized(&format!("{level} {event}\n"));
        }
        text
    }

    fn normalized(&self, text: &str) -> String {
        let folder = self.rig.walpost.folder().display().to_string();
        without_values(&text.replace(&folder, ".").replace(self.rig.database.name(), "shop"))
    }
}

pub(super) fn without_values(text: &str) -> String {
    let mut text = text.to_owned();
    for (pattern, replacement) in VALUES {
        text = Regex::new(pattern).unwrap().replace_all(&text, replacement).into_owned();
    }
    text
}

/// Runs a command in a terminal, and returns its output and its exit code.
pub(super) fn in_terminal(walpost: &Walpost, arguments: &str) -> (String, i32) {
    let program = walpost.program().display();
    let mut script = Command::new("script");
    script.args(["-qec", &format!("stty cols {COLUMNS} rows 50; '{program}' {arguments}"), "/dev/null"]);
    script.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).env("TERM", "dumb");
    let result = script.current_dir(walpost.folder()).output().unwrap();
    let output = String::from_utf8(result.stdout).unwrap().replace('\r', "");
    for line in output.lines() {
        assert!(line.chars().count() <= COLUMNS || is_command_or_name(line), "too long: {line}\n{output}");
    }
    (output, result.status.code().unwrap())
}

/// A command stays on one line, so that it can be pasted, and a long name cannot be wrapped.
fn is_command_or_name(line: &str) -> bool {
    let text = line.trim_start().trim_start_matches("hint:").trim_start();
    let starts = ["walpost ", "kafka-", "ALTER ", "CREATE ", "(CREATE ", "GRANT ", "SELECT "];
    starts.iter().any(|start| text.starts_with(start)) || !text.contains(' ')
}

/// Removes the unrelated findings, and the size of the WAL.
fn without_unrelated(output: &str) -> String {
    let mut kept = String::new();
    let mut is_kept = true;
    for line in output.lines() {
        let continues = [" ", "cause:", "hint:", "effect:", "also:"].iter().any(|start| line.starts_with(start));
        if !continues {
            is_kept = !line.starts_with("WAL:") && !UNRELATED.iter().any(|code| line.contains(code));
        }
        if is_kept {
            kept += &format!("{line}\n");
        }
    }
    kept
}
