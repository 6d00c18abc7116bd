//! Decides when a session may write to the sink, and when it checkpoints or commits.
//!
//! Most of this concerns exactly-once mode. A Kafka transaction grows while records are waiting and it is below its
//! limits, and it commits at the end of a source transaction. The session never keeps it open to wait for more rows,
//! because an open transaction blocks `read_committed` consumers.

use super::{Action, Cause, Phase, Session};
use crate::delivery::dlq_tracker::Order;
use crate::delivery::transaction::Group;
use crate::diagnostics::failure::Failure;
use crate::port::{Delivery, Ticket};
use crate::position::{Identity, Progress};
use crate::record::Record;
use crate::time::Moment;
use crate::wal::feedback::Urgency;

impl Session {
    /// Returns the next record to publish, if any, and adds it to the open Kafka transaction.
    pub(super) fn next_publication(&mut self, now: Moment) -> Option<Ticket> {
        if !self.may_hand_over(now) {
            self.dispatcher.pass(now);
            return None;
        }
        let ticket = self.dispatcher.next_publication(now)?;
        if let (Some(group), Some(record)) = (&mut self.group, self.dispatcher.record(ticket)) {
            group.add(record.weight(), now);
        }
        Some(ticket)
    }

    /// Returns the next command for the DLQ store.
    ///
    /// In exactly-once mode, an ending session stops adding dead letters just as it stops adding records. It still adds
    /// conclusions, because their replays are already in the transaction.
    pub(super) fn next_order(&mut self, now: Moment) -> Option<Order> {
        let takes_rows = match &self.group {
            None => true,
            Some(group) if group.is_broken() || self.feedback.is_saving() => return None,
            Some(_) => self.takes_more(),
        };
        self.dispatcher.next_order(takes_rows, now)
    }

    pub(super) fn order(&mut self, order: Order, now: Moment) -> Option<Action<'_>> {
        let (action, weight) = match order {
            Order::SetAside(ticket, cause) => {
                let letter = Box::new(self.dispatcher.letter(ticket, cause)?);
                let weight = letter.weight();
                (Action::SetAside(ticket, letter), weight)
            }
            Order::Conclude(letter, conclusion) => (Action::Conclude(letter, conclusion), Record::OVERHEAD),
            Order::TakeInventory => return Some(Action::TakeInventory),
        };
        self.group.iter_mut().for_each(|group| group.add(weight, now));
        Some(action)
    }

    /// Returns whether the open Kafka transaction accepts records. Always true in at-least-once mode.
    fn may_hand_over(&self, now: Moment) -> bool {
        let Some(group) = &self.group else { return true };
        let is_closed = group.is_full(now, self.decoder.delay()) && self.dispatcher.ledger.is_between_transactions();
        self.takes_more() && !is_closed && !group.is_broken() && !self.feedback.is_saving()
    }

    /// Returns whether rows may still be added to the Kafka transaction. A session that lost its source adds none,
    /// because it may never receive the end of the source transaction.
    fn takes_more(&self) -> bool {
        matches!(self.phase, Phase::Running | Phase::Ending { cause: Cause::Stopped, .. })
    }

    /// Returns the progress to checkpoint or commit now, if any.
    pub(super) fn poll_progress(&mut self, now: Moment) -> Option<Progress> {
        let wanted = self.wanted_progress(now)?;
        self.feedback.poll_checkpoint(self.dispatcher.ledger.watermark(), wanted, now)
    }

    /// Returns how soon a checkpoint is needed, or `None` while none is possible.
    ///
    /// A Kafka transaction commits as soon as the sink has acknowledged all of it and no more records can be added.
    /// That includes a hold between source transactions, so that consumers are not blocked during the hold.
    pub(super) fn wanted_progress(&self, now: Moment) -> Option<Urgency> {
        let in_time = if self.is_settled_for_good(now) { Urgency::Now } else { Urgency::InTime };
        let Some(group) = &self.group else { return Some(in_time) };
        if !self.can_commit(group) || self.is_out_of_time(now) {
            return None;
        }
        let grows = self.dispatcher.has_more() && self.may_hand_over(now);
        match group.is_empty() {
            true => Some(in_time),
            false => (!grows).then_some(Urgency::InAnyCase),
        }
    }

    pub(super) fn can_commit(&self, group: &Group) -> bool {
        !group.is_broken() && self.dispatcher.ledger.is_settled_at_boundary() && !self.dispatcher.letters.has_ends()
    }

    /// Aborts a Kafka transaction that has been blocked for too long in the middle of a source transaction. This
    /// unblocks consumers. The next session reads that source transaction again.
    pub(super) fn watch_hold(&mut self, now: Moment) {
        let Self { group: Some(group), dispatcher, feedback, .. } = self else { return };
        let is_open = !group.is_empty() && !feedback.is_saving();
        let Some(trouble) = dispatcher.hold_up().filter(|_| is_open && !dispatcher.ledger.is_between_transactions())
        else {
            return group.go_on();
        };
        group.hold(now);
        if group.hold_ends_at().is_some_and(|end| now >= end) {
            let trouble = trouble.clone();
            self.abort(None, trouble, now);
        }
    }

    /// Returns the row and the failure if this delivery report must abort the Kafka transaction.
    pub(super) fn failed_in_group(&self, delivery: &Delivery) -> Option<(Option<Identity>, Failure)> {
        self.group.as_ref().filter(|_| self.dispatcher.ledger.is_in_flight(delivery.ticket))?;
        let failure = delivery.outcome.as_ref().err()?.clone();
        Some((self.dispatcher.record(delivery.ticket).map(|record| record.identity), failure))
    }
}
