//! Distinguishes overload from stray throttling, such as that of one failed instance behind a load balancer.
//!
//! An overloaded server throttles at about the same limit each time. If it also does so well below the last such limit,
//! the decrease has not helped, and a share of throttled requests is tolerated.

const FIRST_SHARE: f64 = 0.25;

/// Stray failures can come together, so the share applies to the open requests and this many more.
const BURST_REQUESTS: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Tolerance {
    /// The throttled messages that one success makes up for, from 0 to 1.
    share: f64,
    /// The throttled messages that no success has made up for.
    excess: f64,
    /// The limit before its last decrease.
    last_limit: usize,
}

impl Tolerance {
    pub(super) fn succeeded(&mut self) {
        self.excess = (self.excess - self.share).max(0.0);
    }

    /// Counts a throttled message, and returns whether the limit may stay.
    pub(super) fn absorb(&mut self, limit: usize, request_messages: usize) -> bool {
        self.excess += 1.0;
        if self.excess <= self.share * (limit + BURST_REQUESTS * request_messages) as f64 {
            return true;
        }
        let has_helped = limit > request_messages.max(self.last_limit * 3 / 4);
        let share = if has_helped { self.share / 2.0 } else { (self.share * 2.0).clamp(FIRST_SHARE, 1.0) };
        *self = Self { share, excess: 0.0, last_limit: limit };
        false
    }
}
