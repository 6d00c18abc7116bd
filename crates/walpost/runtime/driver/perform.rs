//! Performs the session's actions on the adapters.
//!
//! Nothing here blocks. Slow work goes to a background task or is returned as a [sink
//! operation](super::sink_operation).

use std::sync::Arc;

use walpost_core::codes;
use walpost_core::dlq::{Conclusion, DeadLetter, DeadLetterId};
use walpost_core::port::{Refusal, Source, Ticket, TransactionalSink};
use walpost_core::position::Progress;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting::{Lifetime, raise};
use walpost_core::problem::subject::Subject;
use walpost_core::protocol::frame::StatusUpdate;
use walpost_core::table::name_lookup::Rename;
use walpost_core::time::Moment;
use walpost_core::wal::session::Action;

use super::Driver;
use super::dlq_writer::Request;
use super::sink_operation::SinkOperation;
use crate::telemetry::{event_log, events, traces};

/// What the driver must await before it performs further actions.
pub(super) enum Awaited {
    Sink(SinkOperation),
    /// The DLQ writer must get a turn, so that it sends a step to the server before a page's rows are published.
    StartOfStep,
}

impl<S: Source> Driver<'_, S> {
    /// Feeds frames to the session and performs its actions. Stops at an action that must be awaited.
    pub(super) fn advance<K: TransactionalSink>(&mut self, mut sink: Option<&mut K>) -> Option<Awaited> {
        loop {
            let now = self.clock.now();
            while self.session.wants_frames()
                && let Some(frame) = self.frames.pop_front()
            {
                self.session.receive(&frame, now);
            }
            if let Some(awaited) = self.perform_all(sink.as_deref_mut(), now) {
                return Some(awaited);
            }
            if self.end.is_some() || self.frames.is_empty() || !self.session.wants_frames() {
                return None;
            }
        }
    }

    /// Performs actions until none is left or one must be awaited. Without a sink, nothing is published.
    fn perform_all<K: TransactionalSink>(&mut self, mut sink: Option<&mut K>, now: Moment) -> Option<Awaited> {
        while let Some(action) = self.session.poll(now) {
            match action {
                Action::Publish(ticket, record) => {
                    let publish = |sink| traces::publish(&mut self.recorder.tracer, sink, ticket, record);
                    if let Err(refusal) = sink.as_deref_mut().map_or(Err(Refusal::Full), publish) {
                        if let Refusal::Failed(failure) = &refusal {
                            let topic = Arc::clone(&record.topic);
                            let identity = record.identity;
                            let attempts = self.count_failure(ticket, failure);
                            event_log::refused((&topic, identity), failure, &(self.session.label(ticket), attempts));
                        }
                        self.recorder.refused(&refusal);
                        self.session.refused(ticket, refusal, now);
                    }
                }
                Action::Describe(relation, table) => {
                    if let Err(reason) = self.describer.request(relation, table) {
                        self.on_describe_failed(reason);
                    }
                }
                Action::LookUpName(request) => {
                    if let Err(reason) = self.describer.request_name(request) {
                        self.on_describe_failed(reason);
                    }
                }
                Action::ReportRename(rename) => report_rename(&rename),
                Action::DeadLetter(ticket, entry) => self.write_dead_letter(sink.as_deref_mut(), ticket, entry, now),
                Action::Separate(ticket, id, entry) => {
                    self.expect_dead_letter(ticket, &entry);
                    self.request(Request::Separate(ticket, id, entry));
                }
                Action::Step(step) => {
                    self.request(Request::Step(step));
                    if sink.is_some() {
                        return Some(Awaited::StartOfStep);
                    }
                }
                Action::Conclude(id, conclusion) => self.conclude(sink.as_deref_mut(), id, conclusion, now),
                Action::TakeInventory => {
                    let keys = self.session.take_emptied_keys();
                    self.request(Request::TakeInventory(keys));
                }
                Action::ResetSink => return Some(Awaited::Sink(SinkOperation::Reset)),
                Action::Commit(progress) => {
                    self.recorder.checkpoint_ordered();
                    return Some(Awaited::Sink(SinkOperation::Commit(progress)));
                }
                Action::Checkpoint(progress) => self.request_checkpoint(progress),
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
    fn write_dead_letter<K: TransactionalSink>(
        &mut self,
        sink: Option<&mut K>,
        ticket: Ticket,
        entry: Box<DeadLetter>,
        now: Moment,
    ) {
        if self.session.is_transactional() {
            let is_new = match sink.map_or(Err(Refusal::Full), |sink| sink.write_dead_letter(&entry)) {
                Ok(is_new) => is_new,
                Err(refusal) => return self.on_dlq_write_refused(refusal, now),
            };
            self.expect_dead_letter(ticket, &entry);
            self.session.dead_lettered(ticket, is_new);
        } else {
            self.expect_dead_letter(ticket, &entry);
            self.request(Request::DeadLetter(ticket, entry));
        }
    }

    fn expect_dead_letter(&mut self, ticket: Ticket, entry: &DeadLetter) {
        self.dead_letter_log.expect(ticket, entry, self.failed_attempts.remove(&ticket).unwrap_or(0));
    }

    /// Records the outcome of a marked entry, in the open Kafka transaction or through the DLQ writer.
    fn conclude<K: TransactionalSink>(
        &mut self,
        sink: Option<&mut K>,
        id: DeadLetterId,
        conclusion: Conclusion,
        now: Moment,
    ) {
        if self.session.is_transactional() {
            if let Err(refusal) = sink.map_or(Err(Refusal::Full), |sink| sink.conclude(id, &conclusion)) {
                return self.on_dlq_write_refused(refusal, now);
            }
            self.conclusion_log.record(id, &conclusion, now);
            self.session.concluded(id);
        } else {
            self.conclusion_log.record(id, &conclusion, now);
            self.request(Request::Conclude(id, conclusion));
        }
    }

    fn on_dlq_write_refused(&mut self, refusal: Refusal, now: Moment) {
        if let Refusal::Failed(failure) = &refusal {
            events::undelivered(failure);
        }
        self.session.dlq_write_refused(refusal, now);
    }

    fn request(&mut self, request: Request) {
        match &mut self.dlq_writer {
            Some(dlq_writer) => dlq_writer.request(request),
            // Every policy that dead-letters rows has a writer, so this should not happen.
            None => {
                self.session
                    .dlq_failed(Problem::new(codes::UNEXPECTED, "no DLQ store is configured"), self.clock.now());
            }
        }
    }

    fn request_checkpoint(&mut self, progress: Progress) {
        self.recorder.checkpoint_ordered();
        if let Err(failure) = self.checkpointer.request(progress) {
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

fn report_rename(rename: &Rename) {
    let (code, table, message, hint) = match rename {
        Rename::Unconfigured { before, now } => (
            codes::OUTBOX_RENAMED,
            before,
            format!(
                "the outbox is now {now}, which is not configured; its rows are published under the old name, but only \
                 until the relay reconnects or the table is altered"
            ),
            "to keep publishing them, configure the new name",
        ),
        Rename::Untraceable { before } => (
            codes::SKIPPED_TABLE_RENAMED,
            before,
            "skipping rows of a table that is not an outbox, but that was dropped or whose schema was changed before \
             the relay read them; PostgreSQL does not always report a schema's earlier names"
                .to_owned(),
            "if the schema had an outbox's name for a while, the rows from that time were not published, so insert \
             them into an outbox again",
        ),
        Rename::Adopted { now } => (
            codes::ROWS_BEFORE_RENAME,
            now,
            "a table has been renamed to an outbox's name, but the rows that the relay read before that were skipped"
                .to_owned(),
            "do nothing for rows that a migration has copied from the previous outbox, because inserting them again \
             would publish them twice. Insert only the events again that were never in an outbox",
        ),
    };
    raise!(Finding::warning(code, Subject::other(format!("table {table}")), message, hint), Lifetime::HOUR, %table);
}
