//! `walpost init` in poll mode.

mod steps;

use walpost_core::severity::Severity;
use walpost_postgres::admin::inspect::unique_indexes::was_polled;
use walpost_postgres::client::sql;
use walpost_postgres::objects::{Object, RelayTable};
use walpost_postgres::set_up::{Batch, Caller, script};

use super::{Progress, Run, advance_sequences, print_as_comments, refuse_harms, repair};
use crate::checks;
use crate::operations::error::{SetupError, refuse_errors};
use crate::operations::reconfiguring::{destination, switch};
use crate::operations::setting_up::neighbours::Harms;
use crate::operations::setting_up::polled::{Inspected, Polled, require_wal};
use crate::operations::setting_up::setup::{Newness, refuse_foreign_code};
use crate::operations::setting_up::wanted::{Choice, Extras};
use crate::output;
use crate::report::problems;

pub(super) async fn prepare(polled: Polled<'_>, extras: &Extras, run: Run) -> Result<Progress, SetupError> {
    if extras.is_partitioned {
        require_wal(polled.settings, "--partitioned")?;
    }
    // Building an index can take hours.
    let sql = polled.settings.connect(sql::BULK_TIMEOUT).await?;
    let inspected = polled.inspect(&sql, Caller::Operator, extras).await?;
    refuse_errors(&inspected.plan.findings)?;
    let newness = newness(polled, &sql, &inspected).await?;
    let (sql, warnings) = checks::before_set_up(polled.settings, sql, newness, Some(inspected.clone())).await?;
    refuse_errors(&warnings)?;
    let Inspected { table, plan } = inspected;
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
        print_as_comments(&Harms::of(&sql, polled.settings, &plan.steps, extras).await?.findings);
        say!("-- dry run: nothing was changed");
        return Ok(Progress::Complete);
    }
    refuse_errors(&plan.missing_privileges)?;
    refuse_harms(&sql, polled.settings, &plan.steps, extras).await?;
    repair::say_if_set_up(&sql, polled.settings, &plan, run).await?;
    if extras.older_rows.is_some() && table.is_some() && !plan.decides_about_rows {
        report!(
            "--older-rows changes nothing, because the table is empty or its status column says which rows are sent"
        );
    }
    // Rows that arrive in an empty table during the set-up are new.
    let decided = Extras { older_rows: extras.older_rows.or(Some(Choice::Send)), ..extras.clone() };
    steps::apply(polled, &sql, plan.steps, &decided).await?;
    advance_sequences(&sql, polled.settings).await?;
    let mut planned = plan.findings;
    let is_for_other_role = extras.grant_to.as_deref().is_some_and(|role| role != polled.settings.connection().user());
    if is_for_other_role && !plan.missing_relay_privileges.is_empty() {
        problems::print(&planned, "note", output::report_problem);
        return Ok(Progress::LeftToRelay);
    }
    // The checks after the setup plan again, and report the warnings that remain.
    planned.retain(|finding| finding.severity() == Severity::Note);
    problems::print(&planned, "note", output::report_problem);
    // Building the indexes has waited for open transactions, which may have added a trigger.
    refuse_foreign_code(&sql, polled.settings).await?;
    destination::set_up(&sql, polled.settings, table.is_none()).await?;
    // A replay may come before the first start.
    if let Some(table) = switch::polled_table(&sql, polled.settings, polled.outbox).await? {
        switch::inherit_drops(&sql, polled.settings, &table).await?;
    }
    Ok(Progress::Complete)
}

async fn newness(polled: Polled<'_>, sql: &sql::Session, inspected: &Inspected) -> Result<Newness, SetupError> {
    let lacks_outbox = inspected.table.is_none();
    let has_leases = !inspected.plan.creates(&Object::Table(RelayTable::Leases));
    let has_published = has_leases && !lacks_outbox && is_known_as_polled(polled, sql).await?;
    Ok(Newness { has_published, added_tables: Vec::new(), is_first_set_up: !has_published, lacks_outbox })
}

/// Returns `false` if the role may not read the leases. `init` must go on, because it names or adds the missing grant.
async fn is_known_as_polled(polled: Polled<'_>, sql: &sql::Session) -> Result<bool, SetupError> {
    match was_polled(sql, &polled.outbox.table).await {
        Err(error) if error.is_denied() => Ok(false),
        result => Ok(result?),
    }
}
