use bytes::Bytes;
use rdkafka::types::RDKafkaErrorCode as Code;
use walpost_core::position::{Identity, Timeline};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::record::Headers;

use super::*;
use crate::client::inbox::DeliveryError;
use crate::producer::by_topic::RECENT;

/// A key, and its partition among five and among eight partitions.
const KEY: (&str, usize, usize) = ("order-1", 1, 6);

const REFRESH_INTERVAL: Duration = Duration::from_mins(5);

/// A barrier with one topic, initially unknown.
struct Fixture {
    barrier: Barrier,
    topic: Arc<str>,
    next: u64,
}

impl Fixture {
    fn new() -> Self {
        let barrier = Barrier::of(Some(Partitioner::Murmur2), Some(REFRESH_INTERVAL));
        Self { barrier, topic: Arc::from("orders"), next: 0 }
    }

    /// Returns a topic with `count` partitions, of which partition 0 is open.
    fn with_partitions(count: usize) -> Self {
        let mut fixture = Self::new();
        let first = fixture.send(&fixture.at(0));
        fixture.acknowledge(first, 0);
        fixture.answer(Some(count));
        fixture
    }

    fn record(&self, key: Option<&'static str>, partition: Option<i32>) -> Record {
        Record {
            identity: Identity { timeline: Timeline(1), commit_lsn: Lsn::new(1), ordinal: 0 },
            topic: Arc::clone(&self.topic),
            key: key.map(Bytes::from),
            value: None,
            headers: Headers::new(),
            timestamp_ms: 0,
            is_dated_by_row: false,
            partition,
        }
    }

    fn at(&self, partition: i32) -> Record {
        self.record(None, Some(partition))
    }

    /// Returns the decision for a record that requests this partition: `go`, `first`, `first anywhere` or `wait`.
    fn decision(&mut self, partition: i32) -> &'static str {
        let record = self.at(partition);
        match self.barrier.admit(&record) {
            Admission::Go(_) => "go",
            Admission::First(First { partition: None, .. }) => "first anywhere",
            Admission::First(_) => "first",
            Admission::Wait => "wait",
        }
    }

    /// Sends a record that must be admitted as a first write.
    #[track_caller]
    fn send(&mut self, record: &Record) -> Ticket {
        let admission = self.barrier.admit(record);
        let Admission::First(first) = admission else { panic!("{admission:?}") };
        self.next += 1;
        self.barrier.on_sent(Ticket(self.next), first);
        Ticket(self.next)
    }

    fn acknowledge(&mut self, ticket: Ticket, partition: i32) {
        self.barrier.on_reports(&[Report { ticket, partition, outcome: Ok(()) }]);
    }

    fn reject(&mut self, ticket: Ticket, partition: i32) {
        let error = DeliveryError {
            code: Code::MessageSizeTooLarge,
            topic: "orders".to_owned(),
            size: 1,
            partition: None,
            is_dated_by_row: false,
        };
        self.barrier.on_reports(&[Report { ticket, partition, outcome: Err(Box::new(error)) }]);
    }

    /// Completes the lookup that must be queued.
    #[track_caller]
    fn answer(&mut self, count: Option<usize>) {
        assert_eq!(self.barrier.counts.take_lookups(), [0]);
        self.barrier.topics.get_mut(0).unwrap().on_count(count);
    }

    #[track_caller]
    fn assert_no_lookup(&mut self) {
        assert!(self.barrier.counts.take_lookups().is_empty());
    }
}

#[test]
fn holds_partition_until_its_first_record_is_acknowledged() {
    let mut fixture = Fixture::with_partitions(3);
    assert_eq!(fixture.decision(0), "go");
    let second = fixture.send(&fixture.at(1));
    let third = fixture.send(&fixture.at(2));
    assert_eq!([0, 1, 2].map(|partition| fixture.decision(partition)), ["go", "wait", "wait"]);
    fixture.acknowledge(third, 2);
    assert_eq!([0, 1, 2].map(|partition| fixture.decision(partition)), ["go", "wait", "go"]);
    fixture.acknowledge(second, 1);
    assert_eq!([0, 1, 2].map(|partition| fixture.decision(partition)), ["go", "go", "go"]);
    fixture.barrier.reset();
    assert_eq!(
        [0, 1, 2].map(|partition| fixture.decision(partition)),
        ["first anywhere"; 3],
        "a new client starts over"
    );
}

#[test]
fn sends_one_record_at_a_time_until_the_partition_count_is_known() {
    let mut fixture = Fixture::new();
    let first = fixture.send(&fixture.at(0));
    assert_eq!(fixture.decision(1), "wait", "the first record's partition may not exist");
    fixture.acknowledge(first, 0);
    let second = fixture.send(&fixture.at(0));
    fixture.answer(Some(3));
    assert_eq!(
        [0, 1].map(|partition| fixture.decision(partition)),
        ["go", "wait"],
        "the record in flight may land in any partition"
    );
    fixture.acknowledge(second, 1);
    assert_eq!([0, 1, 2].map(|partition| fixture.decision(partition)), ["go", "go", "first"]);
}

#[test]
fn failed_first_record_opens_no_partition() {
    let mut fixture = Fixture::with_partitions(2);
    let failed = fixture.send(&fixture.at(1));
    fixture.reject(failed, 1);
    assert_eq!([0, 1].map(|partition| fixture.decision(partition)), ["go", "first"]);
    let mut fixture = Fixture::new();
    let failed = fixture.send(&fixture.at(7));
    fixture.reject(failed, 7);
    fixture.answer(Some(2));
    assert_eq!([0, 1].map(|partition| fixture.decision(partition)), ["first", "first"]);
}

#[test]
fn looks_up_partition_count_until_known_and_then_periodically() {
    let mut fixture = Fixture::new();
    for _ in 0..2 {
        let first = fixture.send(&fixture.at(0));
        fixture.decision(0);
        fixture.answer(None);
        fixture.acknowledge(first, 0);
    }
    let first = fixture.send(&fixture.at(0));
    fixture.answer(Some(1));
    fixture.acknowledge(first, 0);
    fixture.decision(0);
    fixture.assert_no_lookup();
    for round in 1..3 {
        fixture.barrier.tick(Instant::now() + REFRESH_INTERVAL * 2 * round);
        fixture.answer(None);
        assert_eq!(fixture.decision(0), "go");
    }
}

#[test]
fn added_partitions_start_closed_and_a_shrunken_topic_is_new() {
    let mut fixture = Fixture::with_partitions(1);
    // The client may already know that partition 1 exists.
    assert_eq!(fixture.decision(1), "first anywhere");
    let beyond = fixture.send(&fixture.at(1));
    assert_eq!([0, 1].map(|partition| fixture.decision(partition)), ["go", "wait"]);
    fixture.answer(Some(3));
    fixture.acknowledge(beyond, 1);
    assert_eq!([0, 1, 2].map(|partition| fixture.decision(partition)), ["go", "go", "first"]);
    fixture.barrier.tick(Instant::now() + REFRESH_INTERVAL * 2);
    assert_eq!(fixture.decision(0), "go");
    fixture.answer(Some(2));
    assert_eq!([0, 1].map(|partition| fixture.decision(partition)), ["first anywhere"; 2]);
}

#[test]
fn partitions_keys_by_the_known_count() {
    let mut fixture = Fixture::with_partitions(5);
    let of = |count| Partitioner::Murmur2.partition(KEY.0.as_bytes(), count);
    assert_eq!((of(5), of(8)), (Some(KEY.1), Some(KEY.2)));
    let keyed = fixture.record(Some(KEY.0), None);
    let first = fixture.send(&keyed);
    assert_eq!(fixture.barrier.firsts[&first].partition, of(5));
    fixture.acknowledge(first, i32::try_from(of(5).unwrap()).unwrap());
    assert_eq!(fixture.barrier.admit(&keyed), Admission::Go(of(5)));
    fixture.barrier.tick(Instant::now() + REFRESH_INTERVAL * 2);
    fixture.barrier.admit(&keyed);
    fixture.answer(Some(8));
    let first = fixture.send(&keyed);
    assert_eq!(fixture.barrier.firsts[&first].partition, of(8));
}

#[test]
fn keyless_records_open_each_partition_and_then_leave_the_choice_to_the_client() {
    let mut fixture = Fixture::with_partitions(3);
    let keyless = fixture.record(None, None);
    let firsts = [fixture.send(&keyless), fixture.send(&keyless)];
    assert_eq!(firsts.map(|first| fixture.barrier.firsts[&first].partition), [Some(1), Some(2)]);
    assert_eq!(fixture.barrier.admit(&keyless), Admission::Go(Some(0)));
    fixture.acknowledge(firsts[0], 1);
    fixture.acknowledge(firsts[1], 2);
    assert_eq!(fixture.barrier.admit(&keyless), Admission::Go(None));
}

#[test]
fn forgotten_topic_waits_for_first_writes_in_flight() {
    let mut fixture = Fixture::with_partitions(2);
    let first = fixture.send(&fixture.at(1));
    let topic = Arc::clone(&fixture.topic);
    fixture.barrier.forget(&topic);
    assert_eq!([0, 1].map(|partition| fixture.decision(partition)), ["wait"; 2]);
    fixture.acknowledge(first, 1);
    assert_eq!([0, 1].map(|partition| fixture.decision(partition)), ["first anywhere"; 2]);
}

#[test]
fn periodic_reset_waits_for_first_writes_in_flight() {
    let mut fixture = Fixture::with_partitions(2);
    let first = fixture.send(&fixture.at(1));
    let later = Instant::now() + RESET_INTERVAL;
    fixture.barrier.tick(later);
    assert_eq!(fixture.decision(0), "go");
    fixture.acknowledge(first, 1);
    fixture.barrier.tick(later);
    assert_eq!(fixture.decision(0), "first anywhere");
}

#[test]
fn finds_topic_by_name_at_any_address() {
    let mut barrier = Barrier::of(Some(Partitioner::Murmur2), None);
    let names: Vec<String> = (0..3 * RECENT).map(|number| format!("topic-{number}")).collect();
    for _ in 0..2 {
        // The second round allocates the names again.
        let found: Vec<usize> = names.iter().map(|name| barrier.index_of(&Arc::from(name.as_str()))).collect();
        assert_eq!(found, (0..names.len()).collect::<Vec<_>>());
    }
}

#[test]
fn barrier_is_disabled_for_transactions() {
    let mut fixture = Fixture::new();
    fixture.barrier = Barrier::of(None, None);
    assert_eq!([0, 0].map(|partition| fixture.decision(partition)), ["go", "go"]);
}
