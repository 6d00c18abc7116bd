//! Tests of the rendered `/metrics` page.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use walpost_postgres::own_records::pause::Pause;

use walpost_core::codes;
use walpost_core::delivery::ledger::Load;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::problem::Problem;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::table::TableName;
use walpost_core::wal::session::{Counters, View};
use walpost_core::wal::traffic::Flow;
use walpost_events::redact::{Action, Redactor};
use walpost_testkit::exposition::Page;

use super::*;
use crate::telemetry::clock::Clock;
use crate::telemetry::guard::Backlog;
use crate::telemetry::reference;
use crate::telemetry::status::PollSnapshot;
use crate::telemetry::status::{DlqSnapshot, Phase, SharedStatus, StreamSnapshot};

/// Returns a problem whose code does not matter.
fn problem(what: &str) -> Problem {
    Problem::new(codes::UNEXPECTED, what)
}

fn at(seconds: u64) -> Moment {
    Moment::since_origin(Duration::from_secs(seconds))
}

fn about() -> About {
    let second = Duration::from_secs(1);
    let limits = Limits { stuck_after: 10 * second, stalled_after: 10 * second, silence_timeout: 30 * second };
    About { relay: "orders".into(), slot: "walpost".into(), database: "app".into(), limits }
}

/// Returns a snapshot in which every metric has a value.
fn full_snapshot() -> Snapshot {
    let mut snapshot = SharedStatus::new(Clock::start()).read();
    let view = View {
        rows_in_open_transaction: 0,
        received: Lsn::new(4000),
        watermark: Lsn::new(3000),
        checkpointed: Lsn::new(2000),
        confirmed: Lsn::new(1000),
        pending: Load { records: 5, bytes: 500 },
        in_flight: 4,
        oldest_unsettled: Some(Timestamp::default()),
        last_settled: Some(Timestamp::default()),
        counters: Counters::default(),
        wants_frames: true,
        awaits_description: false,
        awaits_dlq: false,
        heard_at: at(99),
        is_stopping: false,
        stall_reason: Some(Failure::new(Class::Route, problem("closed"))),
    };
    snapshot.phase = Phase::Streaming;
    (snapshot.beat_at, snapshot.turned_at) = (at(100), at(100));
    snapshot.last = Some(view.clone());
    snapshot.link = Some(StreamSnapshot {
        view,
        acknowledged_at: at(93),
        progressed_at: at(100),
        held_since: Some(at(96)),
        checkpoint_due_since: Some(at(98)),
        undescribed_since: None,
        dlq_due_since: None,
    });
    snapshot.sink_outage = Some((problem("refused"), at(94)));
    snapshot.pauses.topics.insert("billing".to_owned(), Pause { by: "ana".to_owned(), since: 0, note: None });
    snapshot.marks_unread = Some((None, at(95)));
    snapshot.totals.delivered = 17;
    snapshot.totals.undelivered = BTreeMap::from([("route", 2)]);
    snapshot.totals.reconnects = BTreeMap::from([("source_lost", 3)]);
    let table = Arc::new(TableName { schema: "public".to_owned(), table: "Out \"box\"".to_owned() });
    snapshot.traffic = Arc::new([Flow { table, topic: "a\\b\nc".into(), events: 9, bytes: 90 }]);
    snapshot.checkpointed_at = Some(at(90));
    let slot = SlotUsage {
        active_pid: Some(77),
        restart: Some(Lsn::new(500)),
        confirmed: Some(Lsn::new(1000)),
        wal_status: Some("extended".to_owned()),
        safe_bytes: Some(-5),
        catalog_age: Some(12),
    };
    let usage = Usage { flushed: Lsn::new(4500), limit: Some(1 << 20), oldest_writer_s: Some(1.5), slot: Some(slot) };
    snapshot.server.usage = Some((usage, at(99)));
    snapshot.dlq = Some(DlqSnapshot { open: 3, parked_keys: 2 });
    snapshot
}

fn page(snapshot: &Snapshot, seconds: u64) -> Page {
    let about = about();
    let wall = Timestamp::from_postgres_micros(8_000_000);
    let text = render(&Facts::new(snapshot, &about, at(seconds), wall));
    Page::parse(&text).unwrap_or_else(|reason| panic!("{reason}\n{text}"))
}

#[test]
fn full_snapshot_renders_every_metric() {
    let mut snapshot = full_snapshot();
    snapshot.poll = Some(PollSnapshot {
        leases: 5,
        fenced_writes: 1,
        retrying_rows: Some(2),
        oldest_pending: Some(None),
        dead_rows: 0,
        parked_rows: Default::default(),
    });
    let time_left = Some(Duration::ZERO);
    snapshot.guard =
        Some(Assessment { backlog: Backlog::Rows, amount: 1, max: 1, is_exceeded: true, drops_slot: false, time_left });
    let redactor = Redactor::new(Vec::new(), vec![("ip".to_owned(), Action::Drop)]);
    snapshot.redactions = vec![("public.outbox".to_owned(), redactor.matches().clone())];
    snapshot.old_snapshot = Some("process 7 (pg_dump)".to_owned());
    snapshot.spans = Some(Default::default());
    snapshot.takeover.obstacles = Some(Vec::new());
    snapshot.oldest_dead_letter = Some(Timestamp::default());
    snapshot.reconciliation = Some(crate::telemetry::measurements::Reconciliation {
        ended_at: Timestamp::default(),
        interval: Duration::ZERO,
        counts: vec![("matching".to_owned(), 1)],
        problem: None,
    });
    snapshot.kept_rows = Some(Default::default());
    snapshot.filled_at = Some(Timestamp::default());
    snapshot.standbys = vec![("db-2:5432".to_owned(), Duration::ZERO)];
    snapshot.backfill = Some(crate::telemetry::measurements::BackfillProgress { rows: 1, estimate: Some(2) });
    let unclaimed = Finding::warning(walpost_core::codes::ROWS_UNCLAIMED, "outbox", "rows", "");
    snapshot.findings.replace("filters", vec![unclaimed], true);
    let page = Page::parse(&render(&Facts::new(&snapshot, &about(), at(100), Timestamp::default()))).unwrap();
    let mut shown: BTreeSet<&str> = page.samples.iter().map(|sample| sample.name.as_str()).collect();
    shown.retain(|name| !name.starts_with(latency::NAME));
    let defined: BTreeSet<&str> = METRICS.iter().map(|metric| metric.name).collect();
    assert_eq!((shown, METRICS.len()), (defined.clone(), defined.len()));
    for metric in METRICS {
        let kind = if metric.kind == Kind::Counter { "counter" } else { "gauge" };
        assert_eq!(page.kinds[metric.name], kind);
        assert!(metric.help.ends_with('.') && metric.help.len() > 20, "{}: {:?}", metric.name, metric.help);
    }
}

#[test]
fn metrics_have_expected_values() {
    let page = page(&full_snapshot(), 100);
    type Expected = (&'static str, &'static [(&'static str, &'static str)], f64);
    let expected: &[Expected] = &[
        ("walpost_info", &[("relay", "orders"), ("slot", "walpost"), ("database", "app")], 1.0),
        ("walpost_live", &[], 1.0),
        ("walpost_ready", &[], 0.0),
        ("walpost_state", &[("state", "holding")], 1.0),
        ("walpost_state", &[("state", "streaming")], 0.0),
        ("walpost_reconnects_total", &[("cause", "source_lost")], 3.0),
        ("walpost_behind_seconds", &[], 8.0),
        ("walpost_last_settled_commit_time_seconds", &[], 946_684_800.0),
        ("walpost_received_position_bytes", &[], 4000.0),
        ("walpost_watermark_position_bytes", &[], 3000.0),
        ("walpost_checkpointed_position_bytes", &[], 2000.0),
        ("walpost_confirmed_position_bytes", &[], 1000.0),
        ("walpost_events_total", &[("outbox", "public.\"Out \"\"box\"\"\""), ("topic", "a\\b\nc")], 9.0),
        ("walpost_event_bytes_total", &[("topic", "a\\b\nc")], 90.0),
        ("walpost_delivered_records_total", &[], 17.0),
        ("walpost_undelivered_records_total", &[("class", "route")], 2.0),
        ("walpost_owed_records", &[], 5.0),
        ("walpost_in_flight_records", &[], 4.0),
        ("walpost_unacknowledged_seconds", &[], 7.0),
        ("walpost_sink_away_seconds", &[], 6.0),
        ("walpost_held_seconds", &[("class", "route")], 4.0),
        ("walpost_dead_letters_open", &[], 3.0),
        ("walpost_parked_keys", &[], 2.0),
        ("walpost_marks_unread_seconds", &[], 5.0),
        ("walpost_checkpoint_age_seconds", &[], 10.0),
        ("walpost_checkpoint_due_seconds", &[], 2.0),
        ("walpost_slot_retained_bytes", &[], 4000.0),
        ("walpost_slot_unconfirmed_bytes", &[], 3500.0),
        ("walpost_slot_safe_bytes", &[], -5.0),
        ("walpost_slot_wal_status", &[("status", "extended")], 1.0),
        ("walpost_slot_wal_status", &[("status", "missing")], 0.0),
        ("walpost_slot_active_pid", &[], 77.0),
        ("walpost_slot_catalog_age_transactions", &[], 12.0),
        ("walpost_server_oldest_writer_seconds", &[], 1.5),
        ("walpost_slot_figures_age_seconds", &[], 1.0),
    ];
    for (name, labels, value) in expected {
        assert_eq!(page.value(name, labels), Some(*value), "{name} {labels:?}");
    }
}

#[test]
fn omits_unknown_and_stale_metrics() {
    let fresh = page(&SharedStatus::new(Clock::start()).read(), 0);
    assert_eq!(fresh.value("walpost_state", &[("state", "starting")]), Some(1.0));
    for name in ["walpost_received_position_bytes", "walpost_slot_retained_bytes", "walpost_dead_letters_open"] {
        assert_eq!(fresh.value(name, &[]), None, "{name}");
    }
    let stale = page(&full_snapshot(), 129);
    assert_eq!(stale.value("walpost_slot_retained_bytes", &[]), None);
    assert_eq!(stale.value("walpost_slot_figures_age_seconds", &[]), Some(30.0));
    let mut gone = full_snapshot();
    gone.server.usage = gone.server.usage.map(|(usage, at)| (Usage { slot: None, ..usage }, at));
    assert_eq!(page(&gone, 100).value("walpost_slot_wal_status", &[("status", "missing")]), Some(1.0));
}

#[test]
fn reference_lists_every_metric() {
    let table = reference::render();
    assert_eq!(table.lines().count(), METRICS.len() + 3);
    assert!(table.contains(latency::NAME));
    assert!(METRICS.iter().all(|metric| table.contains(&format!("| `{}` |", metric.name))), "{table}");
}

#[test]
fn documented_counter_labels_start_at_zero() {
    let fresh = page(&SharedStatus::new(Clock::start()).read(), 0);
    for (name, label) in [("walpost_reconnects_total", "cause"), ("walpost_undelivered_records_total", "class")] {
        let help = METRICS.iter().find(|metric| metric.name == name).unwrap().help;
        // The help text puts label values in backticks. A word with a dot is a configuration key.
        for value in help.split('`').skip(1).step_by(2).filter(|word| !word.contains('.')) {
            assert_eq!(fresh.value(name, &[(label, value)]), Some(0.0), "{name} {value}");
        }
    }
}
