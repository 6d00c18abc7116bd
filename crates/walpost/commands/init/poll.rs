//! `walpost init` in poll mode.

mod steps;

use walpost_core::codes::{POLL_INDEX_UNUSED, POLL_SETTINGS_DIFFER, POLL_STATUS_UNLISTED};
use walpost_core::diagnostics::finding::Severity;
use walpost_core::problem::finding::Finding;
use walpost_postgres::admin::inspect::unique_indexes::was_polled;
use walpost_postgres::client::sql;
use walpost_postgres::objects::{Object, RelayTable};
use walpost_postgres::set_up::access::web_roles::exposed_to_web;
use walpost_postgres::set_up::{Batch, Caller, Plan, PollSource, script, triggers};

use super::{Progress, Run, repair};
use crate::checks::{self, Context, Server, User};
use crate::operations::checking::marker_indexes;
use crate::operations::checking::trial::statuses;
use crate::operations::error::SetupError;
use crate::operations::reconfiguring::{destination, removals, switch};
use crate::operations::rows::origin;
use crate::operations::setting_up::polled::{Inspected, Polled, refuse_errors, require_wal};
use crate::operations::setting_up::setup::refuse_foreign_code;
use crate::operations::setting_up::wanted::Extras;
use crate::output;
use crate::report::problems;

pub(super) async fn prepare(polled: Polled<'_>, extras: &Extras, run: Run) -> Result<Progress, SetupError> {
    if extras.is_partitioned {
        require_wal(polled.settings, "--partitioned")?;
    }
    // Building an index can take hours.
    let sql = polled.settings.connect(sql::BULK_TIMEOUT).await?;
    let Inspected { table, plan } = polled.inspect(&sql, Caller::Operator, extras).await?;
    refuse_errors(&plan.findings)?;
    let mut warnings = Vec::new();
    if let Some(shape) = &table {
        refuse_errors(statuses::refusal(&sql, polled, shape).await?.as_slice())?;
        warnings = refuse_unsafe_table(polled, &sql, &plan).await?;
    }
    if run == Run::Dry {
        let batches = Batch::of(plan.steps.clone());
        if batches.iter().any(Batch::blocks_writers) {
            let size = steps::describe_size(polled, &sql, batches.iter().any(Batch::rewrites_table)).await;
            say!("{}", script::comment(&size).trim_end());
        }
        say!("{}", script::dry_run(&plan).trim_end());
        for finding in plan.missing_privileges.iter().chain(&warnings) {
            say!("{}", script::comment(&format!("warning: {finding}")).trim_end());
        }
        say!("-- dry run: nothing was changed");
        return Ok(Progress::Complete);
    }
    refuse_errors(&plan.missing_privileges)?;
    repair::say_if_set_up(&sql, polled.settings, &plan, run).await?;
    let has_steps = plan.changes_anything();
    steps::apply(polled, &sql, plan.steps, extras).await?;
    let mut planned = plan.findings;
    if has_steps || extras.with_outbox {
        let source = PollSource { outbox: polled.outbox.clone(), options: polled.options.clone() };
        planned.extend(triggers::omission(&sql, &source).await?);
    }
    let is_for_other_role = extras.grant_to.as_deref().is_some_and(|role| role != polled.settings.connection().user());
    if is_for_other_role && !plan.missing_relay_privileges.is_empty() {
        problems::print(&planned, "note", output::report_problem);
        return Ok(Progress::LeftToRelay);
    }
    // Building the indexes has waited for open transactions, which may have added a trigger.
    refuse_foreign_code(&sql, polled.settings).await?;
    origin::advance_sequences(&sql).await?;
    destination::set_up(&sql, polled.settings, table.is_none()).await?;
    // A replay may come before the first start.
    if let Some(table) = switch::polled_table(&sql, polled.settings, polled.outbox).await? {
        switch::inherit_drops(&sql, polled.settings, &table).await?;
        removals::update_watched_rows(&sql, &table).await?;
    }
    report_remaining(polled, &sql, planned).await?;
    Ok(Progress::Complete)
}

/// Fails for an index that would reject the application's inserts, and for a table that a web API shows. If a relay has
/// already polled the table, the checks report those instead. Returns the warnings about indexes that may be harmless.
async fn refuse_unsafe_table(polled: Polled<'_>, sql: &sql::Session, plan: &Plan) -> Result<Vec<Finding>, SetupError> {
    let mut findings = marker_indexes::findings(sql, polled.settings, Severity::Error, |_| true).await?;
    findings.extend(exposed_to_web(sql, std::slice::from_ref(&polled.outbox.table), Severity::Error).await?);
    if !findings.iter().any(checks::is_error) {
        return Ok(findings);
    }
    let has_leases = !plan.creates(&Object::Table(RelayTable::Leases));
    if !(has_leases && was_polled(sql, &polled.outbox.table).await?) {
        refuse_errors(&findings)?;
    }
    Ok(Vec::new())
}

/// Prints the problems that the setup has left, and fails for those that stop the relay.
async fn report_remaining(polled: Polled<'_>, sql: &sql::Session, planned: Vec<Finding>) -> Result<(), SetupError> {
    let mut remaining = checks::run(&Context::new(polled.settings, User::Init), Server::Postgres).await.into_findings();
    remaining.extend(crate::operations::setting_up::support::findings(sql, polled.settings).await?);
    // Only a start is refused, because the steps of a switch begin with this command.
    let changes = destination::changes(sql, polled.settings).await?.into_iter();
    remaining.extend(changes.map(|finding| Finding { severity: Severity::Warning, ..finding }));
    let is_reported = |finding: &Finding| finding.severity == Severity::Note || finding.code == POLL_INDEX_UNUSED;
    for finding in planned.into_iter().filter(is_reported) {
        remaining.retain(|other| !other.is_same_problem(&finding));
        remaining.push(finding);
    }
    // The statuses that stop a setup were refused before it, and instances with other settings stop only a start.
    let harmless = [POLL_STATUS_UNLISTED, POLL_SETTINGS_DIFFER];
    for finding in remaining.iter_mut().filter(|finding| harmless.contains(&finding.code)) {
        finding.severity = Severity::Warning;
    }
    for finding in remaining.iter().filter(|finding| finding.severity != Severity::Error) {
        let label = if finding.code == POLL_INDEX_UNUSED { "warning" } else { "note" };
        output::report_finding(label, finding);
    }
    Ok(refuse_errors(&remaining)?)
}
