//! The simulated DLQ store, and the operator who replays or drops its dead letters.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::oracle::{Defect, Event, Oracle};
use super::server::{OTHER_ROUTES, TABLES, TOPICS};
use crate::codes;
use crate::dlq::deferral::Deferral;
use crate::dlq::topic_queue::{Page, QueueStep};
use crate::dlq::{
    Cause, Conclusion, DeadLetter, DeadLetterId, Inventory, Marked, OnBadRow, OnClosedRoute, Parked, ParkingKey,
    Policy, Request,
};
use crate::port::Ticket;
use crate::position::{Identity, Place};
use crate::protocol::pgoutput::Message;
use crate::util::random::Random;

/// A DLQ store that checks each dead letter against the oracle.
#[derive(Debug, Default, Clone)]
pub(super) struct DlqStore {
    pub(super) entries: Vec<Entry>,
    /// The commands that are not answered yet.
    pub(super) commands: VecDeque<StoreCommand>,
    pub(super) is_down: bool,
    /// Whether it acts like the table, as opposed to the topic.
    pub(super) is_table: bool,
    /// Whether the relay defers the rows of a closed route.
    pub(super) defers: bool,
    pub(super) has_topic_queues: bool,
    pub(super) queue_coverage: super::topic_queues::Coverage,
    /// The number of entries that earlier sessions have written.
    earlier_entries: usize,
}

/// A command from the session to the store.
#[derive(Debug, Clone)]
pub(super) enum StoreCommand {
    DeadLetter(Ticket, Box<DeadLetter>),
    Separate(Ticket, DeadLetterId, Box<DeadLetter>),
    Step(QueueStep),
    Conclude(DeadLetterId, Conclusion),
    /// With keys, the store may only confirm that those are empty.
    Inventory(Option<Vec<ParkingKey>>),
}

/// The store's answer to a command.
#[derive(Debug)]
pub(super) enum StoreAnswer {
    DeadLetter(Ticket, bool),
    Separated(Ticket, bool),
    Page(Page),
    Concluded(DeadLetterId),
    Inventory(Inventory),
    Unparked(Vec<ParkingKey>),
}

#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub(super) dead_letter: DeadLetter,
    pub(super) event: usize,
    pub(super) mark: Option<Request>,
    /// Whether an operator cleared the mark, which turns off automatic replay.
    pub(super) was_unmarked: bool,
    /// Whether an operator ever marked the dead letter for dropping, even if the mark has since changed.
    was_drop_requested: bool,
    /// Whether the dead letter was parked at first and then failed on replay. Such dead letters may exceed the flood
    /// limit.
    became_root: bool,
    pub(super) is_open: bool,
    /// Whether it was sent, and then deleted because its row was queued again.
    pub(super) is_deleted: bool,
    /// Whether it comes from a topic's queue, whose limit has admitted it.
    pub(super) was_separated: bool,
    /// The number of simulated events at the time when the session first received an inventory in which this
    /// dead letter was closed. Until that time, the session may still park new rows behind it.
    seen_closed_at: Option<usize>,
}

fn has_one_of(entry: &Entry, keys: &[ParkingKey]) -> bool {
    entry.dead_letter.parking_key.as_ref().is_some_and(|key| keys.contains(key))
}

impl DlqStore {
    /// Executes the first command, and returns the answer.
    pub(super) fn perform(&mut self, oracle: &mut Oracle) -> Option<StoreAnswer> {
        Some(match self.commands.pop_front()? {
            StoreCommand::DeadLetter(ticket, dead_letter) => {
                StoreAnswer::DeadLetter(ticket, self.dead_letter(*dead_letter, oracle))
            }
            StoreCommand::Separate(ticket, id, dead_letter) => {
                StoreAnswer::Separated(ticket, self.separate(id, *dead_letter, oracle))
            }
            StoreCommand::Step(step) => StoreAnswer::Page(self.step(&step, oracle)),
            StoreCommand::Conclude(id, conclusion) => {
                self.conclude(id, &conclusion, oracle);
                StoreAnswer::Concluded(id)
            }
            StoreCommand::Inventory(Some(keys)) if self.are_unparked(&keys) => StoreAnswer::Unparked(keys),
            StoreCommand::Inventory(_) => StoreAnswer::Inventory(self.inventory()),
        })
    }

    fn are_unparked(&self, keys: &[ParkingKey]) -> bool {
        !self.open().any(|entry| has_one_of(entry, keys))
    }

    /// Notes that the session knows these keys to be empty.
    pub(super) fn unparked(&mut self, keys: &[ParkingKey], oracle: &Oracle) {
        for entry in self.entries.iter_mut().filter(|entry| !entry.is_open && has_one_of(entry, keys)) {
            entry.seen_closed_at.get_or_insert(oracle.events.len());
        }
    }

    /// Discards all commands, because the store failed or the session ended. Some may be executed first, without an
    /// answer.
    pub(super) fn fail(&mut self, oracle: &mut Oracle, random: &mut Random) {
        let count = if random.one_in(2) { random.index(self.commands.len() + 1) } else { 0 };
        for _ in 0..count {
            self.perform(oracle);
        }
        self.commands.clear();
    }

    pub(super) fn inventory(&self) -> Inventory {
        let mut parked: BTreeMap<ParkingKey, Parked> = BTreeMap::new();
        for Entry { dead_letter, .. } in self.open() {
            if let Some(key) = dead_letter.parking_key.clone() {
                let place = Place::of(dead_letter.identity, dead_letter.commit_time);
                let new = || Parked { key: key.clone(), entries: 0, first: place, has_failed: false };
                let parked = parked.entry(key.clone()).or_insert_with(new);
                parked.entries += 1;
                parked.has_failed |= dead_letter.cause.is_root();
                parked.first = parked.first.earlier(place);
            }
        }
        Inventory {
            entries: self.open().count() as u64,
            parked: parked.into_values().collect(),
            roots: self.roots(),
            parked_bytes: self.open().map(|entry| entry.dead_letter.parked_bytes()).sum(),
        }
    }

    /// Returns what the table reports to a new session.
    pub(super) fn deferral(&self, oracle: &Oracle) -> Deferral {
        // A failover rolls a real table back together with the outbox.
        let is_of_this_history = self.open().all(|entry| !oracle.events[entry.event].is_lost);
        let tables = self.open().map(|entry| entry.dead_letter.table.clone());
        Deferral {
            is_configured: self.defers,
            is_active: self.defers,
            has_topic_queues: self.has_topic_queues,
            may_append: self.has_topic_queues,
            in_wal_order: tables.filter(|_| self.is_table && is_of_this_history).collect(),
            ..Deferral::default()
        }
    }

    pub(super) fn session_began(&mut self) {
        self.earlier_entries = self.entries.len();
    }

    /// Notes that the session received an inventory, and so knows which dead letters are closed.
    pub(super) fn inventoried(&mut self, oracle: &Oracle) {
        for entry in self.entries.iter_mut().filter(|entry| !entry.is_open) {
            entry.seen_closed_at.get_or_insert(oracle.events.len());
        }
    }

    /// Implements [`crate::port::DeadLetters::marked`].
    pub(super) fn marked(&self, limit: usize, is_overtaking: bool) -> Vec<Marked> {
        let mut blocked = BTreeSet::new();
        let next = self.requests().filter(|(_, Entry { dead_letter, .. }, request)| {
            if dead_letter.cause.is_queued() {
                return true;
            }
            let Some(key) = dead_letter.parking_key.as_ref().filter(|_| !is_overtaking) else { return true };
            if request.is_none() {
                blocked.insert(key);
            }
            !blocked.contains(key)
        });
        let marked = next.filter_map(|(index, entry, request)| {
            Some(Marked { id: id_of(index), request: request?, letter: entry.dead_letter.clone(), fetched: None })
        });
        marked.take(limit).collect()
    }

    /// Returns each open dead letter in order, with its request. The request is the operator's mark, if there is one. A
    /// parked dead letter is replayed automatically if all earlier open dead letters of its key are being replayed.
    fn requests(&self) -> impl Iterator<Item = (usize, &Entry, Option<Request>)> {
        let mut waiting = BTreeSet::new();
        let mut open_keys = BTreeSet::new();
        let open = self.entries.iter().enumerate().filter(|(_, entry)| entry.is_open);
        open.map(move |(index, entry)| {
            if entry.queue().is_some() {
                return (index, entry, entry.mark.filter(|mark| *mark == Request::Drop));
            }
            let key = entry.dead_letter.parking_key.as_ref();
            let is_automatic = entry.replays_automatically() && !waiting.contains(&key);
            let is_probe = entry.dead_letter.cause.is_deferred() && !open_keys.contains(&key);
            let request = entry.mark.or((is_automatic || is_probe).then_some(Request::Replay));
            open_keys.extend(key.map(Some));
            let blocks = matches!(request, None | Some(Request::Drop)) || entry.dead_letter.cause.is_deferred();
            if blocks && key.is_some() {
                waiting.insert(key);
            }
            (index, entry, request)
        })
    }

    /// Simulates an operator who picks a dead letter, and either changes its mark or fixes the cause of its failure.
    /// Returns a line for the trace.
    pub(super) fn operator_step(&mut self, oracle: &mut Oracle, random: &mut Random) -> Option<String> {
        let open: Vec<usize> = (0..self.entries.len()).filter(|index| self.entries[*index].is_open).collect();
        if open.is_empty() {
            return None;
        }
        let index = random.pick(&open);
        let event = self.entries[index].event;
        if random.one_in(3) {
            oracle.events[event].is_bad = false;
            return Some(format!("the broker now accepts event {event}"));
        }
        let replay = Some(Request::Replay);
        let request = random.pick(&[replay, replay, replay, replay, Some(Request::Drop), None]);
        self.entries[index].mark = request;
        self.entries[index].was_unmarked |= request.is_none();
        self.entries[index].was_drop_requested |= request == Some(Request::Drop);
        Some(format!("{:?}, event {event}, is marked: {request:?}", id_of(index)))
    }

    /// Simulates an operator who empties the DLQ. Unless a dead letter is marked or replayed automatically, the
    /// operator replays it if possible and drops it otherwise.
    pub(super) fn resolve_all(&mut self, oracle: &mut Oracle) {
        for entry in self.entries.iter_mut().filter(|entry| entry.is_open) {
            oracle.events[entry.event].is_bad = false;
        }
        let needs_operator = |entry: &Entry| {
            !entry.replays_automatically() && !entry.dead_letter.cause.is_deferred() && entry.queue().is_none()
        };
        for entry in self.entries.iter_mut().filter(|entry| entry.is_open && needs_operator(entry)) {
            let is_unroutable = oracle.events[entry.event].defect == Some(Defect::Route);
            entry.mark.get_or_insert(if is_unroutable { Request::Drop } else { Request::Replay });
            entry.was_drop_requested |= is_unroutable;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.iter().all(|entry| !entry.is_open)
    }

    pub(super) fn check(&self, policy: &Policy) {
        assert!(policy.needs_store() || self.entries.is_empty(), "the policy forbids dead letters");
        let has_route_cause = |entry: &Entry| matches!(entry.dead_letter.cause, Cause::Route(_) | Cause::Deferred(_));
        let dead_letters_routes = policy.on_closed_route == OnClosedRoute::DeadLetter || self.defers;
        assert!(dead_letters_routes || !self.open().any(has_route_cause), "the policy was to wait for the route");
        let roots = self.open().filter(|entry| entry.dead_letter.cause.is_root() && !entry.became_root).count() as u64;
        assert!(roots <= policy.flood_limit, "{roots} root dead letters exceed the flood limit");
        let parked = || self.open().filter(|entry| entry.dead_letter.cause == Cause::Parked);
        assert!(
            policy.on_bad_row != OnBadRow::DeadLetter || parked().next().is_none(),
            "a row is parked against the policy"
        );
        let streamed = || parked().filter(|entry| !entry.was_separated);
        let bytes: u64 = streamed().map(|entry| entry.dead_letter.parked_bytes()).sum();
        assert!(bytes <= policy.parked_bytes || streamed().count() == 1, "{bytes} parked bytes exceed the limit");
    }

    /// Checks that each dead-lettered row is in exactly one state: open, sent or dropped.
    pub(super) fn check_exactly_once(&self, oracle: &Oracle) {
        let is_reread = |entry: &&Entry| oracle.events[entry.event].is_reread;
        for Entry { event, is_open, .. } in self.entries.iter().filter(|entry| !is_reread(entry)) {
            let was_sent = oracle.is_delivered(*event);
            let states = [*is_open, was_sent, oracle.events[*event].is_dropped];
            let count = states.iter().filter(|is_in_state| **is_in_state).count();
            assert_eq!(count, 1, "event {event}: open, sent, dropped: {states:?}");
        }
    }

    /// Returns whether the store has a dead letter for this row, open or closed.
    pub(super) fn has(&self, row: Identity) -> bool {
        self.entries.iter().any(|entry| entry.dead_letter.identity == row)
    }

    /// Returns the number of open dead letters of an event. It can have one for each timeline that it was read on.
    pub(super) fn open_of(&self, event: usize) -> u32 {
        self.open().map(|entry| u32::from(entry.event == event)).sum()
    }

    pub(super) fn is_open(&self, id: DeadLetterId) -> bool {
        self.entries[usize::try_from(id.0).unwrap()].is_open
    }

    /// Returns the open entries that are not in a topic's queue.
    fn open(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.is_open && entry.queue().is_none())
    }

    fn roots(&self) -> u64 {
        self.open().filter(|entry| entry.dead_letter.cause.is_root()).count() as u64
    }

    pub(super) fn dead_letter(&mut self, dead_letter: DeadLetter, oracle: &mut Oracle) -> bool {
        self.forget_sent(&dead_letter, oracle);
        let is_same = |entry: &&mut Entry| entry.dead_letter.identity == dead_letter.identity && !entry.is_deleted;
        if let Some(entry) = self.entries.iter_mut().find(is_same) {
            // The session that wrote it again keeps its key parked until a new inventory shows it as closed.
            entry.seen_closed_at = None;
            // The row may have joined another route's queue then. Now that this is empty, the row parks its own.
            if !entry.is_open {
                entry.dead_letter.parking_key = dead_letter.parking_key;
            }
            return false;
        }
        let event = event_of(&dead_letter);
        check(&dead_letter, event, oracle);
        check_cause(&dead_letter.cause, event, oracle);
        check_order(event, oracle);
        self.check_parking(&dead_letter, event, oracle);
        oracle.events[event].is_dead_lettered = true;
        self.entries.push(Entry {
            dead_letter,
            event,
            mark: None,
            was_unmarked: false,
            was_drop_requested: false,
            became_root: false,
            is_open: true,
            is_deleted: false,
            was_separated: false,
            seen_closed_at: None,
        });
        true
    }

    /// The table queues a sent row of an earlier session again, unless a newer row of its key is open.
    fn forget_sent(&mut self, dead_letter: &DeadLetter, oracle: &Oracle) {
        let event = event_of(dead_letter);
        let last = self.open().filter(|entry| entry.dead_letter.parking_key == dead_letter.parking_key).last();
        let is_queued_again = self.is_table
            && !dead_letter.cause.is_root()
            && dead_letter.parking_key.is_some()
            && !oracle.events[event].is_dropped
            && last.is_none_or(|last| last.event < event);
        let earlier = self.entries.iter_mut().take(self.earlier_entries);
        for entry in earlier.filter(|entry| entry.dead_letter.identity == dead_letter.identity) {
            entry.is_deleted |= is_queued_again && !entry.is_open;
        }
    }

    /// Checks that a row is parked only behind an older row, never behind a newer one. Otherwise a row that was
    /// published and then read again after a restart would be replayed after newer rows of its key. On a new timeline,
    /// a row may be parked behind its own dead letter from the old timeline.
    ///
    /// There is one exception. The relay also compares commit times, because LSNs of different clusters are not
    /// comparable. If the server's clock was set back between two rows, the relay cannot tell their order. It may then
    /// park an already delivered row behind a newer one, but never an undelivered row.
    fn check_parking(&self, dead_letter: &DeadLetter, number: usize, oracle: &Oracle) {
        if dead_letter.cause != Cause::Parked {
            return;
        }
        let of_key = |entry: &&Entry| entry.dead_letter.parking_key == dead_letter.parking_key;
        let was_open_then = |entry: &&Entry| entry.seen_closed_at.is_none_or(|events| events > number);
        let older = self.entries.iter().filter(of_key).filter(was_open_then).find(|entry| entry.event <= number);
        let is_set_back = |entry: &&Entry| entry.dead_letter.commit_time < dead_letter.commit_time;
        let is_order_unknown =
            || oracle.is_delivered(number) && self.entries.iter().filter(of_key).any(|entry| is_set_back(&entry));
        assert!(
            older.is_some() || is_order_unknown(),
            "event {number} was parked without an older dead letter of its key"
        );
    }

    pub(super) fn conclude(&mut self, id: DeadLetterId, conclusion: &Conclusion, oracle: &mut Oracle) {
        let entry = &mut self.entries[usize::try_from(id.0).unwrap()];
        if !entry.is_open {
            return;
        }
        match conclusion {
            Conclusion::Sent => {
                assert!(oracle.is_delivered(entry.event), "undelivered event {} was concluded as sent", entry.event);
                entry.is_open = false;
            }
            Conclusion::Dropped => {
                assert!(entry.was_drop_requested, "event {} was dropped without a request", entry.event);
                oracle.events[entry.event].is_dropped = true;
                entry.is_open = false;
            }
            Conclusion::Returned(cause) => {
                entry.mark = None;
                if cause.is_deferred() && !entry.dead_letter.cause.is_root() {
                    entry.dead_letter.cause = cause.clone();
                    return;
                }
                let problem = cause.problem().expect("a returned dead letter has a problem");
                let is_unroutable = entry.dead_letter.parking_key.as_ref().is_some_and(|key| key.route.is_none());
                let is_out_of_turn =
                    problem.code == codes::DLQ_WOULD_OVERTAKE && (is_unroutable || self.has_topic_queues);
                let may_fail = is_out_of_turn || !is_good(entry.event, oracle);
                assert!(may_fail, "the replay of good event {} was returned", entry.event);
                if !entry.dead_letter.cause.is_root() {
                    entry.dead_letter.cause = Cause::Row(problem.into());
                    entry.became_root = true;
                }
            }
        }
    }
}

impl Entry {
    /// Returns whether the dead letter may be replayed automatically: it is parked, and no operator has changed its
    /// mark.
    fn replays_automatically(&self) -> bool {
        self.dead_letter.cause == Cause::Parked && self.mark.is_none() && !self.was_unmarked
    }
}

pub(super) fn id_of(index: usize) -> DeadLetterId {
    DeadLetterId(i64::try_from(index).unwrap())
}

/// Returns the number of a dead letter's event, which is encoded in the event ID.
pub(super) fn event_of(dead_letter: &DeadLetter) -> usize {
    let id = dead_letter.event_id.as_deref().expect("every event has an id");
    usize::from_str_radix(id.rsplit('-').next().unwrap(), 16).unwrap()
}

/// If keys are parked, checks that all earlier events of the key are settled before this one is dead-lettered.
fn check_order(number: usize, oracle: &Oracle) {
    let event = &oracle.events[number];
    let key = |event: &Event| event.key.map(|key| (event.table, event.routed_topic(), key));
    if event.key.is_none() || !oracle.is_parking || oracle.is_settled(number) {
        return;
    }
    let is_missing = |other: &usize| !oracle.is_settled(*other) && !oracle.events[*other].is_lost;
    let older = (0..number).filter(|other| key(&oracle.events[*other]) == key(event)).find(is_missing);
    assert_eq!(older, None, "event {number} was dead-lettered before an earlier event of its key was settled");
}

/// Checks that the stated cause really applies to the event, so that no good row is dead-lettered together with a bad
/// one.
pub(super) fn check_cause(cause: &Cause, number: usize, oracle: &Oracle) {
    let event = &oracle.events[number];
    match cause {
        Cause::Row(_) => assert!(event.was_bad || event.defect.is_some(), "event {number} is not a bad row"),
        Cause::Route(_) | Cause::Deferred(_) | Cause::Queued(_) => {
            assert!(oracle.were_closed[event.topic], "the route of event {number} was never closed");
        }
        Cause::Parked => {}
    }
}

/// Returns whether the event never had a reason to fail.
fn is_good(number: usize, oracle: &Oracle) -> bool {
    let event = &oracle.events[number];
    !event.was_bad && event.defect.is_none() && !oracle.were_closed[event.topic]
}

/// Checks that a dead letter matches its event and contains the original row.
fn check(dead_letter: &DeadLetter, number: usize, oracle: &Oracle) {
    let event = &oracle.events[number];
    let (table, record) = (&dead_letter.table, dead_letter.record.as_ref());
    assert_eq!(
        (dead_letter.identity.commit_lsn, dead_letter.identity.ordinal),
        event.place(),
        "position of event {number}"
    );
    assert_eq!((table.schema.as_str(), table.table.as_str()), (TABLES[event.table].1, TABLES[event.table].2));
    // A parked row has the route of the entry that it follows.
    let topic_of = |route: &[u8]| {
        let index = TOPICS.iter().chain(&OTHER_ROUTES).position(|known| known.as_bytes() == route);
        index.expect("the route is known") % TOPICS.len()
    };
    let key = dead_letter.parking_key.as_ref().map(|key| (key.route.as_deref().map(topic_of), key.key.as_ref()));
    let follows_unroutable = key.is_some_and(|(route, _)| route.is_none()) && !oracle.unroutable_of(number).is_empty();
    // With templates, it follows an entry of its key in any topic.
    let follows_other_topic = oracle.has_templates && key.is_some_and(|(route, _)| oracle.has_row_in(route, number));
    let is_following = follows_unroutable || follows_other_topic;
    let topic = if is_following { key.and_then(|(route, _)| route) } else { event.routed_topic() };
    assert_eq!(key, event.key.map(|key| (topic, key.as_bytes())), "key of event {number}");
    assert_eq!(record.map_or(number, |record| oracle.event_of(record)), number, "event in the dead letter's record");
    assert!(record.is_some() || event.defect.is_some(), "event {number} has lost its record");
    assert!(record.is_none() || event.defect != Some(Defect::Route), "unroutable event {number} has a record");
    let (relation, insert) = (Message::parse(&dead_letter.row.relation), Message::parse(&dead_letter.row.insert));
    let (Ok(Message::Relation(relation)), Ok(Message::Insert(insert))) = (relation, insert) else {
        panic!("the dead letter of event {number} has no row");
    };
    assert_eq!((relation.id, relation.columns.len()), (insert.relation, insert.new.cells.len()));
}
