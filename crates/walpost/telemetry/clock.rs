//! The source of time for sessions.

use std::time::Instant;

use walpost_core::time::Moment;

/// The monotonic clock that sessions use. It keeps running while the process is stopped, but on Linux it pauses while
/// the machine is suspended.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    origin: Instant,
}

impl Clock {
    /// Starts a clock whose origin is now.
    #[must_use]
    pub(crate) fn start() -> Self {
        Self { origin: Instant::now() }
    }

    /// Returns the current time.
    #[must_use]
    pub(crate) fn now(self) -> Moment {
        Moment::since_origin(self.origin.elapsed())
    }

    pub(crate) fn instant_of(self, moment: Moment) -> tokio::time::Instant {
        (self.origin + moment.elapsed()).into()
    }

    pub(crate) fn moment_of(self, instant: tokio::time::Instant) -> Moment {
        Moment::since_origin(instant.into_std().saturating_duration_since(self.origin))
    }
}
