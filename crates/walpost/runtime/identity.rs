//! Keeps the recorded ID of the destination's server current while the relay publishes to it.
//!
//! A running relay follows its address to whatever answers there, so a later start must accept that server too.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::config::Settings;
use crate::operations::reconfiguring::{destination, identity};

const INTERVAL: Duration = Duration::from_secs(1);

/// How often to ask a destination that does not announce a new ID. Redis takes one when it gets its first replica.
const ASK_INTERVAL: Duration = Duration::from_secs(20);

/// How long an attempt may take, and how long the last one may delay the exit.
const LIMIT: Duration = Duration::from_secs(20);
const LAST_LIMIT: Duration = Duration::from_secs(2);

/// Runs the relay, and records each new ID of its destination meanwhile.
pub(crate) async fn recording<T>(settings: &Settings, relay: impl Future<Output = T>) -> T {
    let mut recorder = IdRecorder { settings, recorded: None };
    let outcome = tokio::select! {
        outcome = relay => outcome,
        never = Box::pin(recorder.run()) => match never {},
    };
    if recorder.may_have_new_id() {
        let _ = timeout(LAST_LIMIT, Box::pin(recorder.record())).await;
    }
    outcome
}

struct IdRecorder<'a> {
    settings: &'a Settings,
    recorded: Option<String>,
}

impl IdRecorder<'_> {
    async fn run(&mut self) -> Infallible {
        let mut due_at = Instant::now();
        loop {
            sleep(INTERVAL).await;
            if self.may_have_new_id() && Instant::now() >= due_at {
                let _ = timeout(LIMIT, self.record()).await;
                due_at = Instant::now() + ASK_INTERVAL;
            }
        }
    }

    fn may_have_new_id(&self) -> bool {
        #[cfg(feature = "kafka")]
        if let Some(kafka) = self.settings.kafka() {
            return kafka.cluster().has_changed();
        }
        self.settings.destination().is_some()
    }

    /// After a failure, the next attempt tries again. At worst, a later start needs a confirmation.
    async fn record(&mut self) {
        let answer = identity::ask(self.settings).await;
        let Some(id) = answer.own_id().filter(|id| self.recorded.as_deref() != Some(id)) else { return };
        let Ok(sql) = self.settings.connect(LIMIT).await else { return };
        if matches!(destination::record_id(&sql, self.settings, id).await, Ok(true)) {
            self.recorded = Some(id.to_owned());
            identity::remember(self.settings, &answer);
        }
    }
}
