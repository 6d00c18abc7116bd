//! Formats the counts of open dead letters for `walpost status`.

use indicatif::HumanBytes;
use walpost_postgres::dlq::admin::Summary;

use crate::checks::dlq::DlqStatus;
use crate::commands::dlq::age;

pub(super) fn text(status: &DlqStatus) -> String {
    match status {
        DlqStatus::NoTable => "[dlq_table_missing] the table walpost.dead_letter does not exist".to_owned(),
        DlqStatus::Open(Summary { letters: 0, .. }) => "none".to_owned(),
        DlqStatus::Open(summary) => counts(summary),
        DlqStatus::Unreadable(_) => "unknown".to_owned(),
    }
}

fn counts(summary: &Summary) -> String {
    let Summary { letters: open, roots: failed, keys, parked_bytes, marked, oldest } = *summary;
    let parked = open.saturating_sub(failed);
    let size = HumanBytes(u64::try_from(parked_bytes).unwrap_or_default());
    let oldest = age(oldest.unwrap_or_default());
    format!(
        "{open} open ({failed} failed, {parked} parked or deferred using {size}), keys blocked: {keys}, marked for replay or drop: {marked}, oldest \
         {oldest}"
    )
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
        let line = "5 open (2 failed, 3 parked or deferred using 1.50 KiB), keys blocked: 2, marked for replay or drop: 3, oldest 2h";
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
            assert_eq!((super::text(&status).as_str(), serialized), (text, json));
        }
        assert_eq!(text(&DlqStatus::Open(Summary::default())), "none");
    }
}
