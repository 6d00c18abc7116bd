//! Faults of the broker, the network, the checkpoint store and the relay, as an operator sees them.
//!
//! Each fault must appear in the log and in a metric, and in `/readyz` and `walpost status` for as long as it lasts.
//! The relay must then recover without losing a committed row. `docs/runbook.md` describes the symptoms.
//!
//! PostgreSQL faults are tested in `postgres_faults`, and bad rows in `parking`.

mod broker;
mod checkpoint;
mod checkpoint_topic;
mod crash;
mod disk;
mod faults;
mod kafka_client;
mod late_commit;
mod leader;
mod lost_slot;
mod neighbours;
mod network;
mod postgres_faults;
mod process;
mod replicas;
mod reporting;
mod retry_limits;
mod routes;
mod routine;
mod server_settings;

use walpost_testkit::relay::Relay;

use crate::support::rig::{Rig, eventually};
use crate::support::telemetry::{self, value, wait_for_status, wait_until_ready, wait_until_unready};

/// The `http.stalled_after_ms` of these tests: how long delivery may stall, or the sink be unreachable, before the
/// relay reports it.
const STALLED_AFTER: &str = "1000";

/// A metric's name and labels.
type Metric<'a> = (&'a str, &'a [(&'a str, &'a str)]);

/// What an operator sees when the relay is not ready.
struct Symptom<'a> {
    state: &'a str,
    /// A pattern that one of the reasons matches.
    reason: &'a str,
    /// A metric that must reach `at_least`.
    metric: Metric<'a>,
    at_least: f64,
}

/// Starts a relay at the default log level, and waits until it is streaming and ready.
#[track_caller]
fn start_ready(rig: &mut Rig) -> Relay {
    start_ready_with(rig, STALLED_AFTER)
}

/// Like [`start_ready`], with another `http.stalled_after_ms`. A test that asserts uninterrupted readiness needs a
/// long one, because on a busy machine a checkpoint can be a second late.
#[track_caller]
fn start_ready_with(rig: &mut Rig, stalled_after_ms: &str) -> Relay {
    rig.configure(|config| config.set("http", "stalled_after_ms", stalled_after_ms).unset("log", "level"));
    let relay = rig.start_streaming();
    wait_until_ready(&relay);
    relay
}

/// Waits until `/readyz`, the metrics and `walpost status` all show the symptom.
#[track_caller]
fn assert_reported(rig: &Rig, relay: &Relay, symptom: &Symptom<'_>) {
    let Symptom { state, reason, metric: (name, labels), at_least } = *symptom;
    wait_until_unready(relay, state, reason);
    eventually(&format!("{name} {labels:?} to be {at_least}"), || value(relay, name, labels) >= at_least);
    telemetry::assert_reported(rig, relay, state, reason);
}

/// Waits until the relay is healthy again and nothing is pending.
#[track_caller]
fn assert_recovered(rig: &Rig, relay: &Relay) {
    wait_until_ready(relay);
    eventually("nothing to be pending", || value(relay, "walpost_owed_records", &[]) == 0.0);
    for metric in ["walpost_sink_away_seconds", "walpost_unacknowledged_seconds"] {
        eventually(&format!("{metric} to be 0"), || value(relay, metric, &[]) == 0.0);
    }
    wait_for_status(rig, relay, "healthy", |report| report["healthy"] == true && report["endpoint"]["ready"] == true);
}
