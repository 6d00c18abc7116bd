//! Formats the counts of open dead letters for `walpost status`.

use indicatif::HumanBytes;
use walpost_postgres::dlq::admin::Summary;

use crate::checks::dlq::DlqStatus;
use crate::commands::dlq::age;
use crate::output::counted;

/// `deferred` is the number of open rows that leave the DLQ without an operator.
pub(super) fn text(status: &DlqStatus, deferred: u64) -> String {
    match status {
        DlqStatus::NoTable => "[dlq_table_missing] the table walpost.dead_letter does not exist".to_owned(),
        DlqStatus::Open(Summary { letters: 0, .. }) => "none".to_owned(),
        DlqStatus::Open(summary) => counts(summary, deferred),
        DlqStatus::Unreadable(_) => "unknown".to_owned(),
    }
}

fn counts(summary: &Summary, deferred: u64) -> String {
    let open = summary.letters.unsigned_abs();
    if deferred >= open {
        return format!("{open} deferred");
    }
    let failed = summary.roots.unsigned_abs();
    let kinds = [(failed, "failed"), (open.saturating_sub(failed + deferred), "parked"), (deferred, "deferred")];
    let kinds = kinds.iter().filter(|(count, _)| *count > 0).map(|(count, kind)| format!("{count} {kind}"));
    let mut parts = vec![format!("{open} open ({})", Vec::from_iter(kinds).join(", "))];
    if summary.parked_bytes > 0 {
        parts.push(format!("{} waiting", HumanBytes(summary.parked_bytes.unsigned_abs())));
    }
    if summary.keys > 0 {
        parts.push(format!("{} blocked", counted(summary.keys.unsigned_abs(), "key")));
    }
    if summary.marked > 0 {
        parts.push(format!("{} marked for replay or drop", summary.marked));
    }
    parts.push(format!("oldest {}", age(summary.oldest.unwrap_or_default())));
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::{Value, json};

    use super::*;
    use crate::commands::status::json::DeadLetters;

    const SUMMARY: Summary = Summary {
        letters: 5,
        roots: 2,
        keys: 2,
        parked_bytes: 1536,
        marked: 3,
        oldest: Some(Duration::from_secs(7300)),
    };

    #[test]
    fn formats_the_summary_as_text_and_json() {
        let line = "5 open (2 failed, 2 parked, 1 deferred), 1.50 KiB waiting, 2 keys blocked, 3 marked for replay or \
                    drop, oldest 2h";
        let object = json!({
            "exists": true, "letters": 5, "roots": 2, "keys": 2, "parked_bytes": 1536, "marked": 3,
            "oldest_seconds": 7300
        });
        for (status, text, json) in [
            (DlqStatus::Open(SUMMARY), line, object),
            (
                DlqStatus::NoTable,
                "[dlq_table_missing] the table walpost.dead_letter does not exist",
                json!({ "exists": false }),
            ),
            (DlqStatus::Unreadable("no".to_owned()), "unknown", Value::Null),
        ] {
            let serialized = serde_json::to_value(DeadLetters::new(&status)).unwrap();
            assert_eq!((super::text(&status, 1).as_str(), serialized), (text, json));
        }
        assert_eq!(text(&DlqStatus::Open(Summary::default()), 0), "none");
        assert_eq!(text(&DlqStatus::Open(Summary { roots: 0, ..SUMMARY }), 5), "5 deferred");
    }
}
