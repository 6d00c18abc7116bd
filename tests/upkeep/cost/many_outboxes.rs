//! `explain` searches several outboxes together, and finds what it would find in each of them.

use walpost_testkit::relay::Says as _;

use crate::support::events::call;
use crate::support::rig::{LIMIT, Rig, eventually, while_locked};

/// The types of the ID and the key of each outbox, and the values of its row.
const OUTBOXES: [(&str, &str, &str, &str); 5] = [
    ("uuid", "text", "0a000000-0000-0000-0000-000000000001", "7"),
    ("int8", "int4", "2", "7"),
    ("text", "uuid", "Three", "0b000000-0000-0000-0000-000000000000"),
    ("int4", "json", "4", "7"),
    ("text", "varchar(5)", "2", "other"),
];

fn outboxes() -> Rig {
    let mut rig = Rig::empty("many_outboxes");
    for (number, (id, key, ..)) in OUTBOXES.iter().enumerate() {
        rig.add_table(&format!("public.outbox_{number}"), &format!("events_{number}"), &[]);
        rig.sql(&format!("CREATE TABLE outbox_{number} (id {id} PRIMARY KEY, aggregateid {key}, payload text)"));
    }
    rig.init();
    for (number, (.., id, key)) in OUTBOXES.iter().enumerate() {
        rig.sql(&format!("INSERT INTO outbox_{number} VALUES ('{id}', '{key}', 'x')"));
    }
    rig.catch_up();
    rig
}

/// Returns the numbers of the outboxes whose rows the output calls published.
fn published_in(output: &str) -> Vec<usize> {
    let mut numbers = Vec::new();
    for line in output.lines() {
        let answer: serde_json::Value = line.parse().unwrap();
        if answer["state"] == "published" {
            numbers.push(answer["outbox"].as_str().unwrap().rsplit('_').next().unwrap().parse().unwrap());
        }
    }
    numbers
}

#[test]
fn each_outbox_is_searched_in_the_type_of_its_column() {
    let rig = outboxes();
    for (options, expected) in [
        ("--key 7", &[0, 1, 3][..]),
        ("--key other", &[4]),
        ("--key 0b000000-0000-0000-0000-000000000000", &[2]),
        ("--key it's", &[]),
        ("--id 2", &[1, 4]),
        ("--id Three --id 4", &[2, 3]),
        ("--id 0A000000-0000-0000-0000-000000000001", &[0]),
        ("--id three", &[]),
    ] {
        let ended = call(&rig, &format!("explain --json {options}"));
        ended.assert_success();
        assert_eq!(published_in(&ended.output), expected, "{options}");
    }
    rig.sql("DROP TABLE outbox_0");
    let ended = call(&rig, "explain --json --key other");
    assert!(ended.log.says("[outbox_table_missing] … outbox_0"), "{}", ended.log);
    assert_eq!(published_in(&ended.output), [4]);
}

#[test]
#[ignore = "slow: extends each_outbox_is_searched_in_the_type_of_its_column"]
fn a_search_holds_no_other_outbox_while_it_waits_for_one() {
    const HELD: &str = "SELECT count(*) FROM pg_locks WHERE relation = 'outbox_0'::regclass";
    let rig = outboxes();
    let explain = while_locked(&rig.database, "LOCK outbox_3", || {
        let explain = rig.walpost.begin(&["explain", "--json", "--id", "4"]).unwrap();
        explain.wait_for_log("outbox_3", LIMIT).unwrap();
        eventually("the release of the other outbox", || rig.value(HELD) == "0");
        explain
    });
    assert_eq!(published_in(&explain.wait(LIMIT).unwrap().output), [3]);
}
