//! Runs the batcher against simulated clients and a cluster, with a seeded random schedule.
//!
//! The brokers stall, fail, and accept any request of a producer that they do not know, as real ones do. Either they
//! forget the producer at random, or the client splits batches at random (see [`Hazard`]).
//!
//! The pool grows and retires its extra clients at random, and leaders change, so partitions move at any moment. Each
//! client is a producer of its own, which a broker may know on one partition and not on another.
//!
//! After a failure, the caller starts a new batcher and resends what was not acknowledged.
//! Every record must arrive, and the first copies must be in order in each partition.

use std::collections::{BTreeMap, BTreeSet};

use super::*;

const SEEDS: u64 = 2_000;
const RECORDS: u64 = 150;

/// A `SplitMix64` generator.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        usize::try_from((mixed ^ (mixed >> 31)) % bound as u64).unwrap()
    }
}

/// A topic's index and a partition.
type Partition = (usize, i32);

#[derive(Clone, Copy)]
struct Event {
    topic: usize,
    destination: Destination,
    bytes: usize,
}

/// What can let a request overtake a rejected one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Hazard {
    /// The client splits any batch, but the brokers remember the producer.
    Splitting,
    /// The brokers forget the producer, but the client splits only the batches that it gets during a flush.
    Forgetting,
}

struct World {
    hazard: Hazard,
    random: Random,
    now: Instant,
    options: Options,
    batcher: Batcher<()>,
    counts: Vec<usize>,
    events: Vec<Event>,
    /// The tickets that the current batcher has not been offered, and those that it has not reported.
    unsent: BTreeSet<u64>,
    outstanding: BTreeSet<u64>,
    /// The client's requests, in order for each partition.
    requests: BTreeMap<Partition, VecDeque<Vec<(Slot, Ticket)>>>,
    /// The number of clients that may get batches.
    clients: usize,
    /// The client of each partition's last batch, and how often that has changed.
    senders: BTreeMap<Partition, usize>,
    moves: usize,
    /// The clients that the broker knows on each partition.
    known: BTreeSet<(Partition, usize)>,
    /// The partitions that have rejected a request.
    rejected: BTreeSet<Partition>,
    /// The topics whose partition count is being looked up.
    lookups: BTreeSet<usize>,
    logs: BTreeMap<Partition, Vec<u64>>,
    /// A partition without a leader.
    stalled: Option<Partition>,
}

impl World {
    fn new(seed: u64, hazard: Hazard, needs_first_write: bool) -> Self {
        let (mut random, now) = (Random(seed), Instant::now());
        let counts: Vec<usize> = (0..=random.below(3)).map(|_| 1 + random.below(5)).collect();
        let mut event = |_| {
            let topic = random.below(counts.len());
            let destination = match random.below(5) {
                0 => Destination::Any,
                1 => Destination::Partition(random.below(counts[topic]).try_into().unwrap()),
                _ => Destination::Hash(random.below(20).try_into().unwrap()),
            };
            Event { topic, destination, bytes: 1 + random.below(100) }
        };
        let events = (0..RECORDS).map(&mut event).collect();
        let options = Options {
            capacity: Window { records: 1 + random.below(60), bytes: 50 + random.below(5_000) },
            max_batch: Window { records: 1 + random.below(20), bytes: 50 + random.below(1_000) },
            linger: (random.below(2) == 0).then(|| Duration::from_millis(random.below(50) as u64)),
            is_transactional: !needs_first_write,
            transaction_timeout: Duration::from_mins(1),
        };
        let mut world = Self {
            hazard,
            random,
            now,
            options,
            batcher: Batcher::new(options, now),
            counts,
            events,
            unsent: (0..RECORDS).collect(),
            outstanding: BTreeSet::new(),
            requests: BTreeMap::new(),
            clients: 1,
            senders: BTreeMap::new(),
            moves: 0,
            known: BTreeSet::new(),
            rejected: BTreeSet::new(),
            lookups: BTreeSet::new(),
            logs: BTreeMap::new(),
            stalled: None,
        };
        world.start_client();
        world
    }

    fn start_client(&mut self) {
        self.batcher = Batcher::new(self.options, self.now);
        self.counts.iter().for_each(|_| self.batcher.add_topic());
        self.lookups = (0..self.counts.len()).collect();
        self.clients = 1;
        self.senders.clear();
        self.known.clear();
        self.rejected.clear();
    }

    /// Returns whether the first copies of the records are in order in every partition.
    fn run(&mut self) -> bool {
        for _ in 0..100_000 {
            if self.unsent.is_empty() && self.outstanding.is_empty() {
                return self.check_logs();
            }
            self.step();
        }
        panic!("delivery has stopped");
    }

    fn step(&mut self) {
        match self.random.below(14) {
            0..3 => (0..self.random.below(8)).for_each(|_| self.offer()),
            3..6 => self.send(),
            6..9 => self.answer(),
            9 => self.now += Duration::from_millis(self.random.below(120) as u64),
            10 => {
                if let Some(topic) = self.lookups.pop_first() {
                    let partitions = Partitions { count: self.counts[topic], are_replicated: true };
                    self.batcher.on_lookup(topic, (self.random.below(3) > 0).then_some(partitions));
                }
            }
            11..13 => self.adjust_pool(),
            _ => self.stalled = self.busy_partition().filter(|_| self.random.below(2) == 0),
        }
        assert_eq!(self.batcher.outstanding(), self.outstanding.len());
    }

    fn adjust_pool(&mut self) {
        if self.random.below(5) == 0 {
            self.clients = 1;
            return self.batcher.use_only_first_client();
        }
        // A new client takes the number of a retired one, once that has closed. It has a new producer ID.
        let next = self.clients;
        if next < MAX_CLIENTS && !self.batcher.has_batches_in_flight(next) {
            for (partition, client) in &self.senders {
                assert!(*client != next || self.requests[partition].is_empty(), "a client closed with a request");
            }
            self.known.retain(|(_, client)| *client != next);
            self.batcher.on_client_closed(next);
            self.clients += 1;
        }
        self.batcher.spread(self.clients, self.now);
    }

    fn offer(&mut self) {
        let Some(&ticket) = self.unsent.first().filter(|_| self.rejected.is_empty()) else { return };
        let Event { topic, destination, bytes } = self.events[usize::try_from(ticket).unwrap()];
        if self.batcher.has_room(bytes) {
            let queue = self.batcher.queue_for(topic, destination);
            self.batcher.push(queue, Entry { ticket: Ticket(ticket), destination, bytes, record: () }, || self.now);
            self.unsent.remove(&ticket);
            self.outstanding.insert(ticket);
            assert!(self.outstanding.len() <= self.options.capacity.records);
        }
    }

    fn send(&mut self) {
        let mut flushing = Flushing::default();
        flushing[..self.clients].fill_with(|| self.random.below(3) == 0);
        let is_flushing = flushing.contains(&true);
        self.batcher.tick(self.now);
        while let Some(batch) = self.batcher.next_batch(self.now, flushing) {
            assert!(self.rejected.is_empty(), "a batch follows a failure");
            assert!(batch.client < self.clients, "a retired client got a batch");
            self.accept(&batch, flushing[batch.client] || self.hazard == Hazard::Splitting);
        }
        let deadline = self.batcher.deadline(flushing);
        assert!(deadline.is_none_or(|deadline| deadline > self.now), "the producer would spin");
        let will_wake =
            deadline.is_some() || is_flushing || self.busy_partition().is_some() || !self.lookups.is_empty();
        assert!(will_wake || !self.batcher.has_waiting() || !self.rejected.is_empty(), "the producer would hang");
    }

    /// Takes a batch as the client does, and splits it into requests.
    fn accept(&mut self, Batch { queue, client, topic, partition, entries }: &Batch<()>, may_split: bool) {
        let (bytes, limit) = (entries.iter().map(|entry| entry.bytes).sum::<usize>(), self.options.max_batch);
        assert!(entries.len() == 1 || (entries.len() <= limit.records && bytes <= limit.bytes));
        let count = i32::try_from(self.counts[*topic]).unwrap();
        let partition_of = |destination| match destination {
            Destination::Partition(partition) => Some(partition),
            Destination::Hash(hash) => Some(hash.cast_signed() % count),
            Destination::Any => None,
        };
        self.lookups.extend(partition.is_none().then_some(*topic));
        let partition = partition.or(partition_of(entries[0].destination)).unwrap_or(count - 1);
        let previous = self.senders.insert((*topic, partition), *client);
        self.moves += usize::from(previous.is_some_and(|previous| previous != *client));
        let requests = self.requests.entry((*topic, partition)).or_default();
        assert!(requests.is_empty(), "a partition has two batches in flight");
        for (position, entry) in entries.iter().enumerate() {
            assert!(partition_of(entry.destination).is_none_or(|expected| expected == partition));
            if position == 0 || (may_split && self.random.below(3) == 0) {
                requests.push_back(Vec::new());
            }
            requests.back_mut().unwrap().push((Slot { queue: *queue, position }, entry.ticket));
        }
    }

    fn busy_partition(&mut self) -> Option<Partition> {
        let busy: Vec<_> = self.requests.iter().filter(|(_, requests)| !requests.is_empty()).collect();
        busy.get(self.random.below(busy.len().max(1))).map(|(partition, _)| **partition)
    }

    /// Answers one request, or resets the client once a failure has drained.
    fn answer(&mut self) {
        let Some(partition) = self.busy_partition() else { return self.reset_if_failed() };
        if self.stalled == Some(partition) {
            return;
        }
        let request = self.requests.get_mut(&partition).unwrap().pop_front().unwrap();
        let producer = (partition, self.senders[&partition]);
        if self.hazard == Hazard::Forgetting && self.random.below(2) == 0 {
            self.known.remove(&producer);
        }
        let is_out_of_sequence = self.rejected.contains(&partition) && self.known.contains(&producer);
        let is_written = !is_out_of_sequence && self.random.below(25) > 0;
        if is_written {
            self.known.insert(producer);
            self.logs.entry(partition).or_default().extend(request.iter().map(|(_, ticket)| ticket.0));
        } else {
            self.rejected.insert(partition);
        }
        let written = Written { partition: partition.1, leader: i32::from(self.random.below(4) == 0) };
        for (slot, ticket) in request {
            assert_eq!(self.batcher.on_report(slot, is_written.then_some(written), self.now), Some(ticket));
            assert!(self.outstanding.remove(&ticket.0), "{ticket:?} was reported twice");
            self.unsent.extend((!is_written).then_some(ticket.0));
        }
    }

    fn reset_if_failed(&mut self) {
        if !self.rejected.is_empty() {
            let withdrawn: BTreeSet<u64> = self.batcher.withdraw().into_iter().map(|(_, ticket)| ticket.0).collect();
            assert_eq!(withdrawn, std::mem::take(&mut self.outstanding));
            self.unsent.extend(withdrawn);
            self.start_client();
        }
    }

    fn check_logs(&self) -> bool {
        let mut written: Vec<u64> = self.logs.values().flatten().copied().collect();
        written.sort_unstable();
        assert_eq!(written, (0..RECORDS).collect::<Vec<_>>());
        // A record for any partition may move to another one when it is resent.
        let has_order = |ticket: &&u64| self.events[usize::try_from(**ticket).unwrap()].destination != Destination::Any;
        self.logs.values().all(|log| log.iter().filter(has_order).is_sorted())
    }
}

#[test]
fn every_record_arrives_in_order() {
    let mut runs_with_moves = 0;
    for seed in 0..SEEDS {
        let mut world = World::new(seed, Hazard::Splitting, true);
        assert!(world.run(), "seed {seed}");
        runs_with_moves += u64::from(world.moves > 0);
    }
    assert!(runs_with_moves > SEEDS / 2, "partitions moved in only {runs_with_moves} runs");
}

#[test]
fn order_does_not_depend_on_the_broker_remembering_the_producer() {
    for seed in 0..SEEDS {
        assert!(World::new(seed, Hazard::Forgetting, seed % 2 == 0).run(), "seed {seed}");
    }
}

#[test]
fn simulation_detects_reordering_without_first_writes() {
    assert!((0..SEEDS).any(|seed| !World::new(seed, Hazard::Splitting, false).run()));
}
