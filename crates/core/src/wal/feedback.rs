//! Schedules checkpoints, and the standby status updates that confirm them to the server.
//!
//! Two rules apply:
//!
//! - Status updates are sent on a timer, not only on request or on progress. Otherwise `wal_sender_timeout` would
//!   disconnect a relay with a slow sink.
//! - A position is confirmed only after it is checkpointed. Otherwise a crash between the two steps would leave the
//!   slot ahead of the checkpoint.
//!
//! While the outboxes are idle and other tables are written, checkpoints continue but are rare. A checkpoint stored in
//! the source database writes WAL itself, and must not keep triggering the next one.

use std::time::Duration;

use crate::delivery::ledger::Watermark;
use crate::position::Progress;
use crate::protocol::frame::StatusUpdate;
use crate::protocol::lsn::Lsn;
use crate::time::Moment;
use crate::util::backoff::Backoff;
use crate::wal::resume::Start;

/// The intervals of checkpoints and status updates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The longest time that settled events wait for a checkpoint.
    pub checkpoint_interval: Duration,
    /// The number of settled events that triggers an earlier checkpoint.
    pub checkpoint_events: u64,
    /// The shortest time between checkpoints while the outboxes are idle.
    pub idle_interval: Duration,
    /// The bytes of unrelated WAL that trigger a checkpoint while the outboxes are idle.
    pub idle_bytes: u64,
    /// The longest time between checkpoints while the outboxes are idle, provided that the watermark has moved.
    pub idle_age: Duration,
    /// The longest time between status updates. Must be well below the server's `wal_sender_timeout`.
    pub status_interval: Duration,
    /// The initial backoff after a failed checkpoint.
    pub retry_initial: Duration,
    /// The maximum backoff after a failed checkpoint.
    pub retry_ceiling: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            checkpoint_interval: Duration::from_secs(1),
            checkpoint_events: 50_000,
            idle_interval: Duration::from_secs(10),
            idle_bytes: 1 << 20,
            idle_age: Duration::from_secs(300),
            status_interval: Duration::from_secs(1),
            retry_initial: Duration::from_millis(100),
            retry_ceiling: Duration::from_secs(30),
        }
    }
}

/// How soon a checkpoint is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    /// On the schedule in [`Settings`].
    InTime,
    /// Now, if the watermark has moved.
    Now,
    /// Now, even if the watermark has not moved, because other writes commit with the checkpoint.
    InAnyCase,
}

/// The checkpoint and status update state of one connection.
#[derive(Debug)]
pub struct Feedback {
    settings: Settings,
    /// The watermark that the store holds.
    checkpointed: Lsn,
    /// The number of settled events that the stored checkpoint covers.
    checkpointed_events: u64,
    /// Whether the connection started after the stored checkpoint.
    is_start_unsaved: bool,
    confirmed: Lsn,
    /// While set, the slot must not advance. It may retain unpublished rows that the checkpoint counts as settled.
    is_checking_divergence: bool,
    /// The watermark that is being saved.
    saving: Option<Watermark<Lsn>>,
    /// When the last checkpoint was started.
    checkpoint_started_at: Moment,
    /// Set after a failed checkpoint.
    not_before: Option<Moment>,
    backoff: Backoff,
    status_sent_at: Moment,
    /// Whether the server is waiting for a status update.
    is_reply_due: bool,
    /// Whether the next status update asks the server for a reply.
    should_request_reply: bool,
}

impl Feedback {
    /// Creates the state for a new connection.
    ///
    /// The first status update is due immediately. So is a checkpoint, if the previous connection ended before it could
    /// store its position.
    #[must_use]
    pub fn new(settings: Settings, start: &Start, now: Moment) -> Self {
        let backoff = Backoff::new(settings.retry_initial, settings.retry_ceiling, start.seed.wrapping_add(1));
        Self {
            settings,
            checkpointed: start.checkpointed,
            checkpointed_events: 0,
            is_start_unsaved: start.position > start.checkpointed,
            confirmed: start.retraces_from.unwrap_or(start.checkpointed),
            is_checking_divergence: start.retraces_from.is_some(),
            saving: None,
            checkpoint_started_at: now,
            not_before: None,
            backoff,
            status_sent_at: now,
            is_reply_due: true,
            should_request_reply: false,
        }
    }

    /// Allows the slot to advance, because the WAL up to the start position matches what was settled.
    pub fn divergence_check_passed(&mut self) {
        self.is_checking_divergence = false;
    }

    /// Makes a status update due, because the server requested one.
    pub fn reply_requested(&mut self) {
        self.is_reply_due = true;
    }

    /// Makes a status update due that asks the server for a reply, to check that it is alive.
    pub fn ask_for_reply(&mut self) {
        self.should_request_reply = true;
    }

    /// Returns the checkpoint to write now, if one is due.
    pub fn poll_checkpoint(&mut self, watermark: Watermark<Lsn>, urgency: Urgency, now: Moment) -> Option<Progress> {
        let due = self.checkpoint_due(watermark, urgency, now)?;
        if now < due {
            return None;
        }
        self.saving = Some(watermark);
        self.checkpoint_started_at = now;
        Some(Progress { position: watermark.position, commit_time: watermark.commit_time })
    }

    /// Records that the requested checkpoint is durable.
    pub fn checkpointed(&mut self) {
        if let Some(saved) = self.saving.take() {
            debug_assert!(saved.position >= self.checkpointed, "checkpoints never go backwards");
            self.checkpointed = self.checkpointed.max(saved.position);
            self.checkpointed_events = saved.events;
            self.is_start_unsaved = false;
            self.not_before = None;
            self.backoff.reset();
        }
    }

    /// Records that the requested checkpoint failed. It is retried after a backoff.
    pub fn checkpoint_failed(&mut self, now: Moment) {
        self.saving = None;
        self.not_before = Some(now.after(self.backoff.next_wait()));
    }

    /// Returns the status update to send now, if one is due. Updates continue during shutdown, because the last
    /// checkpoint may be slow.
    pub fn poll_status(&mut self, now: Moment) -> Option<StatusUpdate> {
        let has_progress = self.confirmable() > self.confirmed;
        let is_due = self.is_reply_due || self.should_request_reply || has_progress || now >= self.status_due();
        if !is_due {
            return None;
        }
        self.is_reply_due = false;
        self.confirmed = self.confirmable();
        self.status_sent_at = now;
        Some(StatusUpdate {
            confirmed: self.confirmed,
            reply_requested: std::mem::take(&mut self.should_request_reply),
        })
    }

    /// Returns when the next checkpoint or status update is due.
    #[must_use]
    pub fn deadline(&self, watermark: Watermark<Lsn>, urgency: Urgency, now: Moment) -> Moment {
        let status = self.deadline_of_status(now);
        self.checkpoint_due(watermark, urgency, now).map_or(status, |checkpoint| checkpoint.min(status))
    }

    /// Returns the number of settled events that no confirmed checkpoint covers.
    #[must_use]
    pub fn unsaved(&self, watermark: Watermark<Lsn>) -> u64 {
        watermark.events.saturating_sub(self.checkpointed_events)
    }

    /// Returns whether the store holds the watermark and no checkpoint is in progress.
    #[must_use]
    pub fn is_checkpointed(&self, watermark: Watermark<Lsn>) -> bool {
        self.saving.is_none() && self.checkpointed >= watermark.position
    }

    /// Returns whether a checkpoint is in progress.
    #[must_use]
    pub fn is_saving(&self) -> bool {
        self.saving.is_some()
    }

    /// Returns when the next status update is due. Replaces [`deadline`](Self::deadline) while no checkpoint is
    /// allowed.
    #[must_use]
    pub fn deadline_of_status(&self, now: Moment) -> Moment {
        let is_due = self.is_reply_due || self.should_request_reply || self.confirmable() > self.confirmed;
        if is_due { now } else { self.status_due() }
    }

    /// Returns the position in the checkpoint store.
    #[must_use]
    pub fn checkpointed_position(&self) -> Lsn {
        self.checkpointed
    }

    /// Returns the position last confirmed to the server.
    #[must_use]
    pub fn confirmed(&self) -> Lsn {
        self.confirmed
    }

    /// Returns when this watermark should be checkpointed, or `None` if it is not new or a checkpoint is in progress.
    fn checkpoint_due(&self, watermark: Watermark<Lsn>, urgency: Urgency, now: Moment) -> Option<Moment> {
        let has_progress = watermark.position > self.checkpointed || urgency == Urgency::InAnyCase;
        if self.saving.is_some() || !has_progress {
            return None;
        }
        let scheduled_at = match urgency {
            Urgency::InTime => self.scheduled_at(watermark, now),
            Urgency::Now | Urgency::InAnyCase => now,
        };
        Some(self.not_before.map_or(scheduled_at, |not_before| scheduled_at.max(not_before)))
    }

    fn scheduled_at(&self, watermark: Watermark<Lsn>, now: Moment) -> Moment {
        let events = watermark.events.saturating_sub(self.checkpointed_events);
        if self.is_start_unsaved || events >= self.settings.checkpoint_events {
            now
        } else if events > 0 {
            self.checkpoint_started_at.after(self.settings.checkpoint_interval)
        } else if watermark.position.bytes_since(self.checkpointed) >= self.settings.idle_bytes {
            self.checkpoint_started_at.after(self.settings.idle_interval)
        } else {
            self.checkpoint_started_at.after(self.settings.idle_age)
        }
    }

    fn confirmable(&self) -> Lsn {
        if self.is_checking_divergence { self.confirmed } else { self.checkpointed }
    }

    fn status_due(&self) -> Moment {
        self.status_sent_at.after(self.settings.status_interval)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::position::Timeline;

    const START: u64 = 1000;

    fn feedback(position: u64) -> Feedback {
        let start = Start { checkpointed: Lsn::new(START), ..Start::at(Lsn::new(position), Timeline(1), 0) };
        let mut feedback = Feedback::new(Settings::default(), &start, at(0));
        assert!(feedback.poll_status(at(0)).is_some(), "the first status update is due immediately");
        feedback
    }

    fn at(millis: u64) -> Moment {
        Moment::since_origin(Duration::from_millis(millis))
    }

    fn watermark(position: u64, events: u64) -> Watermark<Lsn> {
        Watermark { position: Lsn::new(position), commit_time: None, events }
    }

    #[test]
    fn checkpoint_is_due_by_events_bytes_and_age() {
        let megabyte = START + (1 << 20);
        let cases = [
            ("nothing new", START, 0, None),
            ("events", START + 8, 1, Some(1000)),
            ("many events", START + 8, 50_000, Some(0)),
            ("little unrelated WAL", START + 8, 0, Some(300_000)),
            ("much unrelated WAL", megabyte, 0, Some(10_000)),
            ("events and much unrelated WAL", megabyte, 1, Some(1000)),
        ];
        for (what, position, events, due_ms) in cases {
            let mut feedback = feedback(START);
            let watermark = watermark(position, events);
            let Some(due_ms) = due_ms else {
                assert_eq!(feedback.poll_checkpoint(watermark, Urgency::Now, at(1_000_000_000)), None, "{what}");
                continue;
            };
            if due_ms > 0 {
                assert_eq!(feedback.poll_checkpoint(watermark, Urgency::InTime, at(due_ms - 1)), None, "{what}");
            }
            let progress = feedback.poll_checkpoint(watermark, Urgency::InTime, at(due_ms));
            assert_eq!(progress, Some(Progress { position: Lsn::new(position), commit_time: None }), "{what}");
        }
    }

    #[test]
    fn urgent_checkpoint_ignores_the_interval() {
        let mut feedback = feedback(START);
        assert!(feedback.poll_checkpoint(watermark(START + 8, 0), Urgency::Now, at(1)).is_some());
    }

    #[test]
    fn unsaved_start_is_checkpointed_immediately_and_once() {
        let mut feedback = feedback(START + 500);
        assert!(feedback.poll_checkpoint(watermark(START + 500, 0), Urgency::InTime, at(0)).is_some());
        feedback.checkpointed();
        assert_eq!(feedback.checkpointed_position(), Lsn::new(START + 500));
        assert!(feedback.poll_checkpoint(watermark(START + 508, 0), Urgency::InTime, at(1)).is_none());
    }

    #[test]
    fn only_one_checkpoint_runs_at_a_time() {
        let mut feedback = feedback(START);
        assert!(feedback.poll_checkpoint(watermark(START + 8, 1), Urgency::Now, at(0)).is_some());
        assert!(feedback.poll_checkpoint(watermark(START + 16, 2), Urgency::Now, at(60_000)).is_none());
        assert!(!feedback.is_checkpointed(watermark(START, 0)), "a checkpoint is in progress");
        feedback.checkpointed();
        assert!(feedback.is_checkpointed(watermark(START + 8, 1)));
        assert!(feedback.poll_checkpoint(watermark(START + 16, 2), Urgency::Now, at(60_000)).is_some());
    }

    #[test]
    fn forced_checkpoint_needs_no_progress() {
        let mut feedback = feedback(START);
        let nothing_new = watermark(START, 0);
        assert!(feedback.poll_checkpoint(nothing_new, Urgency::Now, at(0)).is_none());
        assert_eq!(feedback.deadline(nothing_new, Urgency::InAnyCase, at(0)), at(0));
        assert!(feedback.poll_checkpoint(nothing_new, Urgency::InAnyCase, at(0)).is_some());
        assert!(
            feedback.poll_checkpoint(nothing_new, Urgency::InAnyCase, at(0)).is_none(),
            "a checkpoint is in progress"
        );
        feedback.checkpointed();
        assert_eq!(feedback.checkpointed_position(), Lsn::new(START));
    }

    #[test]
    fn ignores_unrequested_checkpoint_result() {
        let mut feedback = feedback(START);
        feedback.checkpointed();
        assert_eq!((feedback.checkpointed_position(), feedback.confirmed()), (Lsn::new(START), Lsn::new(START)));
    }

    #[test]
    fn failed_checkpoint_is_retried_after_a_backoff() {
        let mut feedback = feedback(START);
        let progress = watermark(START + 8, 1);
        assert!(feedback.poll_checkpoint(progress, Urgency::Now, at(0)).is_some());
        feedback.checkpoint_failed(at(0));
        assert_eq!((feedback.checkpointed_position(), feedback.poll_status(at(0))), (Lsn::new(START), None));
        assert!(feedback.poll_checkpoint(progress, Urgency::Now, at(0)).is_none(), "urgent checkpoints back off too");
        assert!(feedback.deadline(progress, Urgency::Now, at(0)) <= at(100));
        assert!(feedback.poll_checkpoint(progress, Urgency::Now, at(100)).is_some());
    }

    #[test]
    fn status_is_sent_on_progress_and_on_the_timer() {
        let mut feedback = feedback(START);
        assert!(feedback.poll_status(at(999)).is_none());
        assert!(feedback.poll_status(at(1000)).is_some());
        feedback.poll_checkpoint(watermark(START + 8, 1), Urgency::Now, at(1001));
        assert!(feedback.poll_status(at(1001)).is_none(), "the checkpoint is not durable yet");
        feedback.checkpointed();
        let confirmed = feedback.poll_status(at(1002)).map(|status| status.confirmed);
        assert_eq!(confirmed, Some(Lsn::new(START + 8)));
        assert_eq!(feedback.deadline(watermark(START + 8, 1), Urgency::InTime, at(1002)), at(2002));
    }

    #[test]
    fn reply_is_requested_once() {
        let mut feedback = feedback(START);
        feedback.ask_for_reply();
        assert_eq!(feedback.deadline(watermark(START, 0), Urgency::InTime, at(5)), at(5));
        assert_eq!(feedback.poll_status(at(5)).map(|status| status.reply_requested), Some(true));
        assert_eq!(feedback.poll_status(at(1005)).map(|status| status.reply_requested), Some(false));
    }
}
