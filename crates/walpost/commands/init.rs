//! `walpost init`: creates the missing database objects and the first checkpoint.

mod poll;
pub(super) mod records;

use walpost_core::diagnostics::finding::Severity;
use walpost_core::internal::codes;
use walpost_postgres::admin::setup::Plan;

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
    long_reads::command(&settings, prepare(&settings, options, extras)).await
}

async fn prepare(settings: &Settings, options: Init, extras: Extras) -> Outcome {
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
    print_summary(&preparation.plan);
    if let Some(created) = create_dlq_topic(settings).await? {
        say!("{created}");
    }
    let (applied, position) = preparation.apply(settings).await?;
    if with_enqueue {
        poll::add_enqueue(settings, false).await?;
    }
    for unpublished in older_rows(settings, &applied) {
        say!("note: {unpublished}");
    }
    for warning in preparation.warnings(settings).await {
        say!("note: {warning}");
    }
    for finding in preparation.missing_support(settings).await? {
        say!("warning: {}", finding.without_severity());
    }
    match position {
        Some(position) => say!("stored the first checkpoint at {position} in {}", preparation.store.place()),
        None => say!("the checkpoint is unchanged"),
    }
    preparation.ensure_no_abandoned_dead_letters(settings).await?;
    finish(settings).await;
    Ok(Exit::Success)
}

/// Tries the existing rows, and names the next step.
async fn finish(settings: &Settings) {
    for finding in &Context::new(settings, User::Init).trial().await.findings {
        match finding.severity {
            Severity::Note if codes::ROWS_NOT_TRIED.is_code_of(&finding.sentence) => {}
            Severity::Note => say!("note: {}", finding.without_severity()),
            Severity::Warning | Severity::Error => say!("warning: {}", finding.without_severity()),
        }
    }
    say!("done; to start publishing, run: {}", hint::command("run"));
}

/// Prints one line for each step before it runs, because creating the slot can wait for a long time.
fn print_summary(plan: &Plan) {
    if plan.is_empty() {
        say!("the database is already set up");
    } else {
        say!("setting up the database; this command:");
    }
    for step in &plan.steps {
        say!("  - {}", step.reason);
    }
    for difference in &plan.differences {
        say!("note: {}", difference.sentence);
        if let Some(sql) = &difference.sql {
            say!("  left unchanged; to change it, run: {sql};");
        }
    }
}
