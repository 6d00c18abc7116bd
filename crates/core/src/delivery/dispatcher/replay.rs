//! Queues the dead letters that an operator marked for replay or for dropping.

use std::sync::Arc;

use super::Dispatcher;
use super::admission::max_span;
use crate::codes;
use crate::delivery::ledger::{Item, Origin};
use crate::diagnostics::route_error::RouteError;
use crate::dlq::deferral::Deferred;
use crate::dlq::{Cause, Conclusion, DeadLetter, Marked, Request};
use crate::problem::Problem;
use crate::record::Record;
use crate::time::Moment;

/// Extra ledger entries reserved for replays, because a full ledger may be waiting for exactly those replays.
pub(crate) const REPLAY_SPAN: usize = 1000;

impl<P: Copy + Ord> Dispatcher<P> {
    /// Accepts marked dead letters. Replays that find no room stay marked in the store, which returns them again.
    pub(crate) fn replay(&mut self, marked: Vec<Marked>, now: Moment) {
        self.dlq.on_poll_result(marked.iter().map(|marked| marked.id).min());
        if marked.is_empty() {
            self.bisection.forget_replay_errors();
        }
        if marked.iter().all(|marked| marked.letter.cause != Cause::Parked) {
            self.dlq.deferral.adopted.clear();
        }
        let has_entries = self.ledger.span() < max_span(self.capacity).saturating_add(REPLAY_SPAN);
        for marked in marked.into_iter().filter(|marked| has_entries || marked.request == Request::Drop) {
            self.on_marked(marked);
        }
        self.dlq.begin_unparking(now);
    }

    /// Routes the replays that waited for the description of `relation`. One that cannot be routed stays open.
    /// Returns the reason if a schema is pending. That replay and the later ones then wait for another description.
    pub(crate) fn route_replays(
        &mut self,
        relation: u32,
        mut route: impl FnMut(&DeadLetter) -> Result<Record, RouteError>,
    ) -> Option<Arc<Problem>> {
        let mut described = self.dlq.take_described(relation).into_iter();
        while let Some(marked) = described.next() {
            let Marked { id, letter: ref dead_letter, .. } = marked;
            // An earlier dead letter with the same key may just have failed, which cancels this replay.
            if !self.dlq.is_replaying(id) {
                continue;
            }
            match route(dead_letter) {
                Ok(record) => {
                    self.ledger.issue(Item {
                        identity: dead_letter.identity,
                        made: Ok(record),
                        origin: Origin::Replay(id),
                    });
                }
                Err(RouteError::Pending(pending)) => {
                    let waiting: Vec<_> = described.filter(|later| self.dlq.is_replaying(later.id)).collect();
                    self.dlq.unrouted.extend(std::iter::once(marked).chain(waiting));
                    return Some(pending.problem);
                }
                // A filter ends the wait for a route that nobody needs. Also, the instance that deferred an unlisted
                // table's row could not apply its filters.
                Err(RouteError::Filtered) if self.dlq.may_defer(id) => {
                    self.dlq.queue_conclusion(id, Conclusion::Dropped);
                }
                Err(RouteError::Rejected(error))
                    if error.problem.code == codes::OUTBOX_NOT_CONFIGURED && self.dlq.may_defer(id) =>
                {
                    self.fail_replay(id, Cause::Deferred(Deferred::unlisted(&dead_letter.table).into()));
                }
                Err(error) => self.fail_replay(id, Cause::Row(error.into_rejection().problem)),
            }
        }
        None
    }
}
