//! Ends a session: on request, when the source is lost or silent, or after an error.
//!
//! An ending session waits for pending rows for at most the drain timeout. It ends immediately if the Kafka transaction
//! is aborted, or if the process was suspended. If another instance may have the slot, it waits only for the answers to
//! the requests that the sink has already sent.

use std::sync::Arc;
use std::time::Duration;

use super::{Cause, End, Phase, Session};
use crate::codes;
use crate::delivery::transaction::SinkTransaction;
use crate::diagnostics::failure::{Class, Failure};
use crate::position::Identity;
use crate::problem::Problem;
use crate::time::Moment;

/// What a session has lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Loss {
    /// The stream has ended at a point that no other instance can pass.
    Source,
    /// Another instance may have the slot.
    Slot,
}

impl Session {
    pub(super) fn is_slot_lost(&self) -> bool {
        self.loss == Some(Loss::Slot)
    }

    pub(super) fn end(&mut self, cause: Cause, now: Moment) {
        let deadline = match (&self.phase, &cause) {
            (Phase::Running, _) => now.after(self.settings.drain_timeout),
            // An error replaces a stop or a lost source as the cause, because it may need an operator. The deadline
            // stays.
            (
                Phase::Ending { cause: Cause::Stopped | Cause::SourceLost | Cause::Silent, deadline },
                Cause::Broken(_) | Cause::Undeliverable(..) | Cause::Aborted(..),
            ) => *deadline,
            // A stop replaces a lost source, so that the last checkpoint is still written.
            (Phase::Ending { cause: Cause::SourceLost | Cause::Silent, deadline }, Cause::Stopped) => *deadline,
            (Phase::Ending { .. } | Phase::Ended, _) => return,
        };
        self.phase = Phase::Ending { cause, deadline };
        // An ending session no longer polls for marks, so rows must not wait for replays.
        self.dispatcher.dlq.cancel_all_unparking();
        self.dispatcher.dlq.topics.stop();
        self.dispatcher.dlq.undescribed_page = None;
    }

    /// Sends nothing more, because another instance may have the slot. A transactional sink needs no reset for that,
    /// because the other instance fences it.
    pub(super) fn stop_publishing(&mut self) {
        self.loss = Some(Loss::Slot);
        self.dispatcher.dlq.topics.abandon();
        if self.sink_transaction.is_none() {
            self.dispatcher.withdraw_in_flight();
        }
    }

    /// Abandons the Kafka transaction and ends the session immediately. In-flight records are aborted with it.
    pub(super) fn abort(&mut self, identity: Option<Identity>, failure: Failure, now: Moment) {
        if let Some(transaction) = &mut self.sink_transaction {
            transaction.mark_broken();
        }
        self.end(Cause::Aborted(identity, failure), now);
        if let Phase::Ending { deadline, .. } = &mut self.phase {
            *deadline = now;
        }
    }

    /// Ends the session immediately, because the sink can begin no further transaction until it is reopened.
    pub fn sink_closed(&mut self, now: Moment) {
        let reason = Problem::new(
            codes::TRANSACTION_COMMIT_REPEATED,
            "a request to commit may have been sent twice, so the Kafka producer needs a new epoch",
        );
        self.abort(None, Failure::new(Class::Withdrawn, reason), now);
    }

    /// Handles a sink that accepts nothing more in this transaction. If an earlier record's failure is the cause, waits
    /// for that record's report, because the next session needs it for the bisection.
    pub(super) fn fail_transaction(&mut self, failure: Failure, now: Moment) {
        if let Some(transaction) = &mut self.sink_transaction {
            transaction.fail(failure.clone());
        }
        if failure.class != Class::Withdrawn {
            return self.abort(None, failure, now);
        }
        self.abort_failed_transaction(now);
    }

    /// Aborts a failed Kafka transaction once no record is in flight.
    pub(super) fn abort_failed_transaction(&mut self, now: Moment) {
        let failure = self.sink_transaction.as_ref().and_then(SinkTransaction::failure);
        if self.dispatcher.ledger.in_flight() == 0
            && let Some(failure) = failure.cloned()
        {
            self.abort(None, failure, now);
        }
    }

    pub(super) fn end_on_fatal_error(&mut self, now: Moment) {
        let Some(fatal_error) = self.dispatcher.fatal_error() else { return };
        debug_assert!(fatal_error.identity.is_some(), "every fatal error belongs to a row");
        if let Some(identity) = fatal_error.identity {
            self.end(Cause::Undeliverable(identity, fatal_error.failure.clone()), now);
        }
    }

    /// Ends the session immediately if the process was suspended for the silence timeout, by the driver's clock.
    ///
    /// Another instance may have taken over the slot and moved on. So nothing more is published, and in-flight records
    /// are withdrawn.
    pub(super) fn watch_sleep(&mut self, now: Moment) {
        let slept = now.since(std::mem::replace(&mut self.polled_at, now));
        if slept >= self.settings.silence_timeout && !matches!(self.phase, Phase::Ended) {
            self.end(Cause::Silent, now);
            if let Phase::Ending { deadline, .. } = &mut self.phase {
                *deadline = now;
            }
        }
    }

    pub(super) fn watch_silence(&mut self, now: Moment) {
        if !matches!(self.phase, Phase::Running) {
            return;
        }
        if !self.wants_frames() {
            // The session is not reading, so this time does not count toward the silence timeout. The driver checks
            // by other means that the relay still has the slot.
            self.heard_at = now;
        } else if now.since(self.heard_at) >= self.settings.silence_timeout {
            self.end(Cause::Silent, now);
            self.stop_publishing();
        } else if now.since(self.heard_at) >= self.settings.silence_timeout / 2 && !self.is_reply_pending {
            self.is_reply_pending = true;
            self.feedback.ask_for_reply();
        }
    }

    /// Resets the silence timer. Call this whenever data arrives from the server, even part of a frame.
    pub fn heard(&mut self, now: Moment) {
        self.heard_at = now;
        self.is_reply_pending = false;
    }

    /// Returns how long after the last data from the server the next silence check is due.
    pub(super) fn silence_step(&self) -> Duration {
        if self.is_reply_pending { self.settings.silence_timeout } else { self.settings.silence_timeout / 2 }
    }

    /// Returns whether the drain deadline has passed. A record published after that would certainly be duplicated.
    pub(super) fn is_past_deadline(&self, now: Moment) -> bool {
        matches!(&self.phase, Phase::Ending { deadline, .. } if now >= *deadline)
    }

    /// Returns whether the session is ending and no more rows will settle.
    pub(super) fn is_drained(&self, now: Moment) -> bool {
        match &self.phase {
            Phase::Running => false,
            Phase::Ending { .. } if self.is_past_deadline(now) => true,
            Phase::Ending { cause: Cause::Undeliverable(..), .. } => {
                self.dispatcher.ledger.in_flight() == 0 && self.dispatcher.dlq.is_idle()
            }
            Phase::Ending { .. } if self.is_slot_lost() && self.sink_transaction.is_none() => {
                self.dispatcher.ledger.in_flight() == 0 && self.dispatcher.dlq.is_idle()
            }
            Phase::Ending { cause, .. } if self.sink_transaction.is_some() && *cause != Cause::Stopped => {
                self.dispatcher.ledger.in_flight() == 0
            }
            Phase::Ending { .. } => {
                self.pending().records == 0
                    && self.dispatcher.overflow().is_none()
                    && !self.is_reading()
                    && self.are_replays_done()
            }
            Phase::Ended => true,
        }
    }

    /// Returns whether all replays have finished and their conclusions are stored.
    fn are_replays_done(&self) -> bool {
        self.dispatcher.ledger.replays() == 0 && self.dispatcher.dlq.is_idle()
    }

    pub(super) fn poll_end(&mut self, now: Moment) -> Option<End> {
        let Phase::Ending { cause, deadline } = &self.phase else { return None };
        let watermark = self.dispatcher.ledger.watermark();
        // After a lost source, the next session resumes from memory. It need not wait for a checkpoint, whose store may
        // be unreachable too.
        let can_skip_checkpoint = match &self.sink_transaction {
            None => matches!(cause, Cause::SourceLost | Cause::Silent),
            // A Kafka transaction cannot be resumed from memory, so wait while it can still be committed.
            Some(transaction) => !self.can_commit(transaction) && !self.feedback.is_saving(),
        };
        let is_committed = self.sink_transaction.as_ref().is_none_or(SinkTransaction::is_empty);
        let is_saved = self.feedback.is_checkpointed(watermark) && is_committed;
        let is_done = self.is_drained(now) && (can_skip_checkpoint || is_saved);
        if !is_done && now < *deadline {
            return None;
        }
        let Phase::Ending { cause, .. } = std::mem::replace(&mut self.phase, Phase::Ended) else { return None };
        Some(End {
            cause,
            position: if self.sink_transaction.is_some() { self.checkpointed_position() } else { watermark.position },
            commit_time: if self.sink_transaction.is_some() { None } else { watermark.commit_time },
            first_pending: if self.sink_transaction.is_some() { None } else { self.first_pending() },
            settled_ahead: match &self.sink_transaction {
                Some(_) => Arc::default(),
                None => self.decoder.settled_ahead(&self.dispatcher.ledger),
            },
            bisection: Box::new(self.dispatcher.bisection_for_next_session()),
            next_ticket: self.dispatcher.ledger.next_ticket(),
            unsettled: self.pending().records + usize::from(self.dispatcher.overflow().is_some()),
            unsaved: self.feedback.unsaved(watermark),
            in_flight: self.dispatcher.ledger.in_flight(),
            needs_reset: self.dispatcher.needs_reset()
                || self
                    .sink_transaction
                    .as_ref()
                    .is_some_and(|transaction| !transaction.is_empty() || transaction.is_broken())
                || (self.sink_transaction.is_some() && self.feedback.is_saving()),
        })
    }

    /// Returns the first unsettled row in WAL order, if known.
    #[must_use]
    pub fn first_pending(&self) -> Option<Identity> {
        let overflow = self.dispatcher.overflow().map(|item| item.identity);
        self.dispatcher.ledger.first_pending().or(overflow).or_else(|| self.decoder.next_identity())
    }
}
