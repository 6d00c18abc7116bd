//! Reports that an update of the partition key publishes an event again.
//!
//! PostgreSQL moves a row to another partition by a delete and an insert, and the stream does not distinguish that
//! insert from a new event. Only the catalog can show the risk.

use std::collections::BTreeSet;

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::subject::Subject;
use walpost_core::severity::Severity;

use crate::admin::inspect::InsertPath;
use crate::client::identifier::quote_identifier;

/// Parts of the names of columns that a relay or a job updates.
const STATE_WORDS: [&str; 16] = [
    "status", "state", "sent", "publish", "process", "relay", "deliver", "dispatch", "complet", "archiv", "done",
    "updated", "modified", "retry", "attempt", "schedul",
];

/// Returns a warning if the partition key looks like a row's state, and a note for any other partitioned outbox.
pub(super) fn finding(path: &InsertPath) -> Option<Finding> {
    let mut all = BTreeSet::new();
    let mut changing = BTreeSet::new();
    for target in &path.targets {
        for column in &target.partition_key {
            let name = column.to_lowercase();
            if target.state_columns.contains(column) || STATE_WORDS.iter().any(|word| name.contains(word)) {
                changing.insert(quote_identifier(column));
            }
            all.insert(quote_identifier(column));
        }
    }
    let (severity, columns, remedy) = if changing.is_empty() {
        (Severity::Note, all, "do not update the partition key")
    } else {
        (Severity::Warning, changing, "stop the jobs that update the partition key, or partition by the insert time")
    };
    let columns = columns.into_iter().reduce(|list, column| format!("{list} or {column}"))?;
    let message = format!(
        "an UPDATE of {columns} that moves a row to another partition publishes its event again, because PostgreSQL \
         logs the move as an insert"
    );
    Some(Finding::new(severity, codes::OUTBOX_UPDATE_MOVES_ROW, Subject::outbox(&path.outbox), message, remedy))
}
