//! Dead letters inside Kafka transactions. These tests drive the sink directly and check which events, dead letters and
//! checkpoints a `read_committed` consumer sees.

use std::sync::Arc;
use std::time::Duration;

use walpost_core::dlq::DeadLetterId;
use walpost_core::dlq::admin::{Filter, Mark, Selection};
use walpost_core::port::{Checkpoints, Refusal, Sink, Ticket, TransactionalSink};
use walpost_core::position::{Checkpoint, Epoch, SystemIdentifier};
use walpost_kafka::{CheckpointTopic, DlqAdmin, DlqTopic, Limits, Settings, Transactional};
use walpost_testkit::consumer::Consumer;
use walpost_testkit::relay::Says;
use walpost_testkit::servers::{shared_kafka, wait_until};

use super::*;
use crate::support::rig::{LIMIT, eventually};

/// One test's topics for events, dead letters and checkpoints.
struct Fixture {
    name: String,
    runtime: tokio::runtime::Runtime,
}

impl Fixture {
    fn new(label: &str) -> Self {
        let name = format!("group-{label}-{}", std::process::id());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let fixture = Self { name, runtime };
        shared_kafka().create_topic(&fixture.topic("events"), 1).unwrap();
        let dlq = DlqTopic::new(fixture.settings(), &fixture.name, &fixture.topic("letters"), DAY);
        let checkpoints = fixture.checkpoints();
        assert!(fixture.wait(async { dlq.create().await.unwrap() && checkpoints.create().await.unwrap() }));
        fixture
    }

    fn topic(&self, what: &str) -> String {
        format!("{}-{what}", self.name)
    }

    fn settings(&self) -> Settings {
        self.settings_of(Limits { records: 10_000, bytes: 16 << 20 })
    }

    fn settings_of(&self, limits: Limits) -> Settings {
        Settings::from_properties([("bootstrap.servers", shared_kafka().bootstrap())], limits).unwrap()
    }

    fn checkpoints(&self) -> CheckpointTopic {
        CheckpointTopic::new(self.settings(), &self.name, self.topic("checkpoints"))
    }

    fn wait<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    fn open_sink(&self, settings: &Settings) -> Transactional {
        let sink = Transactional::new(settings, &self.name, &self.topic("checkpoints")).unwrap();
        let mut sink = sink.with_dlq(settings, &self.topic("letters"));
        self.wait(sink.open()).unwrap();
        sink
    }

    fn record(&self, value: &str) -> Record {
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
        Record {
            // Use the current time, because the broker may delete a record with an old timestamp at any moment.
            timestamp_ms: since.as_millis().try_into().unwrap(),
            is_dated_by_row: false,
            topic: Arc::from(self.topic("events")),
            value: Some(Bytes::copy_from_slice(value.as_bytes())),
            ..dead_letter(0, "k", Cause::Parked).record.unwrap()
        }
    }

    fn checkpoint(&self, position: u64) -> Checkpoint {
        Checkpoint {
            relay: self.name.clone(),
            system: SystemIdentifier(7),
            timeline: Timeline(1),
            database: "app".to_owned(),
            slot: "walpost".to_owned(),
            position: Lsn::new(position),
            commit_time: None,
            settled_rows: None,
            epoch: Epoch(1),
        }
    }

    /// Returns the committed events, dead letters and checkpoint position.
    fn committed(&self) -> (Vec<String>, Vec<String>, Option<u64>) {
        let mut consumer = Consumer::of_topics(shared_kafka().bootstrap(), &[&self.topic("events")]).unwrap();
        let events = consumer.read_to_end(LIMIT).unwrap().iter().map(|record| record.value_text()).collect();
        let entries = self.admin().list(&Filter::default(), -1);
        let entries =
            entries.iter().map(|listed| format!("{} {}", listed.stored.ordinal, listed.state.word())).collect();
        let checkpoint = self.wait(self.checkpoints().load()).unwrap();
        (events, entries, checkpoint.map(|checkpoint| checkpoint.position.get()))
    }

    fn admin(&self) -> DlqAdmin {
        self.wait(DlqAdmin::open(&self.settings(), &self.name, &self.topic("letters"))).unwrap()
    }

    /// Waits for the expected state, because a commit becomes visible after a short delay.
    #[track_caller]
    fn wait_for(&self, events: &[&str], entries: &[&str], position: u64) {
        let own = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
        let expected = (own(events), own(entries), Some(position));
        let last = std::cell::RefCell::new(None);
        let is_committed = || *last.borrow_mut().insert(self.committed()) == expected;
        let waited = wait_until(&format!("{expected:?}"), LIMIT, is_committed);
        assert!(waited.is_ok(), "expected {expected:?}, found {:?}", last.borrow());
    }
}

#[test]
fn dead_letters_events_and_checkpoint_commit_atomically() {
    let fixture = Fixture::new("one");
    let mut sink = fixture.open_sink(&fixture.settings());
    fixture.wait(sink.commit(&fixture.checkpoint(1))).unwrap();
    sink.publish(Ticket(1), &fixture.record("first")).unwrap();
    sink.write_dead_letter(&dead_letter(0, "a", row_error("too large"))).unwrap();
    sink.write_dead_letter(&dead_letter(1, "a", Cause::Parked)).unwrap();
    let mut deliveries = Vec::new();
    fixture.wait(async {
        while deliveries.is_empty() {
            tokio::time::timeout(LIMIT, sink.next_deliveries(&mut deliveries)).await.unwrap();
        }
    });
    assert_eq!(deliveries.iter().map(|delivery| delivery.ticket).collect::<Vec<_>>(), [Ticket(1)]);
    fixture.wait_for(&[], &[], 1);
    fixture.wait(sink.commit(&fixture.checkpoint(2))).unwrap();
    fixture.wait_for(&["first"], &["0 waiting", "1 waiting"], 2);

    // Nothing is visible from an aborted transaction, or from one whose producer is fenced.
    sink.publish(Ticket(2), &fixture.record("lost")).unwrap();
    sink.write_dead_letter(&dead_letter(2, "b", row_error("lost"))).unwrap();
    fixture.wait(sink.reset()).unwrap();
    fixture.wait(sink.open()).unwrap();
    sink.write_dead_letter(&dead_letter(3, "b", row_error("lost"))).unwrap();
    let mut next = fixture.open_sink(&fixture.settings());
    fixture.wait(next.commit(&fixture.checkpoint(3))).unwrap();
    fixture.wait_for(&["first"], &["0 waiting", "1 waiting"], 3);
    assert!(fixture.wait(sink.commit(&fixture.checkpoint(4))).is_err());

    // A transaction with only dead letters.
    next.write_dead_letter(&dead_letter(4, "c", row_error("alone"))).unwrap();
    fixture.wait(next.commit(&fixture.checkpoint(5))).unwrap();
    fixture.wait_for(&["first"], &["0 waiting", "1 waiting", "4 waiting"], 5);
    assert!(fixture.wait(next.close(Duration::from_secs(5))).is_empty());
}

#[test]
fn replay_commits_with_its_sent_state_and_the_sink_shares_the_stores_index() {
    let fixture = Fixture::new("replay");
    let settings = fixture.settings();
    let mut sink = fixture.open_sink(&settings);
    let mut store = sink.dlq_topic(&settings, DAY).unwrap();
    sink.write_dead_letter(&dead_letter(0, "a", row_error("too large"))).unwrap();
    sink.write_dead_letter(&dead_letter(1, "a", Cause::Parked)).unwrap();
    fixture.wait(sink.commit(&fixture.checkpoint(1))).unwrap();
    let unknown = sink.conclude(DeadLetterId(0), &Conclusion::Sent).unwrap_err();
    assert!(matches!(unknown, Refusal::Failed(_)), "the store has not read the entry: {unknown}");

    let all = Selection { filter: Filter::default(), with_those_behind: false };
    eventually("the dead letters to be marked", || {
        fixture.wait(fixture.admin().mark(&all, Mark::Replay, "alice")).unwrap() == 2
    });
    let mut marked = Vec::new();
    eventually("the mark to be read", || {
        marked = fixture.wait(store.marked(10, false)).unwrap();
        !marked.is_empty()
    });
    assert_eq!(marked.len(), 2);
    sink.publish(Ticket(1), &fixture.record("again")).unwrap();
    sink.conclude(marked[0].id, &Conclusion::Sent).unwrap();
    fixture.wait_for(&[], &["0 replay", "1 replay"], 1);
    fixture.wait(sink.commit(&fixture.checkpoint(2))).unwrap();
    fixture.wait_for(&["again"], &["0 sent", "1 replay"], 2);
    // The same rows arrive again, as after a manual checkpoint rewind. That counts as an attempt for the open entry,
    // but not for the sent one.
    assert_eq!(fixture.wait(store.inventory()).unwrap().entries, 1);
    assert!(!sink.write_dead_letter(&dead_letter(0, "a", row_error("too large"))).unwrap());
    assert!(!sink.write_dead_letter(&dead_letter(1, "a", Cause::Parked)).unwrap());
    fixture.wait(sink.commit(&fixture.checkpoint(3))).unwrap();
    fixture.wait_for(&["again"], &["0 sent", "1 replay"], 3);
    let attempts: Vec<i64> =
        fixture.admin().list(&Filter::default(), -1).iter().map(|listed| listed.attempts).collect();
    assert_eq!(attempts, [2, 2]);
    fixture.wait(sink.close(Duration::from_secs(5)));
}

#[test]
fn entry_larger_than_the_producer_queue_is_written_in_parts_and_blocks_the_next() {
    let fixture = Fixture::new("queue");
    // The queue has room for one record of the maximum size.
    let settings = fixture.settings_of(Limits { records: 10, bytes: 1 << 20 });
    let mut sink = fixture.open_sink(&settings);
    let payload = vec![b'x'; 6_000_000];
    let mut large = dead_letter(0, "a", row_error("too large"));
    large.row = row("event-0", Some(b"a"), Some(&payload));
    sink.write_dead_letter(&large).unwrap();
    let refused = sink.write_dead_letter(&dead_letter(1, "a", Cause::Parked)).unwrap_err();
    assert_eq!(refused, Refusal::Full);
    let mut deliveries = Vec::new();
    fixture.wait(async {
        loop {
            let wait = tokio::time::timeout(Duration::from_millis(20), sink.next_deliveries(&mut deliveries));
            // No deliveries are reported, but polling frees space in the queue.
            assert!(wait.await.is_err());
            match sink.write_dead_letter(&dead_letter(1, "a", Cause::Parked)) {
                Ok(is_new) => break assert!(is_new),
                Err(refusal) => assert_eq!(refusal, Refusal::Full),
            }
        }
    });
    // The commit itself must queue the remaining parts of this entry.
    let mut last = dead_letter(2, "b", row_error("too large"));
    last.row = large.row.clone();
    sink.write_dead_letter(&last).unwrap();
    fixture.wait(sink.commit(&fixture.checkpoint(1))).unwrap();
    fixture.wait_for(&[], &["0 waiting", "1 waiting", "2 waiting"], 1);
    assert!(deliveries.is_empty(), "{deliveries:?}");
    let mut admin = fixture.admin();
    let id = admin.list(&Filter::default(), -1)[2].id;
    assert_eq!(fixture.wait(admin.show(id)).unwrap().unwrap().1, last);
    assert!(fixture.wait(sink.close(Duration::from_secs(5))).is_empty());
}

#[test]
fn rejected_dead_letter_fails_the_commit_with_the_cause() {
    let fixture = Fixture::new("refused");
    let mut sink = fixture.open_sink(&fixture.settings());
    fixture.wait(sink.commit(&fixture.checkpoint(1))).unwrap();
    shared_kafka().configure_topic(&fixture.topic("letters"), &[("max.message.bytes", "100")]).unwrap();
    sink.write_dead_letter(&dead_letter(0, "a", row_error("too large"))).unwrap();
    let failure = fixture.wait(sink.commit(&fixture.checkpoint(2))).unwrap_err();
    for word in ["[dlq_write_failed]", "max.message.bytes", "walpost check"] {
        assert!(failure.to_string().says(word), "{word} in {failure}");
    }
    fixture.wait(sink.reset()).unwrap();
    shared_kafka().configure_topic(&fixture.topic("letters"), &[("cleanup.policy", "compact")]).unwrap();
    fixture.wait(sink.open()).unwrap();
    sink.write_dead_letter(&dead_letter(0, "a", row_error("too large"))).unwrap();
    fixture.wait(sink.commit(&fixture.checkpoint(2))).unwrap();
    fixture.wait_for(&[], &["0 waiting"], 2);
}
