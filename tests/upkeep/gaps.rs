//! An alarm about lost events is true, and its hint ends it.

mod adoption;
mod changes;
mod closing;
mod debezium;
mod harmless;

use walpost_testkit::relay::{Ended, Says as _};

use crate::support::events::{call, events_rig, records};
use crate::support::rig::Rig;

const ERROR: &str = "[outbox_rows_skipped]";
const WARNING: &str = "[outbox_rows_maybe_skipped]";

const LEAVE: &str = "ALTER PUBLICATION $ DROP TABLE events";
const JOIN: &str = "ALTER PUBLICATION $ ADD TABLE events";
const SAME_OPTIONS: &str = "ALTER PUBLICATION $ SET (publish = 'insert')";
const NO_INSERTS: &str = "ALTER PUBLICATION $ SET (publish = '')";
const MISS: &str = "INSERT INTO events (aggregateid) VALUES ('missed')";

/// Runs statements, in which `$` stands for the publication.
#[track_caller]
fn change(rig: &Rig, statements: &[&str]) {
    for statement in statements {
        rig.sql(&statement.replace('$', rig.database.name()));
    }
}

fn add(rig: &Rig, key: &str) {
    rig.sql(&format!("INSERT INTO events (aggregateid) VALUES ('{key}')"));
}

/// Sets the relay up, and lets it publish the row `first`.
fn begin(rig: Rig) -> Rig {
    rig.init();
    add(&rig, "first");
    rig.catch_up();
    rig
}

fn plain(label: &str) -> Rig {
    begin(events_rig(label).0)
}

/// Returns how often the rows with this key have arrived.
fn arrivals(rig: &Rig, key: &str) -> usize {
    records(rig).iter().filter(|record| record.key.as_deref() == Some(key.as_bytes())).count()
}

/// Returns the code of the gap that `status` reports.
fn alarm(rig: &Rig) -> Option<&'static str> {
    let status = call(rig, "status");
    [ERROR, WARNING].into_iter().find(|code| status.output.says(code))
}

/// Returns the arguments of the commands in the hint that follows a code.
#[track_caller]
fn suggestions(report: &Ended, code: &str) -> Vec<String> {
    let (_, rest) = report.output.split_once(code).unwrap_or_else(|| panic!("no {code} in {report:?}"));
    let mut lines = rest.split_once("hint:").unwrap().1.lines();
    let mut hint = lines.next().unwrap().to_owned();
    hint.extend(lines.take_while(|line| line.starts_with(' ')));
    let commands = hint.split("walpost ").skip(1);
    commands.map(|command| command.split([';', ',']).next().unwrap().split(" -c ").next().unwrap().to_owned()).collect()
}
