//! Looks for new ways in which the table can lose events, because a migration can add them while the relay runs.

use std::time::Duration;

use tokio::time::sleep;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql::Session;
use walpost_postgres::poll::PolledTable;
use walpost_postgres::poll::internal::{hazards, old_snapshot};

use crate::config::Settings;
use crate::operations::polled::{Polled, STATEMENT_TIMEOUT};
use crate::operations::trial::statuses;
use crate::telemetry::events;
use crate::telemetry::status::SharedStatus;

const INTERVAL: Duration = Duration::from_secs(60);

/// Checks forever, and logs each hazard when it appears.
pub(super) async fn watch(settings: Settings, table: PolledTable, status: SharedStatus) {
    let mut known = Vec::new();
    loop {
        sleep(INTERVAL).await;
        let check = async {
            let sql = Session::connect(settings.source().connection(), STATEMENT_TIMEOUT).await?;
            let holder = old_snapshot(&sql, &table).await?;
            status.measurements().old_snapshot = holder;
            let mut found = hazards(&sql, &table).await?;
            if let Some(polled) = Polled::of(&settings) {
                found.extend(statuses::findings(&sql, polled, table.shape()).await?);
            }
            Ok::<_, PostgresError>(found)
        };
        match check.await {
            Ok(found) => {
                found.iter().filter(|finding| !known.contains(*finding)).for_each(events::finding);
                known = found;
            }
            // The poller reports an unreachable database itself.
            Err(error) => tracing::debug!(%error, "cannot check the table"),
        }
    }
}
