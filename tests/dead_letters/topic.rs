//! The Kafka DLQ store without transactions. Some tests also check that `walpost dlq` behaves as it does with the
//! PostgreSQL store.

use std::collections::BTreeSet;
use walpost_kafka::dlq::dlq_topic_findings;

use serde_json::Value;
use walpost_core::codes;
use walpost_core::dlq::{Inventory, Request};
use walpost_kafka::{DlqCache, DlqError, DlqTopic, Limits, ReadError, Settings};
use walpost_testkit::checker::Repeats;
use walpost_testkit::consumer::Consumer;
use walpost_testkit::neighbour::OpenTransaction;
use walpost_testkit::relay::{Says, toml_string};
use walpost_testkit::servers::{KafkaEndpoint, shared_kafka};

use super::*;
use crate::support::dlq::{insert_large, open, wait_for_open};
use crate::support::events::stop;
use crate::support::rig::{LIMIT, Rig, breakable_kafka, eventually, sleep_for};
use crate::support::telemetry::{value, wait_for_value, wait_until_ready, wait_until_unready};
use crate::support::wording;

fn settings(kafka: &KafkaEndpoint) -> Settings {
    let given = [("bootstrap.servers", kafka.bootstrap())];
    Settings::from_properties(given, Limits { records: 10_000, bytes: 16 << 20 }).unwrap()
}

/// One test's DLQ topic.
struct TopicFixture {
    topic: String,
    runtime: tokio::runtime::Runtime,
}

impl TopicFixture {
    fn new(label: &str) -> Self {
        let fixture = Self::without_topic(label);
        assert!(fixture.wait(fixture.store("any", DAY).create()).unwrap());
        fixture
    }

    fn without_topic(label: &str) -> Self {
        let topic = format!("letters-{label}-{}", std::process::id());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        Self { topic, runtime }
    }

    fn store(&self, relay: &str, keep_ended: std::time::Duration) -> DlqTopic {
        DlqTopic::new(settings(shared_kafka()), relay, &self.topic, keep_ended)
    }

    fn wait<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    /// Returns all records of the topic, in order.
    fn records(&self) -> Vec<walpost_testkit::consumer::Received> {
        let mut consumer = Consumer::of_topics(shared_kafka().bootstrap(), &[&self.topic]).unwrap();
        consumer.read_to_end(LIMIT).unwrap().to_vec()
    }
}

#[test]
fn dlq_topic_is_created_once_and_checked() {
    let fixture = TopicFixture::without_topic("made");
    let mut store = fixture.store("orders", DAY);
    let missing = fixture.wait(store.inventory()).unwrap_err();
    assert!(matches!(missing, DlqError::Read(ReadError::Missing { .. })), "{missing:?}");
    let remedy = missing.problem().hint.to_string();
    assert!(remedy.contains("walpost init") && remedy.contains("cleanup.policy=compact"), "{remedy}");
    let findings = fixture.wait(dlq_topic_findings(&store));
    assert!(findings[0].code == codes::TOPIC_MISSING, "{findings:?}");
    assert!(fixture.wait(store.create()).unwrap());
    assert!(!fixture.wait(store.create()).unwrap());
    let findings = fixture.wait(dlq_topic_findings(&store));
    assert!(findings.iter().all(|finding| finding.code == codes::TOPIC_MIN_INSYNC_ONE), "{findings:?}");
    assert_eq!(fixture.wait(store.inventory()).unwrap(), Inventory::default());
    shared_kafka().configure_topic(&fixture.topic, &[("max.message.bytes", "1000")]).unwrap();
    let findings = fixture.wait(dlq_topic_findings(&store));
    for word in ["cleanup.policy=compact", "max.message.bytes=1048588"] {
        assert!(findings.iter().any(|finding| finding.hint.to_string().says(word)), "{word} in {findings:?}");
    }
}

#[test]
fn dead_letters_round_trip_and_duplicates_reuse_their_entry() {
    let fixture = TopicFixture::new("kept");
    let mut store = fixture.store("orders", DAY);
    let entries = [
        dead_letter(0, "a", row_error("too large")),
        dead_letter(1, "a", Cause::Parked),
        dead_letter(2, "b", row_error("odd")),
    ];
    assert_eq!(fixture.wait(store.write(&entries)).unwrap(), [true, true, true]);
    assert_eq!(fixture.wait(store.write(&entries[1..])).unwrap(), [false, false]);
    let mut again = fixture.store("orders", DAY);
    let twice = [entries[0].clone(), dead_letter(3, "c", row_error("new")), dead_letter(3, "c", row_error("new"))];
    assert_eq!(fixture.wait(again.write(&twice)).unwrap(), [false, true, false]);
    let inventory = fixture.wait(again.inventory()).unwrap();
    assert_eq!((inventory.entries, inventory.roots, inventory.parked.len()), (4, 3, 3));
    assert_eq!(fixture.wait(fixture.store("invoices", DAY).inventory()).unwrap(), Inventory::default());

    let mut admin =
        fixture.wait(walpost_kafka::DlqAdmin::open(&settings(shared_kafka()), "orders", &fixture.topic)).unwrap();
    let all = walpost_core::dlq::admin::Selection { filter: Default::default(), with_those_behind: false };
    let mark = walpost_core::dlq::admin::Mark::Replay;
    assert_eq!(fixture.wait(admin.mark(&all, mark, "alice@box")).unwrap(), 4);
    assert_eq!(fixture.wait(admin.mark(&all, mark, "alice@box")).unwrap(), 0);
    let marked = fixture.wait(store.marked(100, false)).unwrap();
    assert!(marked.iter().all(|marked| marked.request == Request::Replay));
    let found: Vec<_> = marked.iter().map(|marked| &marked.letter).collect();
    assert_eq!(found, [&entries[0], &entries[1], &entries[2], &dead_letter(3, "c", row_error("new"))]);
    let overtaking = fixture.wait(store.marked(2, true)).unwrap();
    assert_eq!(overtaking.iter().map(|marked| &marked.letter).collect::<Vec<_>>(), [&entries[0], &entries[1]]);

    let first = marked[0].id;
    fixture.wait(store.conclude(&[(first, Conclusion::Returned(row_error("larger still")))])).unwrap();
    assert_eq!(fixture.wait(store.marked(100, false)).unwrap().len(), 2, "the entry parked behind it waits");
    let (listed, shown) = fixture.wait(admin.show(first.0)).unwrap().unwrap();
    assert_eq!(
        (listed.state.word(), listed.attempts),
        ("replay", 2),
        "the admin shows the state that it read at the start"
    );
    assert_eq!(shown, entries[0]);
    let mut admin =
        fixture.wait(walpost_kafka::DlqAdmin::open(&settings(shared_kafka()), "orders", &fixture.topic)).unwrap();
    let (listed, shown) = fixture.wait(admin.show(first.0)).unwrap().unwrap();
    assert_eq!((listed.state.word(), listed.attempts), ("waiting", 3));
    assert_eq!(listed.stored.marked_by.as_deref(), Some("walpost (alice@box)"));
    assert_eq!(shown.cause, row_error("larger still"));
    fixture.wait(store.conclude(&[(marked[2].id, Conclusion::Sent), (marked[3].id, Conclusion::Dropped)])).unwrap();
    fixture.wait(store.conclude(&[(marked[2].id, Conclusion::Dropped)])).unwrap();
    assert_eq!(fixture.wait(store.write(&entries[2..])).unwrap(), [false], "a sent entry is not reopened");
    assert_eq!(fixture.wait(again.inventory()).unwrap().entries, 2);
}

#[test]
fn mark_set_during_a_replay_survives_its_failure_and_an_intervening_read() {
    use walpost_core::dlq::admin::{Filter, Mark, Selection, State};
    let fixture = TopicFixture::new("remarked");
    let mut store = fixture.store("orders", DAY);
    let entries = [dead_letter(0, "a", row_error("too large")), dead_letter(1, "b", row_error("too large"))];
    fixture.wait(store.write(&entries)).unwrap();
    let mark = |mark: Mark, ids: &[i64]| {
        let settings = settings(shared_kafka());
        let mut admin = fixture.wait(walpost_kafka::DlqAdmin::open(&settings, "orders", &fixture.topic)).unwrap();
        let filter = Filter { ids: ids.to_vec(), states: State::OPEN.to_vec(), ..Filter::default() };
        let selection = Selection { filter, with_those_behind: false };
        fixture.wait(admin.mark(&selection, mark, "alice")).unwrap()
    };
    assert_eq!(mark(Mark::Replay, &[]), 2);
    let marked = fixture.wait(store.marked(100, false)).unwrap();
    assert_eq!(mark(Mark::Drop, &[marked[0].id.0]), 1);
    // Storing a dead letter reads the topic's new records.
    fixture.wait(store.write(&[dead_letter(2, "c", row_error("too large"))])).unwrap();
    let conclusions: Vec<_> =
        marked.iter().map(|marked| (marked.id, Conclusion::Returned(row_error("still")))).collect();
    fixture.wait(store.conclude(&conclusions)).unwrap();
    let left = fixture.wait(store.marked(100, false)).unwrap();
    assert_eq!(left.iter().map(|left| (left.id, left.request)).collect::<Vec<_>>(), [(marked[0].id, Request::Drop)]);
}

#[test]
fn cache_is_reused_unless_the_topic_was_recreated() {
    let fixture = TopicFixture::new("remembered");
    let cache = DlqCache::new("orders");
    let next = || DlqTopic::with_cache(settings(shared_kafka()), "orders", &fixture.topic, DAY, &cache);
    let open = |store: &mut DlqTopic| fixture.wait(store.inventory()).unwrap().entries;
    assert_eq!(open(&mut next()), 0);
    fixture
        .wait(next().write(&[dead_letter(0, "a", row_error("odd")), dead_letter(1, "b", row_error("odd"))]))
        .unwrap();
    assert_eq!(open(&mut next()), 2);
    // The store reads another process's writes and keeps the cached entries.
    fixture.wait(fixture.store("orders", DAY).write(&[dead_letter(2, "c", row_error("odd"))])).unwrap();
    let mut third = next();
    assert_eq!(open(&mut third), 3);
    fixture.wait(third.conclude(&[(DeadLetterId(0), Conclusion::Dropped)])).unwrap();
    assert_eq!(open(&mut next()), 2);
    // Recreate the topic with more records than before, so that offsets alone do not reveal the change.
    shared_kafka().delete_topic(&fixture.topic).unwrap();
    eventually("the topic to be recreated", || {
        fixture.wait(fixture.store("any", DAY).create()).is_ok_and(|is_new| is_new)
    });
    let others: Vec<_> = (10..30).map(|ordinal| dead_letter(ordinal, "d", row_error("odd"))).collect();
    fixture.wait(fixture.store("orders", DAY).write(&others)).unwrap();
    assert_eq!(open(&mut next()), 20);
    // Recreate it with fewer records.
    shared_kafka().delete_topic(&fixture.topic).unwrap();
    eventually("the topic to be recreated", || {
        fixture.wait(fixture.store("any", DAY).create()).is_ok_and(|is_new| is_new)
    });
    assert_eq!(open(&mut next()), 0);
}

#[test]
fn inventory_waits_for_an_open_transaction_that_hides_entries() {
    let fixture = TopicFixture::new("hidden");
    let id = format!("neighbour-{}", fixture.topic);
    let neighbour = OpenTransaction::begin(shared_kafka().bootstrap(), &id, &[&fixture.topic]).unwrap();
    fixture.wait(fixture.store("orders", DAY).write(&[dead_letter(0, "a", row_error("odd"))])).unwrap();
    let timeout = std::time::Duration::from_millis(500);
    let mut store = fixture.store("orders", DAY).with_timeout(timeout);
    let error = fixture.wait(store.inventory()).unwrap_err();
    assert!(matches!(error, DlqError::Read(ReadError::Hidden { offset: 0, .. })), "{error:?}");
    assert!(!error.needs_operator(), "the error is retried");
    neighbour.commit().unwrap();
    assert_eq!(fixture.wait(fixture.store("orders", DAY).inventory()).unwrap().entries, 1);
}

#[test]
fn large_entry_is_split_across_records_and_reassembled() {
    let fixture = TopicFixture::new("large");
    let mut store = fixture.store("orders", DAY);
    let payload: Vec<u8> = "größe ✓ ".bytes().cycle().take(3_000_000).collect();
    let mut large = dead_letter(1, "a", row_error("too large"));
    large.row = row("event-1", Some(b"a"), Some(&payload));
    large.record.iter_mut().for_each(|record| record.value = Some(Bytes::from(payload.clone())));
    let entries = [dead_letter(0, "a", row_error("odd")), large, dead_letter(2, "a", Cause::Parked)];
    assert_eq!(fixture.wait(store.write(&entries)).unwrap(), [true, true, true]);
    let records = fixture.records();
    assert!(records.len() > 6, "{} records", records.len());
    assert!(records.iter().all(|record| record.value.as_ref().is_some_and(|value| value.len() <= 1_000_000)));
    let mut admin =
        fixture.wait(walpost_kafka::DlqAdmin::open(&settings(shared_kafka()), "orders", &fixture.topic)).unwrap();
    let ids: Vec<i64> = admin.list(&Default::default(), -1).iter().map(|listed| listed.id).collect();
    assert_eq!(ids[..2], [0, 1]);
    for (id, entry) in ids.iter().zip(&entries) {
        assert_eq!(fixture.wait(admin.show(*id)).unwrap().unwrap().1, *entry);
    }
    // Any tool can reassemble the entry by concatenating the parts.
    let text: String = records[1..records.len() - 1].iter().map(|record| record.value_text()).collect();
    let document: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(document["record"]["payload"].as_str().map(str::len), Some(payload.len()));
}

#[test]
fn purge_writes_tombstones_for_every_key_of_an_ended_entry() {
    let fixture = TopicFixture::new("tidied");
    let mut store = fixture.store("orders", std::time::Duration::ZERO);
    fixture.wait(store.write(&[dead_letter(0, "a", row_error("odd")), dead_letter(1, "b", row_error("odd"))])).unwrap();
    let id = DeadLetterId(0);
    fixture.wait(store.conclude(&[(id, Conclusion::Dropped)])).unwrap();
    eventually("the ended entry to be purged", || {
        let mut store = fixture.store("orders", std::time::Duration::ZERO);
        fixture.wait(store.inventory()).unwrap();
        fixture.records().iter().any(|record| record.value.is_none())
    });
    let mut last = std::collections::BTreeMap::new();
    for record in fixture.records() {
        last.insert(record.key_text(), record.value.is_some());
    }
    let alive: BTreeSet<bool> =
        last.iter().filter(|(key, _)| key.contains(":0:800000000123456:")).map(|(_, is)| *is).collect();
    assert_eq!(alive, BTreeSet::from([false]), "{last:?}");
    let admin =
        fixture.wait(walpost_kafka::DlqAdmin::open(&settings(shared_kafka()), "orders", &fixture.topic)).unwrap();
    assert_eq!(admin.count(&Default::default()), 1);
}

/// A table and a topic that hold the same dead letters under the same ids.
struct BothStores {
    table: TableFixture,
    topic: Walpost,
    fixture: TopicFixture,
    store: DlqTopic,
}

impl BothStores {
    fn new(label: &str) -> Self {
        let mut table = TableFixture::new(label);
        two_queues(&mut table);
        let fixture = TopicFixture::new(label);
        let config = Config::new(&table.database.url(), table.database.name())
            .kafka(shared_kafka().bootstrap())
            .outbox("public.outbox", &[])
            .set("dead_letter", "store", &toml_string("kafka"))
            .set("dead_letter", "topic", &toml_string(&fixture.topic));
        let mut topic = Walpost::new(WALPOST.as_str(), &config).unwrap();
        topic.set_variable("USER", "alice");
        // Fill offset 0, because the table's ids start at 1.
        fixture.wait(fixture.store("another", DAY).write(&[dead_letter(0, "z", row_error("theirs"))])).unwrap();
        let mut store = fixture.store(table.database.name(), DAY);
        let keyless = DeadLetter { parking_key: None, ..dead_letter(5, "", row_error("without key")) };
        let entries = [
            dead_letter(0, "a", row_error("the record is too large")),
            dead_letter(1, "a", Cause::Parked),
            dead_letter(2, "a", Cause::Parked),
            dead_letter(3, "b", route_error("the topic is missing")),
            dead_letter(4, "b", Cause::Parked),
            keyless,
        ];
        fixture.wait(store.write(&entries)).unwrap();
        Self { table, topic, fixture, store }
    }

    /// Returns the ids that the relay would process next, and asserts that both stores agree.
    #[track_caller]
    fn next(&mut self) -> Vec<i64> {
        let of_topic = self.fixture.wait(self.store.marked(100, false)).unwrap();
        let of_topic: Vec<i64> = of_topic.iter().map(|marked| marked.id.0).collect();
        assert_eq!(of_topic, self.table.next());
        of_topic
    }

    /// Concludes the entry in both stores. The ids match because the topic's marks and states come after all the
    /// entries.
    fn conclude(&mut self, id: i64, end: &Conclusion) {
        self.table.conclude(id, end.clone());
        self.fixture.wait(self.store.conclude(&[(DeadLetterId(id), end.clone())])).unwrap();
    }

    /// Runs `walpost dlq` on both stores and returns the output. Asserts that the exit codes and the normalized outputs
    /// are equal.
    #[track_caller]
    fn compare(&self, arguments: &[&str]) -> String {
        let table = self.table.dlq(arguments);
        let topic = self.topic.call(&[&["dlq"], arguments].concat()).unwrap();
        assert_eq!(topic.code(), table.code(), "{arguments:?}: {topic:?}");
        assert_eq!(normalize(&topic.output), normalize(&table.output), "{arguments:?}");
        topic.output
    }
}

/// Removes the details that differ between runs or stores: times, sizes and who marked an entry.
fn normalize(output: &str) -> String {
    let normalize = |line: &str| match serde_json::from_str::<Value>(line) {
        Ok(Value::Object(mut fields)) => {
            for name in ["first_at", "last_at", "marked_at", "ended_at", "marked_by", "bytes"] {
                let is_there = fields.get(name).is_some_and(|value| !value.is_null());
                fields.insert(name.to_owned(), is_there.into());
            }
            Value::Object(fields).to_string()
        }
        _ if wording::DLQ_TIME_LABELS.iter().any(|label| line.starts_with(label)) => {
            line.split(':').next().unwrap_or_default().to_owned()
        }
        // One column of the list is the age.
        _ => line.split_whitespace().filter(|word| !is_age(word)).collect::<Vec<_>>().join(" "),
    };
    output.lines().map(normalize).collect::<Vec<_>>().join("\n")
}

fn is_age(word: &str) -> bool {
    word.strip_suffix('s').is_some_and(|digits| !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit()))
}

#[test]
#[ignore = "slow: each command reads the DLQ topic"]
fn commands_print_the_same_for_topic_and_table() {
    let mut both = BothStores::new("both");
    let listed = both.compare(&["list"]);
    assert!(listed.contains(&wording::dead_letters(6)), "{listed}");
    for arguments in [
        &["list", "--json"][..],
        &["list", "--limit", "2"],
        &["list", "--id", "5,1", "--id", "7"],
        &["list", "--key", "a"],
        &["list", "--key", "nobody"],
        &["list", "--outbox", "outbox", "--cause", "route,parked"],
        &["list", "--topic", "orders", "--reason", "TOO large", "--json"],
        &["list", "--reason", "earlier entry"],
        &["list", "--state", "sent"],
        &["list", "--state", "failed"],
        &["drop", "--state", "failed", "--cause", "parked"],
        &["list", "--since", "1h", "--json"],
        &["list", "--until", "1h"],
        &["list", "--since", "2020-01-01T00:00:00Z", "--until", "0s", "--key", "b"],
        &["show", "1"],
        &["show", "2", "--json"],
        &["show", "6"],
        &["show", "3", "--payload"],
        &["show", "7"],
        &["replay"],
        &["drop", "--state", "sent"],
        &["replay", "--all"],
        &["replay", "--id", "2"],
        &["replay", "--key", "nobody", "--yes"],
        &["drop", "--id", "1,4"],
        &["drop", "--limit", "2", "--outbox", "public.outbox"],
        &["unmark", "--all"],
        &["drop", "--id", "4"],
        &["drop", "--id", "1", "--yes"],
        &["list"],
        &["unmark", "--all", "--yes"],
        &["replay", "--id", "4", "--yes"],
        &["replay", "--reason", "large", "--yes"],
        &["list", "--state", "replay"],
        &["drop", "--id", "6", "--yes"],
        &["list", "--json"],
        &["unmark", "--id", "2", "--yes"],
        &["unmark", "--id", "5", "--yes"],
        &["drop", "--id", "4", "--state", "replay"],
        &["replay", "--id", "5", "--yes"],
        &["unmark", "--all"],
        &["list"],
        &["show", "1", "--json"],
    ] {
        both.compare(arguments);
    }
    both.next();
    for (id, end) in [(1, Conclusion::Sent), (6, Conclusion::Dropped), (4, Conclusion::Returned(row_error("closed")))] {
        both.conclude(id, &end);
    }
    for arguments in [
        &["list", "--json", "--state", "sent,dropped,waiting,replay"][..],
        &["list"],
        &["show", "4"],
        &["replay", "--all"],
        &["drop", "--id", "1", "--yes"],
        &["drop", "--id", "4", "--yes"],
    ] {
        both.compare(arguments);
    }
    both.conclude(4, &Conclusion::Dropped);
    both.compare(&["list"]);
}

#[test]
#[ignore = "slow: each command reads the DLQ topic"]
fn automatic_marks_are_the_same_for_topic_and_table() {
    let mut both = BothStores::new("follow");
    both.compare(&["drop", "--id", "1,4", "--yes"]);
    both.compare(&["list"]);
    for id in [1, 4] {
        both.conclude(id, &Conclusion::Dropped);
    }
    for arguments in [
        &["list", "--state", "replay"][..],
        &["list", "--json", "--state", "replay,dropped"],
        &["show", "2"],
        &["unmark", "--key", "a"],
        &["drop", "--key", "a", "--state", "waiting,replay"],
        &["replay", "--all"],
    ] {
        both.compare(arguments);
    }
    assert_eq!(both.next(), [2, 3, 5]);
    // One entry fails again, and an operator unmarks another.
    both.conclude(2, &Conclusion::Returned(row_error("odd")));
    both.compare(&["show", "2"]);
    both.compare(&["unmark", "--id", "5", "--yes"]);
    both.compare(&["list", "--key", "b"]);
    assert_eq!(both.next(), [0; 0]);
    both.compare(&["replay", "--id", "5", "--yes"]);
    // The outputs differ here, because the table still has the parked entry marked.
    both.table.dlq(&["replay", "--id", "2", "--yes"]).assert_success();
    both.topic.call(&["dlq", "replay", "--id", "2", "--yes"]).unwrap().assert_success();
    assert_eq!(both.next(), [2, 3, 5]);
    for id in [2, 3, 5] {
        both.conclude(id, &Conclusion::Sent);
    }
    both.compare(&["list", "--json", "--state", "sent,dropped", "--id", "1,2,4,5"]);
}

/// Returns a rig with a DLQ topic, whose event topics accept only small records.
pub(super) fn small_topics_rig(kafka: &KafkaEndpoint, label: &str) -> Rig {
    let mut rig = Rig::with_tables_on(shared_postgres(), kafka, label, &["public.outbox"]);
    let topic = format!("letters-{}", rig.database.name());
    rig.configure(|config| {
        config.set("sink.kafka", "compression.type", r#""none""#).set("dead_letter", "store", r#""kafka""#).set(
            "dead_letter",
            "topic",
            &toml_string(&topic),
        )
    });
    rig.limit_records(5_000);
    rig
}

#[test]
#[ignore = "slow: extends oversized_row_parks_its_key_and_replay_keeps_the_order"]
fn oversized_row_is_dead_lettered_and_replayed_in_order() {
    let mut rig = small_topics_rig(shared_kafka(), "topicmended");
    rig.call(&["check"]).assert_said(5, &["[topic_missing]", "walpost init"]);
    rig.init();
    rig.call(&["check"]).assert_said(0, &[wording::CHECK_PASSED]);
    assert_eq!(rig.value("SELECT to_regclass('walpost.dead_letter') IS NULL"), "t", "the table is not needed");
    let topic = format!("letters-{}", rig.database.name());
    rig.configure(|config| config.set("dead_letter", "topic", &toml_string(&format!("{topic}-none"))));
    let ended = rig.start().wait(LIMIT).unwrap();
    ended.assert_said(6, &["[dlq_unreadable]", "[topic_missing]", "run: walpost init"]);
    rig.call(&["dlq", "list"]).assert_said(6, &["[dlq_unreadable]", "run: walpost init"]);
    rig.configure(|config| config.set("dead_letter", "topic", &toml_string(&topic)));
    let relay = rig.start_streaming();
    rig.insert("a", 0, 1);
    insert_large(&rig, "a", 1, 9_000);
    rig.insert("a", 2, 3);
    insert_large(&rig, "c", 0, 9_000);
    rig.insert("b", 0, 20);
    wait_for_open(&rig, 5);
    eventually("nothing to be pending", || value(&relay, "walpost_owed_records", &[]) == 0.0);
    wait_until_ready(&relay);
    wait_for_value(&relay, "walpost_dead_letters_open", &[], 5.0);
    wait_for_value(&relay, "walpost_parked_keys", &[], 2.0);
    let causes: Vec<_> = open(&rig, &["--key", "a"]).iter().map(|entry| entry["cause"].clone()).collect();
    assert_eq!(causes, ["row", "parked", "parked", "parked"]);
    let status: Value = serde_json::from_str(&rig.call(&["status", "--json"]).output).unwrap();
    let counts = &status["dead_letters"];
    assert_eq!((&counts["letters"], &counts["roots"], &counts["keys"]), (&5.into(), &2.into(), &2.into()), "{counts}");

    // A restarted relay knows the parked keys before it reads the first row.
    stop(relay);
    let relay = rig.start_streaming();
    rig.insert("a", 5, 2);
    wait_for_open(&rig, 7);
    rig.call(&["dlq", "drop", "--key", "c", "--yes"]).assert_said(0, &[&wording::marked(1)]);
    wait_for_open(&rig, 6);
    rig.limit_records(1_000_000);
    rig.call(&["dlq", "replay", "--key", "a", "--yes"]).assert_said(0, &[&wording::marked(6)]);
    wait_for_open(&rig, 0);
    eventually("the keys to be unparked", || value(&relay, "walpost_parked_keys", &[]) == 0.0);
    rig.insert("a", 7, 3);
    rig.sql("DELETE FROM outbox WHERE aggregateid = 'c'");
    rig.assert_delivered(Repeats::Allowed);
    let ended = open(&rig, &["--state", "sent,dropped"]);
    assert_eq!(ended.iter().filter(|entry| entry["state"] == "dropped").count(), 1);
    assert!(ended.iter().all(|entry| entry["marked_by"].as_str().is_some_and(|by| by.starts_with("walpost ("))));
    stop(relay);
}

#[test]
#[ignore = "slow: extends large_entry_is_split_across_records_and_reassembled"]
fn row_larger_than_the_dlq_topic_limit_is_stored_and_replayed() {
    let mut rig = small_topics_rig(shared_kafka(), "topiclarge");
    rig.init();
    let relay = rig.start_streaming();
    insert_large(&rig, "a", 0, 3_000_000);
    rig.insert("a", 1, 1);
    wait_for_open(&rig, 2);
    let id = open(&rig, &[])[0]["id"].to_string();
    let payload = rig.call(&["dlq", "show", &id, "--payload"]);
    assert!(payload.output.len() > 3_000_000, "{} bytes", payload.output.len());
    stop(relay);
    rig.limit_records(10_000_000);
    rig.configure(|config| config.set("sink.kafka", "message.max.bytes", "10000000"));
    let relay = rig.start_streaming();
    rig.call(&["dlq", "replay", "--all", "--yes"]).assert_said(0, &[&wording::marked(2)]);
    wait_for_open(&rig, 0);
    rig.assert_delivered(Repeats::Allowed);
    stop(relay);
}

#[test]
#[ignore = "slow: restarts the relay or a server many times"]
fn kills_during_dlq_writes_and_replays_lose_nothing() {
    let mut rig = small_topics_rig(shared_kafka(), "topickilled");
    rig.configure(|config| config.set("checkpoint", "interval_ms", "100").set("dead_letter", "flood_limit", "100000"));
    rig.init();
    let running =
        rig.workload().keys(20, 200).largest_payload(60_000).pause(std::time::Duration::from_millis(20)).start();
    let count = |rig: &Rig, states: &str| open(rig, &["--state", states]).len();
    for kill in 0..6 {
        let relay = rig.start();
        let before = count(&rig, "waiting");
        eventually("more dead letters", || count(&rig, "waiting") > before);
        sleep_for(std::time::Duration::from_millis(37 * kill));
        relay.kill9().unwrap();
    }
    rig.limit_records(1_000_000);
    for kill in 0..6 {
        let relay = rig.start();
        rig.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
        let before = count(&rig, "sent");
        eventually("more dead letters to be sent", || count(&rig, "sent") > before || open(&rig, &[]).is_empty());
        sleep_for(std::time::Duration::from_millis(23 * kill));
        relay.kill9().unwrap();
    }
    let relay = rig.start();
    let _ = running.stop();
    eventually("all dead letters to be sent", || {
        rig.call(&["dlq", "replay", "--all", "--yes"]);
        open(&rig, &[]).is_empty()
    });
    rig.assert_delivered(Repeats::Allowed);
    eventually("no key to be parked", || value(&relay, "walpost_parked_keys", &[]) == 0.0);
    stop(relay);
}

#[test]
#[ignore = "slow: waits for timeouts or retries"]
fn row_stays_pending_while_the_dlq_topic_rejects_writes() {
    let kafka = breakable_kafka();
    let mut rig = small_topics_rig(kafka.endpoint(), "topicshut");
    rig.configure(|config| config.set("http", "stalled_after_ms", "2000"));
    rig.init();
    let relay = rig.start_streaming();
    let dlq_topic = format!("letters-{}", rig.database.name());
    kafka
        .endpoint()
        .configure_topic(&dlq_topic, &[("cleanup.policy", "compact"), ("max.message.bytes", "100")])
        .unwrap();
    // Deliver one record first, because a broker enforces a producer's order only after accepting a record from it.
    rig.insert("a", 0, 1);
    eventually("the first record", || value(&relay, "walpost_delivered_records_total", &[]) >= 1.0);
    insert_large(&rig, "a", 1, 9_000);
    rig.insert("a", 2, 1);
    rig.insert("b", 0, 10);
    wait_until_unready(&relay, "holding", "[dlq_store_failed] … topic");
    assert!(open(&rig, &[]).is_empty());
    let truth = rig.truth();
    kafka.endpoint().configure_topic(&dlq_topic, &[("cleanup.policy", "compact")]).unwrap();
    wait_for_open(&rig, 2);
    wait_until_ready(&relay);
    rig.limit_records(1_000_000);
    rig.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
    wait_for_open(&rig, 0);
    rig.fatal_error(&truth).assert_clean(Repeats::Allowed);
    stop(relay);
}

#[test]
#[ignore = "slow: extends inventory_waits_for_an_open_transaction_that_hides_entries"]
fn starting_relay_does_not_overtake_entries_hidden_by_an_open_transaction() {
    let rig = small_topics_rig(shared_kafka(), "hiddenletter");
    rig.init();
    let relay = rig.start_streaming();
    let topic = format!("letters-{}", rig.database.name());
    let id = format!("neighbour-{}", rig.database.name());
    let neighbour = OpenTransaction::begin(shared_kafka().bootstrap(), &id, &[&topic]).unwrap();
    insert_large(&rig, "a", 0, 9_000);
    rig.insert("a", 1, 1);
    eventually("two dead letters", || value(&relay, "walpost_dead_letters_open", &[]) == 2.0);
    eventually("nothing to be pending", || value(&relay, "walpost_owed_records", &[]) == 0.0);
    stop(relay);

    let listing = rig.walpost.begin(&["dlq", "list"]).unwrap();
    let relay = rig.start();
    rig.insert("a", 2, 1);
    rig.insert("b", 3, 1);
    let words = [wording::DLQ_NO_MATCH, "[dlq_list_incomplete] … 0", "[topic_blocked_by_transaction]"];
    listing.wait(LIMIT).unwrap().assert_said(0, &words);
    assert!(relay.is_running(), "{}", relay.log());
    assert_eq!(rig.consumer().read_to_end(LIMIT).unwrap().len(), 0, "the parked keys are still unknown");
    neighbour.commit().unwrap();
    rig.consumer().read_count(1, LIMIT).unwrap();
    wait_for_open(&rig, 3);
    rig.limit_records(1_000_000);
    rig.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
    wait_for_open(&rig, 0);
    // This also checks the order within each key.
    rig.assert_delivered(Repeats::Forbidden);
    stop(relay);
}

#[test]
#[ignore = "slow: each command reads the DLQ topic"]
fn entry_in_a_newer_format_prevents_a_start_until_it_is_dropped() {
    let rig = small_topics_rig(shared_kafka(), "newerletter");
    rig.init();
    let relay = rig.start_streaming();
    insert_large(&rig, "a", 0, 9_000);
    wait_for_open(&rig, 1);
    stop(relay);
    let topic = format!("letters-{}", rig.database.name());
    // Replace the entry with a tombstone and a newer format, as if compaction had removed the original.
    let mut consumer = Consumer::of_topics(shared_kafka().bootstrap(), &[&topic]).unwrap();
    let written = consumer.read_to_end(LIMIT).unwrap()[0].clone();
    let text = String::from_utf8(written.value.clone().unwrap()).unwrap();
    let newer = text.replace(r#""format_version":1"#, r#""format_version":9"#);
    rewrite(&topic, &written, &[None, Some(newer)]);

    let drop = "walpost dlq drop --id 2 --yes";
    let named = format!("[dlq_entry_unreadable] … {}", written.key_text());
    let words = ["[dlq_entry_unreadable] … 2", &named, "[dlq_format_newer] … 9", drop];
    rig.start().wait(LIMIT).unwrap().assert_said(11, &words);
    rig.call(&["dlq", "list"]).assert_said(0, &["2  unreadable", "[dlq_format_newer] … 9", drop]);
    let listed = open(&rig, &[]);
    assert_eq!((listed.len(), &listed[0]["id"], &listed[0]["state"]), (1, &2.into(), &"unreadable".into()));
    assert!(open(&rig, &["--key", "a"]).is_empty());
    rig.call(&["dlq", "show", "2"]).assert_said(2, &["[dlq_format_newer] … 9"]);
    rig.call(&["status"]).assert_said(10, &["[dlq_unreadable]", "[dlq_format_newer] … 9", drop]);
    rig.call(&["dlq", "drop", "--id", "2"]).assert_said(0, &[wording::DLQ_DELETE_PREVIEW]);
    rig.call(&["dlq", "drop", "--id", "7", "--yes"]).assert_said(2, &["[dlq_entry_not_found] … 7"]);
    rig.start().wait(LIMIT).unwrap().assert_said(11, &words);
    rig.call(&["dlq", "drop", "--id", "2", "--yes"]).assert_said(0, &[wording::DLQ_UNREADABLE_DELETED]);
    assert!(open(&rig, &[]).is_empty());
    let relay = rig.start_streaming();
    rig.insert("a", 1, 1);
    let mut consumer = rig.consumer();
    consumer.read_count(1, LIMIT).unwrap();
    stop(relay);
}

/// Writes these values with the key and headers of an existing record.
fn rewrite(topic: &str, template: &walpost_testkit::consumer::Received, values: &[Option<String>]) {
    use walpost_core::port::{Sink as _, Ticket};
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let header = |(name, value): &(String, Option<Vec<u8>>)| Header {
        name: name.as_str().into(),
        value: value.clone().map(Bytes::from),
    };
    runtime.block_on(async {
        let mut producer = walpost_kafka::Producer::new(settings(shared_kafka())).unwrap();
        let mut done = Vec::new();
        for (ticket, value) in (0..).zip(values) {
            let record = Record {
                topic: topic.into(),
                key: template.key.clone().map(Bytes::from),
                value: value.clone().map(Bytes::from),
                headers: template.headers.iter().map(header).collect(),
                timestamp_ms: template.timestamp_ms.unwrap(),
                is_dated_by_row: false,
                partition: Some(0),
                ..dead_letter(0, "k", Cause::Parked).record.unwrap()
            };
            while producer.publish(Ticket(ticket), &record).is_err() {
                producer.next_deliveries(&mut done).await;
            }
        }
        done.extend(producer.close(LIMIT).await);
        assert!(done.iter().all(|delivery| delivery.outcome.is_ok()), "{done:?}");
    });
}
