//! Gives each topic a *lane*, so that one topic's trouble does not take the requests of the others.
//!
//! The lane with the fewest open requests goes next. A request cannot be taken back, so no lane may have all of them. A
//! lane is *suspect* from a timeout or a throttled request until its next success, and its records then count as retries.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::{Index, IndexMut};
use std::sync::Arc;
use std::time::Duration;

use slab::Slab;
use walpost_core::port::Ticket;
use walpost_core::problem::Problem;
use walpost_core::record::Record;
use walpost_core::time::Moment;

/// A lane may have this many open requests for each one that is free. One topic then gets 56 of 64.
const OPEN_PER_FREE: usize = 7;

/// An idle lane is forgotten after this long. Until then, its last outcome shows whether the destination works.
const REMEMBERED_FOR: Duration = Duration::from_mins(10);

/// Rows choose the topics, so idle lanes are forgotten earlier if there are more than this.
const MAX_IDLE_LANES: usize = 1000;

/// If each event has its own topic, lanes are added faster than they expire. So after this many new lanes, the idle
/// ones are forgotten at once, unless they are suspect, throttled or paused.
const SWEEP_EVERY: usize = 5000;

/// Only the answers of this period decide whether the destination throttles one topic or all.
const THROTTLING_PERIOD: Duration = Duration::from_secs(10);

const RATE_PERIOD: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LaneId(usize);

#[derive(Debug, Default)]
pub(super) struct Lanes {
    lanes: Slab<Lane>,
    by_topic: HashMap<Arc<str>, LaneId>,
    /// The lanes with new records and without trouble, by their open requests and their oldest record.
    ready: BTreeSet<(usize, Ticket, LaneId)>,
    /// The other lanes with new records.
    troubled: BTreeSet<LaneId>,
    added_since_sweep: usize,
}

#[derive(Debug, Default)]
pub(super) struct Lane {
    pub(super) topic: Arc<str>,
    /// The records that can have their first attempt. The oldest goes first, because the checkpoint waits for it.
    pub(super) new: BTreeMap<Ticket, Arc<Record>>,
    pub(super) open: usize,
    /// After a timeout, the newest record goes next, because the oldest may all be of keys that hang.
    pub(super) prefers_newest: bool,
    pub(super) is_suspect: bool,
    pub(super) paused_until: Option<Moment>,
    /// The most open requests, while the destination throttles this topic alone.
    pub(super) max_open: Option<usize>,
    throttled_at: Option<Moment>,
    /// Its entry among the ready lanes.
    rank: Option<(usize, Ticket)>,
    /// The number of its records that are not reported yet.
    pub(super) held: usize,
    /// The time of its last success, or the later one at which it got records again.
    pub(super) progressed_at: Moment,
    /// The newest ticket of any lane at that time, and the bytes that this lane has got since.
    pub(super) ticket_at_progress: u64,
    pub(super) bytes_since_progress: usize,
    /// When it last started a request after it had only waited for its turn.
    pub(super) turn_at: Moment,
    /// The time of its last answer, and whether that was a success.
    pub(super) answered: Option<(Moment, bool)>,
    /// Why its last request has failed.
    pub(super) last_error: Option<Problem>,
    /// The duration of its last successful request.
    pub(super) latency: Duration,
    /// The start of the current period and its successes.
    period: (Moment, usize),
    /// The successes of the previous period, if the lane was busy throughout.
    pub(super) rate: Option<usize>,
}

impl Lane {
    /// Returns whether it may have another request beside those of all lanes.
    pub(super) fn has_share(&self, all_open: usize, concurrency: usize) -> bool {
        self.open < OPEN_PER_FREE * concurrency.saturating_sub(all_open)
            && self.max_open.is_none_or(|max| self.open < max)
    }

    /// Returns whether nothing but the other lanes keeps it from sending.
    pub(super) fn only_awaits_its_turn(&self) -> bool {
        let has_failed = self.answered.is_some_and(|(_, has_succeeded)| !has_succeeded);
        self.open == 0 && !self.new.is_empty() && !has_failed && self.paused_until.is_none()
    }

    /// Removes the new record that goes next.
    pub(super) fn take_turn(&mut self, now: Moment) -> Option<(Ticket, Arc<Record>)> {
        if self.only_awaits_its_turn() {
            self.turn_at = now;
        }
        if std::mem::take(&mut self.prefers_newest) { self.new.pop_last() } else { self.new.pop_first() }
    }

    pub(super) fn hold(&mut self, ticket: Ticket, record: &Record, now: Moment) {
        if self.held == 0 {
            self.progress(ticket, now);
            self.period = (now, 0);
            self.rate = None;
        }
        self.held += 1;
        self.bytes_since_progress += record.weight();
    }

    fn progress(&mut self, newest: Ticket, now: Moment) {
        self.progressed_at = now;
        self.ticket_at_progress = newest.0;
        self.bytes_since_progress = 0;
    }

    pub(super) fn succeeded(&mut self, records: usize, started_at: Moment, newest: Ticket, now: Moment) {
        self.progress(newest, now);
        self.is_suspect = false;
        self.last_error = None;
        self.latency = now.since(started_at);
        self.paused_until.take_if(|until| *until <= now);
        let is_calm = self.throttled_at.is_none_or(|at| now.since(at) >= THROTTLING_PERIOD);
        self.max_open = self.max_open.filter(|_| !is_calm).map(|max| max + usize::from(self.open + 1 >= max));
        let (began_at, successes) = self.period;
        if now.since(began_at) >= RATE_PERIOD {
            self.rate = Some(successes);
            self.period = (now, 0);
        }
        self.period.1 += records;
    }
}

impl Lanes {
    pub(super) fn of(&mut self, topic: &Arc<str>) -> LaneId {
        if let Some(id) = self.find(topic) {
            return id;
        }
        let id = LaneId(self.lanes.insert(Lane { topic: Arc::clone(topic), ..Lane::default() }));
        self.by_topic.insert(Arc::clone(topic), id);
        self.added_since_sweep += 1;
        id
    }

    pub(super) fn find(&self, topic: &str) -> Option<LaneId> {
        self.by_topic.get(topic).copied()
    }

    /// Returns whether the lanes without trouble have this many new records.
    pub(super) fn has_ready_records(&self, count: usize) -> bool {
        self.ready.iter().take(count).map(|(_, _, id)| self[*id].new.len()).sum::<usize>() >= count
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (LaneId, &Lane)> {
        self.lanes.iter().map(|(index, lane)| (LaneId(index), lane))
    }

    /// Gives a lane its place in the turns. Call it after each change to its records, its requests or its trouble.
    pub(super) fn rank(&mut self, id: LaneId) {
        let lane = &mut self.lanes[id.0];
        let is_troubled = lane.is_suspect || lane.paused_until.is_some() || lane.max_open.is_some();
        let oldest = lane.new.keys().next().copied();
        let rank = oldest.filter(|_| !is_troubled).map(|oldest| (lane.open, oldest));
        if rank != lane.rank {
            if let Some((open, oldest)) = std::mem::replace(&mut lane.rank, rank) {
                self.ready.remove(&(open, oldest, id));
            }
            self.ready.extend(rank.map(|(open, oldest)| (open, oldest, id)));
        }
        if is_troubled && oldest.is_some() {
            self.troubled.insert(id);
        } else {
            self.troubled.remove(&id);
        }
    }

    /// Returns the next lane without trouble.
    pub(super) fn first_ready(&self) -> Option<LaneId> {
        self.ready.first().map(|(_, _, id)| *id)
    }

    pub(super) fn troubled(&self) -> impl Iterator<Item = LaneId> {
        self.troubled.iter().copied()
    }

    /// Notes a throttled request, and returns whether the destination throttles most topics.
    pub(super) fn throttled(&mut self, id: LaneId, now: Moment) -> bool {
        self[id].throttled_at = Some(now);
        let is_recent = |at: Moment| now.since(at) < THROTTLING_PERIOD;
        let active = self.iter().filter(|(_, lane)| lane.answered.is_some_and(|(at, _)| is_recent(at))).count();
        let throttled = self.iter().filter(|(_, lane)| lane.throttled_at.is_some_and(is_recent)).count();
        2 * throttled > active
    }

    /// Forgets the lanes that have been idle for long.
    pub(super) fn expire(&mut self, now: Moment) {
        let kept_for = if self.lanes.len() > MAX_IDLE_LANES { THROTTLING_PERIOD } else { REMEMBERED_FOR };
        self.forget_idle(now, |lane| lane.answered.is_some_and(|(at, _)| now.since(at) < kept_for));
    }

    /// Forgets the idle lanes without trouble, if many lanes are new.
    pub(super) fn sweep(&mut self, now: Moment) {
        if self.added_since_sweep >= SWEEP_EVERY {
            self.added_since_sweep = 0;
            self.forget_idle(now, |lane| lane.is_suspect || lane.max_open.is_some());
        }
    }

    fn forget_idle(&mut self, now: Moment, is_remembered: impl Fn(&Lane) -> bool) {
        self.lanes.retain(|_, lane| {
            let is_kept = lane.held > 0 || lane.open > 0 || lane.paused_until > Some(now) || is_remembered(lane);
            if !is_kept {
                self.by_topic.remove(&lane.topic);
            }
            is_kept
        });
    }
}

impl Index<LaneId> for Lanes {
    type Output = Lane;

    fn index(&self, id: LaneId) -> &Lane {
        &self.lanes[id.0]
    }
}

impl IndexMut<LaneId> for Lanes {
    fn index_mut(&mut self, id: LaneId) -> &mut Lane {
        &mut self.lanes[id.0]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_for_each_event_leaves_few_lanes_and_keeps_those_in_use_or_in_trouble() {
        let now = Moment::default();
        let mut lanes = Lanes::default();
        let busy = lanes.of(&"busy".into());
        lanes[busy].held = 1;
        let suspect = lanes.of(&"suspect".into());
        lanes[suspect].is_suspect = true;
        for number in 0..10 * SWEEP_EVERY {
            lanes.sweep(now);
            let id = lanes.of(&format!("order.{number}").into());
            lanes[id].answered = Some((now, true));
            assert!(lanes.lanes.len() <= SWEEP_EVERY + 2);
        }
        assert_eq!([lanes.find("busy"), lanes.find("suspect")], [Some(busy), Some(suspect)]);
    }
}
