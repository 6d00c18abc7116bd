//! `walpost dlq erase` on the DLQ table and the DLQ topic.

use std::collections::BTreeMap;

use walpost_kafka::{DlqTopic, Limits, Settings};
use walpost_testkit::checker::Repeats;
use walpost_testkit::consumer::{Consumer, Received};
use walpost_testkit::producer::produce;
use walpost_testkit::relay::Config;
use walpost_testkit::servers::shared_kafka;

use super::topic::small_topics_rig;
use super::*;
use crate::support::dlq::{insert_large, open, wait_for_open};
use crate::support::events::stop;
use crate::support::rig::{LIMIT, Rig};

const PERSON: &str = "person-1017";
const ANY_STATE: [&str; 2] = ["--state", "waiting,replay,drop,sent,dropped"];

/// Erases a dropped, a failed and two parked dead letters beside a running relay. `stored` returns the store's content.
fn erase_beside_a_relay(rig: &Rig, stored: impl Fn() -> String) {
    rig.init();
    let relay = rig.start_streaming();
    insert_large(rig, PERSON, 0, 9_000);
    wait_for_open(rig, 1);
    rig.call(&["dlq", "drop", "--all", "--yes"]).assert_success();
    wait_for_open(rig, 0);
    insert_large(rig, PERSON, 1, 9_000);
    rig.insert(PERSON, 2, 2);
    insert_large(rig, "other", 0, 9_000);
    wait_for_open(rig, 4);
    let preview = ["4 dead letters", "route order: 3 open … to be dropped … 1 sent or dropped", "dry run"];
    rig.call(&["dlq", "erase", "--key", PERSON]).assert_said(0, &preview);
    assert_eq!(open(rig, &["--state", "waiting,dropped"]).len(), 5);
    assert!(stored().contains(PERSON));

    rig.call(&["dlq", "erase", "--key", PERSON, "--yes"]).assert_said(0, &["erased 4 dead letters"]);
    let content = stored();
    assert!(!content.contains(PERSON) && content.contains("other"), "{content}");
    // The key is no longer parked, in this relay or the next, and the erased rows are never published.
    rig.sql("DELETE FROM outbox");
    rig.insert(PERSON, 4, 2);
    rig.assert_delivered(Repeats::Allowed);
    stop(relay);
    let relay = rig.start_streaming();
    rig.insert(PERSON, 6, 2);
    rig.assert_delivered(Repeats::Allowed);
    let left: Vec<_> =
        open(rig, &ANY_STATE).iter().map(|entry| format!("{} {}", entry["key"], entry["state"])).collect();
    assert_eq!(left, [r#""other" "waiting""#]);
    stop(relay);
}

fn dlq_records(rig: &Rig) -> Vec<Received> {
    Consumer::of_topics(shared_kafka().bootstrap(), &[&rig.dlq_topic()]).unwrap().read_to_end(LIMIT).unwrap().to_vec()
}

/// Returns the records that compaction would leave in the DLQ topic.
fn compacted(rig: &Rig) -> BTreeMap<String, String> {
    let mut records = BTreeMap::new();
    for record in dlq_records(rig) {
        match record.value {
            Some(_) => records.insert(record.key_text(), record.value_text()),
            None => records.remove(&record.key_text()),
        };
    }
    records
}

fn erase_from_the_topic(rig: &Rig) {
    erase_beside_a_relay(rig, || compacted(rig).into_values().collect());
    assert_eq!(compacted(rig).len(), 1, "the erased dead letters leave no state or mark");
}

#[test]
#[ignore = "slow: waits for two relays to start and to drop dead letters"]
fn erases_from_the_table_beside_a_running_relay() {
    let mut rig = small_topics_rig(shared_kafka(), "erase_table");
    rig.configure(|config| config.unset("dead_letter", "store").unset("dead_letter", "topic"));
    erase_beside_a_relay(&rig, || rig.value("SELECT string_agg(key, ' ') FROM walpost.dead_letter"));
}

#[test]
#[ignore = "slow: each command reads the DLQ topic"]
fn erases_from_the_topic_beside_a_running_relay() {
    erase_from_the_topic(&small_topics_rig(shared_kafka(), "erase_topic"));
}

#[test]
#[ignore = "slow: each command reads the DLQ topic"]
fn erases_from_the_topic_beside_an_exactly_once_relay() {
    let mut rig = small_topics_rig(shared_kafka(), "erase_once");
    rig.keep_all_in_kafka();
    erase_from_the_topic(&rig);
}

#[test]
#[ignore = "slow: each command reads the DLQ topic"]
fn marks_the_first_entry_last_completes_an_interrupted_erasure_and_reports_unreadable_entries() {
    let rig = small_topics_rig(shared_kafka(), "erase_partial");
    rig.init();
    let limits = Limits { records: 10_000, bytes: 16 << 20 };
    let settings = Settings::from_properties([("bootstrap.servers", shared_kafka().bootstrap())], limits).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mut store = DlqTopic::new(settings, rig.database.name(), &rig.dlq_topic(), DAY);
    let mut large = dead_letter(0, PERSON, row_error("too large"));
    large.row = row("event-0", Some(PERSON.as_bytes()), Some(&vec![b'x'; 2_000_000]));
    runtime.block_on(store.write(&[large, dead_letter(1, PERSON, Cause::Parked)])).unwrap();
    let erase = || rig.call(&["dlq", "erase", "--key", PERSON, "--wait", "0s", "--yes"]);
    erase().assert_said(12, &["[dlq_erase_incomplete] … 2 open"]);
    let records = dlq_records(&rig);
    let [.., parked, _, last_mark] = records.as_slice() else { panic!("{} records", records.len()) };
    let failed_row = last_mark.key_text().replace(":mark", ":letter:");
    assert!(records[0].key_text().starts_with(&failed_row), "the parked row could be released before it is marked");

    let marked = runtime.block_on(store.marked(10, false)).unwrap();
    let dropped: Vec<_> = marked.iter().map(|marked| (marked.id, Conclusion::Dropped)).collect();
    runtime.block_on(store.conclude(&dropped)).unwrap();
    produce(shared_kafka().bootstrap(), &[Received { value: None, ..records[0].clone() }]).unwrap();
    erase().assert_said(0, &["until Kafka compacts it", "erased 1 dead letter"]);
    assert_eq!(compacted(&rig).into_keys().collect::<Vec<_>>(), [""; 0]);

    produce(shared_kafka().bootstrap(), &[Received { value: Some(b"{".to_vec()), ..parked.clone() }]).unwrap();
    erase().assert_said(11, &["[dlq_erase_incomplete] … unreadable"]);
}

#[test]
fn without_a_relay_erases_ended_entries_and_reports_the_open_ones() {
    let mut fixture = TableFixture::new("erase_stopped");
    two_queues(&mut fixture);
    fixture.conclude(1, Conclusion::Sent);
    fixture.conclude(4, Conclusion::Dropped);
    let mut neighbour = store_of(&fixture.database, "neighbour");
    fixture.wait(neighbour.write(&[dead_letter(0, "a", row_error("odd"))])).unwrap();
    fixture.wait(neighbour.conclude(&[(DeadLetterId(7), Conclusion::Dropped)])).unwrap();
    let before = fixture.states();
    fixture.dlq(&["erase", "--yes"]).assert_said(2, &["--key"]);
    fixture.dlq(&["erase", "--key", "", "--yes"]).assert_said(2, &["--key"]);
    fixture
        .dlq(&["erase", "--key", "a", "--outbox", "public.other", "--yes"])
        .assert_said(2, &["[outbox_not_configured]"]);
    let config = Config::new(&fixture.database.url(), fixture.database.name()).stdout();
    fixture.walpost.configure(&config.outbox("public.outbox", &[]).outbox("public.other", &[])).unwrap();
    fixture.dlq(&["erase", "--key", "a", "--outbox", "public.other", "--yes"]).assert_said(0, &["erased 0"]);
    assert_eq!(fixture.states(), before);

    let erase = ["erase", "--key", "a", "--outbox", "public.outbox", "--wait", "0s", "--yes"];
    let hint = "walpost dlq erase --key a --outbox public.outbox --yes";
    fixture.dlq(&erase).assert_said(12, &["erased 1 dead letter", "[dlq_erase_incomplete] … 2 open", hint]);
    assert_eq!(fixture.states(), "2 drop, 3 drop, 4 dropped, 5 replay, 6 waiting, 7 dropped");
    fixture.conclude(2, Conclusion::Dropped);
    fixture.conclude(3, Conclusion::Dropped);
    fixture.dlq(&erase).assert_said(0, &["erased 2 dead letters"]);
    assert_eq!(fixture.states(), "4 dropped, 5 replay, 6 waiting, 7 dropped");
}
