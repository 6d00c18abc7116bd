//! The simulated DLQ store, and the operator who replays or drops its dead letters.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::facts::{Event, Facts, Fault};
use super::random::Random;
use super::server::TABLES;
use crate::dlq::{
    Cause, Conclusion, DeadLetter, DeadLetterId, Inventory, Marked, OnBadRow, OnClosedRoute, Parked, ParkingKey,
    Policy, Request,
};
use crate::port::Ticket;
use crate::position::{Identity, Place};
use crate::protocol::pgoutput::Message;

/// A DLQ store that checks each dead letter against the oracle.
#[derive(Debug, Default, Clone)]
pub(super) struct LetterStore {
    letters: Vec<Stored>,
    /// The commands that are not answered yet.
    pub(super) orders: VecDeque<StoreOrder>,
    pub(super) is_away: bool,
}

/// A command from the session to the store.
#[derive(Debug, Clone)]
pub(super) enum StoreOrder {
    SetAside(Ticket, Box<DeadLetter>),
    Conclude(DeadLetterId, Conclusion),
    Inventory,
}

/// The store's answer to a command.
#[derive(Debug)]
pub(super) enum StoreAnswer {
    SetAside(Ticket, bool),
    Concluded(DeadLetterId),
    Inventory(Inventory),
}

#[derive(Debug, Clone)]
struct Stored {
    letter: DeadLetter,
    event: usize,
    mark: Option<Request>,
    /// Whether an operator cleared the mark, which turns off automatic replay.
    is_kept: bool,
    /// Whether an operator ever marked the dead letter for dropping, even if the mark has since changed.
    was_given_up: bool,
    /// Whether the dead letter was parked at first, and then its replay failed.
    became_root: bool,
    is_open: bool,
    /// The number of events that existed when an inventory first showed the dead letter as closed. Until then, it may
    /// still park its key.
    missed_at: Option<usize>,
}

impl LetterStore {
    /// Executes the first command, and returns the answer.
    pub(super) fn perform(&mut self, facts: &mut Facts) -> Option<StoreAnswer> {
        Some(match self.orders.pop_front()? {
            StoreOrder::SetAside(ticket, letter) => StoreAnswer::SetAside(ticket, self.set_aside(*letter, facts)),
            StoreOrder::Conclude(id, conclusion) => {
                self.conclude(id, &conclusion, facts);
                StoreAnswer::Concluded(id)
            }
            StoreOrder::Inventory => StoreAnswer::Inventory(self.inventory()),
        })
    }

    /// Discards all commands, because the store failed or the session ended. Some may be executed first, without an
    /// answer.
    pub(super) fn fail(&mut self, facts: &mut Facts, random: &mut Random) {
        let count = if random.one_in(2) { random.index(self.orders.len() + 1) } else { 0 };
        for _ in 0..count {
            self.perform(facts);
        }
        self.orders.clear();
    }

    pub(super) fn inventory(&self) -> Inventory {
        let mut parked: BTreeMap<ParkingKey, Parked> = BTreeMap::new();
        for Stored { letter, .. } in self.open() {
            if let Some(key) = letter.parking_key.clone() {
                let place = Place::of(letter.identity, letter.commit_time);
                let new = || Parked { key: key.clone(), letters: 0, first: place };
                let parked = parked.entry(key.clone()).or_insert_with(new);
                parked.letters += 1;
                parked.first = parked.first.earlier(place);
            }
        }
        Inventory {
            letters: self.open().count() as u64,
            parked: parked.into_values().collect(),
            roots: self.roots(),
            parked_bytes: self.open().map(|stored| stored.letter.parked_bytes()).sum(),
        }
    }

    /// Notes that the session received an inventory, and so knows which dead letters are closed.
    pub(super) fn inventoried(&mut self, facts: &Facts) {
        for stored in self.letters.iter_mut().filter(|stored| !stored.is_open) {
            stored.missed_at.get_or_insert(facts.events.len());
        }
    }

    /// Implements [`crate::port::DeadLetters::marked`].
    pub(super) fn marked(&self, limit: usize, is_overtaking: bool) -> Vec<Marked> {
        let mut blocked = BTreeSet::new();
        let next = self.requests().filter(|(_, Stored { letter, .. }, request)| {
            let Some(key) = letter.parking_key.as_ref().filter(|_| !is_overtaking) else { return true };
            if request.is_none() {
                blocked.insert(key);
            }
            !blocked.contains(key)
        });
        let marked = next.filter_map(|(place, stored, request)| {
            Some(Marked { id: id_of(place), request: request?, letter: stored.letter.clone(), fetched: None })
        });
        marked.take(limit).collect()
    }

    /// Returns each open dead letter in order, with its request. The request is the operator's mark, if there is one. A
    /// parked dead letter is replayed automatically if all earlier open dead letters of its key are being replayed.
    fn requests(&self) -> impl Iterator<Item = (usize, &Stored, Option<Request>)> {
        let mut waiting = BTreeSet::new();
        let open = self.letters.iter().enumerate().filter(|(_, stored)| stored.is_open);
        open.map(move |(place, stored)| {
            let key = stored.letter.parking_key.as_ref();
            let follows = stored.may_follow() && !waiting.contains(&key);
            let request = stored.mark.or(follows.then_some(Request::Replay));
            if matches!(request, None | Some(Request::Drop)) && key.is_some() {
                waiting.insert(key);
            }
            (place, stored, request)
        })
    }

    /// Simulates an operator who picks a dead letter, and either changes its mark or fixes the cause of its failure.
    /// Returns a line for the trace.
    pub(super) fn look_after(&mut self, facts: &mut Facts, random: &mut Random) -> Option<String> {
        let open: Vec<usize> = (0..self.letters.len()).filter(|place| self.letters[*place].is_open).collect();
        if open.is_empty() {
            return None;
        }
        let place = random.pick(&open);
        let event = self.letters[place].event;
        if random.one_in(3) {
            facts.events[event].is_bad = false;
            return Some(format!("the broker now accepts event {event}"));
        }
        let replay = Some(Request::Replay);
        let request = random.pick(&[replay, replay, replay, replay, Some(Request::Drop), None]);
        self.letters[place].mark = request;
        self.letters[place].is_kept |= request.is_none();
        self.letters[place].was_given_up |= request == Some(Request::Drop);
        Some(format!("{:?}, event {event}, is marked: {request:?}", id_of(place)))
    }

    /// Simulates an operator who empties the DLQ. Unless a dead letter is marked or replayed automatically, the
    /// operator replays it if possible and drops it otherwise.
    pub(super) fn clear_up(&mut self, facts: &mut Facts) {
        for stored in self.letters.iter_mut().filter(|stored| stored.is_open) {
            facts.events[stored.event].is_bad = false;
        }
        for stored in self.letters.iter_mut().filter(|stored| stored.is_open && !stored.may_follow()) {
            let is_hopeless = facts.events[stored.event].fault == Some(Fault::Route);
            stored.mark.get_or_insert(if is_hopeless { Request::Drop } else { Request::Replay });
            stored.was_given_up |= is_hopeless;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open().next().is_none()
    }

    pub(super) fn check(&self, policy: &Policy) {
        assert!(policy.needs_store() || self.letters.is_empty(), "the policy forbids dead letters");
        let is_of_route = |stored: &Stored| matches!(stored.letter.cause, Cause::Route(_));
        let sets_routes_aside = policy.on_closed_route == OnClosedRoute::DeadLetter;
        assert!(sets_routes_aside || !self.open().any(is_of_route), "the policy was to wait for the route");
        let roots = self.open().filter(|stored| stored.letter.cause.is_root() && !stored.became_root).count() as u64;
        assert!(roots <= policy.flood_limit, "{roots} root dead letters exceed the flood limit");
        let parked = || self.open().filter(|stored| stored.letter.cause == Cause::Parked);
        assert!(policy.on_bad_row != OnBadRow::DeadLetter || parked().next().is_none(), "a row is parked against the policy");
        let bytes: u64 = parked().map(|stored| stored.letter.parked_bytes()).sum();
        assert!(bytes <= policy.parked_bytes || parked().count() == 1, "{bytes} parked bytes exceed the limit");
    }

    /// Checks that each dead-lettered row is in exactly one state: open, sent or dropped.
    pub(super) fn check_exactly_once(&self, facts: &Facts) {
        let has_come_again = |stored: &&Stored| facts.events[stored.event].has_come_again;
        for Stored { event, is_open, .. } in self.letters.iter().filter(|stored| !has_come_again(stored)) {
            let was_sent = facts.is_delivered(*event);
            let fates = [*is_open, was_sent, facts.events[*event].is_given_up];
            let count = fates.iter().filter(|is_its| **is_its).count();
            assert_eq!(count, 1, "event {event}: open, sent, dropped: {fates:?}");
        }
    }

    /// Returns whether the store has a dead letter for this row, open or closed.
    pub(super) fn has(&self, row: Identity) -> bool {
        self.letters.iter().any(|stored| stored.letter.identity == row)
    }

    /// Returns the number of open dead letters of an event. It can have one for each timeline that it was read on.
    pub(super) fn open_of(&self, event: usize) -> u32 {
        self.open().map(|stored| u32::from(stored.event == event)).sum()
    }

    pub(super) fn is_open(&self, id: DeadLetterId) -> bool {
        self.letters[usize::try_from(id.0).unwrap()].is_open
    }

    fn open(&self) -> impl Iterator<Item = &Stored> {
        self.letters.iter().filter(|stored| stored.is_open)
    }

    fn roots(&self) -> u64 {
        self.open().filter(|stored| stored.letter.cause.is_root()).count() as u64
    }

    pub(super) fn set_aside(&mut self, letter: DeadLetter, facts: &mut Facts) -> bool {
        if let Some(stored) = self.letters.iter_mut().find(|stored| stored.letter.identity == letter.identity) {
            // The session that wrote it again keeps its key parked until a new inventory shows it as closed.
            stored.missed_at = None;
            return false;
        }
        let event = event_of(&letter);
        check(&letter, event, facts);
        check_cause(&letter.cause, event, facts);
        check_order(event, facts);
        self.check_reason(&letter, event, facts);
        facts.events[event].is_set_aside = true;
        self.letters.push(Stored {
            letter,
            event,
            mark: None,
            is_kept: false,
            was_given_up: false,
            became_root: false,
            is_open: true,
            missed_at: None,
        });
        true
    }

    /// Checks that a row is parked only behind an older row, never because a newer one failed. Otherwise a published
    /// row that is read again would end up as the last record of its key. On a new timeline, a row may be parked behind
    /// its own dead letter.
    ///
    /// If the server's clock was set back between the two rows, their order is unknown, because LSNs of different
    /// clusters are not comparable. A row that was already delivered may then be parked. An undelivered row is still
    /// never parked behind a newer one.
    fn check_reason(&self, letter: &DeadLetter, number: usize, facts: &Facts) {
        if letter.cause != Cause::Parked {
            return;
        }
        let of_key = |stored: &&Stored| stored.letter.parking_key == letter.parking_key;
        let has_lain_since = |stored: &&Stored| stored.missed_at.is_none_or(|events| events > number);
        let older = self.letters.iter().filter(of_key).filter(has_lain_since).find(|stored| stored.event <= number);
        let is_set_back = |stored: &&Stored| stored.letter.commit_time < letter.commit_time;
        let is_disputed =
            || facts.is_delivered(number) && self.letters.iter().filter(of_key).any(|stored| is_set_back(&stored));
        assert!(older.is_some() || is_disputed(), "event {number} was parked without an older dead letter of its key");
    }

    pub(super) fn conclude(&mut self, id: DeadLetterId, conclusion: &Conclusion, facts: &mut Facts) {
        let stored = &mut self.letters[usize::try_from(id.0).unwrap()];
        if !stored.is_open {
            return;
        }
        match conclusion {
            Conclusion::Sent => {
                assert!(facts.is_delivered(stored.event), "undelivered event {} was concluded as sent", stored.event);
                stored.is_open = false;
            }
            Conclusion::Dropped => {
                assert!(stored.was_given_up, "event {} was dropped without a request", stored.event);
                facts.events[stored.event].is_given_up = true;
                stored.is_open = false;
            }
            Conclusion::Returned(reason) => {
                assert!(!is_innocent(stored.event, facts), "the replay of good event {} was returned", stored.event);
                stored.mark = None;
                if stored.letter.cause == Cause::Parked {
                    stored.letter.cause = Cause::Row(reason.clone());
                    stored.became_root = true;
                }
            }
        }
    }
}

impl Stored {
    /// Returns whether the dead letter may be replayed automatically: it is parked, and no operator has changed its
    /// mark.
    fn may_follow(&self) -> bool {
        self.letter.cause == Cause::Parked && self.mark.is_none() && !self.is_kept
    }
}

fn id_of(place: usize) -> DeadLetterId {
    DeadLetterId(i64::try_from(place).unwrap())
}

/// Returns the number of a dead letter's event, which is encoded in the event ID.
pub(super) fn event_of(letter: &DeadLetter) -> usize {
    let id = letter.event_id.as_deref().expect("every event has an id");
    usize::from_str_radix(id.rsplit('-').next().unwrap(), 16).unwrap()
}

/// If keys are parked, checks that all earlier events of the key are settled before this one is dead-lettered.
fn check_order(number: usize, facts: &Facts) {
    let event = &facts.events[number];
    let key = |event: &Event| event.key.map(|key| (event.table, event.route(), key));
    if event.key.is_none() || !facts.is_parking || facts.is_accounted_for(number) {
        return;
    }
    let is_missing = |other: &usize| !facts.is_accounted_for(*other) && !facts.events[*other].is_lost;
    let older = (0..number).filter(|other| key(&facts.events[*other]) == key(event)).find(is_missing);
    assert_eq!(older, None, "event {number} was dead-lettered before an earlier event of its key was settled");
}

/// Checks that the cause is true, so that no good row is dead-lettered together with a bad one.
fn check_cause(cause: &Cause, number: usize, facts: &Facts) {
    let event = &facts.events[number];
    match cause {
        Cause::Row(_) => assert!(event.was_bad || event.fault.is_some(), "event {number} is not a bad row"),
        Cause::Route(_) => assert!(facts.were_closed[event.topic], "the route of event {number} was never closed"),
        Cause::Parked => {}
    }
}

/// Returns whether the event never had a reason to fail.
fn is_innocent(number: usize, facts: &Facts) -> bool {
    let event = &facts.events[number];
    !event.was_bad && event.fault.is_none() && !facts.were_closed[event.topic]
}

/// Checks that a dead letter matches its event and contains the original row.
fn check(letter: &DeadLetter, number: usize, facts: &Facts) {
    let event = &facts.events[number];
    let (table, record) = (&letter.table, letter.record.as_ref());
    assert_eq!((letter.identity.commit_lsn, letter.identity.ordinal), event.place(), "position of event {number}");
    assert_eq!((table.schema.as_str(), table.table.as_str()), (TABLES[event.table].1, TABLES[event.table].2));
    let key = letter.parking_key.as_ref().map(|key| (key.route.as_deref(), key.key.as_ref()));
    assert_eq!(
        key,
        event.key.map(|key| (event.route().map(str::as_bytes), key.as_bytes())),
        "key of event {number}"
    );
    assert_eq!(record.map_or(number, |record| facts.event_of(record)), number, "event in the dead letter's record");
    assert!(record.is_some() || event.fault.is_some(), "event {number} has lost its record");
    assert!(record.is_none() || event.fault != Some(Fault::Route), "unroutable event {number} has a record");
    let (relation, insert) = (Message::parse(&letter.row.relation), Message::parse(&letter.row.insert));
    let (Ok(Message::Relation(relation)), Ok(Message::Insert(insert))) = (relation, insert) else {
        panic!("the dead letter of event {number} has no row");
    };
    assert_eq!((relation.id, relation.columns.len()), (insert.relation, insert.new.cells.len()));
}
