//! Performs the session's actions on the adapters.
//!
//! Nothing here blocks. Slow work goes to a background task or is returned as a [sink
//! operation](super::sink_operation).

use walpost_core::dlq::{Conclusion, DeadLetter, DeadLetterId};
use walpost_core::port::{Refusal, Source, Ticket, TransactionalSink};
use walpost_core::position::Progress;
use walpost_core::protocol::frame::StatusUpdate;
use walpost_core::time::Moment;
use walpost_core::wal::session::Action;

use super::Driver;
use super::dlq_writer::Order;
use super::turn::Turn;
use crate::telemetry::events;

impl<S: Source> Driver<'_, S> {
    /// Feeds frames to the session and performs its actions. Stops at a sink operation that must be awaited.
    pub(super) fn advance<K: TransactionalSink>(&mut self, mut sink: Option<&mut K>) -> Option<Turn> {
        loop {
            let now = self.clock.now();
            while self.session.wants_frames()
                && let Some(frame) = self.frames.pop_front()
            {
                self.session.receive(&frame, now);
            }
            if let Some(turn) = self.perform_all(sink.as_deref_mut(), now) {
                return Some(turn);
            }
            if self.end.is_some() || self.frames.is_empty() || !self.session.wants_frames() {
                return None;
            }
        }
    }

    /// Performs actions until none is left or a sink operation is due. Without a sink, nothing is published.
    fn perform_all<K: TransactionalSink>(&mut self, mut sink: Option<&mut K>, now: Moment) -> Option<Turn> {
        while let Some(action) = self.session.poll(now) {
            match action {
                Action::Publish(ticket, record) => {
                    let accepted = sink.as_deref_mut().map_or(Err(Refusal::Full), |sink| sink.publish(ticket, record));
                    if let Err(refusal) = accepted {
                        events::refused(record, &refusal);
                        self.recorder.refused(&refusal);
                        self.session.refused(ticket, refusal, now);
                    }
                }
                Action::Describe(relation, table) => {
                    if let Err(reason) = self.describer.ask(relation, table) {
                        self.give_up_undescribed(reason);
                    }
                }
                Action::SetAside(ticket, letter) => self.set_aside(sink.as_deref_mut(), ticket, letter, now),
                Action::Conclude(letter, conclusion) => self.conclude(sink.as_deref_mut(), letter, conclusion, now),
                Action::TakeInventory => self.order(Order::TakeInventory),
                Action::ResetSink => return Some(Turn::Reset),
                Action::Commit(progress) => {
                    self.recorder.checkpoint_ordered();
                    return Some(Turn::Commit(progress));
                }
                Action::Checkpoint(progress) => self.order_checkpoint(progress),
                Action::Confirm(status) => self.confirm(status),
                Action::Notice(notice) => events::notice(&notice),
                Action::End(end) => {
                    self.end = Some(end);
                    break;
                }
            }
        }
        None
    }

    /// Dead-letters a row, in the open Kafka transaction if there is one and otherwise through the DLQ writer.
    fn set_aside<K: TransactionalSink>(
        &mut self,
        sink: Option<&mut K>,
        ticket: Ticket,
        letter: Box<DeadLetter>,
        now: Moment,
    ) {
        if self.session.is_transactional() {
            let is_new = match sink.map_or(Err(Refusal::Full), |sink| sink.set_aside(&letter)) {
                Ok(is_new) => is_new,
                Err(refusal) => return self.letter_refused(refusal, now),
            };
            self.tell_set_aside(&letter);
            self.session.dead_lettered(ticket, is_new);
        } else {
            self.tell_set_aside(&letter);
            self.order(Order::SetAside(ticket, letter));
        }
    }

    fn tell_set_aside(&mut self, letter: &DeadLetter) {
        self.letters_told += 1;
        events::set_aside(letter, self.letters_told);
    }

    /// Records the outcome of a marked entry, in the open Kafka transaction or through the DLQ writer.
    fn conclude<K: TransactionalSink>(
        &mut self,
        sink: Option<&mut K>,
        letter: DeadLetterId,
        conclusion: Conclusion,
        now: Moment,
    ) {
        if self.session.is_transactional() {
            if let Err(refusal) = sink.map_or(Err(Refusal::Full), |sink| sink.conclude(letter, &conclusion)) {
                return self.letter_refused(refusal, now);
            }
            self.conclusion_log.record(letter, &conclusion, now);
            self.session.concluded(letter);
        } else {
            self.conclusion_log.record(letter, &conclusion, now);
            self.order(Order::Conclude(letter, conclusion));
        }
    }

    fn letter_refused(&mut self, refusal: Refusal, now: Moment) {
        if let Refusal::Failed(failure) = &refusal {
            events::undelivered(failure);
        }
        self.session.dlq_write_refused(refusal, now);
    }

    fn order(&mut self, order: Order) {
        match &mut self.letters {
            Some(letters) => letters.order(order),
            // Every policy that dead-letters rows has a writer, so this should not happen.
            None => self.session.dlq_failed("no DLQ store is configured", self.clock.now()),
        }
    }

    fn order_checkpoint(&mut self, progress: Progress) {
        self.recorder.checkpoint_ordered();
        if let Err(failure) = self.checkpointer.order(progress) {
            self.on_checkpoint(Err(failure));
        }
    }

    fn confirm(&mut self, status: StatusUpdate) {
        if let Some(source) = &mut self.source
            && let Err(error) = source.confirm(status)
        {
            self.lose_source(Some(error));
        }
    }
}
