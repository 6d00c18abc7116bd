//! Makes `init` wait for another set-up of the same database.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::set_up::turn;

use crate::backends::database::STATEMENT_TIMEOUT;
use crate::config::Settings;
use crate::output;

const PAUSE: Duration = Duration::from_millis(200);

/// A pooler that gives out no second backend within this time may have only one.
const SECOND_BACKEND_LIMIT: Duration = Duration::from_secs(5);

/// Waits for this command's turn, and returns the session that holds it.
pub(super) async fn wait(settings: &Settings) -> Result<Option<sql::Session>, PostgresError> {
    let holder = settings.connect(STATEMENT_TIMEOUT).await?;
    if !turn::take(&holder, settings.slot()).await? {
        let what = "waiting until another set-up of this database has ended";
        output::error_line(Problem::new(codes::INIT_WAITING, what).to_line());
        while !turn::take(&holder, settings.slot()).await? {
            sleep(PAUSE).await;
        }
    }
    // The set-up itself needs that backend more.
    if holder.is_pooled() && timeout(SECOND_BACKEND_LIMIT, settings.connect(STATEMENT_TIMEOUT)).await.is_err() {
        return Ok(None);
    }
    Ok(Some(holder))
}
