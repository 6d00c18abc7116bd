//! Repairs the relay's tables and grants for `walpost init --grant-to`, and says whether anything was missing.

use walpost_postgres::client::sql;
use walpost_postgres::set_up::access::grantee;
use walpost_postgres::set_up::{self, Caller, Facts, Plan};

use super::summary::Summary;
use super::{Run, refuse_harms};
use crate::backends::database::STATEMENT_TIMEOUT;
use crate::config::Settings;
use crate::operations::error::{SetupError, refuse_errors};
use crate::operations::setting_up::polled::Polled;
use crate::operations::setting_up::support;
use crate::operations::setting_up::wanted::{self, Extras};
use crate::output;
use crate::report::problems;

/// Runs before the rest of the setup, which a lost slot or a lost column refuses. The commands that repair those need
/// the grants.
pub(super) async fn tables_and_grants(settings: &Settings, extras: &Extras) -> Result<Run, SetupError> {
    let Some(role) = &extras.grant_to else { return Ok(Run::Plain) };
    let only_grants = Extras { grant_to: Some(role.clone()), with_prune: extras.with_prune, ..Extras::default() };
    let wanted = wanted::of(settings, Caller::Operator, &only_grants);
    let mut sql = settings.connect(STATEMENT_TIMEOUT).await?;
    let plan = set_up::plan_repair(&wanted, &Facts::read(&sql, &wanted).await?);
    if plan.changes_anything() {
        refuse_harms(&sql, settings, &plan.steps, extras).await?;
        Summary::default().print(&plan.steps);
        set_up::apply_without_slot(&mut sql, &plan).await?;
        report!("Granted the missing privileges to the role {role:?}");
    }
    refuse_errors(&plan.missing_privileges)?;
    let polled = Polled::of(settings).map(|polled| &polled.outbox.table);
    let obstacle = grantee::obstacle(&sql, role, polled).await?;
    problems::print(obstacle.as_slice(), "warning", output::report_problem);
    Ok(if plan.changes_anything() || obstacle.is_some() { Run::AfterRepair } else { Run::Plain })
}

/// Says that the database is already set up, unless the command changes something, or leaves something missing or
/// outdated.
pub(super) async fn say_if_set_up(
    sql: &sql::Session,
    settings: &Settings,
    plan: &Plan,
    run: Run,
) -> Result<(), SetupError> {
    if plan.changes_anything() {
        return Ok(());
    }
    let outdated = support::outdated_enqueue(sql, settings).await?;
    problems::print(&outdated, "warning", output::report_problem);
    if run == Run::Plain && plan.finds_all_set_up() && outdated.is_empty() {
        report!("the database is already set up");
    }
    Ok(())
}
