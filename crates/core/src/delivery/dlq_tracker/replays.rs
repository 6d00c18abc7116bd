//! Follows each marked dead letter from the poll that returns it until its conclusion is stored.
//!
//! # Stale marks
//!
//! The store may return stale marks. The tracker therefore remembers the dead letters that it has sent or dropped, and
//! ignores their marks. The store returns marks in ID order, so the tracker can forget all IDs below the first one that
//! a poll returns.

use std::ops::Bound;
use std::sync::Arc;

use super::open_entries::Footprint;
use super::same_key::OlderQueues;
use super::{DlqTracker, InventoryState};
use crate::codes;
use crate::dlq::probes::MAX_PROBES;
use crate::dlq::{Cause, Conclusion, DeadLetter, DeadLetterId, Marked, ParkingKey, Request};
use crate::problem::Problem;
use crate::problem::hint::Hint;
use crate::table::TableName;

impl DlqTracker {
    /// Handles the start of a poll result whose lowest ID is `first`.
    ///
    /// A poll shows that the store is readable. That clears the stall reason only if no command is queued, because only
    /// a command shows whether the store is writable.
    ///
    /// The driver never polls while a marked replay is active, so every finished dead letter was finished before the
    /// poll began. A poll never returns an older state than an earlier poll.
    pub(crate) fn on_poll_result(&mut self, first: Option<DeadLetterId>) {
        // The store cannot see uncommitted conclusions. Until the commit, an operator may unmark such a dead letter and
        // mark it again.
        let uncommitted = self.uncommitted_conclusions.iter().filter(|(_, is_final)| **is_final).map(|(id, _)| *id);
        self.finished = first.map(|first| self.finished.split_off(&first)).unwrap_or_default();
        self.finished.extend(uncommitted);
        if self.writes.items.is_empty()
            && self.conclusions.items.is_empty()
            && self.inventory == InventoryState::Current
        {
            self.store_answered();
        }
        if self.has_only_probes() {
            self.paused_keys.clear();
            self.proven_keys = std::mem::take(&mut self.newly_proven_keys);
        }
    }

    /// Forgets which keys are proven, because the sink is being recreated.
    pub(crate) fn on_sink_reset(&mut self) {
        self.proven_keys.clear();
        self.newly_proven_keys.clear();
    }

    /// Accepts a marked dead letter. `failed` is set if its replay already failed in an aborted Kafka transaction; that
    /// failure is then stored without another attempt.
    ///
    /// The dead letters of a key arrive in order and are pipelined like rows. If one fails, the later ones are
    /// cancelled.
    ///
    /// In at-least-once mode, the first replay of a key is sent without the others, for two reasons. It is the record
    /// that failed before. Also, if the broker rejects a producer's very first record, it cannot detect the sequence
    /// gap and would accept the next one.
    pub(crate) fn on_marked(&mut self, marked: Marked, failed: Option<&Arc<Problem>>) {
        let Marked { id, request, letter: ref dead_letter, .. } = marked;
        if dead_letter.cause.is_queued() {
            return self.on_marked_in_queue(&marked);
        }
        let has_uncommitted_failure = self.uncommitted_conclusions.get(&id).is_some_and(|is_final| !is_final);
        if has_uncommitted_failure {
            // The store still returns the old mark, because the replay's failure is not committed yet.
            self.pause_key(dead_letter.parking_key.clone());
        }
        if self.is_probe(id) {
            self.pause_key(dead_letter.parking_key.clone());
        }
        let is_concluded = self.finished.contains(&id) || self.uncommitted_conclusions.contains_key(&id);
        if self.replays.contains_key(&id) || is_concluded {
            return;
        }
        if self.is_key_paused(dead_letter) {
            return;
        }
        let older = dead_letter.parking_key.as_ref().map_or(OlderQueues::Empty, |key| self.older_queues(key));
        if request != Request::Drop && (older == OlderQueues::Leaving || self.could_overtake(dead_letter)) {
            return self.pause_key(dead_letter.parking_key.clone());
        }
        let is_root = self.became_roots.contains(&id) || dead_letter.cause.is_root();
        let key = if is_root && self.skips_roots() { None } else { dead_letter.parking_key.clone() };
        let parked_bytes = if is_root { 0 } else { dead_letter.parked_bytes() };
        if request != Request::Drop
            && !self.is_transactional
            && key.as_ref().is_some_and(|key| !self.proven_keys.contains(key))
        {
            self.pause_key(key.clone());
        }
        let footprint =
            Footprint { key, is_root, is_deferred: dead_letter.cause.is_deferred(), is_queued: false, parked_bytes };
        self.set_replay_active(&footprint, true);
        self.replays.insert(id, footprint);
        let replay = match (request, failed) {
            (Request::Drop, _) => {
                if !self.is_transactional && marked.fetched.as_ref().is_some_and(Result::is_err) {
                    // The dead letter is corrupt, so its key may differ from the one it was counted under.
                    self.require_inventory();
                }
                return self.queue_conclusion(id, Conclusion::Dropped);
            }
            (Request::Replay | Request::ReplayChanged, Some(problem)) => Err(Problem::clone(problem)),
            (Request::Replay | Request::ReplayChanged, None) if older == OlderQueues::Waiting => {
                Err(would_overtake(id))
            }
            (Request::Replay | Request::ReplayChanged, None) => marked.with_full_row(),
        };
        match replay {
            // Route it with the current configuration, which may have been corrected.
            Ok(marked) => self.unrouted.push(marked),
            Err(problem) => drop(self.fail_replay(id, Cause::Row(problem.into()))),
        }
    }

    /// Concludes a replay as failed, and cancels the later replays of its key. Returns the cancelled IDs.
    pub(crate) fn fail_replay(&mut self, id: DeadLetterId, cause: Cause) -> Vec<DeadLetterId> {
        let key = self.replays.get(&id).and_then(|footprint| footprint.key.clone());
        self.queue_conclusion(id, Conclusion::Returned(cause.by_key()));
        self.cancel_replays_after(id, key)
    }

    /// Cancels the replays of a key's dead letters after this one, and returns their IDs.
    pub(super) fn cancel_replays_after(&mut self, id: DeadLetterId, key: Option<ParkingKey>) -> Vec<DeadLetterId> {
        if key.is_none() || !self.is_parking() {
            return Vec::new();
        }
        let is_concluded = |id: &DeadLetterId| self.conclusions.items.iter().any(|(concluded, _)| concluded == id);
        let others = self.replays.range((Bound::Excluded(id), Bound::Unbounded));
        let later = others.filter(|(id, footprint)| footprint.key == key && !is_concluded(id));
        let later: Vec<DeadLetterId> = later.map(|(id, _)| *id).collect();
        self.unrouted.retain(|marked| !later.contains(&marked.id));
        for id in &later {
            if let Some(footprint) = self.replays.remove(id) {
                self.set_replay_active(&footprint, false);
            }
        }
        self.pause_key(key);
        later
    }

    /// Increments or decrements the number of active replays of a key.
    fn set_replay_active(&mut self, footprint: &Footprint, is_active: bool) {
        if let Some(entries) = footprint.key.as_ref().and_then(|key| self.open.key_entries_mut(key)) {
            entries.active_replays =
                if is_active { entries.active_replays + 1 } else { entries.active_replays.saturating_sub(1) };
        }
    }

    /// Returns whether a marked dead letter was accepted, and is neither cancelled nor confirmed as concluded.
    pub(crate) fn is_replaying(&self, id: DeadLetterId) -> bool {
        self.replays.contains_key(&id)
    }

    /// Returns whether this is the active replay of a deferred row.
    pub(crate) fn is_probe(&self, id: DeadLetterId) -> bool {
        self.replays.get(&id).is_some_and(|footprint| footprint.is_deferred)
    }

    /// Returns whether an active replay is deferred if its route is closed. A root always waits for an operator.
    pub(crate) fn may_defer(&self, id: DeadLetterId) -> bool {
        self.deferral.is_active && self.replays.get(&id).is_some_and(|footprint| !footprint.is_root)
    }

    fn is_key_paused(&self, dead_letter: &DeadLetter) -> bool {
        dead_letter.parking_key.as_ref().is_some_and(|key| self.paused_keys.contains(key))
    }

    fn pause_key(&mut self, key: Option<ParkingKey>) {
        if self.is_parking() {
            self.paused_keys.extend(key);
        }
    }

    /// Returns whether an earlier replay of the same key waits for the description of another relation. This replay
    /// could then overtake it.
    fn could_overtake(&self, dead_letter: &DeadLetter) -> bool {
        let is_other = |other: &DeadLetter| {
            other.parking_key == dead_letter.parking_key && other.row.relation_id() != dead_letter.row.relation_id()
        };
        dead_letter.parking_key.is_some() && self.unrouted.iter().any(|marked| is_other(&marked.letter))
    }

    /// Queues the conclusion of a marked dead letter.
    pub(crate) fn queue_conclusion(&mut self, id: DeadLetterId, conclusion: Conclusion) {
        debug_assert!(self.replays.contains_key(&id), "only a marked dead letter can be concluded");
        if conclusion == Conclusion::Sent {
            self.newly_proven_keys.extend(self.replays.get(&id).and_then(|footprint| footprint.key.clone()));
        }
        self.conclusions.items.push_back((id, conclusion));
    }

    /// Returns whether a description must be requested to route replays. Returns `true` only once for each request.
    pub(crate) fn take_describe_request(&mut self) -> bool {
        if self.describe_request.is_some() {
            return false;
        }
        self.describe_request = self.undescribed().map(|(relation, _)| relation);
        self.describe_request.is_some()
    }

    /// Returns the OID and outbox of the next relation that replays or the rows of a topic's queue need described.
    pub(crate) fn undescribed(&self) -> Option<(u32, &TableName)> {
        let of_page = self.undescribed_page.as_ref().map(|(relation, table)| (*relation, table));
        of_page.or_else(|| self.unrouted.first().map(|marked| (marked.letter.row.relation_id(), &marked.letter.table)))
    }

    /// Returns whether a requested description is outstanding.
    pub(crate) fn is_awaiting_description(&self) -> bool {
        self.describe_request.is_some()
    }

    /// Returns whether the outstanding description is for this relation.
    pub(crate) fn awaits_description_of(&self, relation: u32) -> bool {
        self.describe_request == Some(relation)
    }

    /// Removes and returns the replays that waited for this relation's description.
    pub(crate) fn take_described(&mut self, relation: u32) -> Vec<Marked> {
        self.describe_request = None;
        let unrouted = std::mem::take(&mut self.unrouted).into_iter();
        let (described, rest) = unrouted.partition(|marked| marked.letter.row.relation_id() == relation);
        self.unrouted = rest;
        described
    }

    /// Returns whether to poll for marks: some dead letter is open, and no replay but a probe is active.
    pub(crate) fn wants_marked(&self) -> bool {
        (self.open.count > 0 || !self.topics.is_empty()) && self.has_only_probes()
    }

    /// A probe can take until a timeout, and must not delay other replays and drops.
    fn has_only_probes(&self) -> bool {
        self.replays.len() <= MAX_PROBES && self.replays.values().all(|footprint| footprint.is_deferred)
    }

    /// Handles a confirmed conclusion.
    pub(crate) fn concluded(&mut self, id: DeadLetterId) {
        let Some((_, conclusion)) = self.conclusions.confirm(|(other, _)| *other == id) else { return };
        self.store_answered();
        let Some(footprint) = self.replays.remove(&id) else { return };
        self.set_replay_active(&footprint, false);
        let is_final = conclusion.is_final();
        if is_final {
            self.finished.insert(id);
            self.became_roots.remove(&id);
        }
        if self.is_transactional {
            self.uncommitted_conclusions.insert(id, is_final);
        }
        match conclusion {
            Conclusion::Returned(Cause::Deferred(_)) => {
                return self.open.cancel_unparking(&footprint);
            }
            Conclusion::Returned(_) => {
                if self.skips_roots() && !footprint.is_root {
                    self.require_inventory();
                }
                self.open.on_replay_failed(&footprint);
                if !footprint.is_root {
                    self.became_roots.insert(id);
                }
                self.counts.returned += 1;
                // The dead letter stays open, so it stays counted.
                return;
            }
            Conclusion::Sent => self.counts.replayed += 1,
            Conclusion::Dropped => self.counts.dropped += 1,
        }
        self.uncount(footprint);
    }
}

/// Returns why a replay has failed while its key has older dead letters in another queue.
fn would_overtake(DeadLetterId(id): DeadLetterId) -> Problem {
    let hint = Hint::new("once those are sent or dropped, run: ").walpost(format!("dlq replay --id {id}"));
    Problem::new(codes::DLQ_WOULD_OVERTAKE, "the event was not sent")
        .cause("earlier events of its key are in the DLQ under another route")
        .hint(hint)
}
