//! Holds back each transaction until its synchronous commit has finished.
//!
//! PostgreSQL streams a transaction as soon as its commit record is flushed. With `synchronous_standby_names`, the commit
//! then still waits for a database replica, and a failover can undo it. Other sessions see it only after that wait, so
//! the stream pauses at a BEGIN until a snapshot includes the transaction.
//!
//! One snapshot includes all transactions that have finished by then, so a busy outbox shares them, and their rate is
//! limited. A server without that setting gets no query.

use std::pin::Pin;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use walpost_core::codes;
use walpost_core::port::Source;
use walpost_core::position::Timeline;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting::{self, Lifetime, raise};
use walpost_core::protocol::frame::{Frame, StatusUpdate};
use walpost_core::protocol::pgoutput::Message;
use walpost_core::table::name_lookup::Snapshot;
use walpost_postgres::client::error::Error;
use walpost_postgres::client::sql;
use walpost_postgres::wal::visibility;

use super::walsender::StandbyFlag;

/// The bounds of the pause between two snapshots, which grows with the wait.
const MIN_PAUSE: Duration = Duration::from_millis(1);
const MAX_PAUSE: Duration = Duration::from_millis(200);

/// The average time between two snapshots is at least this.
const INTERVAL: Duration = Duration::from_millis(20);

/// How many snapshots can follow each other at once, so that an occasional event waits for none.
const BURST: u32 = 5;

/// A shorter wait is not reported.
const REPORT_AFTER: Duration = Duration::from_secs(3);

const SUBJECT: &str = "synchronous_standby_names";

/// A stream without the transactions whose commit still waits, and without anything after them.
pub(super) struct Replicated<'a, S> {
    pub(super) stream: S,
    sql: &'a sql::Session,
    timeline: Timeline,
    has_standbys: StandbyFlag,
    snapshot: Option<Snapshot>,
    /// The frames from the first BEGIN that the snapshot does not include. Keepalives wait too, because they would
    /// move the position past that transaction.
    held: Vec<Frame>,
    /// When that BEGIN became the first.
    held_since: Instant,
    /// The query for the next snapshot. It is kept here to make reading cancel-safe.
    query: Option<Query<'a>>,
    pace: Pace,
    warning: Option<Warning>,
}

/// Limits the rate of snapshots.
struct Pace {
    /// When the snapshots so far are paid for, at one for each interval.
    paid_at: Instant,
}

impl Pace {
    /// Returns when a snapshot may be taken that is wanted at this time, and counts it.
    fn admit(&mut self, wanted_at: Instant) -> Instant {
        self.paid_at = self.paid_at.max(wanted_at) + INTERVAL;
        let debt = self.paid_at - wanted_at;
        wanted_at + debt.saturating_sub(BURST * INTERVAL)
    }
}

type Query<'a> = Pin<Box<dyn Future<Output = Result<Option<Snapshot>, Error>> + 'a>>;

/// Shows a long wait for as long as it exists.
struct Warning;

impl Warning {
    fn raise() -> Self {
        let message =
            "the next event is not published yet, because its commit waits for a synchronous database replica";
        let hint = "connect a database replica that the setting names";
        raise!(Finding::warning(codes::WAITING_FOR_STANDBY, SUBJECT, message, hint), Lifetime::UntilCleared);
        Self
    }
}

impl Drop for Warning {
    fn drop(&mut self) {
        lasting::clear(codes::WAITING_FOR_STANDBY, SUBJECT);
    }
}

impl<'a, S> Replicated<'a, S> {
    pub(super) fn new(stream: S, sql: &'a sql::Session, timeline: Timeline, has_standbys: StandbyFlag) -> Self {
        Self {
            stream,
            sql,
            timeline,
            has_standbys,
            snapshot: None,
            held: Vec::new(),
            held_since: Instant::now(),
            query: None,
            pace: Pace { paid_at: Instant::now() },
            warning: None,
        }
    }

    /// Returns how many of these frames precede the first transaction that the snapshot does not include.
    fn count_visible(&self, frames: &[Frame]) -> usize {
        frames.iter().position(|frame| self.must_wait(frame)).unwrap_or(frames.len())
    }

    fn must_wait(&self, frame: &Frame) -> bool {
        let Frame::XLogData(frame) = frame else { return false };
        if !frame.data.starts_with(b"B") {
            return false;
        }
        // The session reports a damaged message.
        let Ok(Message::Begin(begin)) = Message::parse(&frame.data) else { return false };
        !self.snapshot.as_ref().is_some_and(|snapshot| snapshot.includes(begin.xid, begin.final_lsn))
    }

    fn start_query(&mut self, pause: Duration) {
        let sql = self.sql;
        let timeline = self.timeline;
        let now = Instant::now();
        let start = self.pace.admit(now + pause);
        self.query = Some(Box::pin(async move {
            // Even a timer without a duration can take a millisecond.
            if start > now {
                sleep_until(start).await;
            }
            visibility::snapshot(sql, timeline).await
        }));
    }

    /// Passes on the held frames that a new snapshot allows.
    fn release(&mut self, into: &mut Vec<Frame>) {
        let visible = self.count_visible(&self.held);
        if visible > 0 {
            into.extend(self.held.drain(..visible));
            self.held_since = Instant::now();
            self.warning = None;
        }
        if self.held.is_empty() {
            return;
        }
        let waited = self.held_since.elapsed();
        if waited >= REPORT_AFTER {
            self.warning.get_or_insert_with(Warning::raise);
        }
        self.start_query((waited / 4).clamp(MIN_PAUSE, MAX_PAUSE));
    }
}

impl<S: Source<Error = Error>> Source for Replicated<'_, S> {
    type Error = Error;

    /// Returns after each snapshot, even without a frame, so that the session does not take the wait for silence.
    async fn next_frames(&mut self, into: &mut Vec<Frame>) -> Result<(), Error> {
        if let Some(query) = &mut self.query {
            let answer = query.await;
            self.query = None;
            self.snapshot = Some(answer?.ok_or(Error::Ended)?);
            self.release(into);
            return Ok(());
        }
        let before = into.len();
        let outcome = self.stream.next_frames(into).await;
        if self.has_standbys.get() {
            let end = before + self.count_visible(&into[before..]);
            if end < into.len() {
                self.held.extend(into.drain(end..));
                self.held_since = Instant::now();
                self.start_query(Duration::ZERO);
            }
        }
        outcome
    }

    fn confirm(&mut self, status: StatusUpdate) -> Result<(), Error> {
        self.stream.confirm(status)
    }

    async fn finish(self) {
        self.stream.finish().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_stream_gets_fifty_snapshots_a_second_and_a_quiet_one_waits_for_none() {
        let start = Instant::now();
        let mut pace = Pace { paid_at: start };
        let mut now = start;
        let mut snapshots = 0;
        while now < start + Duration::from_secs(10) {
            now = pace.admit(now + Duration::from_micros(100));
            snapshots += 1;
        }
        assert!((500..=500 + BURST).contains(&snapshots), "{snapshots}");

        now += Duration::from_secs(1);
        for _ in 0..BURST {
            assert_eq!(pace.admit(now), now);
        }
    }
}
