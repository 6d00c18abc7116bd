//! Counts the pending rows for the metrics and the guard. It has its own session, because a large backlog takes long to
//! count.

use std::time::Duration;

use tokio::time::sleep;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::poll::PolledTable;

use crate::backends::database::STATEMENT_TIMEOUT;
use crate::config::Settings;
use crate::telemetry::status::SharedStatus;

const INTERVAL: Duration = Duration::from_secs(2);

/// The pause after a count is at least this many times its duration.
const PAUSE_FACTOR: u32 = 15;

/// Counts forever. Only the first failure of a series is logged.
pub(super) async fn count(settings: Settings, table: PolledTable, status: SharedStatus) {
    let (mut session, mut is_failing) = (None, false);
    loop {
        let started_at = status.clock().now();
        let counted = async {
            let open = match session.take() {
                Some(open) => open,
                None => settings.connect(STATEMENT_TIMEOUT).await?,
            };
            let rows = table.count_pending(&open).await?;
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
