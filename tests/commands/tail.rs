//! `walpost tail` in WAL mode.

use crate::support::events::{assert_no_temporary_slot, call, events_rig, ids, insert};
use crate::support::rig::{LIMIT, eventually};

#[test]
fn prints_what_the_relay_publishes_and_consumes_nothing() {
    let (mut rig, _) = events_rig("tail");
    let rule = r#"[{ path = "$.email", action = "mask" }]"#;
    rig.configure(|config| config.outbox_key("redact", rule).stdout());
    rig.init();
    let tail = rig.walpost.begin(&["tail"]).unwrap();
    tail.wait_for_log("[tailing]", LIMIT).unwrap();
    rig.sql("BEGIN; INSERT INTO events VALUES (-2, 'rolled_back', '{}'); ROLLBACK");
    rig.sql(
        r#"INSERT INTO events (aggregateid, payload) VALUES ('bad', 'secret');
           INSERT INTO events (aggregateid, payload) SELECT 'a', '{"email": "secret"}' FROM generate_series(1, 250)"#,
    );
    tail.wait_for_output(250, LIMIT).unwrap();
    let tailed = tail.kill9().unwrap();
    assert_eq!(tailed.output, rig.catch_up().output);
    assert!(tailed.log.contains("[tail_bad_row]") && !(tailed.log + &tailed.output).contains("secret"));
    assert_no_temporary_slot(&rig);
}

#[test]
fn starts_with_the_newest_selected_rows() {
    let (rig, topic) = events_rig("tail_last");
    insert(&rig, "a", 3, "0");
    insert(&rig, "it''s", 2, "0");
    call(&rig, "tail").assert_said(4, &["walpost init"]);
    call(&rig, "tail --type Placed").assert_said(2, &["[selection_invalid]", "type_column"]);
    let newest = |options: &str| call(&rig, &format!("tail --no-follow --last {options}")).records().unwrap();
    assert_eq!(ids(&newest(&format!("3 --topic {topic}"))), ["3", "4", "5"]);
    assert_eq!(ids(&newest("9 --key it's")), ["4", "5"]);
    assert!(newest("9 --topic other").is_empty());
    rig.init();
    let tail = rig.walpost.begin(&["tail", "--last", "2", "--key", "a"]).unwrap();
    tail.wait_for_log("[tailing]", LIMIT).unwrap();
    insert(&rig, "b", 1, "0");
    insert(&rig, "a", 1, "0");
    assert_eq!(ids(&tail.wait_for_output(3, LIMIT).unwrap()), ["2", "3", "7"]);
}

#[test]
#[ignore = "slow: waits a minute for the server's timeout"]
fn unread_output_does_not_retain_wal() {
    let (rig, _) = events_rig("tail_unread");
    rig.init();
    let tail = rig.walpost.begin(&["tail"]).unwrap();
    tail.wait_for_log("[tailing]", LIMIT).unwrap();
    tail.stall_output(true);
    insert(&rig, "a", 5000, "0");
    assert_no_temporary_slot(&rig);
    tail.stall_output(false);
    eventually("tail to exit", || !tail.is_running());
    tail.wait(LIMIT).unwrap().assert_said(12, &["[tail_interrupted]"]);
}
