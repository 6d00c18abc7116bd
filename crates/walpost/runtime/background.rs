//! Runs the relay's periodic work on other threads, where it cannot delay events.

use std::time::Duration;

use walpost_core::codes;
use walpost_core::problem::Problem;

use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::progress;
use crate::telemetry::status::SharedStatus;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Starts a thread. The process exits without waiting for it.
pub(crate) fn start(
    name: &str,
    settings: &Settings,
    status: &SharedStatus,
    work: impl AsyncFnOnce(&Settings, &SharedStatus) + Send + 'static,
) -> Result<(), CommandError> {
    let unexpected = |error| {
        CommandError::new(Exit::Unexpected, Problem::new(codes::UNEXPECTED, "cannot start a thread").cause(error))
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(unexpected)?;
    let settings = settings.clone();
    let status = status.clone();
    let run = move || {
        progress::hide_on_this_thread();
        runtime.block_on(work(&settings, &status));
    };
    std::thread::Builder::new().name(name.to_owned()).spawn(run).map(drop).map_err(unexpected)
}

/// Waits until this instance streams or polls.
pub(crate) async fn await_active(status: &SharedStatus) {
    while status.durable().is_none() && status.poll().is_none() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
