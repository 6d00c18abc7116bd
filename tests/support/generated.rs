//! Generates a configuration with `walpost config new`, and relays with it.

use std::process::Command;

use walpost_testkit::consumer::Received;

use crate::support::events::stop;
use crate::support::rig::{LIMIT, Rig, WALPOST};

/// The output of `walpost config new`.
#[derive(Debug)]
pub(crate) struct Generated {
    pub(crate) code: Option<i32>,
    pub(crate) file: String,
    pub(crate) log: String,
}

impl Generated {
    /// Returns the subjects of the DECIDE lines.
    pub(crate) fn decisions(&self) -> Vec<&str> {
        let keys = self.file.lines().filter_map(|line| line.strip_prefix("\"decide."));
        keys.filter_map(|key| key.split('"').next()).collect()
    }

    #[track_caller]
    pub(crate) fn assert_has(&self, lines: &[&str]) {
        assert_eq!(self.code, Some(0), "{}", self.log);
        for line in lines {
            assert!(self.file.contains(line), "no {line} in:\n{}\n{}", self.file, self.log);
        }
    }

    /// Asserts that walpost accepts the file unless it has DECIDE lines, and that it has exactly these.
    #[track_caller]
    pub(crate) fn assert_decisions(&self, rig: &Rig, expected: &[&str]) {
        assert_eq!((self.code, self.decisions().as_slice()), (Some(0), expected), "{}\n{}", self.file, self.log);
        rig.walpost.configure_as(&self.file).unwrap();
        let checked = rig.call(&["config", "check"]);
        match expected {
            [] => checked.assert_success(),
            _ => checked.assert_said(3, &["[config_import_undecided]"]),
        }
    }

    /// Deletes the DECIDE lines, selects the stdout sink, and runs `walpost init`.
    #[track_caller]
    pub(crate) fn init(&self, rig: &Rig) {
        let lines = self.file.lines().take_while(|line| *line != "[sink]");
        let file: Vec<&str> = lines.filter(|line| !line.starts_with("\"decide.")).collect();
        let source = format!("[source]\nslot = \"{}\"", rig.database.name());
        let file = file.join("\n").replace("[source]", &source);
        rig.walpost.configure_as(&format!("{file}\n[sink]\ntype = \"stdout\"\n[http]\nlisten = \"off\"\n")).unwrap();
        let is_polling = file.contains("mode = \"poll\"");
        let ended = rig.set_up(if is_polling { &["--older-rows", "send"] } else { &[] });
        assert_eq!(ended.code(), Some(0), "{file}\n{}\n{}", ended.output, ended.log);
    }
}

pub(crate) fn generate(rig: &Rig, options: &[&str]) -> Generated {
    let url = rig.database.url();
    let output = Command::new(&*WALPOST).args(["config", "new", "--url", &url]).args(options).output().unwrap();
    Generated {
        code: output.status.code(),
        file: String::from_utf8(output.stdout).unwrap(),
        log: String::from_utf8(output.stderr).unwrap(),
    }
}

/// Returns the records that a relay in WAL mode publishes.
#[track_caller]
pub(crate) fn streamed(rig: &Rig) -> Vec<Received> {
    rig.catch_up().records().unwrap()
}

/// Returns the records that a poller publishes, once there are this many.
#[track_caller]
pub(crate) fn polled(rig: &Rig, count: usize) -> Vec<Received> {
    let relay = rig.start();
    let records = relay.wait_for_output(count, LIMIT).unwrap();
    stop(relay);
    records
}

pub(crate) fn values(records: &[Received]) -> Vec<String> {
    records.iter().map(Received::value_text).collect()
}
