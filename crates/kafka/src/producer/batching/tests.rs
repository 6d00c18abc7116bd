//! Tests of single rules. The [simulation](super::simulation) checks them together.

use super::*;

const NO_FLUSH: Flushing = [false; MAX_CLIENTS];
const BROKERS: i32 = 3;
const MILLISECOND: Duration = Duration::from_millis(1);

/// A batcher with one topic, and a clock.
struct Fixture {
    batcher: Batcher<()>,
    now: Instant,
    next_ticket: u64,
}

fn options() -> Options {
    let max_batch = Window { records: 3_000, bytes: 1_000_000 };
    let transaction_timeout = Duration::from_mins(1);
    Options { capacity: Window::UNLIMITED, max_batch, linger: None, is_transactional: false, transaction_timeout }
}

fn unreplicated(count: usize) -> Partitions {
    Partitions { count, are_replicated: false }
}

impl Fixture {
    fn new(options: Options, partitions: usize) -> Self {
        let now = Instant::now();
        let mut batcher = Batcher::new(options, now);
        batcher.add_topic();
        if partitions > 0 {
            batcher.on_lookup(0, Some(unreplicated(partitions)));
        }
        Self { batcher, now, next_ticket: 0 }
    }

    /// Creates a fixture whose partitions need no first write.
    fn opened(options: Options, partitions: usize) -> Self {
        Self::new(Options { is_transactional: true, ..options }, partitions)
    }

    fn push(&mut self, destination: Destination) {
        let entry = Entry { ticket: Ticket(self.next_ticket), destination, bytes: 100, record: () };
        self.next_ticket += 1;
        let queue = self.batcher.queue_for(0, destination);
        self.batcher.push(queue, entry, || self.now);
    }

    fn push_to(&mut self, partitions: impl IntoIterator<Item = i32>) {
        partitions.into_iter().for_each(|partition| self.push(Destination::Partition(partition)));
    }

    fn due(&mut self) -> Vec<Batch<()>> {
        self.batcher.tick(self.now);
        std::iter::from_fn(|| self.batcher.next_batch(self.now, NO_FLUSH)).collect()
    }

    fn acknowledge(&mut self, batches: &[Batch<()>]) {
        for Batch { queue, partition, entries, .. } in batches {
            let partition = partition.unwrap_or(0);
            let written = Written { partition, leader: partition % BROKERS };
            for position in 0..entries.len() {
                self.batcher.on_report(Slot { queue: *queue, position }, Some(written), self.now).unwrap();
            }
        }
    }

    /// Sends one record to each of the partitions, and returns the acknowledged batches.
    fn deliver(&mut self, partitions: impl IntoIterator<Item = i32>) -> Vec<Batch<()>> {
        self.push_to(partitions);
        let due = self.due();
        self.acknowledge(&due);
        due
    }

    /// Spreads records over the partitions for five seconds, with a broker that answers within the millisecond. Returns
    /// the average batch size of the last four seconds.
    fn batch_size_at(&mut self, per_millisecond: u32) -> usize {
        let (mut records, mut batches) = (0, 0);
        for millisecond in 0..5_000 {
            (0..per_millisecond)
                .for_each(|record| self.push(Destination::Hash(millisecond * per_millisecond + record)));
            let due = self.due();
            self.now += MILLISECOND;
            self.acknowledge(&due);
            if millisecond >= 1_000 {
                records += due.iter().map(|batch| batch.entries.len()).sum::<usize>();
                batches += due.len();
            }
        }
        records / batches
    }
}

/// Returns each batch's partition and size.
fn shapes(batches: &[Batch<()>]) -> Vec<(Option<i32>, usize)> {
    batches.iter().map(|batch| (batch.partition, batch.entries.len())).collect()
}

#[test]
fn batch_in_flight_holds_back_only_its_own_partition() {
    let mut fixture = Fixture::new(options(), 2);
    fixture.push_to([0]);
    let first = fixture.due();
    fixture.push_to([0, 1, 0]);
    assert_eq!(shapes(&fixture.due()), [(Some(1), 1)]);
    fixture.acknowledge(&first);
    assert_eq!(shapes(&fixture.due()), [(Some(0), 2)]);
}

#[test]
fn first_writes_open_all_partitions_in_one_round_trip() {
    let mut fixture = Fixture::new(options(), 3);
    for idle in [Duration::ZERO, Duration::from_hours(1)] {
        fixture.now += idle;
        fixture.push_to([0, 1, 2].repeat(10));
        for size in [1, 9] {
            let due = fixture.due();
            assert_eq!(shapes(&due), [0, 1, 2].map(|partition| (Some(partition), size)));
            fixture.acknowledge(&due);
        }
    }
}

#[test]
fn topic_sends_one_record_for_each_failed_lookup() {
    let mut fixture = Fixture::new(options(), 0);
    (0..6).for_each(|hash| fixture.push(Destination::Hash(hash)));
    assert_eq!(shapes(&fixture.due()), [], "the first lookup is running");
    fixture.batcher.on_lookup(0, None);
    let first = fixture.due();
    assert_eq!(shapes(&first), [(None, 1)]);
    fixture.acknowledge(&first);
    assert_eq!(shapes(&fixture.due()), [], "the count may arrive at any moment");
    fixture.batcher.on_lookup(0, None);
    let first = fixture.due();
    assert_eq!(shapes(&first), [(None, 1)]);
    fixture.batcher.on_lookup(0, Some(unreplicated(2)));
    fixture.push(Destination::Hash(6));
    assert_eq!(shapes(&fixture.due()), [], "the first record may be in any partition");
    fixture.acknowledge(&first);
    assert_eq!(shapes(&fixture.due()), [(Some(0), 3), (Some(1), 1)]);
}

#[test]
fn batches_grow_with_the_rate_and_do_not_shrink_with_many_partitions() {
    for (partitions, per_millisecond, expected) in
        [(3, 1, 1..=1), (240, 1, 1..=1), (3, 5, 5..=15), (3, 100, 600..=800), (1_000, 100, 50..=65)]
    {
        let size = Fixture::new(options(), partitions).batch_size_at(per_millisecond);
        assert!(expected.contains(&size), "{size} at {per_millisecond} per ms over {partitions} partitions");
    }
}

#[test]
fn linger_ends_when_the_source_pauses_or_the_caller_waits() {
    let mut fixture = Fixture::new(options(), 1_000);
    fixture.batch_size_at(100);
    assert_eq!(shapes(&fixture.due()), []);
    let deadline = fixture.batcher.deadline(NO_FLUSH).unwrap();
    assert!(deadline <= fixture.now + 10 * MILLISECOND);
    fixture.batcher.hurry();
    assert_eq!(fixture.due().len(), MAX_BATCHES);
}

#[test]
fn fixed_linger_replaces_the_adaptive_one() {
    let mut fixture = Fixture::new(Options { linger: Some(70 * MILLISECOND), ..options() }, 1);
    fixture.push_to([0]);
    assert_eq!(shapes(&fixture.due()), []);
    fixture.now += 70 * MILLISECOND;
    assert_eq!(fixture.batcher.deadline(NO_FLUSH), Some(fixture.now));
    assert_eq!(shapes(&fixture.due()), [(Some(0), 1)]);
}

#[test]
fn batch_fits_in_one_request() {
    for (records, bytes, expected) in [(3_000, 50, 1), (3_000, 250, 2), (3, 1_000, 3)] {
        let mut fixture = Fixture::opened(Options { max_batch: Window { records, bytes }, ..options() }, 1);
        fixture.push_to([0; 8]);
        assert_eq!(shapes(&fixture.due()), [(Some(0), expected)]);
    }
}

#[test]
fn only_single_records_are_sent_during_a_flush() {
    let mut fixture = Fixture::opened(options(), 2);
    fixture.push_to([0, 1, 1]);
    assert_eq!(fixture.batcher.next_batch(fixture.now, [true; MAX_CLIENTS]).unwrap().partition, Some(0));
    assert!(fixture.batcher.next_batch(fixture.now, [true; MAX_CLIENTS]).is_none());
    assert_eq!(shapes(&fixture.due()), [(Some(1), 2)]);
}

#[test]
fn overdue_batches_make_room_for_other_partitions() {
    let mut fixture = Fixture::new(options(), 101);
    fixture.push_to(0..101);
    assert_eq!(fixture.due().len(), MAX_BATCHES);
    fixture.now = fixture.batcher.deadline(NO_FLUSH).unwrap();
    assert_eq!(shapes(&fixture.due()), [(Some(100), 1)]);
}

#[test]
fn window_is_unlimited_only_while_some_partitions_are_stalled_and_others_are_not() {
    let mut fixture = Fixture::new(options(), 2);
    fixture.push_to([0, 1]);
    let due = fixture.due();
    fixture.now += STALLED;
    fixture.due();
    assert_eq!(fixture.batcher.window(), Window::SMALLEST, "the whole cluster may be down");
    fixture.acknowledge(&due[1..]);
    fixture.due();
    assert_eq!(fixture.batcher.window(), Window::UNLIMITED);
    assert_eq!(fixture.batcher.stalled(), Some((0, 0, fixture.now)), "the other batch may have been ahead");
    fixture.batcher.spread(2, fixture.now);
    assert_eq!(fixture.batcher.window(), Window::SMALLEST, "the extra clients have yet to retire");
    fixture.batcher.use_only_first_client();
    assert_eq!(fixture.batcher.window(), Window::UNLIMITED);
    fixture.acknowledge(&due[..1]);
    fixture.due();
    assert_eq!(fixture.batcher.window(), Window::SMALLEST);
}

#[test]
fn window_grows_with_the_shortest_round_trip() {
    let mut fixture = Fixture::new(options(), 1);
    for round_trip in [500, 30, 80].repeat(4) {
        fixture.push_to([0]);
        let due = fixture.due();
        fixture.now += round_trip * MILLISECOND;
        fixture.acknowledge(&due);
    }
    assert_eq!(fixture.batcher.window().records, 8_500);
}

#[test]
fn records_for_any_partition_take_turns_and_avoid_a_stalled_one() {
    let mut fixture = Fixture::opened(options(), 3);
    let mut used = Vec::new();
    for round in 0..6 {
        (0..2).for_each(|_| fixture.push(Destination::Any));
        let due = fixture.due();
        used.extend(shapes(&due));
        if round > 0 {
            fixture.acknowledge(&due);
        }
    }
    assert_eq!(used, [0, 1, 2, 1, 2, 1].map(|partition| (Some(partition), 2)));
}

#[test]
fn replication_widens_the_window_only_for_many_partitions() {
    for (count, are_replicated, expected) in
        [(6, true, 5_000), (60, false, 6_100), (60, true, 18_000), (240, true, 18_000)]
    {
        let mut fixture = Fixture::new(options(), 0);
        fixture.batcher.on_lookup(0, Some(Partitions { count, are_replicated }));
        fixture.push_to(0..count.try_into().unwrap());
        assert_eq!(fixture.batcher.window().records, expected, "{count} {are_replicated}");
    }
}

#[test]
fn only_replicated_partitions_cause_congestion() {
    for (are_replicated, expected) in [(true, Traffic::Congested), (false, Traffic::Light)] {
        let mut fixture = Fixture::new(options(), 0);
        fixture.batcher.on_lookup(0, Some(Partitions { count: 60, are_replicated }));
        fixture.push_to(0..60);
        for batch in fixture.due() {
            fixture.now += 5 * MILLISECOND;
            fixture.acknowledge(&[batch]);
        }
        assert_eq!(fixture.batcher.congestion.traffic(), expected);
    }
}

#[test]
fn partitions_in_use_are_spread_evenly_for_each_leader() {
    let mut fixture = Fixture::new(options(), 90);
    fixture.deliver(0..90);
    fixture.now += Duration::from_mins(1);
    fixture.deliver(0..36);
    for clients in [2, 3, 4, 6] {
        fixture.batcher.spread(clients, fixture.now);
        let batches = fixture.deliver(0..36);
        for leader in 0..BROKERS {
            let mut counts = vec![0; clients];
            for batch in batches.iter().filter(|batch| batch.partition.unwrap() % BROKERS == leader) {
                counts[batch.client] += 1;
            }
            assert_eq!(counts, vec![12 / clients; clients]);
        }
    }
}

#[test]
fn moved_partition_waits_for_its_batch_and_starts_with_a_first_write() {
    let mut fixture = Fixture::new(options(), 1);
    fixture.push_to([0; 4]);
    let first = fixture.due();
    fixture.batcher.assign(first[0].queue, 1);
    assert_eq!(shapes(&fixture.due()), []);
    fixture.acknowledge(&first);
    for size in [1, 2] {
        let due = fixture.due();
        assert_eq!((due[0].client, due[0].entries.len()), (1, size));
        fixture.acknowledge(&due);
    }
}

#[test]
fn flush_holds_back_only_its_own_client() {
    let mut fixture = Fixture::opened(options(), 2);
    let queue = fixture.deliver([1])[0].queue;
    fixture.batcher.assign(queue, 1);
    fixture.push_to([0, 0, 1, 1]);
    let mut flushing = NO_FLUSH;
    flushing[FIRST_CLIENT] = true;
    assert_eq!(fixture.batcher.next_batch(fixture.now, flushing).unwrap().partition, Some(1));
    assert!(fixture.batcher.next_batch(fixture.now, flushing).is_none());
}

#[test]
fn transaction_sends_one_batch_for_each_partition_while_requests_queue() {
    let mut fixture = Fixture::opened(options(), 0);
    fixture.batcher.on_lookup(0, Some(Partitions { count: 60, are_replicated: true }));
    fixture.push_to(0..60);
    for batch in fixture.due() {
        fixture.now += 10 * MILLISECOND;
        fixture.acknowledge(&[batch]);
    }
    for _ in 0..10 {
        fixture.push_to([0]);
        assert_eq!(shapes(&fixture.due()), []);
        fixture.now += 10 * MILLISECOND;
    }
    fixture.batcher.hurry();
    let due = fixture.due();
    assert_eq!(shapes(&due), [(Some(0), 10)]);
    fixture.acknowledge(&due);

    fixture.now += Duration::from_secs(1);
    assert_eq!(shapes(&fixture.deliver([0])), [(Some(0), 1)], "nothing lingers after a pause");
}

#[test]
fn batch_that_waits_for_its_turn_is_not_stalled() {
    let mut fixture = Fixture::new(options(), 6);
    fixture.push_to(0..6);
    let mut due = fixture.due();
    fixture.acknowledge(&due.split_off(5));
    for batch in due {
        fixture.now += STALLED / 2;
        fixture.due();
        assert_eq!(fixture.batcher.stalled(), None);
        fixture.acknowledge(&[batch]);
    }
}

#[test]
fn oldest_batch_is_not_stuck_while_batches_of_its_time_are_acknowledged() {
    let mut fixture = Fixture::opened(options(), 20);
    fixture.push_to(0..20);
    let due = fixture.due();
    for batch in due[1..].chunks(1).rev() {
        fixture.now += STALLED;
        fixture.acknowledge(batch);
        assert_eq!(fixture.batcher.stuck_since(), Some(fixture.now));
    }

    // These batches have overtaken it.
    let last_turn_at = fixture.now;
    for _ in 0..5 {
        fixture.now += STALLED;
        assert_eq!(fixture.deliver([1]).len(), 1);
    }
    assert_eq!(fixture.batcher.stalled(), Some((0, 0, last_turn_at)));
}

#[test]
fn batch_that_has_queued_for_long_is_stuck_only_from_its_turn_on() {
    let mut fixture = Fixture::opened(options(), 3);
    fixture.push_to(0..3);
    let due = fixture.due();
    fixture.acknowledge(&due[2..]);
    fixture.now += 10 * STALLED;
    fixture.acknowledge(&due[..1]);
    let turn_at = fixture.now;
    fixture.now += STALLED;
    fixture.due();
    assert_eq!(fixture.batcher.stalled(), Some((0, 1, turn_at)));
}

#[test]
fn collected_records_do_not_all_reach_the_clients_at_once() {
    let mut fixture = Fixture::opened(options(), 50);
    for _ in 0..1_000 {
        fixture.push_to(0..50);
    }
    let sizes: Vec<usize> = fixture.due().iter().map(|batch| batch.entries.len()).collect();
    assert_eq!(sizes, [vec![1_000; 16], vec![SMALL_BATCH; 34]].concat());
}

#[test]
fn replicated_batches_are_overdue_only_when_their_queue_stops_and_the_pool_has_retired() {
    let mut fixture = Fixture::new(options(), 0);
    fixture.batcher.on_lookup(0, Some(Partitions { count: 150, are_replicated: true }));
    fixture.push_to(0..150);
    for batch in fixture.due().drain(..10) {
        fixture.now += OVERDUE;
        fixture.acknowledge(&[batch]);
        assert_eq!(fixture.due().len(), 1);
    }
    fixture.batcher.spread(2, fixture.now);
    fixture.now += STALLED;
    assert_eq!(shapes(&fixture.due()), []);
    fixture.batcher.use_only_first_client();
    assert_eq!(fixture.due().len(), 40);
}

#[test]
fn transaction_has_room_only_for_the_requests_that_fit_into_its_timeout() {
    let options = Options { transaction_timeout: Duration::from_secs(5), ..options() };
    let mut at_least_once = Fixture::new(options, 200);
    at_least_once.push_to(0..200);
    assert!(at_least_once.batcher.has_room(100));

    let mut fixture = Fixture::opened(options, 200);
    fixture.push_to((0..49).cycle().take(5000));
    assert!(fixture.batcher.has_room(100), "further records of a partition need no further request");
    fixture.push_to([49]);
    assert!(!fixture.batcher.has_room(100));
    fixture.batcher.hurry();
    let batches = fixture.due();
    assert!(!fixture.batcher.has_room(100));
    fixture.acknowledge(&batches);
    fixture.push_to(0..99);
    assert!(fixture.batcher.has_room(100), "the brokers have proven that they serve more");
}
