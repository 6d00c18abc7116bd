//! `walpost init` in poll mode, and the function `walpost.enqueue` in both modes.

mod steps;

use walpost_core::diagnostics::finding::{Finding, Severity};
use walpost_core::internal::codes::POLL_SETTINGS_DIFFER;
use walpost_core::internal::codes::POLL_STATUS_UNLISTED;
use walpost_core::router::outbox::Outbox;
use walpost_postgres::admin::setup;
use walpost_postgres::client::sql;
use walpost_postgres::internal::support;
use walpost_postgres::internal::table_shape;
use walpost_postgres::poll::internal::other_enqueue_target;
use walpost_postgres::poll::setup::{REFERENCE_COLUMNS, Step, Target, enqueue_step};

use super::Init;
use crate::checks::{self, Context, Server, User};
use crate::commands::dlq::printable;
use crate::config::Settings;
use crate::exit::CommandError;
use crate::operations::error::SetupError;
use crate::operations::polled::{Polled, refuse_errors, require_wal};
use crate::operations::rows::origin;
use crate::operations::setup::Extras;
use crate::operations::trial::statuses;
use crate::operations::{destination, switch};

pub(super) async fn prepare(polled: Polled<'_>, options: Init, extras: Extras) -> Result<(), SetupError> {
    if extras.is_partitioned {
        require_wal(polled.settings, "--partitioned")?;
    }
    // Building an index can take hours.
    let sql = polled.settings.connect(sql::BULK_TIMEOUT).await?;
    let mut plan = polled.plan(&sql, options.with_outbox).await?;
    let planned = plan.steps.len();
    if let Some(role) = &extras.grant_to {
        plan.grant(&sql, polled.outbox, role).await?;
    }
    refuse_errors(&plan.findings)?;
    if let Some(shape) = &plan.table {
        refuse_errors(statuses::refusal(&sql, polled, shape).await?.as_slice())?;
    }
    match other_enqueue_target(&sql, polled.outbox).await? {
        Some(conflict) if plan.table.is_none() && !extras.with_enqueue => {
            plan.findings.push(Finding { severity: Severity::Note, ..conflict });
        }
        _ if extras.with_enqueue || plan.table.is_none() => {
            match enqueue(&sql, polled.settings, polled.outbox).await? {
                Ok(step) => plan.steps.push(step),
                Err(finding) if extras.with_enqueue => return Err(CommandError::refusal(&finding).into()),
                Err(finding) => plan.findings.push(Finding { severity: Severity::Note, ..finding }),
            }
        }
        _ => {}
    }
    let is_for_any_role = options.is_dry_run && !plan.steps.is_empty();
    let support_steps = polled.support(extras.grant_to.clone()).steps(&sql, is_for_any_role).await?;
    if options.is_dry_run {
        plan.steps.iter().for_each(print_sql);
        for step in &support_steps {
            say!("-- This {}.\n{};\n", printable(&step.reason), step.sql.trim_end().trim_end_matches(';'));
        }
        plan.findings.iter().for_each(|finding| say!("-- note: {}", finding.without_severity()));
        say!("-- dry run: nothing was changed");
        return Ok(());
    }
    if plan.steps.is_empty() && support_steps.is_empty() {
        say!("the database is already set up");
    }
    let requested = plan.steps.split_off(planned);
    steps::apply_plan(polled, &sql, plan.steps, options.with_outbox).await?;
    for step in &requested {
        steps::apply(step, &sql).await?;
    }
    for step in &support_steps {
        super::print_step(&step.sql, &step.reason);
        support::apply(&sql, step).await?;
    }
    origin::advance_sequences(&sql).await?;
    destination::set_up(&sql, polled.settings, plan.table.is_none()).await?;
    // A replay may come before the first start.
    if let Some(table) = switch::polled_table(&sql, polled.settings, polled.outbox).await? {
        switch::inherit_drops(&sql, polled.settings, &table).await?;
    }
    report_remaining(polled, &sql, plan.findings).await?;
    Ok(())
}

/// Prints the problems that the setup has left, and fails for those that stop the relay.
async fn report_remaining(polled: Polled<'_>, sql: &sql::Session, planned: Vec<Finding>) -> Result<(), SetupError> {
    let mut remaining = checks::run(&Context::new(polled.settings, User::Init), Server::Postgres).await.into_findings();
    remaining.extend(crate::operations::support::findings(sql, polled.settings).await?);
    // Only a start is refused, because the steps of a switch begin with this command.
    let changes = destination::changes(sql, polled.settings).await?.into_iter();
    remaining.extend(changes.map(|finding| Finding { severity: Severity::Warning, ..finding }));
    remaining.extend(planned.into_iter().filter(|finding| finding.severity == Severity::Note));
    // The statuses that stop a setup were refused before it, and instances with other settings stop only a start.
    let is_harmless =
        |message: &str| POLL_STATUS_UNLISTED.is_code_of(message) || POLL_SETTINGS_DIFFER.is_code_of(message);
    for finding in remaining.iter_mut().filter(|finding| is_harmless(&finding.sentence)) {
        finding.severity = Severity::Warning;
    }
    for finding in remaining.iter().filter(|finding| finding.severity != Severity::Error) {
        report!("note: {}", finding.without_severity());
    }
    Ok(refuse_errors(&remaining)?)
}

/// Creates the functions in WAL mode, or prints their SQL.
pub(super) async fn add_enqueue(settings: &Settings, is_dry_run: bool) -> Result<(), SetupError> {
    let sql = settings.connect(crate::backends::database::STATEMENT_TIMEOUT).await?;
    for outbox in Extras::outboxes_with_enqueue(settings)? {
        let step = enqueue(&sql, settings, outbox).await?.map_err(|finding| CommandError::refusal(&finding))?;
        if is_dry_run {
            print_sql(&step);
        } else {
            steps::apply(&step, &sql).await?;
        }
    }
    Ok(())
}

/// Plans the function for an outbox table, as it will be after the setup.
async fn enqueue(
    sql: &sql::Session,
    settings: &Settings,
    outbox: &Outbox,
) -> Result<Result<Step, Finding>, SetupError> {
    refuse_errors(other_enqueue_target(sql, outbox).await?.as_slice())?;
    let found = table_shape(sql, &outbox.table).await?;
    let schedule = settings.poll().columns.next_attempt_at.as_str();
    let (table, mut new_columns) = match found {
        Some(table) if settings.is_polling() => (Some(table), outbox.router.required_columns()),
        Some(table) => (Some(table), Vec::new()),
        None if settings.is_polling() || settings.has_walpost_layout(&outbox.table) => {
            (None, REFERENCE_COLUMNS.to_vec())
        }
        None => (Some(setup::reference_table()), Vec::new()),
    };
    new_columns.extend((table.is_none() || settings.is_polling()).then_some(schedule));
    Ok(enqueue_step(sql, outbox, (table.as_ref(), &new_columns), schedule).await?)
}

fn print_sql(step: &Step) {
    let alone = if step.target == Target::Index { " (run it outside a transaction)" } else { "" };
    say!("-- This {}{alone}.", printable(&step.reason));
    say!("{};\n", step.sql.trim_end().trim_end_matches(';'));
}
