//! A fill skips the rows of open and dropped dead letters, because the operator handles those with `walpost dlq`.

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::toml_string;
use walpost_testkit::servers::shared_kafka;

use crate::support::dlq::{insert_large, open, wait_for_open};
use crate::support::events::stop;
use crate::support::lost_slot::{drop_slot, tracking};
use crate::support::rig::{LIMIT, Rig, eventually};

/// Returns the number of published records with this key.
fn published(rig: &Rig, key: &str) -> usize {
    let mut consumer = rig.consumer();
    consumer.read_to_end(LIMIT).unwrap().iter().filter(|record| record.key_text() == key).count()
}

fn assert_fill_skips_dead_letters(label: &str, store: &str, keep: &str) {
    let postgres = tracking().start().unwrap();
    let mut rig = Rig::with_tables_on(postgres.endpoint(), shared_kafka(), label, &["public.outbox"]);
    let topic = toml_string(&format!("letters-{}", rig.database.name()));
    rig.configure(|config| {
        let config = config.set("sink.kafka", "compression.type", r#""none""#).set("dead_letter", "topic", &topic);
        config.set("dead_letter", "store", &toml_string(store)).set("dead_letter", "keep", &toml_string(keep))
    });
    if store == "postgres" {
        rig.configure(|config| config.unset("dead_letter", "topic"));
    }
    rig.limit_records(5_000);
    rig.init();
    let relay = rig.start_streaming();
    insert_large(&rig, "open", 0, 9_000);
    rig.insert("open", 1, 1);
    insert_large(&rig, "dropped", 0, 9_000);
    insert_large(&rig, "sent", 0, 9_000);
    wait_for_open(&rig, 4);
    rig.call(&["dlq", "drop", "--key", "dropped", "--yes"]).assert_success();
    wait_for_open(&rig, 3);
    rig.limit_records(1_000_000);
    rig.call(&["dlq", "replay", "--key", "sent", "--yes"]).assert_success();
    wait_for_open(&rig, 2);
    stop(relay);

    drop_slot(&rig);
    rig.insert("lost", 0, 5);
    // The fill identifies a row by its primary key, even if other columns have changed.
    rig.sql("UPDATE outbox SET type = 'Other' WHERE aggregateid = 'dropped'");
    let preview = rig.call(&["repair", "--fill"]);
    preview.assert_said(0, &["[fill_skips_dead_letters] … 3"]);
    for arguments in
        [&["repair", "--fill", "--yes"][..], &["repair", "--fill", "--since", "2020-01-01T00:00:00Z", "--yes"]]
    {
        let filled = rig.call(arguments);
        filled.assert_said(0, &["6 rows published, 2 skipped"]);
        assert_eq!((published(&rig, "open"), published(&rig, "dropped")), (0, 0));
        assert_eq!(open(&rig, &[]).len(), 2);
    }
    assert_eq!((published(&rig, "sent"), published(&rig, "lost")), (3, 10));

    // A replay publishes each open dead letter once.
    let relay = rig.start_streaming();
    rig.call(&["dlq", "replay", "--key", "open", "--yes"]).assert_success();
    eventually("the open dead letters to be replayed", || published(&rig, "open") == 2);
    wait_for_open(&rig, 0);
    rig.sql("DELETE FROM outbox WHERE aggregateid = 'dropped'");
    rig.assert_delivered(Repeats::Allowed);
    assert_eq!((published(&rig, "open"), published(&rig, "dropped")), (2, 0));
    stop(relay);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn fill_skips_dead_letters_in_table() {
    assert_fill_skips_dead_letters("fill_table", "postgres", "row");
}

#[test]
#[ignore = "slow: repeats a default test with another store"]
fn fill_skips_dead_letters_in_topic() {
    assert_fill_skips_dead_letters("fill_topic", "kafka", "row");
}

#[test]
#[ignore = "slow: repeats a default test with another store"]
fn fill_skips_dead_letters_stored_as_references() {
    assert_fill_skips_dead_letters("fill_refs", "kafka", "reference");
}
