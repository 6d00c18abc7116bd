//! The relay itself is killed or frozen.

use std::time::Duration;

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::Says;

use super::{assert_recovered, start_ready};
use crate::support::rig::{LIMIT, Rig, eventually, sleep_for};
use crate::support::telemetry::{status, value};

/// The writers' pause between transactions, which keeps the load light.
const PAUSE: Duration = Duration::from_millis(5);

#[test]
fn status_reports_a_killed_relay_and_the_next_one_resumes() {
    let mut rig = Rig::ready("killed_seen", &["public.outbox"]);
    let running = rig.workload().pause(PAUSE).start();
    let relay = start_ready(&mut rig);
    running.wait_for_more_rows(100, LIMIT).unwrap();
    relay.kill9().unwrap();
    eventually("the slot to be free", || rig.walsender().is_none());
    rig.call(&["status", "--json"]).assert_said(10, &["[slot_inactive]", r#""active_pid":null"#]);
    running.wait_for_more_rows(100, LIMIT).unwrap();
    let _ = running.stop();
    let relay = start_ready(&mut rig);
    assert_recovered(&rig, &relay);
    rig.assert_delivered(Repeats::Allowed);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn status_reports_a_frozen_relay_which_reconnects_when_resumed() {
    let mut rig = Rig::ready("frozen_seen", &["public.outbox"]);
    rig.configure(|config| config.set("source", "wal_sender_timeout_ms", "2000"));
    let running = rig.workload().pause(PAUSE).start();
    let relay = start_ready(&mut rig);
    running.wait_for_more_rows(100, LIMIT).unwrap();
    relay.sigstop().unwrap();
    let report = status(&rig, &relay);
    assert!(report["findings"].to_string().says("[relay_unresponsive]"), "{report}");
    // Keep the relay frozen until the server's timeout, and so the relay's own, has passed.
    eventually("the server to disconnect the relay", || rig.walsender().is_none());
    sleep_for(Duration::from_millis(500));
    let lines = relay.log_lines();
    relay.sigcont().unwrap();
    relay.wait_for_log_since(lines, "[streaming]", LIMIT).unwrap();
    running.wait_for_more_rows(100, LIMIT).unwrap();
    let _ = running.stop();
    assert_recovered(&rig, &relay);
    let reconnects = ["source_lost", "source_silent"].map(|cause| {
        let counted = value(&relay, "walpost_reconnects_total", &[("cause", cause)]);
        if counted.is_nan() { 0.0 } else { counted }
    });
    assert!(reconnects.iter().sum::<f64>() >= 1.0, "{reconnects:?}");
    rig.assert_delivered(Repeats::Allowed);
    relay.stop(LIMIT).unwrap().assert_success();
}
