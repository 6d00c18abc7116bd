//! Tests of the health and the lag that are derived from a status snapshot.

use std::sync::Arc;

use walpost_core::delivery::ledger::Load;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::problem::Problem;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::time::Timestamp;
use walpost_core::wal::session::{Counters, View};
use walpost_testkit::relay::Says;

use super::*;
use crate::telemetry::clock::Clock;
use crate::telemetry::lag::behind;
use crate::telemetry::status::SharedStatus;

/// Returns a problem whose code does not matter.
fn problem(what: &str) -> Problem {
    Problem::new(codes::UNEXPECTED, what)
}

const LIMITS: Limits = Limits {
    stuck_after: STUCK_AFTER,
    stalled_after: Duration::from_secs(10),
    silence_timeout: Duration::from_secs(30),
};

const WALL: Timestamp = Timestamp::from_postgres_micros(1_000_000_000_000);

fn at(seconds: u64) -> Moment {
    Moment::since_origin(Duration::from_secs(seconds))
}

fn view() -> View {
    let position = Lsn::new(1000);
    View {
        received: position,
        watermark: position,
        checkpointed: position,
        confirmed: position,
        pending: Load::default(),
        rows_in_open_transaction: 0,
        in_flight: 0,
        oldest_unsettled: None,
        last_settled: None,
        counters: Counters::default(),
        wants_frames: true,
        awaits_description: false,
        awaits_dlq: false,
        heard_at: at(100),
        is_stopping: false,
        stall_reason: None,
    }
}

/// Returns the snapshot of an idle, healthy relay at 100 s.
fn healthy() -> Snapshot {
    let mut snapshot = SharedStatus::new(Clock::start()).read();
    snapshot.phase = Phase::Streaming;
    snapshot.beat_at = at(100);
    snapshot.turned_at = at(100);
    snapshot.traffic = Arc::new([]);
    snapshot.link = Some(StreamSnapshot {
        view: view(),
        acknowledged_at: at(100),
        progressed_at: at(100),
        held_since: None,
        checkpoint_due_since: None,
        undescribed_since: None,
        dlq_due_since: None,
    });
    snapshot
}

fn stream(snapshot: &mut Snapshot) -> &mut StreamSnapshot {
    snapshot.link.as_mut().unwrap()
}

fn add_pending(snapshot: &mut Snapshot) {
    stream(snapshot).view.pending = Load { records: 3, bytes: 10 };
}

/// A name, a change to a healthy relay, and the expected liveness, state and reason patterns at 100 s.
type Case = (&'static str, fn(&mut Snapshot), bool, &'static str, &'static [&'static str]);

const CASES: &[Case] = &[
    ("idle", |_| {}, true, "streaming", &[]),
    ("busy", add_pending, true, "streaming", &[]),
    ("starting", |s| (s.phase, s.link) = (Phase::Starting, None), true, "starting", &["starting"]),
    (
        "standing by",
        |s| (s.phase, s.link) = (Phase::StandingBy(problem("process 7 reads the slot")), None),
        true,
        "standing_by",
        &["process 7"],
    ),
    (
        "reconnecting",
        |s| (s.phase, s.link, s.down_since) = (Phase::Reconnecting(problem("connection refused")), None, at(93)),
        true,
        "reconnecting",
        &["[reconnecting] … 7 s … connection refused"],
    ),
    ("stopping", |s| stream(s).view.is_stopping = true, true, "stopping", &["before it exits"]),
    ("stopped", |s| (s.phase, s.link) = (Phase::Stopping, None), true, "stopping", &["is exiting"]),
    ("the thread is stuck", |s| s.beat_at = at(89), false, "streaming", &["[process_stuck] … 11 s"]),
    ("the thread was busy", |s| s.beat_at = at(91), true, "streaming", &[]),
    ("the driver is stuck", |s| s.turned_at = at(80), false, "streaming", &["[process_stuck] … 20 s"]),
    (
        "no driver runs between sessions",
        |s| (s.turned_at, s.phase, s.link) = (at(0), Phase::Reconnecting(problem("refused")), None),
        true,
        "reconnecting",
        &["refused"],
    ),
    (
        "a closed route",
        |s| {
            stream(s).view.stall_reason = Some(Failure::new(Class::Route, problem("topic \"a\" is missing")));
            stream(s).held_since = Some(at(98));
        },
        true,
        "holding",
        &["[rows_held] … 2 s … topic \"a\" is missing"],
    ),
    (
        "held by dead letters",
        |s| {
            stream(s).view.stall_reason = Some(Failure::new(Class::Row, problem("100 dead letters")));
            stream(s).held_since = Some(at(98));
        },
        true,
        "holding",
        &["[rows_held] … 2 s … 100 dead letters"],
    ),
    (
        "the sink is silent",
        |s| {
            add_pending(s);
            stream(s).acknowledged_at = at(88);
        },
        true,
        "streaming",
        &["[sink_stalled] … 12 s … 3"],
    ),
    (
        "a recent outage explains a stall",
        |s| {
            add_pending(s);
            stream(s).acknowledged_at = at(88);
            s.sink_outage = Some((problem("refused"), at(95)));
        },
        true,
        "streaming",
        &["12 s", "5 s … refused"],
    ),
    ("a recently unreachable sink", |s| s.sink_outage = Some((problem("refused"), at(91))), true, "streaming", &[]),
    (
        "an unreachable sink without pending records",
        |s| s.sink_outage = Some((problem("refused"), at(90))),
        true,
        "streaming",
        &["[sink_unreachable] … 10 s … refused"],
    ),
    ("a silent sink without pending records", |s| stream(s).acknowledged_at = at(0), true, "streaming", &[]),
    ("a checkpoint is due", |s| stream(s).checkpoint_due_since = Some(at(95)), true, "streaming", &[]),
    (
        "no checkpoint is written",
        |s| stream(s).checkpoint_due_since = Some(at(90)),
        true,
        "streaming",
        &["due 10 s ago"],
    ),
    ("a DLQ write is due", |s| stream(s).dlq_due_since = Some(at(95)), true, "streaming", &[]),
    (
        "a DLQ write is stalled",
        |s| stream(s).dlq_due_since = Some(at(88)),
        true,
        "streaming",
        &["[dlq_writer_stalled] … 12 s"],
    ),
    ("a DLQ poll is in progress", |s| s.marks_unread = Some((None, at(95))), true, "streaming", &[]),
    (
        "a DLQ poll fails",
        |s| s.marks_unread = Some((Some(problem("there is no table").into()), at(89))),
        true,
        "streaming",
        &["[dlq_requests_unreadable] … 11 s … there is no table"],
    ),
    (
        "a DLQ poll hangs",
        |s| s.marks_unread = Some((None, at(89))),
        true,
        "streaming",
        &["[dlq_requests_unreadable] … 11 s"],
    ),
    (
        "a catalog query hangs",
        |s| stream(s).undescribed_since = Some(at(85)),
        true,
        "streaming",
        &["[outbox_describe_failed]"],
    ),
    ("the server is quiet", |s| stream(s).view.heard_at = at(81), true, "streaming", &[]),
    ("the server is silent", |s| stream(s).view.heard_at = at(79), true, "streaming", &["[postgres_silent] … 21 s"]),
    (
        "the relay is not reading",
        |s| (stream(s).view.heard_at, stream(s).view.wants_frames) = (at(0), false),
        true,
        "streaming",
        &[],
    ),
    (
        "the server sends nothing",
        |s| {
            s.server.horizon.see(at(80), Lsn::new(5000), None);
            stream(s).progressed_at = at(70);
        },
        true,
        "streaming",
        &["[wal_not_sent] … 0/3E8 … 20 s … 30 s"],
    ),
    ("the server sends", |s| s.server.horizon.see(at(80), Lsn::new(5000), None), true, "streaming", &[]),
    (
        "only the header of a page is ahead",
        |s| {
            s.server.horizon.see(at(80), Lsn::new(1040), None);
            stream(s).progressed_at = at(70);
        },
        true,
        "streaming",
        &[],
    ),
];

#[test]
fn reports_state_and_reasons_for_each_condition() {
    for (name, change, is_live, state, patterns) in CASES {
        let mut snapshot = healthy();
        change(&mut snapshot);
        let health = evaluate(&snapshot, at(100), LIMITS);
        assert_eq!((health.is_live(), health.state), (*is_live, *state), "{name}: {health:?}");
        assert_eq!(health.unready.len(), patterns.len(), "{name}: {health:?}");
        for (reason, pattern) in health.unready.iter().zip(*patterns) {
            assert!(reason.to_string().says(pattern), "{name}: {reason}");
        }
    }
}

#[test]
fn lag_is_zero_when_idle_and_grows_when_stuck() {
    let ago = |seconds: i64| Timestamp::from_postgres_micros(WALL.postgres_micros() - seconds * 1_000_000);
    let behind_at = |snapshot: &Snapshot| behind(snapshot, at(100), WALL).map(|wait| wait.as_secs());
    let mut snapshot = healthy();
    stream(&mut snapshot).view.last_settled = Some(ago(3600));
    assert_eq!(behind_at(&snapshot), Some(0), "idle for an hour");
    stream(&mut snapshot).view.oldest_unsettled = Some(ago(2));
    assert_eq!(behind_at(&snapshot), Some(2), "a row came after an hour");
    snapshot.server.horizon.see(at(60), Lsn::new(2000), Some(Lsn::new(1000)));
    snapshot.server.horizon.see(at(70), Lsn::new(3000), Some(Lsn::new(1000)));
    assert_eq!(behind_at(&snapshot), Some(40), "unreceived WAL is older");
    stream(&mut snapshot).view.received = Lsn::new(2000);
    assert_eq!(behind_at(&snapshot), Some(30));
    stream(&mut snapshot).view.oldest_unsettled = Some(ago(-5));
    assert_eq!(behind_at(&snapshot), Some(30), "the server's clock is ahead of ours");
    stream(&mut snapshot).view.oldest_unsettled = Some(Timestamp::from_postgres_micros(i64::MAX));
    assert_eq!(behind_at(&snapshot), Some(30), "by any amount");
    stream(&mut snapshot).view.oldest_unsettled =
        Some(Timestamp::from_postgres_micros(-946_684_800_000_000 - 1_000_000));
    assert_eq!(behind_at(&snapshot), Some(946_684_800 + 1_000_000 + 1), "a commit time before 1970");
    stream(&mut snapshot).view.oldest_unsettled = Some(Timestamp::from_postgres_micros(i64::MIN));
    assert!(behind_at(&snapshot) > Some(9_000_000_000_000), "the lag must not overflow");
    snapshot.link = None;
    snapshot.down_since = at(20);
    assert_eq!(behind_at(&snapshot), Some(80), "the time since the stream went down");
    snapshot.phase = Phase::StandingBy(problem(""));
    assert_eq!(behind_at(&snapshot), None);
}

#[test]
fn horizon_drops_received_positions_and_stays_bounded() {
    let mut horizon = crate::telemetry::horizon::Horizon::default();
    for second in 0..10_000 {
        horizon.see(at(second), Lsn::new(1000 * second), Some(Lsn::new(5000)));
    }
    assert_eq!(horizon.ahead_since(Lsn::new(5000)), Some(at(6)), "the oldest sample is kept");
    let since = horizon.ahead_since(Lsn::new(7_000_000)).unwrap();
    assert!((at(7001)..at(7100)).contains(&since), "{since:?}");
    horizon.see(at(10_000), Lsn::new(10), Some(Lsn::new(5)));
    assert_eq!(horizon.ahead_since(Lsn::new(5)), None, "a different server, ahead by less than a page header");
}
