//! Reports the relay's state to systemd (`sd_notify(3)`).
//!
//! The service is ready as soon as it runs. Waiting for the stream would fail the start of a standby instance, and of
//! any relay while PostgreSQL is down.

use std::time::Duration;

use sd_notify::NotifyState;

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting::{Lifetime, raise};

use super::signals::Stop;
use crate::telemetry::health::{self, Limits};
use crate::telemetry::status::SharedStatus;

const INTERVAL: Duration = Duration::from_secs(1);

/// Reports readiness, and then the state and the watchdog's signal forever. Returns at once without systemd.
pub(crate) async fn notify(status: SharedStatus, limits: Limits, mut stop: Stop) {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        return;
    }
    let interval = sd_notify::watchdog_enabled().map_or(INTERVAL, |timeout| (timeout / 2).min(INTERVAL));
    let mut change = Some(NotifyState::Ready);
    loop {
        let health = health::evaluate(&status.read(), status.clock().now(), limits);
        let mut states = vec![NotifyState::Status(health.state)];
        states.extend(change.take().into_iter().chain(health.dead.is_none().then_some(NotifyState::Watchdog)));
        if let Err(error) = sd_notify::notify(&states) {
            let message = "cannot write to NOTIFY_SOCKET; giving up on it";
            let finding = Finding::warning(codes::SYSTEMD_NOTIFY_FAILED, "systemd", message, "");
            raise!(finding, Lifetime::UntilCleared, %error);
            return;
        }
        let was_stopping = stop.is_asked();
        tokio::select! {
            () = tokio::time::sleep(interval) => {}
            () = stop.asked(), if !was_stopping => change = Some(NotifyState::Stopping),
        }
    }
}
