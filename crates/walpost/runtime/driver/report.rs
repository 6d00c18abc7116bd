//! Passes events from the adapters to the session.

use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::dlq::Marked;
use walpost_core::port::{Delivery, Source, Ticket};
use walpost_core::problem::logged;
use walpost_core::time::Timestamp;

use super::checkpointer::StoreFailure;
use super::describer::{self, DescribeError};
use super::dlq_writer::{DlqWriter, Failed, UnreadableRequests};
use super::{Driver, dlq_writer};
use crate::telemetry::server::wall_clock;
use crate::telemetry::{event_log, events};

/// How many failed deliveries are logged individually between sink resets. When a topic disappears, all its in-flight
/// records fail at once.
const FAILURE_LOG_LIMIT: u64 = 10;

/// An event from any adapter, timer or signal except the sink. The sink's delivery reports go to `apply_reports`.
pub(super) enum Report<E> {
    /// The source has added frames to the batch, or has failed.
    Frames(Result<(), E>),
    Checkpoint(Result<(), StoreFailure>),
    Description(Result<describer::Response, DescribeError>),
    Dlq(Result<dlq_writer::Response, Failed>),
    Deadline,
    Stop,
    ServerGone,
}

impl<S: Source> Driver<'_, S> {
    pub(super) fn handle(&mut self, report: Report<S::Error>) {
        match report {
            Report::Frames(received) => {
                self.frames.extend(self.batch.drain(..));
                match received {
                    Ok(()) => self.session.heard(self.clock.now()),
                    Err(error) => self.lose_source(Some(error)),
                }
            }
            Report::Checkpoint(outcome) => self.on_checkpoint(outcome),
            Report::Description(Ok(describer::Response::Description { relation, description })) => {
                self.session.described(relation, &description);
            }
            Report::Description(Ok(describer::Response::Name(lookup))) => self.session.name_looked_up(lookup),
            Report::Description(Err(reason)) => self.on_describe_failed(reason),
            Report::Dlq(response) => self.on_dlq_response(response),
            Report::Deadline => {}
            Report::Stop => {
                self.is_stopping = true;
                self.session.stop(self.clock.now());
            }
            Report::ServerGone => self.lose_source(None),
        }
    }

    pub(super) fn apply_reports(&mut self, deliveries: &mut Vec<Delivery>) {
        let now = self.clock.now();
        let wall = wall_clock();
        let follows_records = self.recorder.tracer.is_some() || event_log::logs_published();
        for delivery in deliveries.drain(..) {
            if follows_records || !self.failed_attempts.is_empty() {
                self.follow_record(&delivery, wall);
            }
            match &delivery.outcome {
                Ok(()) => {
                    events::delivered(now);
                    self.recorder.delivered();
                }
                // The row was logged when it was deferred.
                Err(failure) if failure.class == Class::Route && self.session.is_probe(delivery.ticket) => {}
                Err(failure) => self.record_failure(delivery.ticket, failure),
            }
            if let Some(committed) = self.session.delivery_reported(delivery, now) {
                self.recorder.latency(committed, wall);
            }
        }
    }

    /// Ends a record's spans. If it was acknowledged, also logs that and forgets its failures.
    #[inline(never)]
    fn follow_record(&mut self, delivery @ &Delivery { ticket, .. }: &Delivery, now: Timestamp) {
        if let Some(tracer) = &mut self.recorder.tracer {
            tracer.finish(delivery, (self.session.commit_time(ticket), now), || self.session.label(ticket));
        }
        if delivery.outcome.is_ok() {
            let failures = self.failed_attempts.remove(&ticket).unwrap_or(0);
            event_log::published(|| (self.session.label(ticket), failures.saturating_add(1)));
        }
    }

    fn record_failure(&mut self, ticket: Ticket, failure: &Failure) {
        self.recorder.report_failed(failure);
        let attempts = self.count_failure(ticket, failure);
        // Withdrawn records are not logged. They failed only because of a reset or an earlier failure.
        if failure.class != Class::Withdrawn {
            self.recorder.failed_in(self.session.topic(ticket));
            if event_log::begins_retry_period(&mut self.failures_since) {
                self.log_further_failures();
            }
            self.failures += 1;
            if self.failures <= FAILURE_LOG_LIMIT {
                let log = if self.session.is_rejection(failure) { event_log::rejected } else { event_log::retried };
                log(failure, &(self.session.label(ticket), attempts));
            }
        }
    }

    /// Logs how many failures had no line of their own, and starts to count again.
    pub(super) fn log_further_failures(&mut self) {
        let failures = std::mem::take(&mut self.failures);
        if failures > FAILURE_LOG_LIMIT {
            events::more_undelivered(failures - FAILURE_LOG_LIMIT);
        }
    }

    /// Counts a failed delivery against its record, and returns the record's count. Withdrawn records and replays are
    /// not counted.
    pub(super) fn count_failure(&mut self, ticket: Ticket, failure: &Failure) -> u32 {
        if failure.class == Class::Withdrawn || self.session.commit_time(ticket).is_none() {
            return 1;
        }
        *self.failed_attempts.entry(ticket).and_modify(|count| *count = count.saturating_add(1)).or_insert(1)
    }

    /// Stops the session cleanly when the sink reports a fatal error, without waiting for a record to fail.
    pub(super) fn stop_on_fatal_error(&mut self, fatal_error: Option<Failure>) {
        if fatal_error.is_some() && self.sink_error.is_none() {
            self.sink_error = fatal_error;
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
                    reason = logged::reason(reason),
                    "cannot write the checkpoint; retrying"
                );
                self.session.checkpoint_failed(self.clock.now());
            }
            Err(StoreFailure { reason, is_final: true }) => {
                tracing::error!(
                    code = "checkpoint_fenced",
                    reason = logged::reason(reason),
                    "this relay can no longer write the checkpoint; closing the stream"
                );
                self.session.checkpoint_failed(self.clock.now());
                self.lose_source(None);
            }
        }
    }

    /// Closes the stream, because the session cannot read further without the description.
    pub(super) fn on_describe_failed(&mut self, reason: DescribeError) {
        tracing::error!(code = "stream_abandoned", %reason, "cannot describe an outbox; closing the stream");
        self.lose_source(None);
    }

    fn on_dlq_response(&mut self, response: Result<dlq_writer::Response, Failed>) {
        match response {
            Ok(dlq_writer::Response::DeadLetter(rows)) => {
                for (ticket, is_new) in rows {
                    self.dead_letter_log.stored(ticket);
                    self.session.dead_lettered(ticket, is_new);
                }
            }
            Ok(dlq_writer::Response::Stepped(page)) => self.session.stepped(page, self.clock.now()),
            Ok(dlq_writer::Response::Concluded(ids)) => {
                for id in ids {
                    self.session.concluded(id);
                }
            }
            Ok(dlq_writer::Response::Inventory(inventory)) => self.session.inventoried(inventory),
            Ok(dlq_writer::Response::Unparked(keys)) => self.session.unparked(keys),
            Ok(dlq_writer::Response::Marked(marked)) => self.on_marked(marked),
            Err(failed) => self.on_dlq_failure(failed),
        }
    }

    /// Passes the session the dead letters that a poll found marked for replay or drop.
    fn on_marked(&mut self, marked: Vec<Marked>) {
        if std::mem::take(&mut self.has_logged_poll_failure) {
            events::marks_read_again();
        }
        let has_found = !marked.is_empty();
        self.conclusion_log.expect(&marked);
        self.session.replay(marked);
        match &mut self.dlq_writer {
            _ if !has_found => {}
            // The session still wants entries, so it already knew all that the poll returned. Back off.
            Some(writer) if self.session.wants_marked() => writer.on_stale_poll(),
            Some(writer) => writer.on_fresh_poll(),
            None => {}
        }
    }

    fn on_dlq_failure(&mut self, failed: Failed) {
        match failed {
            Failed::Request(reason) => {
                events::dlq_failed(&reason);
                self.session.dlq_failed(reason, self.clock.now());
            }
            // A failed poll holds up no rows, so the session is not notified.
            Failed::Poll { reason, is_new } => {
                self.has_logged_poll_failure = true;
                if is_new {
                    events::marks_unread(&reason);
                }
            }
            // The next connection starts a new writer.
            Failed::Exited => {
                events::dlq_gone();
                self.lose_source(None);
            }
        }
    }

    /// Updates the status with the start time and cause of any current failure to read DLQ replay and drop requests.
    pub(super) fn record_unreadable_requests(&mut self) {
        let unread = self.dlq_writer.as_ref().and_then(DlqWriter::unread);
        let unread = unread.map(|UnreadableRequests { since, reason }| (reason, self.clock.moment_of(since)));
        self.recorder.marks_unread(unread);
    }
}
