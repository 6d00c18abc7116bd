//! Tests of the status that is recorded within a session and across sessions.

use std::sync::Arc;

use walpost_core::delivery::ledger::Load;
use walpost_core::dlq::Inventory;
use walpost_core::position::Timeline;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::router::outbox::Outboxes;
use walpost_core::wal::session::{Settings, Start};

use super::*;
use crate::telemetry::clock::Clock;

/// Returns a problem whose code does not matter.
fn problem(what: &str) -> Problem {
    Problem::new(codes::UNEXPECTED, what)
}

fn at(seconds: u64) -> Moment {
    Moment::since_origin(Duration::from_secs(seconds))
}

fn session(position: u64) -> Session {
    let inventory = Inventory { entries: 2, ..Inventory::default() };
    let start = Start { inventory, ..Start::at(Lsn::new(position), Timeline(1), 0) };
    Session::new(Settings::default(), Outboxes::from([]), start, at(0))
}

fn with_pending(records: usize) -> View {
    View { pending: Load { records, bytes: 1 }, ..session(1000).view() }
}

/// Returns the snapshots for a series of views, one second apart.
fn snapshots(views: impl IntoIterator<Item = (View, bool)>) -> Vec<StreamSnapshot> {
    let next = |before: &mut Option<StreamSnapshot>, (second, (view, has_acknowledged)): (u64, (View, bool))| {
        *before = Some(next_snapshot(before.as_ref(), view, has_acknowledged, None, at(second)));
        before.clone()
    };
    (1..).zip(views).scan(None, next).collect()
}

#[test]
fn acknowledgement_timer_restarts_on_ack_or_first_pending_record() {
    let views = [
        (with_pending(0), false),
        (with_pending(5), false),
        (with_pending(5), false),
        (with_pending(4), true),
        (with_pending(9), false),
        (with_pending(0), true),
    ];
    let since: Vec<_> = snapshots(views).iter().map(|stream| stream.acknowledged_at).collect();
    assert_eq!(since, [1, 2, 2, 4, 4, 6].map(at));
}

#[test]
fn progress_timer_restarts_on_data_or_paused_reading() {
    let moved = View { received: Lsn::new(2000), ..with_pending(0) };
    let paused = View { wants_frames: false, ..moved.clone() };
    let views =
        [with_pending(0), with_pending(0), moved.clone(), moved.clone(), paused, moved].map(|view| (view, false));
    let since: Vec<_> = snapshots(views).iter().map(|stream| stream.progressed_at).collect();
    assert_eq!(since, [1, 1, 3, 3, 5, 5].map(at));
}

#[test]
fn hold_and_describe_timers_run_only_while_active() {
    let failure = Failure::new(Class::Route, problem("closed"));
    let stuck = View { stall_reason: Some(failure), awaits_description: true, ..with_pending(1) };
    let views = [with_pending(1), stuck.clone(), stuck.clone(), with_pending(1), stuck].map(|view| (view, false));
    let snapshots = snapshots(views);
    let since: Vec<_> = snapshots.iter().map(|stream| (stream.held_since, stream.undescribed_since)).collect();
    assert_eq!(since, [None, Some(2), Some(2), None, Some(5)].map(|second| (second.map(at), second.map(at))));
}

#[test]
fn dlq_timer_restarts_on_each_completed_write() {
    let awaiting_dlq = |parked| {
        let counters = Counters { parked, ..Counters::default() };
        View { awaits_dlq: true, counters, ..with_pending(1) }
    };
    let views = [with_pending(1), awaiting_dlq(0), awaiting_dlq(0), awaiting_dlq(3), awaiting_dlq(3), with_pending(1)]
        .map(|view| (view, true));
    let since: Vec<_> = snapshots(views).iter().map(|stream| stream.dlq_due_since).collect();
    assert_eq!(since, [None, Some(2), Some(2), Some(4), Some(4), None].map(|second| second.map(at)));
}

#[test]
fn unreachable_timer_survives_change_of_reason() {
    let status = SharedStatus::new(Clock::start());
    let mut recorder = Recorder::new(status);
    recorder.sink_unreachable(Some(&problem("refused")));
    let (_, since) = recorder.sink_outage.clone().unwrap();
    recorder.sink_unreachable(Some(&problem("refused")));
    recorder.sink_unreachable(Some(&problem("no answer")));
    assert_eq!(recorder.sink_outage, Some((problem("no answer"), since)));
    recorder.sink_unreachable(None);
    assert!(recorder.sink_outage.is_some(), "a probe does not end the outage of waiting events");
    recorder.end_sink_outage(true);
    assert_eq!(recorder.sink_outage, None);
}

#[test]
fn totals_survive_sessions_and_phase_is_updated() {
    let status = SharedStatus::new(Clock::start());
    let mut recorder = Recorder::new(status.clone());
    assert_eq!(status.read().phase.word(), "starting");
    let first = session(1000);
    recorder.streaming(&first);
    recorder.delivered();
    recorder.undelivered(&Failure::new(Class::Sink, problem("away")));
    recorder.refused(&Refusal::Full);
    recorder.checkpoint_ordered();
    recorder.checkpoint_answered(false);
    recorder.ended(&first);
    assert_eq!((status.read().link.is_none(), status.read().phase.word()), (true, "reconnecting"));
    recorder.reconnecting("source_lost", &problem("cut"));
    let second = session(3000);
    recorder.streaming(&second);
    let snapshot = status.read();
    let stream = snapshot.link.unwrap();
    assert_eq!((snapshot.phase.word(), stream.view.received), ("streaming", Lsn::new(3000)));
    assert_eq!(stream.checkpoint_due_since, None, "a due checkpoint must not carry over to the next session");
    assert_eq!((snapshot.totals.delivered, snapshot.totals.full, snapshot.totals.failed_checkpoints), (1, 1, 1));
    assert_eq!((snapshot.totals.undelivered["sink"], snapshot.totals.reconnects["source_lost"]), (1, 1));
    recorder.stopping();
    let snapshot = status.read();
    assert_eq!((snapshot.dlq, snapshot.phase), (Some(DlqSnapshot { open: 2, parked_keys: 0 }), Phase::Stopping));
    assert_eq!(Arc::as_ref(&snapshot.traffic), []);
}
