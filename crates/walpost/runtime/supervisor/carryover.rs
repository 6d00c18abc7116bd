//! What one session leaves to the next, so that a reconnect repeats no acknowledged record.

use std::sync::Arc;

use walpost_core::port::Ticket;
use walpost_core::position::{Identity, NO_TIMELINE};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::wal::session::{Bisection, End, Start};

use super::progress::LastSession;

#[derive(Debug)]
pub(super) struct Carryover {
    /// Each attempt decides whether this still applies, and may forget it.
    pub(super) last_session: Option<LastSession>,
    /// The rows that the last session settled after its first pending row. Valid only together with `last_session`.
    settled_ahead: Arc<[Identity]>,
    /// The state of the search for records that abort a Kafka transaction.
    bisection: Bisection,
    /// No ticket is used twice, because the sink outlives a session and can still report an old one.
    next_ticket: Ticket,
}

impl Carryover {
    pub(super) fn new() -> Self {
        Self {
            last_session: None,
            settled_ahead: Arc::default(),
            bisection: Bisection::default(),
            next_ticket: Ticket(0),
        }
    }

    /// Returns the start of a session at `position`, with the parts that come from earlier sessions. `last_session` is
    /// the one that still applies to the server and the checkpoint.
    pub(super) fn start_at(&self, position: Lsn, last_session: Option<&LastSession>, seed: u64) -> Start {
        let mut start = Start::at(position, NO_TIMELINE, seed ^ self.next_ticket.0);
        start.bisection = self.bisection.clone();
        start.first_ticket = self.next_ticket;
        if let Some(last_session) = last_session
            && last_session.is_at(position)
        {
            start.first_pending = last_session.first_pending();
            start.settled_ahead = Arc::clone(&self.settled_ahead);
        }
        start
    }

    /// Returns whether a session has come closer to a record that aborts Kafka transactions.
    pub(super) fn has_bisection_advanced(&self, end: &End) -> bool {
        end.bisection.has_advanced_since(&self.bisection)
    }

    /// Records that an attempt has ended for another reason than a rejected record.
    pub(super) fn note_outage(&mut self) {
        self.bisection.note_outage();
    }

    /// Keeps the state of a session that streamed from the WAL.
    pub(super) fn keep_stream(&mut self, end: &End, last_session: LastSession) {
        self.keep_backfill(end);
        self.settled_ahead = Arc::clone(&end.settled_ahead);
        self.last_session = Some(last_session);
    }

    /// Keeps the state of a backfill, whose positions say nothing about the WAL.
    pub(super) fn keep_backfill(&mut self, end: &End) {
        self.bisection.clone_from(&end.bisection);
        self.next_ticket = end.next_ticket;
    }
}
