//! The relay's status, which the event loop writes and other threads read.
//!
//! The loop takes the lock at most ten times a second, and only for the duration of a copy. Heartbeats need no lock.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use walpost_core::problem::Problem;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::time::{Moment, Timestamp};
use walpost_core::wal::session::{Counters, View};
use walpost_core::wal::traffic::Flow;
use walpost_events::redact::matches::Matches;
use walpost_postgres::admin::usage::Usage;
use walpost_postgres::own_records::pause::Pauses;
use walpost_postgres::poll::waiting::ParkedRows;
use walpost_postgres::wal::report::{Report, Walsender};

use super::clock::Clock;
use super::findings::Findings;
use super::guard::Assessment;
use super::horizon::Horizon;
use super::measurements::{
    BackfillProgress, DlqMeasurement, KeptRows, Publishing, Reconciliation, SpanCounts, WaitingTopic,
};
use super::takeover::{Role, Takeover};

/// How often the event loop's thread records a heartbeat.
const BEAT_INTERVAL: Duration = Duration::from_secs(1);

/// A handle to the relay's status. Clones share the same state.
#[derive(Debug, Clone)]
pub(crate) struct SharedStatus {
    clock: Clock,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    /// The time of the last heartbeat, in milliseconds since the clock's origin.
    beat_at: AtomicU64,
    turned_at: AtomicU64,
    lossy_values: AtomicU64,
    snapshot: Mutex<Snapshot>,
}

/// The measurements that only poll mode has.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PollSnapshot {
    pub(super) leases: usize,
    pub(super) fenced_writes: u64,
    pub(crate) retrying_rows: Option<u64>,
    pub(super) dead_rows: u64,
    pub(super) parked_rows: ParkedRows,
    /// The time of the oldest pending row at the last sweep, if there was one. `None` before the first sweep.
    #[allow(clippy::option_option, reason = "an unknown age is not an empty table")]
    pub(super) oldest_pending: Option<Option<Timestamp>>,
}

/// The relay's status at one point in time.
#[derive(Debug, Clone, Default)]
pub(crate) struct Snapshot {
    /// When the event loop's thread last ran.
    pub beat_at: Moment,
    /// When a session's driver last ran an iteration.
    pub turned_at: Moment,
    /// The current phase.
    pub phase: Phase,
    /// The current session, if there is one.
    pub link: Option<StreamSnapshot>,
    /// When the relay last streamed or stood by, or when it started if it has done neither.
    pub down_since: Moment,
    /// The latest view of the current or last session.
    pub last: Option<View>,
    /// The counters since the process started.
    pub totals: Totals,
    /// The traffic by outbox and topic.
    pub traffic: Arc<[Flow]>,
    /// When this process last wrote a checkpoint.
    pub checkpointed_at: Option<Moment>,
    /// The measurements of the server and the slot.
    pub server: ServerSnapshot,
    /// Why the sink is unreachable, and when that was first detected.
    pub sink_outage: Option<(Problem, Moment)>,
    /// While DLQ replay requests cannot be read: the error, if known, and the time when the failure began.
    pub marks_unread: Option<(Option<Arc<Problem>>, Moment)>,
    /// The DLQ counts, once a session has started.
    pub dlq: Option<DlqSnapshot>,
    /// Values that records did not preserve, since the process started.
    pub lossy_values: u64,
    /// While the relay streams: its durable position, and its number of open dead letters at that time.
    pub durable: Option<(Lsn, u64)>,
    /// Set once the relay has started to poll.
    pub poll: Option<PollSnapshot>,
    pub(super) publishing: Publishing,
    /// In poll mode, the table's pending rows, and when they were counted.
    pub pending_rows: Option<(u64, Moment)>,
    /// Those of them that have not failed yet.
    pub new_rows: u64,
    /// In poll mode, the holder of a snapshot that slows the reads.
    pub old_snapshot: Option<String>,
    /// Set while the guard is on and has a current measurement.
    pub guard: Option<Assessment>,
    /// The redaction rules of each outbox that has any.
    pub redactions: Vec<(String, Matches)>,
    /// Set while spans are exported.
    pub(super) spans: Option<SpanCounts>,
    /// Set while a backfill publishes.
    pub(super) backfill: Option<BackfillProgress>,
    /// When a backfill last made progress.
    pub backfill_advanced_at: Option<Moment>,
    /// When this process last began an automatic fill.
    pub filled_at: Option<Timestamp>,
    /// For each reachable standby, how long it has lacked the failover slot.
    pub standbys: Vec<(String, Duration)>,
    /// The expired rows that the last round of `[retention]` kept.
    pub kept_rows: Option<KeptRows>,
    pub takeover: Takeover,
    pub findings: Findings,
    /// Whether the first round of the relay's checks has ended.
    pub has_checked: bool,
    /// Whether a drain has ended, and waits only for that round.
    pub awaits_checks: bool,
    /// While the relay streams, its progress, and the process that serves the stream.
    pub progress: Option<Report>,
    pub walsender: Option<Walsender>,
    pub dlq_entries: DlqMeasurement,
    /// The topics for which events are deferred, oldest first.
    pub waiting_topics: Arc<[WaitingTopic]>,
    /// The open entries that only wait for the rate limit of their topic.
    pub rate_limited_rows: u64,
    /// The number of gaps that the relay's last check of its outboxes has found.
    pub open_gaps: usize,
    /// The topic of the last record that has failed.
    pub failed_topic: Option<Arc<str>>,
    /// When the oldest open dead letter was written, if that is known.
    pub oldest_dead_letter: Option<Timestamp>,
    /// The last round of `[reconcile]`.
    pub reconciliation: Option<Reconciliation>,
    /// What an operator has paused. A standby does not read it.
    pub pauses: Pauses,
    /// Whether the relay replaces its session only because a pause has changed.
    pub is_changing_pause: bool,
}

/// The phase of a relay's life cycle.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The relay has not streamed yet.
    #[default]
    Starting,
    /// Another process holds the slot, as the message explains.
    StandingBy(Problem),
    /// The stream is down for the given reason.
    Reconnecting(Problem),
    /// The stream waits for a backfill, whose progress this is.
    Backfilling(String),
    /// The stream waits for an automatic fill, whose progress this is.
    Filling(String),
    /// The relay is streaming.
    Streaming,
    /// The relay is exiting because of a stop request or an error.
    Stopping,
}

/// The status of a running session.
#[derive(Debug, Clone)]
pub(crate) struct StreamSnapshot {
    /// The session's own view of its state.
    pub view: View,
    /// When the sink last acknowledged a record, or last had none pending.
    pub acknowledged_at: Moment,
    /// When the stream last made progress, or when reading was last paused.
    pub progressed_at: Moment,
    /// When the current hold on records began.
    pub held_since: Option<Moment>,
    /// When the oldest unwritten checkpoint was requested.
    pub checkpoint_due_since: Option<Moment>,
    /// When the session started to wait for a table description.
    pub undescribed_since: Option<Moment>,
    /// When the current wait for a response from the DLQ store began.
    pub dlq_due_since: Option<Moment>,
}

/// The counters since the process started.
#[derive(Debug, Clone, Default)]
pub(crate) struct Totals {
    /// The sum of all sessions' counters.
    pub counters: Counters,
    /// Records that the sink acknowledged.
    pub delivered: u64,
    /// Failed deliveries, by failure class.
    pub undelivered: BTreeMap<&'static str, u64>,
    /// Times that the sink's queue was full.
    pub full: u64,
    /// Successful sink resets.
    pub resets: u64,
    /// Failed sink resets.
    pub failed_resets: u64,
    /// Checkpoints that were written.
    pub checkpoints: u64,
    /// Checkpoints that could not be written.
    pub failed_checkpoints: u64,
    /// Connection attempts that ended and were retried, by cause.
    pub reconnects: BTreeMap<&'static str, u64>,
}

/// The measurements of the server and the slot.
#[derive(Debug, Clone, Default)]
pub(crate) struct ServerSnapshot {
    /// The latest measurement, and when it arrived.
    pub usage: Option<(Usage, Moment)>,
    /// Why the latest query failed, if it did.
    pub failure: Option<String>,
    /// The number of failed queries.
    pub failures: u64,
    /// Timed samples of the server's WAL position.
    pub horizon: Horizon,
    /// Times that an outbox was temporarily missing from its publications.
    pub publication_breaks: u64,
}

/// The DLQ counts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DlqSnapshot {
    /// Dead letters that have been neither replayed nor dropped.
    pub open: u64,
    /// Keys that are parked behind a dead letter.
    pub parked_keys: u64,
}

impl SharedStatus {
    /// Creates the status of a relay that is starting now.
    #[must_use]
    pub(crate) fn new(clock: Clock) -> Self {
        let now = clock.now();
        let snapshot = Snapshot { down_since: now, ..Snapshot::default() };
        let shared = Shared {
            beat_at: AtomicU64::new(millis(now)),
            turned_at: AtomicU64::new(millis(now)),
            lossy_values: AtomicU64::new(0),
            snapshot: Mutex::new(snapshot),
        };
        Self { clock, shared: Arc::new(shared) }
    }

    /// Returns the clock that all times in the status refer to.
    #[must_use]
    pub(crate) fn clock(&self) -> Clock {
        self.clock
    }

    /// Returns a copy of the current status.
    #[must_use]
    pub(crate) fn read(&self) -> Snapshot {
        let mut snapshot = self.lock().clone();
        let moment = |stamp: &AtomicU64| Moment::since_origin(Duration::from_millis(stamp.load(Ordering::Relaxed)));
        snapshot.beat_at = moment(&self.shared.beat_at);
        snapshot.turned_at = moment(&self.shared.turned_at);
        snapshot.lossy_values = self.shared.lossy_values.load(Ordering::Relaxed);
        snapshot
    }

    /// Records a heartbeat every second, forever. Spawn it on the event loop's thread.
    pub(crate) async fn beat(self) {
        loop {
            self.shared.beat_at.store(millis(self.clock.now()), Ordering::Relaxed);
            tokio::time::sleep(BEAT_INTERVAL).await;
        }
    }

    /// Returns the time since the event loop's thread last ran.
    pub(super) fn since_beat(&self) -> Duration {
        Duration::from_millis(millis(self.clock.now()).saturating_sub(self.shared.beat_at.load(Ordering::Relaxed)))
    }

    /// Counts outboxes that were temporarily missing from their publications.
    pub(crate) fn publication_broke(&self, outboxes: usize) {
        self.lock().server.publication_breaks += outboxes as u64;
    }

    /// Counts values that records did not preserve.
    pub(crate) fn add_lossy_values(&self, count: u64) {
        self.shared.lossy_values.fetch_add(count, Ordering::Relaxed);
    }

    /// Returns the streaming relay's durable position, and its number of open dead letters at that time.
    pub(crate) fn durable(&self) -> Option<(Lsn, u64)> {
        self.lock().durable
    }

    /// Returns the measurements of a relay that has started to poll.
    pub(crate) fn poll(&self) -> Option<PollSnapshot> {
        self.lock().poll
    }

    /// Records an iteration of a session's driver.
    pub(super) fn turn(&self, now: Moment) {
        self.shared.turned_at.store(millis(now), Ordering::Relaxed);
    }

    /// Enters a phase, and takes the role that it implies.
    pub(crate) fn enter(&self, phase: Phase) {
        let mut snapshot = self.lock();
        match phase {
            Phase::Streaming | Phase::Backfilling(_) | Phase::Filling(_) => snapshot.takeover.role = Role::Active,
            Phase::StandingBy(_) => snapshot.takeover.role = Role::Standby,
            Phase::Starting | Phase::Reconnecting(_) | Phase::Stopping => {}
        }
        snapshot.phase = phase;
    }

    /// Locks the status. The lock is not reentrant, so do not use this handle again while the guard lives. Only
    /// [`read`](Self::read) fills in the heartbeats and the lossy values, which are written without the lock.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Snapshot> {
        self.shared.snapshot.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Phase {
    /// Returns the phase's name, as used in `/readyz` and the metrics.
    #[must_use]
    pub(crate) fn word(&self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::StandingBy(_) => "standing_by",
            Self::Reconnecting(_) => "reconnecting",
            Self::Backfilling(_) => "backfilling",
            Self::Filling(_) => "filling",
            Self::Streaming => "streaming",
            Self::Stopping => "stopping",
        }
    }

    /// Returns whether the stream is down for a known reason, and will resume.
    pub(super) fn awaits_stream(&self) -> bool {
        matches!(self, Self::Reconnecting(_) | Self::Backfilling(_) | Self::Filling(_))
    }
}

fn millis(moment: Moment) -> u64 {
    u64::try_from(moment.elapsed().as_millis()).unwrap_or(u64::MAX)
}
