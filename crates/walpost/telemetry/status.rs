//! The relay's status, which the event loop writes and other threads read.
//!
//! The loop takes the lock at most ten times a second, and only for the duration of a copy. Heartbeats need no lock.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use walpost_core::protocol::lsn::Lsn;
use walpost_core::time::{Moment, Timestamp};
use walpost_core::wal::session::{Counters, View};
use walpost_core::wal::traffic::Flow;
use walpost_postgres::admin::usage::Usage;
use walpost_postgres::poll::waiting::ParkedRows;

use super::clock::Clock;
use super::horizon::Horizon;
use super::measurements::Measurements;
use super::takeover::Role;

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
    table_work: Mutex<Option<TableWork>>,
    /// Values that records did not preserve, since the process started.
    lossy_values: AtomicU64,
    /// While the relay streams: its durable position, and its number of open dead letters at that time.
    durable: Mutex<Option<(Lsn, u64)>>,
    poll: Mutex<Option<PollSnapshot>>,
    measurements: Mutex<Measurements>,
    snapshot: Mutex<Snapshot>,
}

/// What publishes rows from the tables while the stream waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TableWork {
    Backfill,
    Fill,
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
#[derive(Debug, Clone)]
pub(crate) struct Snapshot {
    /// When the event loop's thread last ran.
    pub beat_at: Moment,
    /// When a session's driver last ran an iteration.
    pub turned_at: Moment,
    /// The current phase.
    pub phase: Phase,
    /// When the current phase began.
    pub phase_since: Moment,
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
    pub sink_outage: Option<(String, Moment)>,
    /// While DLQ replay requests cannot be read: the error, if known, and the time when the failure began.
    pub marks_unread: Option<(Option<Arc<str>>, Moment)>,
    /// The DLQ counts, once a session has started.
    pub dlq: Option<DlqSnapshot>,
}

/// The phase of a relay's life cycle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The relay has not streamed yet.
    Starting,
    /// Another process holds the slot, as the message explains.
    StandingBy(String),
    /// The stream is down for the given reason: the relay is reconnecting, or a backfill or a fill is running.
    Reconnecting(String),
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
        let snapshot = Snapshot {
            beat_at: now,
            turned_at: now,
            phase: Phase::Starting,
            phase_since: now,
            link: None,
            down_since: now,
            last: None,
            totals: Totals::default(),
            traffic: Arc::new([]),
            checkpointed_at: None,
            server: ServerSnapshot::default(),
            sink_outage: None,
            marks_unread: None,
            dlq: None,
        };
        let shared = Shared {
            beat_at: AtomicU64::new(millis(now)),
            turned_at: AtomicU64::new(millis(now)),
            table_work: Mutex::new(None),
            lossy_values: AtomicU64::new(0),
            durable: Mutex::default(),
            poll: Mutex::default(),
            measurements: Mutex::default(),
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

    pub(super) fn lossy_values(&self) -> u64 {
        self.shared.lossy_values.load(Ordering::Relaxed)
    }

    /// Returns the streaming relay's durable position, and its number of open dead letters at that time.
    pub(crate) fn durable(&self) -> Option<(Lsn, u64)> {
        *self.shared.durable.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_durable(&self, durable: Option<(Lsn, u64)>) {
        *self.shared.durable.lock().unwrap_or_else(PoisonError::into_inner) = durable;
    }

    /// Returns the measurements of a relay that has started to poll.
    pub(crate) fn poll(&self) -> Option<PollSnapshot> {
        *self.shared.poll.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_poll(&self, poll: PollSnapshot) {
        *self.shared.poll.lock().unwrap_or_else(PoisonError::into_inner) = Some(poll);
    }

    pub(crate) fn measurements(&self) -> MutexGuard<'_, Measurements> {
        self.shared.measurements.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records an iteration of a session's driver.
    pub(super) fn turn(&self, now: Moment) {
        self.shared.turned_at.store(millis(now), Ordering::Relaxed);
    }

    /// Enters a phase. Table work counts as [`Phase::Reconnecting`], because that released enum cannot gain a variant.
    pub(crate) fn enter(&self, phase: Phase, work: Option<TableWork>) {
        if work.is_some() || phase == Phase::Streaming {
            self.measurements().takeover.role = Role::Active;
        } else if matches!(phase, Phase::StandingBy(_)) {
            self.measurements().takeover.role = Role::Standby;
        }
        let mut snapshot = self.lock();
        let before =
            std::mem::replace(&mut *self.shared.table_work.lock().unwrap_or_else(PoisonError::into_inner), work);
        if snapshot.phase.word() != phase.word() || before != work {
            snapshot.phase_since = self.clock.now();
        }
        snapshot.phase = phase;
    }

    /// Returns the work that the stream waits for, if there is any.
    pub(crate) fn table_work(&self) -> Option<TableWork> {
        *self.shared.table_work.lock().unwrap_or_else(PoisonError::into_inner)
    }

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
            Self::Streaming => "streaming",
            Self::Stopping => "stopping",
        }
    }
}

fn millis(moment: Moment) -> u64 {
    u64::try_from(moment.elapsed().as_millis()).unwrap_or(u64::MAX)
}
