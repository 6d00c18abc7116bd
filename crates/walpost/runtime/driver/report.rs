//! Passes events from the adapters to the session.

use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::dlq::Marked;
use walpost_core::port::{Delivery, Source};

use super::checkpointer::StoreFailure;
use super::describer::{self, NoAnswer};
use super::dlq_writer::{DlqWriter, Failed, Unread};
use super::{Driver, dlq_writer};
use crate::telemetry::events;

/// How many failed deliveries are logged individually between sink resets. When a topic disappears, all its in-flight
/// records fail at once.
pub(super) const TOLD_APART: u64 = 10;

/// An event from anything but the sink, whose delivery reports arrive in batches.
pub(super) enum Report<E> {
    /// The source has added frames to the batch, or has failed.
    Frames(Result<(), E>),
    Checkpoint(Result<(), StoreFailure>),
    Description(Result<describer::Answer, NoAnswer>),
    Letters(Result<dlq_writer::Answer, Failed>),
    Deadline,
    Stop,
    ServerGone,
}

impl<S: Source> Driver<'_, S> {
    pub(super) fn take(&mut self, report: Report<S::Error>) {
        match report {
            Report::Frames(received) => {
                self.frames.extend(self.batch.drain(..));
                match received {
                    Ok(()) => self.session.heard(self.clock.now()),
                    Err(error) => self.lose_source(Some(error)),
                }
            }
            Report::Checkpoint(outcome) => self.on_checkpoint(outcome),
            Report::Description(Ok(describer::Answer { relation, description })) => {
                self.session.described(relation, &description);
            }
            Report::Description(Err(reason)) => self.give_up_undescribed(reason),
            Report::Letters(answer) => self.on_letters(answer),
            Report::Deadline => {}
            Report::Stop => {
                self.is_stopping = true;
                self.session.stop(self.clock.now());
            }
            Report::ServerGone => self.lose_source(None),
        }
    }

    pub(super) fn settle(&mut self, deliveries: &mut Vec<Delivery>) {
        let now = self.clock.now();
        for delivery in deliveries.drain(..) {
            match &delivery.outcome {
                Ok(()) => {
                    events::delivered(now);
                    self.recorder.delivered();
                }
                Err(failure) => self.tell(failure),
            }
            self.session.delivery_reported(delivery, now);
        }
    }

    fn tell(&mut self, failure: &Failure) {
        self.recorder.undelivered(failure);
        // A record is withdrawn because an earlier one failed, and that failure is logged.
        if failure.class != Class::Withdrawn {
            self.failures += 1;
            if self.failures <= TOLD_APART {
                events::undelivered(failure);
            }
        }
    }

    /// Stops the session cleanly when the sink reports a fatal error, without waiting for a record to fail.
    pub(super) fn heed(&mut self, verdict: Option<Failure>) {
        if verdict.is_some() && self.sink_verdict.is_none() {
            self.sink_verdict = verdict;
            self.session.stop(self.clock.now());
        }
    }

    pub(super) fn on_checkpoint(&mut self, outcome: Result<(), StoreFailure>) {
        self.recorder.checkpoint_answered(outcome.is_ok());
        match outcome {
            Ok(()) => self.session.checkpointed(),
            Err(StoreFailure { reason, is_final: false }) => {
                tracing::warn!(
                    code = "checkpoint_write_failed",
                    reason,
                    "cannot write the checkpoint; retrying"
                );
                self.session.checkpoint_failed(self.clock.now());
            }
            Err(StoreFailure { reason, is_final: true }) => {
                tracing::error!(
                    code = "checkpoint_fenced",
                    reason,
                    "this relay can no longer write the checkpoint; closing the stream"
                );
                self.session.checkpoint_failed(self.clock.now());
                self.lose_source(None);
            }
        }
    }

    /// Closes the stream, because the session cannot read further without the description.
    pub(super) fn give_up_undescribed(&mut self, reason: NoAnswer) {
        tracing::error!(code = "stream_abandoned", %reason, "cannot describe an outbox; closing the stream");
        self.lose_source(None);
    }

    fn on_letters(&mut self, answer: Result<dlq_writer::Answer, Failed>) {
        match answer {
            Ok(dlq_writer::Answer::SetAside(rows)) => {
                rows.into_iter().for_each(|(ticket, is_new)| self.session.dead_lettered(ticket, is_new));
            }
            Ok(dlq_writer::Answer::Concluded(letters)) => {
                letters.into_iter().for_each(|letter| self.session.concluded(letter));
            }
            Ok(dlq_writer::Answer::Inventory(inventory)) => self.session.inventoried(inventory),
            Ok(dlq_writer::Answer::Marked(marked)) => self.on_marked(marked),
            Err(failed) => self.on_letters_failed(failed),
        }
    }

    fn on_marked(&mut self, marked: Vec<Marked>) {
        if std::mem::take(&mut self.are_marks_unread) {
            events::marks_read_again();
        }
        let has_found = !marked.is_empty();
        self.session.replay(marked);
        match self.letters.as_mut().filter(|_| has_found) {
            // The session already knew every entry that the poll returned.
            Some(letters) if self.session.wants_marked() => letters.is_behind(),
            Some(letters) => letters.is_up_to_date(),
            None => {}
        }
    }

    fn on_letters_failed(&mut self, failed: Failed) {
        match failed {
            Failed::Order(reason) => {
                events::letters_failed(&reason);
                self.session.dlq_failed(&reason, self.clock.now());
            }
            // A failed poll holds up no rows, so the session is not notified.
            Failed::Look { reason, is_new } => {
                self.are_marks_unread = true;
                if is_new {
                    events::marks_unread(&reason);
                }
            }
            // The next connection starts a new writer.
            Failed::Gone => {
                events::letters_gone();
                self.lose_source(None);
            }
        }
    }

    /// Records since when the marked entries have been unreadable.
    pub(super) fn record_marks(&mut self) {
        let unread = self.letters.as_ref().and_then(DlqWriter::unread);
        let unread = unread.map(|Unread { since, reason }| (reason, self.clock.moment_of(since)));
        self.recorder.marks_unread(unread);
    }
}
