//! Decides when a session may write to the sink, and when it checkpoints or commits.
//!
//! Most of this concerns exactly-once mode. A Kafka transaction grows while records are waiting and it is below its
//! limits, and it commits at the end of a source transaction. The session never keeps it open to wait for more rows,
//! because an open transaction blocks `read_committed` consumers.

use super::{Action, Cause, Phase, Session};
use crate::delivery::dlq_tracker::DlqCommand;
use crate::delivery::ledger::Item;
use crate::delivery::transaction::SinkTransaction;
use crate::diagnostics::failure::Failure;
use crate::port::{Delivery, Ticket};
use crate::position::{Identity, Progress};
use crate::record::Record;
use crate::time::Moment;
use crate::wal::feedback::Urgency;

impl Session {
    /// Returns the next record to publish, if any, and adds it to the open Kafka transaction.
    pub(super) fn next_publication(&mut self, now: Moment) -> Option<Ticket> {
        if !self.may_publish(now) {
            self.dispatcher.tick(now);
            return None;
        }
        let ticket = self.dispatcher.next_publication(now)?;
        if let (Some(transaction), Some(record)) = (&mut self.sink_transaction, self.dispatcher.record(ticket)) {
            transaction.add(record.weight(), now);
        }
        Some(ticket)
    }

    /// Returns the next command for the DLQ store.
    ///
    /// In exactly-once mode, an ending session stops adding dead letters just as it stops adding records. It still adds
    /// conclusions, because their replays are already in the transaction.
    pub(super) fn next_dlq_command(&mut self, now: Moment) -> Option<DlqCommand> {
        let allow_writes = match &self.sink_transaction {
            None => !self.is_slot_lost(),
            Some(transaction) if transaction.is_broken() || self.feedback.is_saving() => return None,
            Some(_) => self.accepts_rows(),
        };
        self.dispatcher.next_command(allow_writes, now)
    }

    pub(super) fn dlq_action(&mut self, command: DlqCommand, now: Moment) -> Option<Action<'_>> {
        let (action, weight) = match command {
            DlqCommand::Write(ticket, cause) => {
                let dead_letter = Box::new(self.dispatcher.dead_letter(ticket, cause)?);
                if let Some(queued) = self.dispatcher.ledger.item(ticket).and_then(Item::queued) {
                    return Some(Action::Separate(ticket, queued.id, dead_letter));
                }
                let weight = dead_letter.weight();
                (Action::DeadLetter(ticket, dead_letter), weight)
            }
            DlqCommand::Conclude(id, conclusion) => (Action::Conclude(id, conclusion), Record::OVERHEAD),
            DlqCommand::TakeInventory => return Some(Action::TakeInventory),
            DlqCommand::Step(step) => return Some(Action::Step(step)),
        };
        if let Some(transaction) = &mut self.sink_transaction {
            transaction.add(weight, now);
        }
        Some(action)
    }

    /// Returns whether the relay still has the slot, or in exactly-once mode whether the open transaction accepts records.
    fn may_publish(&self, now: Moment) -> bool {
        let Some(transaction) = &self.sink_transaction else { return !self.is_slot_lost() };
        let is_closed =
            transaction.is_full(now, self.decoder.delay()) && self.dispatcher.ledger.is_between_transactions();
        self.accepts_rows() && !is_closed && !transaction.is_broken() && !self.feedback.is_saving()
    }

    /// Returns whether rows may still be added to the Kafka transaction. A session that lost its source adds none,
    /// because it may never receive the end of the source transaction.
    fn accepts_rows(&self) -> bool {
        matches!(self.phase, Phase::Running | Phase::Ending { cause: Cause::Stopped, .. })
    }

    /// Returns the progress to checkpoint or commit now, if any.
    pub(super) fn poll_progress(&mut self, now: Moment) -> Option<Progress> {
        let urgency = self.checkpoint_urgency(now)?;
        self.feedback.poll_checkpoint(self.dispatcher.ledger.watermark(), urgency, now)
    }

    /// Returns how soon a checkpoint is needed, or `None` while none is possible.
    ///
    /// A Kafka transaction commits as soon as the sink has acknowledged all of it and no more records can be added.
    /// That includes a hold between source transactions, so that consumers are not blocked during the hold.
    pub(super) fn checkpoint_urgency(&self, now: Moment) -> Option<Urgency> {
        let is_done = self.is_drained(now) || self.has_settled_until_stop_at();
        let urgency = if is_done { Urgency::Now } else { Urgency::InTime };
        let Some(transaction) = &self.sink_transaction else { return Some(urgency) };
        if !self.can_commit(transaction) || self.is_past_deadline(now) {
            return None;
        }
        if transaction.is_empty() {
            return Some(urgency);
        }
        let grows = self.dispatcher.has_more() && self.may_publish(now);
        if grows { None } else { Some(Urgency::InAnyCase) }
    }

    pub(super) fn can_commit(&self, transaction: &SinkTransaction) -> bool {
        !transaction.is_broken()
            && self.dispatcher.ledger.is_settled_at_boundary()
            && !self.dispatcher.dlq.has_unsaved_conclusions()
    }

    /// Aborts a Kafka transaction that has been blocked for too long in the middle of a source transaction. This
    /// unblocks consumers. The next session reads that source transaction again.
    pub(super) fn watch_hold(&mut self, now: Moment) {
        let Self { sink_transaction: Some(transaction), dispatcher, feedback, decoder, .. } = self else { return };
        let is_open = !transaction.is_empty() && !feedback.is_saving();
        let blocker = dispatcher.blocker().or(decoder.hold());
        // Between source transactions, a commit ends the Kafka transaction, so the hold blocks no consumer.
        if !is_open || dispatcher.ledger.is_between_transactions() {
            return transaction.release_hold();
        }
        let Some(failure) = blocker else { return transaction.release_hold() };
        transaction.hold(now);
        if transaction.hold_ends_at().is_some_and(|end| now >= end) {
            let failure = failure.clone();
            self.abort(None, failure, now);
        }
    }

    /// Returns the row and the failure if this delivery report must abort the Kafka transaction.
    pub(super) fn transactional_failure(&self, delivery: &Delivery) -> Option<(Option<Identity>, Failure)> {
        if self.sink_transaction.is_none() || !self.dispatcher.ledger.is_in_flight(delivery.ticket) {
            return None;
        }
        let failure = delivery.outcome.as_ref().err()?.clone();
        Some((self.dispatcher.record(delivery.ticket).map(|record| record.identity), failure))
    }
}
