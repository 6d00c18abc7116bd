//! `walpost init`: creates the missing database objects and the first checkpoint.

mod poll;
pub(super) mod records;

use std::sync::Once;

use walpost_core::diagnostics::finding::Severity;
use walpost_core::internal::codes;
use walpost_postgres::admin::setup::{Plan, StepKind};
use walpost_postgres::internal::Handover;

use crate::backends::database::STATEMENT_TIMEOUT;
use crate::backends::factory;
use crate::checks::{Context, User};
use crate::config::Settings;
use crate::exit::{Exit, Outcome};
use crate::hint;
use crate::operations::long_reads;
use crate::operations::polled::Polled;
use crate::operations::setup::{Caller, Extras, Preparation, create_dlq_topic, needs_repair, older_rows};

/// The options of `walpost init`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Init {
    /// Also create the outbox tables.
    pub with_outbox: bool,
    /// Print the SQL without running it.
    pub is_dry_run: bool,
}

/// Creates the missing database objects and prints a summary, or prints the SQL in a dry run.
///
/// # Errors
/// The database is unreachable, the role lacks a privilege, or an existing object conflicts with the configuration.
pub async fn init(settings: Settings, options: Init) -> Outcome {
    init_with(settings, options, Extras::default()).await
}

/// Like [`init`], with the options that the public struct lacks.
pub(crate) async fn init_with(settings: Settings, options: Init, extras: Extras) -> Outcome {
    let sql = settings.connect(STATEMENT_TIMEOUT).await?;
    let handover = Handover::begin(sql, &factory::setup(&settings, false)).await?;
    let grantee = extras.grant_to.clone();
    let outcome = long_reads::command(&settings, prepare(&settings, options, extras, &handover)).await;
    // A later run would not know which objects a failed one has created.
    if let Ok(Some(note)) = handover.finish().await {
        report!("note: {note}");
    }
    if outcome.is_ok() && !options.is_dry_run {
        if let Some(role) = grantee {
            report!("The role {role:?} has the relay's privileges");
        }
        finish(&settings).await;
    }
    outcome
}

async fn prepare(settings: &Settings, options: Init, extras: Extras, handover: &Handover) -> Outcome {
    if let Some(polled) = Polled::of(settings) {
        poll::prepare(polled, options, extras).await?;
        return Ok(Exit::Success);
    }
    let with_enqueue = extras.with_enqueue;
    let caller = Caller::Operator { with_outbox: options.with_outbox };
    let mut preparation = Preparation::inspect_with(settings, (caller, extras), needs_repair).await?;
    preparation.review(settings).await?;
    preparation.check_obstacles()?;
    if options.is_dry_run {
        say!("{}", preparation.plan.to_string().trim_end());
        if with_enqueue {
            poll::add_enqueue(settings, true).await?;
        }
        if preparation.plan.is_empty() {
            for finding in preparation.missing_support(settings).await? {
                say!("-- warning: {}", finding.without_severity());
            }
        }
        say!("-- dry run: nothing was changed");
        preparation.check_privileges()?;
        return Ok(Exit::Success);
    }
    preparation.check_privileges()?;
    if preparation.plan.is_empty() && !with_enqueue {
        say!("the database is already set up");
    }
    print_summary(&preparation.plan);
    if let Some(created) = create_dlq_topic(settings).await? {
        say!("{created}");
    }
    let (applied, position) = preparation.apply(settings, Some(handover)).await?;
    if with_enqueue {
        poll::add_enqueue(settings, false).await?;
    }
    for unpublished in older_rows(settings, &applied) {
        report!("note: {unpublished}");
    }
    for warning in preparation.warnings(settings).await {
        report!("note: {warning}");
    }
    for finding in preparation.missing_support(settings).await? {
        report!("warning: {}", finding.without_severity());
    }
    match position {
        _ if preparation.plan.steps.iter().any(|step| step.kind == StepKind::Slot) => {}
        Some(position) => say!("stored the first checkpoint at {position} in {}", preparation.store.place()),
        None => say!("the checkpoint is unchanged"),
    }
    preparation.ensure_no_abandoned_dead_letters(settings).await?;
    Ok(Exit::Success)
}

/// Tries the existing rows, and names the next step.
async fn finish(settings: &Settings) {
    for finding in &Context::new(settings, User::Init).trial().await.findings {
        match finding.severity {
            Severity::Note if codes::ROWS_NOT_TRIED.is_code_of(&finding.sentence) => {}
            Severity::Note => report!("note: {}", finding.without_severity()),
            Severity::Warning | Severity::Error => report!("warning: {}", finding.without_severity()),
        }
    }
    report!("Next: {}", hint::command("run"));
}

/// Prints one line for each step before it runs, because creating the slot can wait for a long time.
fn print_summary(plan: &Plan) {
    for step in &plan.steps {
        print_step(&step.sql, &step.reason);
    }
    for difference in &plan.differences {
        report!("note: {}", difference.sentence);
        if let Some(sql) = &difference.sql {
            report!("hint: to change that, unless another client relies on it, run: {sql};");
        }
    }
}

/// Gives all of walpost's own tables one line, and the procedural steps, such as grants, none. A dry run lists them all.
fn print_step(sql: &str, reason: &str) {
    static OWN_TABLES: Once = Once::new();
    if sql.contains("TABLE IF NOT EXISTS walpost.") || reason.starts_with("creates the functions") {
        OWN_TABLES.call_once(|| report!("Creating the relay's own tables in the schema walpost"));
    } else if let Some(object) = reason.strip_prefix("creates ") {
        report!("Creating {object}");
    } else if !sql.starts_with("DO ") {
        report!("This command {reason}");
    }
}
