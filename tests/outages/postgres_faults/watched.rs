//! Observes a relay as an operator would, through `/readyz`, the metrics and `walpost status`.

use serde_json::Value;
use walpost_testkit::relay::{Relay, Says};

use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::telemetry::{metrics, wait_for_value, wait_until_ready, wait_until_unready};

/// What the relay reports while a fault lasts.
pub(super) struct Symptom {
    /// The state in `/readyz` and in `walpost_state`.
    pub(super) state: &'static str,
    /// A pattern for the reason in `/readyz` and for the findings of `walpost status`.
    pub(super) reason: &'static str,
}

/// A running relay, and a rig whose `walpost status` can reach it.
pub(super) struct Watched {
    pub(super) rig: Rig,
    pub(super) relay: Relay,
}

impl Watched {
    /// Starts a relay, waits until it is ready, and points `walpost status` at its HTTP address.
    #[track_caller]
    pub(super) fn start(mut rig: Rig) -> Self {
        let relay = rig.start();
        wait_until_ready(&relay);
        let address = relay.http_address(LIMIT).unwrap();
        rig.configure(|config| config.set("http", "listen", &format!("\"{address}\"")));
        Self { rig, relay }
    }

    /// Waits until the relay is live but not ready for this reason, then asserts that the metrics and `walpost status`
    /// agree.
    #[track_caller]
    pub(super) fn assert_unready(&self, symptom: &Symptom) {
        wait_until_unready(&self.relay, symptom.state, symptom.reason);
        let page = metrics(&self.relay);
        assert_eq!(page.value("walpost_ready", &[]), Some(0.0), "{page:?}");
        assert_eq!(page.value("walpost_state", &[("state", symptom.state)]), Some(1.0), "{page:?}");
        assert!(page.value("walpost_behind_seconds", &[]) > Some(0.0), "{page:?}");
        let findings = findings(&self.rig);
        assert!(findings.says(symptom.reason), "{:?} is not in {findings:?}", symptom.reason);
    }

    /// Waits until both the relay and `walpost status` report no problems.
    #[track_caller]
    pub(super) fn wait_until_healthy(&self) {
        wait_until_ready(&self.relay);
        eventually("status to report no problems", || self.rig.call(&["status", "--json"]).code() == Some(0));
        wait_for_value(&self.relay, "walpost_ready", &[], 1.0);
    }

    /// Returns the number of reconnects with this cause.
    pub(super) fn reconnects(&self, cause: &str) -> f64 {
        metrics(&self.relay).value("walpost_reconnects_total", &[("cause", cause)]).unwrap_or(0.0)
    }
}

/// Returns the findings of `walpost status --json`, which must report a problem.
#[track_caller]
pub(super) fn findings(rig: &Rig) -> String {
    let ended = rig.call(&["status", "--json"]);
    ended.assert_said(10, &["\"healthy\":false"]);
    let report: Value = serde_json::from_str(&ended.output).unwrap();
    let messages = report["findings"].as_array().unwrap().iter().filter_map(Value::as_str);
    messages.collect::<Vec<_>>().join("\n")
}
