//! Adapts the number of open requests to what the server can take. It does no I/O and reads no clock.
//!
//! A server usually finishes a request that has timed out, so each timeout costs a duplicate and adds to its load. The
//! limit therefore starts low, and stops growing before responses come close to the timeout. A timeout or a throttled
//! request at least halves it, unless the throttling is [stray](tolerance).
//!
//! If fewer requests do not end the throttling, as when one instance behind a load balancer answers 503, the relay
//! tolerates a share of throttled requests and returns to its full rate.

mod tolerance;

use std::time::Duration;

use tolerance::Tolerance;
use walpost_core::time::Moment;

const INITIAL_REQUESTS: usize = 8;

/// After a decrease, the limit grows by only one request a round trip for this long.
const RECOVERY: Duration = Duration::from_mins(1);

/// After this long without a decrease, the next throttled request tests again whether one helps.
const TOLERANCE_LIFETIME: Duration = Duration::from_mins(10);

/// For this many timeouts after a decrease, the limit grows only if that is safe even for a single worker.
const CAUTIOUS_TIMEOUTS: u32 = 40;

/// If a server that was not slow answers no request for this long, the open ones may be those of keys that hang. The
/// limit then doubles, so that other keys get a turn.
const SILENCE: Duration = Duration::from_secs(2);

/// The requests of a destination.
#[derive(Debug, Clone, Copy)]
pub struct Requests {
    /// How long one may take.
    pub timeout: Duration,
    /// The most messages in one.
    pub messages: usize,
}

/// All numbers count messages.
#[derive(Debug)]
pub(crate) struct Limit {
    /// `None` if the limit is fixed.
    requests: Option<Requests>,
    max: usize,
    current: usize,
    /// The successes toward the next slow increase.
    successes: usize,
    lowered_at: Option<Moment>,
    /// The latest start of a request that has succeeded quickly.
    quick_start: Option<Moment>,
    /// The time of the last start or answer.
    active_at: Moment,
    is_slow: bool,
    tolerance: Tolerance,
}

impl Limit {
    pub(crate) fn new(max: usize, requests: Option<Requests>) -> Self {
        Self {
            requests,
            max,
            current: requests.map_or(max, |requests| max.min(INITIAL_REQUESTS * requests.messages)),
            successes: 0,
            lowered_at: None,
            quick_start: None,
            active_at: Moment::since_origin(Duration::ZERO),
            is_slow: false,
            tolerance: Tolerance::default(),
        }
    }

    pub(crate) fn current(&self) -> usize {
        self.current
    }

    /// Returns whether the last answer was slow, or the limit has been lowered since.
    pub(crate) fn is_slow(&self) -> bool {
        self.is_slow
    }

    /// Returns when another message may start beside the open ones, or `None` if that needs an answer first.
    pub(crate) fn next_start(&self, open: usize, now: Moment) -> Option<Moment> {
        if open < self.current {
            return Some(now);
        }
        (open < self.max && !self.is_slow).then(|| self.active_at.after(SILENCE))
    }

    pub(crate) fn started(&mut self, open_before: usize, now: Moment) {
        if open_before >= self.current {
            self.current = self.max.min(2 * open_before);
        }
        self.active_at = now;
    }

    /// `open` includes this message.
    pub(crate) fn succeeded(&mut self, started_at: Moment, open: usize, now: Moment) {
        let Some(Requests { timeout, messages }) = self.requests else { return };
        self.tolerance.succeeded();
        let latency = now.since(started_at);
        let is_quick = latency < timeout / 4;
        self.active_at = now;
        self.is_slow = latency >= SILENCE.min(timeout / 4);
        if is_quick {
            self.quick_start = self.quick_start.max(Some(started_at));
        }
        // A limit that was not in use has not been tested. Retries alone use half of it, rounded down.
        if open < self.current / 2 || latency > timeout * 3 / 4 {
            return;
        }
        if is_quick && self.lowered_at.is_none_or(|at| now.since(at) >= RECOVERY) {
            self.current = self.max.min(self.current + 1);
            return;
        }
        // If the server has one worker, a further request adds its share to the latency.
        let would_time_out = latency.mul_f64((self.current + messages) as f64 / self.current as f64) > timeout * 3 / 4;
        if would_time_out && self.lowered_at.is_some_and(|at| now.since(at) < timeout * CAUTIOUS_TIMEOUTS) {
            return;
        }
        self.successes += 1;
        if self.successes >= self.current {
            self.successes = 0;
            self.current = self.max.min(self.current + messages);
        }
    }

    /// If a later request has succeeded quickly, this one did not wait in the server's queue, and only its key is slow.
    pub(crate) fn timed_out(&mut self, started_at: Moment, now: Moment) {
        if self.quick_start <= Some(started_at) {
            // The server must first work off the requests that have timed out.
            self.lower(INITIAL_REQUESTS, started_at, now);
        }
    }

    pub(crate) fn throttled(&mut self, started_at: Moment, now: Moment) {
        let Some(requests) = self.requests.filter(|_| self.lowered_at <= Some(started_at)) else { return };
        if self.lowered_at.is_some_and(|at| now.since(at) >= TOLERANCE_LIFETIME) {
            self.tolerance = Tolerance::default();
        }
        if !self.tolerance.absorb(self.current, requests.messages) {
            self.lower(self.max, started_at, now);
        }
    }

    /// Halves the limit, to at most `max_requests`, unless that has happened since this request started.
    fn lower(&mut self, max_requests: usize, started_at: Moment, now: Moment) {
        let Some(requests) = self.requests.filter(|_| self.lowered_at <= Some(started_at)) else { return };
        self.current = (self.current / 2).clamp(requests.messages, max_requests * requests.messages).min(self.max);
        self.successes = 0;
        self.lowered_at = Some(now);
        self.is_slow = true;
    }
}
