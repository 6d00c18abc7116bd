//! Checks the invariants of one session after every step.

use std::collections::BTreeSet;
use std::time::Duration;

use super::bisection::BisectionModel;
use super::server::{OUTBOXES, TABLES};
use crate::delivery::dispatcher::{REPLAY_SPAN, SPAN};
use crate::diagnostics::failure::{Class, Failure};
use crate::port::{Delivery, Refusal, Ticket};
use crate::protocol::frame::Frame;
use crate::protocol::lsn::Lsn;
use crate::protocol::pgoutput::Message;
use crate::time::Moment;
use crate::wal::session::{Session, Settings, Start};

/// A model of one session, built from its inputs and actions.
#[derive(Debug)]
pub(super) struct SessionModel {
    /// The positions at which the watermark may stop.
    boundaries: BTreeSet<Lsn>,
    /// The confirmed, checkpointed, watermark and received positions at the last check.
    positions: [Lsn; 4],
    /// The records in flight.
    pub(super) in_flight: BTreeSet<Ticket>,
    /// The records that failed or were refused, and must be published again.
    to_retry: BTreeSet<Ticket>,
    /// The row that a full DLQ last held after its failure. The session retries it alone.
    held_row: Option<Ticket>,
    /// The records that are replays of dead letters.
    replays: BTreeSet<Ticket>,
    /// The lowest ticket that may be published for the first time.
    next_new: Ticket,
    newest_event: Option<usize>,
    pub(super) settled: u64,
    bisection: BisectionModel,
    /// Whether the sink was full and has reported no delivery since.
    is_full: bool,
    is_in_transaction: bool,
    /// The outbox that had a `Relation` message and has not been described since.
    pub(super) undescribed: Option<u32>,
    status_sent_at: Moment,
    /// When the session was stopped or lost its source.
    pub(super) ending_since: Option<Moment>,
    pub(super) was_stopped: bool,
    pub(super) has_lost_slot: bool,
    pub(super) has_jumped: bool,
    /// Whether a suspension reached the silence timeout, so that another instance may have taken over the slot.
    has_slept_past_timeout: bool,
}

impl SessionModel {
    pub(super) fn new(start: &Start, session: &Session, now: Moment) -> Self {
        Self {
            boundaries: BTreeSet::from([session.watermark()]),
            positions: positions(session),
            in_flight: BTreeSet::new(),
            to_retry: BTreeSet::new(),
            held_row: None,
            replays: BTreeSet::new(),
            next_new: start.first_ticket,
            newest_event: None,
            settled: 0,
            bisection: BisectionModel::default(),
            is_full: false,
            is_in_transaction: false,
            undescribed: None,
            status_sent_at: now,
            ending_since: None,
            was_stopped: false,
            has_lost_slot: false,
            has_jumped: false,
            has_slept_past_timeout: false,
        }
    }

    /// Notes a frame that the session is about to receive.
    pub(super) fn receiving(&mut self, frame: &Frame) {
        match frame {
            Frame::Keepalive(keepalive) if !self.is_in_transaction => {
                self.boundaries.insert(keepalive.wal_end);
            }
            Frame::Keepalive(_) => {}
            Frame::XLogData(data) => match data.data.first() {
                Some(b'B') => self.is_in_transaction = true,
                Some(b'C') => {
                    self.is_in_transaction = false;
                    self.boundaries.insert(data.wal_start);
                }
                Some(b'R') => self.undescribed = outbox_of_relation(&data.data),
                _ => {}
            },
        }
    }

    /// Notes a description that the session is about to receive. Returns whether the session is waiting for it.
    pub(super) fn describing(&mut self, relation: u32) -> bool {
        self.undescribed.take_if(|awaited| *awaited == relation).is_some()
    }

    /// Checks the session after it received a frame. `before` is the previous watermark.
    pub(super) fn received(&mut self, frame: &Frame, before: Lsn, session: &Session) {
        if matches!(frame, Frame::Keepalive(_)) && session.watermark() != before {
            assert_eq!(session.pending().records, 0, "a keepalive moved the watermark while rows were pending");
        }
    }

    /// Checks that a published record is the first one to retry, or else the next one in WAL order. Dead-lettered rows
    /// are skipped, and a replay may pass a held row.
    pub(super) fn publishing(&mut self, ticket: Ticket, event: usize, session: &Session) {
        assert!(!self.has_lost_slot, "{ticket:?} was published after the slot was lost");
        assert!(!self.has_slept_past_timeout, "{ticket:?} was published after a long suspension");
        let ledger = &session.dispatcher.ledger;
        let is_replay = ledger.is_replay(ticket);
        let is_gone = |ticket: &Ticket| ledger.item(*ticket).is_none() || ledger.is_dead_lettering(*ticket);
        self.to_retry.retain(|ticket| !is_gone(ticket));
        if is_replay {
            self.replays.insert(ticket);
            self.to_retry.remove(&ticket);
        } else if self.to_retry.remove(&ticket) {
            let before = self.to_retry.range(..ticket).find(|ticket| !self.replays.contains(ticket));
            assert_eq!(before, None, "{ticket:?} was retried before an earlier record");
        } else {
            let before = self.to_retry.iter().find(|ticket| !self.replays.contains(ticket));
            assert_eq!(before, None, "{ticket:?} was published while others awaited a retry");
            let is_skipped = |number| is_gone(&Ticket(number)) || ledger.is_replay(Ticket(number));
            assert!(ticket >= self.next_new, "{ticket:?} was published again without having failed");
            assert!((self.next_new.0..ticket.0).all(is_skipped), "{ticket:?} was published out of order");
            assert!(self.newest_event < Some(event), "event {event} was published after {:?}", self.newest_event);
            self.newest_event = Some(event);
            self.next_new = Ticket(ticket.0 + 1);
        }
        self.bisection.publishing(ticket, is_replay, self.in_flight.len());
        self.in_flight.insert(ticket);
    }

    /// Notes that a row's dead letter is durable.
    pub(super) fn dead_lettered(&mut self) {
        self.settled += 1;
    }

    /// Returns whether the drain timeout has passed, after which the session must not publish.
    pub(super) fn is_past_drain_timeout(&self, settings: &Settings, now: Moment) -> bool {
        self.ending_since.is_some_and(|since| now.since(since) >= settings.drain_timeout)
    }

    /// A deferring session does not bisect for a closed route. Only a sink that isolates keys needs no reset for it.
    fn route_closed(&mut self, isolates_keys: bool) {
        if !isolates_keys {
            self.bisection.reset_follows();
        }
    }

    pub(super) fn refused(&mut self, ticket: Ticket, refusal: &Refusal, session: &Session, isolates_keys: bool) {
        self.in_flight.remove(&ticket);
        self.to_retry.insert(ticket);
        match refusal {
            Refusal::Full => self.is_full = true,
            Refusal::Failed(failure) if is_deferred(failure, session) => self.route_closed(isolates_keys),
            Refusal::Failed(failure) => self.bisection.refused(ticket, failure.class),
        }
    }

    /// Notes a delivery report that the session is about to receive. Returns whether its record is in flight.
    pub(super) fn reporting(&mut self, delivery: &Delivery, session: &Session, isolates_keys: bool) -> bool {
        let ticket = delivery.ticket;
        let in_flight = self.in_flight.len();
        if !self.in_flight.remove(&ticket) {
            return false;
        }
        self.is_full = false;
        match &delivery.outcome {
            Ok(()) => self.settled += u64::from(!self.replays.contains(&ticket)),
            Err(failure) => {
                self.to_retry.insert(ticket);
                if is_deferred(failure, session) {
                    self.route_closed(isolates_keys);
                } else if !session.dispatcher.concerns_one_key(ticket, failure) {
                    self.bisection.failed(ticket, self.replays.contains(&ticket), failure.class, in_flight);
                }
            }
        }
        true
    }

    /// Notes a failure that the session has received.
    pub(super) fn failure_reported(&mut self, ticket: Ticket, session: &Session) {
        if session.dispatcher.blocker().is_some() {
            self.held_row = Some(ticket);
        }
    }

    /// Notes that the session was not polled for `span`.
    pub(super) fn jumped(&mut self, span: Duration, settings: &Settings) {
        self.has_jumped = true;
        self.has_slept_past_timeout |= span >= settings.silence_timeout;
    }

    pub(super) fn status_sent(&mut self, now: Moment) {
        self.status_sent_at = now;
    }

    /// Checks the invariants that hold at all times.
    pub(super) fn check(&mut self, session: &Session, settings: &Settings) {
        let now = positions(session);
        assert!(now.is_sorted(), "confirmed, checkpointed, watermark and received are out of order: {now:?}");
        for (before, after) in self.positions.iter().zip(&now) {
            assert!(before <= after, "a position decreased from {:?} to {now:?}", self.positions);
        }
        assert!(self.boundaries.contains(&session.watermark()), "invalid watermark {}", session.watermark());
        self.positions = now;
        let pending = session.pending();
        assert!(pending.records <= settings.max_records, "{} records are pending", pending.records);
        assert!(pending.records <= 1 || pending.bytes <= settings.max_bytes, "{} bytes are pending", pending.bytes);
        let unsettled_since = session.dispatcher.ledger.oldest_commit_time();
        assert!(pending.records > 0 || unsettled_since.is_none(), "the watermark lags although no row is pending");
        let span = session.dispatcher.ledger.span();
        assert!(span <= settings.max_records * SPAN + REPLAY_SPAN, "the ledger has {span} entries");
        assert!(self.undescribed.is_none() || !session.wants_frames(), "frames are accepted before the description");
        let held = self.unsettled(session) - pending.records as u64;
        assert!(held == 0 || (held == 1 && !session.wants_frames()), "{held} rows are neither pending nor settled");
    }

    /// Returns the number of rows that were read but are not settled.
    pub(super) fn unsettled(&self, session: &Session) -> u64 {
        session.counters().events - self.settled
    }

    /// Checks the invariants that hold when `poll` returns `None`.
    pub(super) fn check_idle(&self, session: &Session, settings: &Settings, now: Moment) {
        assert!(session.deadline(now) > now, "the deadline has passed, so the driver would spin");
        let silent_for = now.since(self.status_sent_at);
        assert!(silent_for <= settings.feedback.status_interval, "no status update was sent for {silent_for:?}");
        let ending_for = self.ending_since.map(|since| now.since(since)).unwrap_or_default();
        assert!(ending_for < settings.drain_timeout, "the session has been ending for {ending_for:?}");
        self.check_nothing_waits_needlessly(session);
    }

    /// Checks that the session has published every record that it may publish now.
    fn check_nothing_waits_needlessly(&self, session: &Session) {
        let is_held = session.stall_reason().is_some() || !session.dispatcher.has_more() || !session.is_reading();
        let is_throttled = session.dispatcher.throttle.is_on();
        let retries_held_row = self.held_row.is_some_and(|ticket| self.in_flight.contains(&ticket));
        if is_held || retries_held_row || is_throttled || self.is_full || self.bisection.awaits_reset() {
            return;
        }
        let ledger = &session.dispatcher.ledger;
        // A replay that failed before is published alone whenever it is marked again, and the model does not track
        // that.
        if ledger.replays() > 0 {
            return;
        }
        let is_free = |ticket: Ticket| self.bisection.may_publish(ticket, false, self.in_flight.len());
        assert!(!ledger.waiting().all(is_free), "waiting records are not published although nothing blocks them");
    }
}

fn is_deferred(failure: &Failure, session: &Session) -> bool {
    failure.class == Class::Route && session.dispatcher.dlq.deferral.is_configured
}

/// Returns the OID in a `Relation` message, if the table is an outbox.
fn outbox_of_relation(message: &[u8]) -> Option<u32> {
    let Ok(Message::Relation(relation)) = Message::parse(message) else { return None };
    TABLES[..OUTBOXES].iter().any(|table| table.0 == relation.id).then_some(relation.id)
}

fn positions(session: &Session) -> [Lsn; 4] {
    [session.confirmed(), session.checkpointed_position(), session.watermark(), session.received()]
}
