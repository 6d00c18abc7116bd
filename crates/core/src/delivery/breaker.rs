//! The circuit breaker toward a failing broker.
//!
//! It is no separate mechanism, but a view of the retry state: after a failure, publishing pauses for a backoff, and
//! the first retried records then probe the broker. One bad record does not open it.

/// The state of the circuit breaker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Breaker {
    /// Records are published normally.
    #[default]
    Closed,
    /// The broker is failing, and publishing is paused.
    Open,
    /// Records are being published again, but the broker has not acknowledged them yet.
    HalfOpen,
}

impl Breaker {
    /// Returns the name that metrics and reports use.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Open => "open",
            Self::HalfOpen => "half_open",
        }
    }
}
