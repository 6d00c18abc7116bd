//! Creates the missing objects of WAL mode before a run with `source.create = true`.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use walpost_core::problem::lasting::log_finding;
use walpost_postgres::client::sql;
use walpost_postgres::set_up::{Caller, turn};

use crate::checks;
use crate::config::Settings;
use crate::operations::error::SetupError;
use crate::operations::setting_up::neighbours::Harms;
use crate::operations::setting_up::older_rows;
use crate::operations::setting_up::setup::{Preparation, STATEMENT_TIMEOUT, create_prepared, needs_repair};
use crate::operations::setting_up::wanted::Extras;

/// How long an instance waits for the setup of another, and how often it asks.
const OTHER_INSTANCE_LIMIT: Duration = Duration::from_secs(30);
const OTHER_INSTANCE_PAUSE: Duration = Duration::from_millis(100);

/// Creates the missing objects before a run with `source.create = true`, and logs each step.
///
/// # Errors
/// Fails if a server is unreachable or the plan cannot be applied. The caller decides whether to retry.
pub(crate) async fn create(settings: &Settings) -> Result<(), SetupError> {
    let sql = settings.connect(STATEMENT_TIMEOUT).await?;
    wait_for_other_instance(&sql, settings).await;
    let mut preparation =
        Preparation::inspect_in(sql, settings, Caller::Relay, &Extras::default(), needs_repair).await?;
    // With nothing to create, the start reports the same problems.
    if !preparation.plan.steps.is_empty() {
        preparation = Box::pin(checks::review(settings, preparation)).await?;
    }
    preparation.check_obstacles()?;
    let extras = Extras::default();
    Box::pin(older_rows::ahead::ask(preparation.session(), settings, preparation.joining(), &extras)).await?;
    Harms::of(preparation.session(), settings, &preparation.plan.steps, &extras).await?.refuse()?;
    // Without a plan, the start takes over the slot, and logs the same.
    if !preparation.plan.is_empty() {
        for warning in preparation.adoption_warnings(settings).await? {
            log_finding!(&warning);
        }
    }
    create_prepared(settings, preparation).await
}

/// Lets instances that start together set up one after the other. If that fails, the setup itself reports the cause.
async fn wait_for_other_instance(sql: &sql::Session, settings: &Settings) {
    let deadline = Instant::now() + OTHER_INSTANCE_LIMIT;
    while matches!(turn::is_under_way(sql, settings.slot()).await, Ok(true)) && Instant::now() < deadline {
        sleep(OTHER_INSTANCE_PAUSE).await;
    }
}
