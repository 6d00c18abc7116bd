//! Counts the pending rows for the metrics and the guard, and finds the oldest dead letter. It has its own session,
//! because a large backlog takes long to count.

use std::time::Duration;

use tokio::time::sleep;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::poll::PolledTable;

use super::database;
use crate::config::Settings;
use crate::runtime::dlq_age;
use crate::telemetry::status::SharedStatus;
use crate::wall_clock::wall_clock;

const INTERVAL: Duration = Duration::from_secs(2);

/// The pause after a count is at least this many times its duration.
const PAUSE_FACTOR: u32 = 20;

/// Counts forever. Only the first failure of a series is logged.
pub(super) async fn count(settings: Settings, table: PolledTable, status: SharedStatus) {
    let (mut session, mut is_failing) = (None, false);
    loop {
        let started_at = status.clock().now();
        let counted = async {
            let open = match session.take() {
                Some(open) => open,
                None => database::connect(&settings).await?,
            };
            let rows = table.count_pending(&open).await?;
            let oldest = if dlq_age::has_open(&status) {
                table.blocking(&open, &dlq_age::oldest_open()).await?
            } else {
                Vec::new()
            };
            status.measurements().oldest_dead_letter =
                oldest.first().and_then(|row| row.age).map(|age| wall_clock().before(age));
            session = Some(open);
            Ok::<_, PostgresError>(rows)
        };
        let counted = counted.await;
        let was_failing = std::mem::replace(&mut is_failing, counted.is_err());
        match counted {
            Ok(rows) => status.measurements().pending_rows = Some((rows, started_at)),
            Err(_) if was_failing => {}
            Err(error) => {
                let reason = walpost_core::diagnostics::failure::chain(&error);
                tracing::warn!(code = "poll_count_failed", reason, "cannot count the pending rows; retrying");
            }
        }
        sleep(INTERVAL.max(status.clock().now().since(started_at) * PAUSE_FACTOR)).await;
    }
}
