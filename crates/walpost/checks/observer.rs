//! Says what `status` could not see with a role other than the relay's.

use walpost_core::codes::{self, Code};
use walpost_core::problem::finding::Finding;
use walpost_core::problem::subject::Subject;
use walpost_postgres::admin::sessions::Observer;

use crate::config::Settings;

/// The findings about a role's privileges, which say nothing about the relay if the role is an observer.
const PRIVILEGES: [Code; 6] = [
    codes::ROLE_LACKS_REPLICATION,
    codes::ROLE_LACKS_CREATE,
    codes::REPLICATION_REFUSED,
    codes::CHECKPOINT_TABLE_DENIED,
    codes::DLQ_TABLE_DENIED,
    codes::OUTBOX_SELECT_DENIED,
];

/// The tables that `status` reads in poll mode. In WAL mode, it reads all but the first two.
const POLL_TABLES: [&str; 5] = ["lease", "poller", "destination", "publisher", "history"];

fn is_needed(table: &str, settings: &Settings) -> bool {
    match table {
        _ if settings.is_polling() => POLL_TABLES.contains(&table),
        "dead_letter" => settings.dead_letter().is_used_table(),
        _ => !POLL_TABLES[..2].contains(&table),
    }
}

pub(super) fn is_about_privileges(finding: &Finding) -> bool {
    PRIVILEGES.contains(&finding.code)
}

/// Returns the one line about what was left out. It is an error if that could hide lost or stuck events.
pub(super) fn limits(observer: &Observer, settings: &Settings, lacks_health: bool, sees_rows: bool) -> Finding {
    let needed = observer.hidden_tables.iter().filter(|table| is_needed(table, settings));
    let hidden: Vec<String> = needed.map(|table| format!("walpost.{table}")).collect();
    if !hidden.is_empty() {
        return blind(observer, &hidden.join(", "));
    }
    if lacks_health {
        return blind(observer, "the state of the events");
    }
    let rows = if sees_rows { "" } else { ", or the contents of the rows" };
    let message = format!("it is not the relay's role, so status did not check the relay's privileges{rows}");
    Finding::note(codes::STATUS_LIMITED, subject(observer), message, "")
}

/// Returns the error for an observer that may not read something that the relay's health depends on.
pub(crate) fn blind(observer: &Observer, hidden: &str) -> Finding {
    let message = format!("it cannot read {hidden}, so walpost cannot tell whether events were lost or are stuck");
    let hint = "make the grants in `walpost man --read security#a-role-for-on-call`, or use the relay's role";
    Finding::error(codes::STATUS_LIMITED, subject(observer), message, hint)
}

fn subject(observer: &Observer) -> Subject {
    Subject::Role(observer.role.as_str().into())
}
