//! Polls the server for slot metrics. It uses its own session, because they matter most while the stream is down.

use std::time::Duration;

use walpost_core::diagnostics::failure::chain;
use walpost_postgres::admin::usage::{Usage, usage};
use walpost_postgres::client::error::Error;
use walpost_postgres::client::sql;
use walpost_postgres::{ConnectionSettings, SlotName};

use super::status::SharedStatus;

/// The time between two queries.
const INTERVAL: Duration = Duration::from_secs(2);

/// The timeout for one query.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// The server and slot to poll.
#[derive(Debug, Clone)]
pub struct Probe {
    connection: ConnectionSettings,
    slot: SlotName,
}

impl Probe {
    /// Creates a probe for this server and slot.
    #[must_use]
    pub fn new(connection: ConnectionSettings, slot: SlotName) -> Self {
        Self { connection, slot }
    }

    /// Polls forever and stores the results in the shared status.
    pub(crate) async fn run(self, status: &SharedStatus) {
        let mut session = None;
        loop {
            match self.query(&mut session).await {
                Ok(usage) => record_usage(status, usage),
                Err(error) => {
                    session = None;
                    record_failure(status, chain(&error));
                }
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    async fn query(&self, session: &mut Option<sql::Session>) -> Result<Usage, Error> {
        let open = match session {
            Some(open) => open,
            None => session.insert(sql::Session::connect(&self.connection, STATEMENT_TIMEOUT).await?),
        };
        usage(open, &self.slot).await
    }
}

fn record_usage(status: &SharedStatus, usage: Usage) {
    let now = status.clock().now();
    let mut snapshot = status.lock();
    let received = snapshot.last.as_ref().map(|view| view.received);
    snapshot.server.horizon.see(now, usage.flushed, received);
    snapshot.server.usage = Some((usage, now));
    snapshot.server.failure = None;
}

/// Counts a failed query. Only the first of a series is logged, because the reconnect loop reports the same outage.
fn record_failure(status: &SharedStatus, reason: String) {
    let mut snapshot = status.lock();
    if snapshot.server.failure.is_none() {
        tracing::warn!(code = "slot_metrics_failed", reason, "cannot query the slot metrics; retrying");
    }
    snapshot.server.failures += 1;
    snapshot.server.failure = Some(reason);
}
