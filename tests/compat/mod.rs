//! Compatibility with released versions: their names still exist, and the data that they stored still opens.
//!
//! Each release has a directory of fixtures under `tests/compat`. Its README explains how to record one.

mod archives;
mod catalog;
mod deferred;
mod gaps;
mod interface;
mod messages;
mod notes;
mod numbers;
mod order_trigger;
mod polling;
mod progress;
mod progress_report;
mod published_column;
mod relay_records;
mod relocation;
mod removed_rows;
mod rolling_update;
mod row_facts;
mod stored;
mod support_tables;
mod unfinished_fill;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::support::rig::Rig;

/// Names a directory into which the tests write the fixtures of the binary under test.
const RECORD_VARIABLE: &str = "WALPOST_RECORD";

/// The fixture directory of each release.
fn releases() -> Vec<PathBuf> {
    let entries = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compat")).unwrap();
    let releases: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_dir()).collect();
    assert!(!releases.is_empty(), "tests/compat has no fixtures");
    releases
}

/// The path of a fixture in each release that has it. Older releases lack some features.
fn fixture_paths(file: &str) -> Vec<PathBuf> {
    let paths = releases().into_iter().map(|release| release.join(file));
    let paths: Vec<PathBuf> = paths.filter(|path| path.exists()).collect();
    assert!(!paths.is_empty(), "no release has the fixture {file}");
    paths
}

/// Reads a JSON fixture of each release that has it.
fn fixtures<T: DeserializeOwned>(file: &str) -> Vec<T> {
    let read = |path| serde_json::from_str(&fs::read_to_string(path).unwrap()).unwrap();
    fixture_paths(file).into_iter().map(read).collect()
}

/// Returns the lines of a script that recreates the test's database.
fn dump(rig: &Rig, options: &[&str]) -> Vec<String> {
    let mut pg_dump = Command::new("pg_dump");
    pg_dump.args(["--inserts", "--no-owner"]).args(options).arg(rig.database.url());
    let dump = pg_dump.output().unwrap();
    assert!(dump.status.success(), "{dump:?}");
    let dump = String::from_utf8(dump.stdout).unwrap();
    let statements = dump.lines().filter(|line| !line.is_empty() && !line.starts_with(['-', '\\']));
    statements.map(str::to_owned).collect()
}

/// Takes the upgrade step for the database of an early release, which lacks some of the relay's tables.
fn add_missing_tables(rig: &Rig) {
    if rig.value("SELECT to_regclass('walpost.publisher') IS NULL") == "t" {
        rig.init();
    }
}

/// Saves a JSON fixture if recording was requested.
fn save_json(file: &str, fixture: &impl Serialize) {
    save(file, serde_json::to_string_pretty(fixture).unwrap() + "\n");
}

/// Saves a fixture if recording was requested.
fn save(file: &str, content: impl AsRef<[u8]>) {
    if let Some(directory) = std::env::var_os(RECORD_VARIABLE) {
        let path = Path::new(&directory).join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
}
