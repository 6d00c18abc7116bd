//! Gives the records of a stuck or slow topic back to the caller, which lets them wait in the database.
//!
//! The caller holds only so many records in memory. Once those of one topic fill that room, it reads no others. So a lane
//! fails its records as untried ones of a closed route. It does not do that in an outage of all topics, because the
//! records are better off in the WAL then.

use std::sync::Arc;
use std::time::Duration;

use walpost_core::codes;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::port::{Delivery, Ticket, Window};
use walpost_core::problem::Problem;
use walpost_core::time::Moment;

use super::lanes::{Lane, LaneId};
use super::{Queues, not_sent, tickets, withdrawn};

const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// A lane without a success for this long is stuck.
const STUCK_AFTER: Duration = Duration::from_secs(2);

/// A lane is slow if it has this many records, which would take this many seconds, and its requests take this many
/// times as long as those of another lane.
const SLOW_RECORDS: usize = 2000;
const SLOW_SECONDS: usize = 5;
const SLOW_FACTOR: u32 = 4;

/// A shorter request is not slow, whatever the others take.
const SLOW_LATENCY: Duration = Duration::from_millis(50);

/// When a stuck topic is in the way of the others.
#[derive(Debug, Clone, Copy)]
pub struct Shedding {
    /// The records and bytes that the caller holds at most. A stuck topic may keep it from releasing half of them.
    pub room: Window,
    /// Below that, a topic may be stuck for this long while another works.
    pub patience: Duration,
    /// It may stay stuck if it has fewer records than this.
    pub harmless_records: usize,
}

/// What one pass over all lanes shows.
#[derive(Debug, Clone, Copy)]
struct AllLanes {
    is_any_working: bool,
    /// Whether a request has just succeeded, so that a waiting lane will get its turn.
    are_moving: bool,
}

impl Queues {
    /// Gives back the records of the lanes that are in the way, and returns when to look again.
    pub(crate) fn shed(&mut self, now: Moment) -> Option<Moment> {
        let shedding = self.shedding.filter(|_| self.has_several_topics && self.held > 0)?;
        if now >= self.shed_at && self.paused_until <= Some(now) {
            let all = AllLanes {
                is_any_working: self.lanes.iter().any(|(_, lane)| is_working(lane, now)),
                are_moving: self.lanes.iter().any(|(_, lane)| has_just_succeeded(lane, now)),
            };
            let is_in_the_way = |id| self.is_in_the_way(id, shedding, all, now);
            let stuck = self.lanes.iter().filter(|(id, lane)| lane.held > 0 && is_in_the_way(*id));
            for id in Vec::from_iter(stuck.map(|(id, _)| id)) {
                self.give_back(id, now);
            }
        }
        if now >= self.shed_at {
            self.shed_at = now.after(CHECK_INTERVAL);
        }
        Some(self.shed_at)
    }

    fn is_in_the_way(&self, id: LaneId, shedding: Shedding, all: AllLanes, now: Moment) -> bool {
        let lane = &self.lanes[id];
        let others = || self.lanes.iter().filter(move |(other, _)| *other != id).map(|(_, other)| other);
        let stuck_for = now.since(lane.progressed_at);
        if stuck_for < STUCK_AFTER {
            let is_behind = lane.held >= SLOW_RECORDS && lane.rate.is_some_and(|rate| lane.held > SLOW_SECONDS * rate);
            let is_slower =
                |other: &Lane| lane.max_open.is_some() || lane.latency >= SLOW_LATENCY.max(other.latency * SLOW_FACTOR);
            return is_behind && others().any(|other| is_working(other, now) && is_slower(other));
        }
        let has_had_no_chance = lane.only_awaits_its_turn() || now.since(lane.turn_at) < STUCK_AFTER;
        if has_had_no_chance && all.are_moving {
            return false;
        }
        let later_records =
            usize::try_from(self.newest.0.saturating_sub(lane.ticket_at_progress)).unwrap_or(usize::MAX);
        let fills_room = later_records.max(lane.held) >= shedding.room.records / 2
            || lane.bytes_since_progress >= shedding.room.bytes / 2;
        let is_overdue = stuck_for >= shedding.patience && lane.held >= shedding.harmless_records;
        if !fills_room && !is_overdue {
            return false;
        }
        // If no other topic has been tried, its rows may be behind those that fill the room.
        all.is_any_working || (fills_room && others().all(|other| other.answered.is_none() && other.held == 0))
    }

    /// Fails the first record of each key, and withdraws the later ones. An open request goes on, and its key stays busy.
    fn give_back(&mut self, id: LaneId, now: Moment) {
        let failure = Failure { is_untried: true, ..Failure::new(Class::Route, reason(&self.lanes[id], now)) };
        let topic = Arc::clone(&self.lanes[id].topic);
        let mut waiting = Vec::from_iter(std::mem::take(&mut self.lanes[id].new));
        let delayed = self.delayed.extract_if(.., |_, record| record.topic == topic);
        waiting.extend(delayed.map(|((_, ticket), record)| (ticket, record)));
        let mut firsts: Vec<Ticket> = Vec::new();
        let mut later: Vec<Ticket> = Vec::new();
        for (ticket, record) in waiting {
            firsts.push(ticket);
            if let Some(successors) = self.order_key(&record).and_then(|key| self.successors.remove(&key)) {
                later.extend(tickets(successors));
            }
        }
        // Nothing would keep a record without a key from being sent a second time meanwhile.
        for (ticket, attempt) in self.open.iter_mut().filter(|(_, attempt)| attempt.lane == id) {
            let Some(key) = attempt.record.key.clone() else { continue };
            let successors = self.successors.get_mut(&(Some(Arc::clone(&topic)), key)).map(std::mem::take);
            let mut unreported = Vec::new();
            if !std::mem::replace(&mut attempt.is_given_back, true) {
                unreported.push(*ticket);
                unreported.extend(attempt.later.iter().map(|(ticket, _)| *ticket));
            }
            unreported.extend(tickets(successors.unwrap_or_default()));
            let mut unreported = unreported.into_iter();
            firsts.extend(unreported.next());
            later.extend(unreported);
        }
        firsts.sort_unstable();
        self.release(id, firsts.len() + later.len());
        self.reports.extend(withdrawn(later.into_iter(), not_sent));
        self.reports.extend(firsts.into_iter().map(|ticket| Delivery { ticket, outcome: Err(failure.clone()) }));
        self.lanes.rank(id);
    }
}

fn is_working(lane: &Lane, now: Moment) -> bool {
    let is_stuck = lane.held > 0 && now.since(lane.progressed_at) >= STUCK_AFTER;
    !is_stuck && lane.answered.is_some_and(|(_, has_succeeded)| has_succeeded)
}

fn has_just_succeeded(lane: &Lane, now: Moment) -> bool {
    lane.answered.is_some_and(|(at, has_succeeded)| has_succeeded && now.since(at) < STUCK_AFTER)
}

fn reason(lane: &Lane, now: Moment) -> Problem {
    let what = match &lane.last_error {
        _ if now.since(lane.progressed_at) < STUCK_AFTER => "the destination accepts its events too slowly",
        Some(error) => return error.clone().of_topic(Arc::clone(&lane.topic)),
        None => "the destination does not answer for this topic",
    };
    Problem::new(codes::DESTINATION_ROUTE_CLOSED, what)
        .hint("check the service behind it")
        .of_topic(Arc::clone(&lane.topic))
}
