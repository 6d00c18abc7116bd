//! Formats the counts of open dead letters for `walpost status`.

use indicatif::HumanBytes;
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::rows::Name;
use walpost_postgres::dlq::admin::Tally;

use crate::checks::dlq::DlqStatus;
use crate::commands::dlq::age;
use crate::output::counted;

pub(super) fn text(status: &DlqStatus) -> String {
    match status {
        DlqStatus::NoTable => {
            Problem::new(codes::DLQ_TABLE_MISSING, "the table walpost.dead_letter does not exist").to_string()
        }
        DlqStatus::Open(tally) if tally.summary.entries == 0 => "none".to_owned(),
        DlqStatus::Open(tally) => counts(tally),
        DlqStatus::Unreadable(_) => "unknown".to_owned(),
    }
}

fn counts(Tally { summary, counts, .. }: &Tally) -> String {
    let kinds = counts.by_name();
    if let [(deferred, Name::Deferred)] = kinds[..] {
        return format!("{deferred} deferred");
    }
    let kinds = Vec::from_iter(kinds.iter().map(|(count, name)| format!("{count} {name}")));
    let mut parts = vec![format!("{} open ({})", summary.entries, kinds.join(", "))];
    if summary.parked_bytes > 0 {
        parts.push(format!("{} parked or deferred", HumanBytes(summary.parked_bytes.unsigned_abs())));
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
    use walpost_core::dlq::counts::DlqCounts;
    use walpost_postgres::dlq::admin::Summary;

    use super::*;
    use crate::commands::status::json::DeadLetters;

    const SUMMARY: Summary = Summary {
        entries: 5,
        roots: 2,
        keys: 2,
        parked_bytes: 1536,
        marked: 3,
        oldest: Some(Duration::from_secs(7300)),
    };

    #[test]
    fn formats_the_summary_as_text_and_json() {
        let line = "5 open (2 failed, 2 parked, 1 deferred), 1.50 KiB parked or deferred, 2 keys blocked, 3 marked \
                    for replay or drop, oldest 2h";
        let object = json!({
            "exists": true, "letters": 5, "roots": 2, "keys": 2, "parked_bytes": 1536, "marked": 3,
            "oldest_seconds": 7300
        });
        let open = |summary, counts| DlqStatus::Open(Tally { summary, counts, ..Tally::default() });
        let none = DlqCounts::default();
        for (status, text, json) in [
            (open(SUMMARY, DlqCounts { failed: 2, parked: 2, deferred: 1, ..none }), line, object),
            (
                DlqStatus::NoTable,
                "[dlq_table_missing] the table walpost.dead_letter does not exist",
                json!({ "exists": false }),
            ),
            (DlqStatus::Unreadable(Problem::new(codes::UNEXPECTED, "no")), "unknown", Value::Null),
        ] {
            let serialized = serde_json::to_value(DeadLetters::new(&status)).unwrap();
            assert_eq!((super::text(&status).as_str(), serialized), (text, json));
        }
        assert_eq!(text(&open(Summary::default(), none)), "none");
        assert_eq!(text(&open(SUMMARY, DlqCounts { deferred: 5, ..none })), "5 deferred");
    }
}
