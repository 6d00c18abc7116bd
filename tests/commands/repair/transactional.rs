//! Fills a gap for an exactly-once relay. The fill itself does not use Kafka transactions.

use super::*;
use crate::support::exactly_once::seen;

/// Sets up a relay that has published ten rows and stopped. It commits its checkpoints in the same Kafka transactions
/// as the events.
fn stopped_on(postgres: &Postgres, label: &str) -> Rig {
    let mut rig = Rig::with_tables_on(postgres.endpoint(), shared_kafka(), label, &["public.outbox"]);
    let topic = format!("checkpoint-{}", rig.database.name());
    rig.configure(|config| {
        config.set("checkpoint", "store", r#""kafka""#).set("checkpoint", "topic", &format!("{topic:?}")).set(
            "dead_letter",
            "on_bad_row",
            r#""stop""#,
        )
    });
    rig.init();
    publish_and_stop(&rig, rig.start_streaming(), 0);
    rig
}

#[test]
#[ignore = "slow: repeats a default test with another store"]
fn relay_resumes_exactly_once_after_fill() {
    let postgres = tracking().start().unwrap();
    let rig = stopped_on(&postgres, "fill_once");
    drop_slot(&rig);
    rig.insert("lost", 0, 20);
    rig.call(&["repair"]).assert_said(21, &["state: … slot_missing", "repair --fill"]);
    rig.call(&["repair", "--fill", "--yes"]).assert_said(0, &["rows published", "walpost run"]);
    let filled = rig.value("SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE database = current_database()");
    rig.call(&["checkpoint", "show"]).assert_said(0, &[&format!("checkpoint: {filled}"), "topic checkpoint-"]);

    // Kill the relay midway. Its uncommitted records must stay invisible.
    let relay = rig.start_streaming();
    rig.insert("after", 0, 200);
    rig.consumer().read_count(40, LIMIT).unwrap();
    relay.kill9().unwrap();
    let relay = rig.start();
    rig.insert("after", 200, 10);
    rig.consumer().read_ids(&rig.committed(), LIMIT).unwrap();
    relay.stop(LIMIT).unwrap().assert_success();
    let records = seen(&rig, shared_kafka());
    walpost_testkit::checker::check(&rig.truth(), &records).assert_clean(Repeats::Allowed);
    for (index, record) in records.iter().enumerate() {
        let is_duplicate = records[..index].iter().any(|earlier| earlier.id() == record.id());
        assert!(!is_duplicate || record.key_text() == "key", "{record} is a duplicate from outside the fill's margin");
    }
}
