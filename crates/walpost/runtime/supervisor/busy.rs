//! Distinguishes a busy walsender from a dead one.
//!
//! A walsender can send nothing, not even keepalives, while it decodes a large transaction of unpublished tables.
//! Reconnecting would restart the same work. So while the stream is silent, the relay reads the walsender's wait event
//! over its SQL session, and a walsender that is working counts as a sign of life.
//!
//! The relay allows such a walsender one more minute. That allowance quadruples each time it runs out.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::sleep;
use walpost_core::port::Source;
use walpost_core::protocol::frame::{Frame, StatusUpdate};
use walpost_postgres::admin::inspect;
use walpost_postgres::client::sql;

/// How long a busy walsender may stay silent at first. There is a limit because a process that froze while it was
/// working looks busy.
pub(super) const INITIAL_LIMIT: Duration = Duration::from_secs(60);

/// The factor by which the limit grows each time it is reached, so that every transaction passes eventually.
const GROWTH: u32 = 4;

const CHECKS_PER_TIMEOUT: u32 = 4;

/// State that the stream and its monitor share.
#[derive(Debug, Default)]
pub(super) struct Monitor {
    has_received: AtomicBool,
    is_busy: Notify,
}

/// A stream that returns an empty read whenever its walsender is found busy.
pub(super) struct Monitored<'a, S> {
    stream: S,
    monitor: &'a Monitor,
}

impl Monitor {
    pub(super) fn wrap<S>(&self, stream: S) -> Monitored<'_, S> {
        Monitored { stream, monitor: self }
    }

    /// Checks the walsender whenever the stream is silent. Raises `limit` for the next connection if it is reached.
    pub(super) async fn run(
        &self,
        sql: &sql::Session,
        walsender: Option<u32>,
        silence_timeout: Duration,
        limit: &mut Duration,
    ) -> Infallible {
        let Some(pid) = walsender else { match std::future::pending::<Infallible>().await {} };
        let (interval, allowed) = (silence_timeout / CHECKS_PER_TIMEOUT, *limit);
        let mut busy_for = Duration::ZERO;
        loop {
            sleep(interval).await;
            if self.has_received.swap(false, Ordering::Relaxed) {
                busy_for = Duration::ZERO;
            } else if busy_for >= allowed {
                *limit = allowed.saturating_mul(GROWTH);
            } else if inspect::is_walsender_busy(sql, pid).await.unwrap_or(false) {
                if busy_for.is_zero() {
                    tracing::debug!(code = "walsender_busy", pid, "the walsender is silent but working; waiting");
                }
                busy_for += interval;
                self.is_busy.notify_one();
            }
        }
    }
}

impl<S: Source> Source for Monitored<'_, S> {
    type Error = S::Error;

    async fn next_frames(&mut self, into: &mut Vec<Frame>) -> Result<(), S::Error> {
        tokio::select! {
            biased;
            result = self.stream.next_frames(into) => {
                self.monitor.has_received.store(true, Ordering::Relaxed);
                result
            }
            () = self.monitor.is_busy.notified() => Ok(()),
        }
    }

    fn confirm(&mut self, status: StatusUpdate) -> Result<(), S::Error> {
        self.stream.confirm(status)
    }

    async fn finish(self) {
        self.stream.finish().await;
    }
}
