//! Tracks how long the server has had WAL that the relay has not received.

use std::collections::VecDeque;
use std::time::Duration;

use walpost_core::protocol::lsn::Lsn;
use walpost_core::time::Moment;

/// The server's position can point past the header of an empty WAL page, which is at most 40 bytes
/// (`SizeOfXLogLongPHD`).
const PAGE_HEADER: u64 = 40;

/// The maximum number of samples. Beyond it, every other sample is dropped and the sampling rate is halved.
const MAX_SEEN: usize = 2 * HALF as usize;
const HALF: u32 = 128;

/// Timed samples of the server's WAL position, starting with the first that the relay has not received.
#[derive(Debug, Clone, Default)]
pub(crate) struct Horizon {
    seen: VecDeque<(Moment, Lsn)>,
    /// The minimum time between two samples.
    step: Duration,
}

impl Horizon {
    /// Records the server's flushed position, and drops the samples that the relay has received.
    pub(crate) fn see(&mut self, now: Moment, flushed: Lsn, received: Option<Lsn>) {
        // A position that moves backwards belongs to a different server.
        if self.seen.back().is_some_and(|(_, last)| *last > flushed) {
            self.seen.clear();
        }
        if let Some(received) = received {
            while self.seen.front().is_some_and(|(_, seen)| !is_ahead(*seen, received)) {
                self.seen.pop_front();
            }
        }
        if self.seen.is_empty() {
            self.step = Duration::ZERO;
        }
        if self.seen.back().is_none_or(|(at, last)| *last < flushed && now.since(*at) >= self.step) {
            self.seen.push_back((now, flushed));
        }
        if self.seen.len() > MAX_SEEN {
            self.thin(now);
        }
    }

    fn thin(&mut self, now: Moment) {
        let mut number = 0;
        self.seen.retain(|_| {
            number += 1;
            number % 2 == 1
        });
        let span = self.seen.front().map_or(Duration::ZERO, |(first, _)| now.since(*first));
        self.step = span / HALF;
    }

    /// Returns when the server was first seen beyond `received`.
    #[must_use]
    pub(crate) fn ahead_since(&self, received: Lsn) -> Option<Moment> {
        self.seen.iter().find(|(_, seen)| is_ahead(*seen, received)).map(|(since, _)| *since)
    }
}

fn is_ahead(seen: Lsn, received: Lsn) -> bool {
    seen.bytes_since(received) > PAGE_HEADER
}
