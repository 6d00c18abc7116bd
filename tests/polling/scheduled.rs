//! Scheduled events outlive the time that they waited.

use walpost_testkit::servers::{shared_kafka, shared_postgres};

use crate::support::polling::{Polling, number_of};

/// Makes all rows a month old, and due for a minute.
const WAITED: &str =
    "UPDATE outbox SET occurred_at = now() - interval '30 days', next_attempt_at = now() - interval '1 minute'";

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn due_time_is_the_record_timestamp_however_the_row_was_delayed() {
    for (label, ordering) in [("poll_due_key", r#""key""#), ("poll_due_none", r#""none""#)] {
        let mut rig = Polling::empty_on(shared_postgres(), shared_kafka(), label, &[]);
        rig.set("poll", "ordering", ordering);
        rig.set("poll", "due_column", r#""due_at""#);
        rig.call(&["init", "--with-outbox"]).assert_success();
        // So many due rows are made ready before they are read. Row 60 fails, and parks those after it.
        rig.write(1, 100, 1);
        rig.sql(&format!("{WAITED}; UPDATE outbox SET headers = '[1]' WHERE id = 60"));
        let due = rig.value("SELECT floor(extract(epoch FROM max(next_attempt_at)) * 1000) FROM outbox");
        rig.write(101, 101, 1);
        let written = rig.value("SELECT floor(extract(epoch FROM max(occurred_at)) * 1000) FROM outbox");
        let _relay = rig.start_polling();
        rig.wait_for_count("status = 'dead'", 1);
        rig.sql("UPDATE outbox SET headers = NULL WHERE id = 60");
        rig.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
        rig.wait_until_all_sent();
        let records = rig.records();
        assert!(records.len() >= 101);
        for record in &records {
            let expected = if number_of(record) == 101 { &written } else { &due };
            assert_eq!(&record.timestamp_ms.unwrap().to_string(), expected, "{label} {}", number_of(record));
        }
        rig.call(&["reconcile", "--since", "40d"]).assert_success();
        rig.call(&["prune", "--older-than", "7d", "--yes"]).assert_success();
        rig.wait_for_count("true", 101);
        rig.sql("UPDATE outbox SET sent_at = now() - interval '8 days'");
        rig.call(&["prune", "--older-than", "7d", "--yes"]).assert_said(0, &["removed 100 rows"]);
    }
}

#[test]
fn without_the_key_the_timestamp_stays_and_check_warns() {
    let rig = Polling::ready("poll_due_unset");
    shared_kafka().configure_topic(&rig.topic("order"), &[("retention.ms", "-1")]).unwrap();
    rig.write(1, 2, 2);
    rig.sql(&format!("{WAITED}; UPDATE outbox SET next_attempt_at = now() + interval '9 days' WHERE id = 2"));
    rig.call(&["check"]).assert_said(0, &["[poll_due_time_unused] … poll.due_column"]);
    let _relay = rig.start_polling();
    rig.wait_for_count("status = 'sent'", 1);
    let written = rig.value("SELECT floor(extract(epoch FROM occurred_at) * 1000) FROM outbox WHERE id = 1");
    assert_eq!(rig.records()[0].timestamp_ms.unwrap().to_string(), written);
    rig.call(&["prune", "--older-than", "7d", "--yes"]).assert_success();
    rig.wait_for_count("true", 2);
}
