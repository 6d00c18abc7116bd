//! Read-only views of a session, for status reports and metrics.

use std::time::Duration;

use super::{Cause, Counters, Phase, Session};
use crate::delivery::breaker::Breaker;
use crate::delivery::dlq_tracker::Counts;
use crate::delivery::ledger::{Item, Load};
use crate::diagnostics::failure::{Class, Failure};
use crate::diagnostics::label::EventLabel;
use crate::dlq;
use crate::dlq::deferral::Deferred;
use crate::port::Ticket;
use crate::protocol::lsn::Lsn;
use crate::time::{Moment, Timestamp};
use crate::wal::traffic::Traffic;

/// A snapshot of a session's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct View {
    /// The end of the WAL that has been decoded.
    pub received: Lsn,
    /// The position before which all rows are settled.
    pub watermark: Lsn,
    /// The position in the checkpoint store.
    pub checkpointed: Lsn,
    /// The position last confirmed to the server.
    pub confirmed: Lsn,
    /// The number and size of the pending rows.
    pub pending: Load,
    /// The number of records in flight.
    pub in_flight: usize,
    /// The number of rows that were read of a transaction whose end has not arrived.
    pub rows_in_open_transaction: u64,
    /// The commit time of the oldest received transaction that is not fully settled.
    pub oldest_unsettled: Option<Timestamp>,
    /// The commit time of the last settled transaction, if known.
    pub last_settled: Option<Timestamp>,
    /// Counts since the start of the session.
    pub counters: Counters,
    /// Whether the session accepts frames: it has room, and is not waiting for a description.
    pub wants_frames: bool,
    /// Whether the stream is paused for the description of an outbox.
    pub awaits_description: bool,
    /// Whether a command to the DLQ store is unanswered.
    pub awaits_dlq: bool,
    /// When data last arrived from the server.
    pub heard_at: Moment,
    /// Whether the session is draining after a stop request.
    pub is_stopping: bool,
    /// Why delivery is stalled, if it is.
    pub stall_reason: Option<Failure>,
}

impl Session {
    /// Returns a snapshot of the session's state.
    #[must_use]
    pub fn view(&self) -> View {
        let ledger = &self.dispatcher.ledger;
        View {
            received: self.received(),
            watermark: self.watermark(),
            checkpointed: self.checkpointed_position(),
            confirmed: self.confirmed(),
            pending: self.pending(),
            in_flight: ledger.in_flight(),
            rows_in_open_transaction: self
                .open_commit()
                .and(self.decoder.next_identity())
                .map_or(0, |next| next.ordinal),
            oldest_unsettled: ledger.oldest_commit_time().or_else(|| self.decoder.open_commit_time()),
            last_settled: ledger.watermark().commit_time,
            counters: self.counters(),
            wants_frames: self.wants_frames(),
            awaits_description: self.decoder.is_awaiting_description(),
            awaits_dlq: self.dispatcher.dlq.is_awaiting_store(),
            heard_at: self.heard_at,
            is_stopping: matches!(self.phase, Phase::Ending { cause: Cause::Stopped, .. }),
            stall_reason: self.stall_reason().cloned(),
        }
    }

    /// Returns the position before which all rows are settled.
    #[must_use]
    pub fn watermark(&self) -> Lsn {
        self.dispatcher.ledger.watermark().position
    }

    /// Returns the position in the checkpoint store.
    #[must_use]
    pub fn checkpointed_position(&self) -> Lsn {
        self.feedback.checkpointed_position()
    }

    /// Returns a position before which a restart would publish no event again. It is the checkpoint, or the watermark
    /// if no event lies between the two.
    #[must_use]
    pub fn durable_position(&self) -> Lsn {
        let watermark = self.dispatcher.ledger.watermark();
        if self.feedback.unsaved(watermark) == 0 { watermark.position } else { self.checkpointed_position() }
    }

    /// Extends the [durable position](Self::durable_position) over the WAL without events that has arrived
    /// while rows were pending. The result need not be a position at which a stream can start.
    #[must_use]
    pub fn settled_position(&self) -> Lsn {
        let durable = self.durable_position();
        if durable < self.watermark() {
            return durable;
        }
        let in_oldest_commit =
            self.dispatcher.ledger.oldest_commit_end().map(|end| Lsn::new(end.get().saturating_sub(1)));
        let limit = in_oldest_commit.or(self.open_commit()).unwrap_or(self.received());
        // A replayed row can have any position.
        self.first_pending().map_or(limit, |row| row.commit_lsn.min(limit)).max(durable)
    }

    /// Returns whether the policy for bad rows applies to a record that fails this way.
    #[must_use]
    pub fn is_rejection(&self, failure: &Failure) -> bool {
        let rejects_routes = self.settings.dlq_policy.on_closed_route == dlq::OnClosedRoute::DeadLetter
            || self.dispatcher.dlq.deferral.is_configured;
        failure.class == Class::Row || (failure.class == Class::Route && rejects_routes)
    }

    /// Returns the position last confirmed to the server.
    #[must_use]
    pub fn confirmed(&self) -> Lsn {
        self.feedback.confirmed()
    }

    /// Returns the end of the WAL that has been decoded.
    #[must_use]
    pub fn received(&self) -> Lsn {
        self.decoder.received()
    }

    /// Returns the commit LSN of the partly received transaction, if any.
    #[must_use]
    pub fn open_commit(&self) -> Option<Lsn> {
        self.decoder.open_commit()
    }

    /// Returns the number and size of the pending rows.
    #[must_use]
    pub fn pending(&self) -> Load {
        self.dispatcher.ledger.pending()
    }

    /// Returns the counts since the start of the session.
    #[must_use]
    pub fn counters(&self) -> Counters {
        let Counts { failed, parked, replayed, returned, dropped } = self.dispatcher.dlq.counts;
        let stale_reports = self.dispatcher.stale_reports;
        Counters { stale_reports, failed, parked, replayed, returned, given_up: dropped, ..self.decoder.counters() }
    }

    /// Returns the number of keys known to have open dead letters.
    #[must_use]
    pub fn parked_keys(&self) -> usize {
        self.dispatcher.dlq.parked_keys()
    }

    /// Returns the number of dead letters known to be open.
    #[must_use]
    pub fn open_dead_letters(&self) -> u64 {
        self.dispatcher.dlq.open_count()
    }

    /// Returns how many of the open dead letters only wait for the rate limit of their topic.
    #[must_use]
    pub fn rate_limited_rows(&self) -> u64 {
        let queues = self.dispatcher.dlq.topics.iter().map(|(_, queue)| queue);
        let limited = queues.filter(|queue| matches!(**queue.reason(), Deferred::Behind { is_limited: true, .. }));
        limited.map(|queue| queue.rows().max(1)).sum()
    }

    /// Returns how many of the open dead letters have failed, and are neither parked nor deferred.
    #[must_use]
    pub fn failed_dead_letters(&self) -> u64 {
        self.dispatcher.dlq.failed_count()
    }

    /// Returns why delivery is stalled, if it is.
    #[must_use]
    pub fn stall_reason(&self) -> Option<&Failure> {
        self.dispatcher.stall_reason().or(self.decoder.hold()).or(self.replay_hold())
    }

    /// Returns the state of the circuit breaker, apart from outages that have not failed a record yet.
    #[must_use]
    pub fn breaker(&self) -> Breaker {
        self.dispatcher.breaker()
    }

    /// Returns how long records have waited for the rate limit.
    #[must_use]
    pub fn rate_limited(&self) -> Duration {
        self.dispatcher.throttle.waited()
    }

    /// Returns the commit time of a pending row. A replay has none.
    #[must_use]
    pub fn commit_time(&self, ticket: Ticket) -> Option<Timestamp> {
        self.dispatcher.ledger.item(ticket)?.commit_time()
    }

    /// Returns the label of a row or replay that is not settled.
    #[must_use]
    pub fn label(&self, ticket: Ticket) -> EventLabel {
        let Some(Item { identity, made, origin }) = self.dispatcher.ledger.item(ticket) else {
            return EventLabel::default();
        };
        let of_row = match origin.row() {
            Some(row) => EventLabel::of_dead_letter(&self.dispatcher.dlq.fields.dead_letter(
                row,
                *identity,
                dlq::Cause::Parked,
                None,
            )),
            None => EventLabel::default(),
        };
        of_row.or(made.as_ref().ok())
    }

    /// Returns the topic of a pending record.
    #[must_use]
    pub fn topic(&self, ticket: Ticket) -> Option<std::sync::Arc<str>> {
        Some(self.dispatcher.ledger.item(ticket)?.made.as_ref().ok()?.topic.clone())
    }

    /// Returns the counts of routed rows by outbox and topic.
    #[must_use]
    pub fn traffic(&self) -> &Traffic {
        self.decoder.traffic()
    }
}
