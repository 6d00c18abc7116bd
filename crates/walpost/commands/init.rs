//! `walpost init`: creates the missing database objects and the first checkpoint.

pub(super) mod confirm;
mod poll;
pub(super) mod publication;
pub(super) mod records;
mod repair;
mod summary;
mod turn;

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::severity::Severity;
use walpost_core::table::TableName;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::sessions::on_standby;
use walpost_postgres::client::sql;
use walpost_postgres::set_up::access::{Access, writers};
use walpost_postgres::set_up::triggers::TableWithTriggers;
use walpost_postgres::set_up::{Caller, Difference, Plan, Step, script};

use self::summary::Summary;
use crate::backends::database::STATEMENT_TIMEOUT;
use crate::checks::{self, Context, Report, Server, User};
use crate::config::Settings;
use crate::exit::{CommandError, Exit, Outcome};
use crate::operations::error::{SetupError, refuse_errors};
use crate::operations::long_reads;
use crate::operations::reconfiguring::{confirmation, triggers};
use crate::operations::rows::sequences;
use crate::operations::setting_up::neighbours::Harms;
use crate::operations::setting_up::older_rows;
use crate::operations::setting_up::older_rows::ahead::{self, Joining};
use crate::operations::setting_up::polled::Polled;
use crate::operations::setting_up::setup::{Preparation, create_dlq_topic, needs_repair, refuse_foreign_code};
use crate::operations::setting_up::wanted::{Choice, Extras};
use crate::output;
use crate::report::{self, problems};

/// The codes of the changes with which the relay does not start.
const NEED_CONFIRMATION: [codes::Code; 2] = [codes::SINK_CHANGE_UNCONFIRMED, codes::TOPIC_PARTITIONS_CHANGED];

/// Creates the missing database objects and prints a summary, or prints the SQL in a dry run.
///
/// # Errors
/// The database is unreachable, the role lacks a privilege, or an existing object conflicts with the configuration.
pub(crate) async fn init(settings: Settings, mut extras: Extras, is_dry_run: bool) -> Outcome {
    extras.validate(&settings)?;
    let turn = if is_dry_run { None } else { turn::wait(&settings).await? };
    let sql = settings.connect(STATEMENT_TIMEOUT).await?;
    sql.require_own_backend("the set-up of WAL mode")?;
    // A standby lacks the primary's slot, which must not be reported as lost.
    refuse_errors(on_standby(&sql).await?.as_slice())?;
    // Even reading a view can run code, so this precedes the inspection.
    refuse_foreign_code(&sql, &settings).await?;
    let tables: Vec<TableName> = settings.outboxes().iter().map(|outbox| outbox.table.clone()).collect();
    let new_outboxes = writers::missing_outboxes(&sql, &tables).await?;
    extras.ends_polling = !settings.is_polling() && !Box::pin(retired_triggers(&sql, &settings)).await?.is_empty();
    drop(sql);
    let run = if is_dry_run { Run::Dry } else { repair::tables_and_grants(&settings, &extras).await? };
    let mut progress = Progress::Complete;
    let work = async {
        progress = prepare(&settings, &extras, run).await?;
        Ok(Exit::Success)
    };
    long_reads::command(&settings, work).await?;
    drop(turn);
    if is_dry_run {
        return Ok(Exit::Success);
    }
    if let Some(role) = &extras.grant_to {
        report!("The role {role:?} has the relay's privileges");
    }
    if !new_outboxes.is_empty() {
        name_writers_grants(&settings, &new_outboxes).await?;
    }
    match progress {
        Progress::Complete => finish(&settings, None).await?,
        Progress::Undecided(refusal) => finish(&settings, Some(&refusal)).await?,
        Progress::LeftToRelay => {
            let command = Extras { older_rows: extras.older_rows, ..Extras::default() }.command();
            output::report(Hint::new("Next: with the URL of that role, run: ").walpost(command));
        }
    }
    Ok(Exit::Success)
}

/// How the setup runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Run {
    Dry,
    Plain,
    /// `--grant-to` has already changed something, or has warned about its role.
    AfterRepair,
}

/// How far the session's role has got.
#[derive(Debug)]
enum Progress {
    Complete,
    /// All objects exist, and the relay awaits a decision about the rows from before the slot.
    Undecided(Box<Finding>),
    /// Only the role that `--grant-to` names may do the rest.
    LeftToRelay,
}

async fn prepare(settings: &Settings, extras: &Extras, run: Run) -> Result<Progress, CommandError> {
    if let Some(polled) = Polled::of(settings) {
        return Ok(poll::prepare(polled, extras, run).await?);
    }
    let preparation = Preparation::inspect(settings, Caller::Operator, extras, needs_repair).await?;
    let mut preparation = Box::pin(checks::review(settings, preparation)).await?;
    preparation.check_obstacles()?;
    if run != Run::Dry && preparation.leave_slot_to_relay() {
        let with_rows = Box::pin(ask(&preparation, settings, extras)).await?;
        announce(&preparation.plan);
        preparation.apply_without_slot().await?;
        Box::pin(settle_added_rows(preparation.session(), settings, &with_rows, extras.older_rows)).await?;
        drop_triggers(preparation.session(), settings).await?;
        return Ok(Progress::LeftToRelay);
    }
    let mut adoptions = preparation.adoption_warnings(settings).await?;
    if !adoptions.is_empty() || preparation.takes_over_idle_slot() {
        adoptions.extend(checks::gaps::unreadable_slot(&Context::new(settings, User::BeforeSetUp)).await?);
    }
    if run == Run::Dry {
        print_dry_run(&preparation, settings, extras, adoptions).await?;
        preparation.check_privileges()?;
        return Ok(Progress::Complete);
    }
    preparation.check_privileges()?;
    confirmation::ensure_no_abandoned_dead_letters(preparation.session(), settings).await?;
    let with_rows = Box::pin(ask(&preparation, settings, extras)).await?;
    problems::print(&adoptions, "warning", output::report_problem);
    repair::say_if_set_up(preparation.session(), settings, &preparation.plan, run).await?;
    announce(&preparation.plan);
    if let Some(created) = create_dlq_topic(settings).await? {
        report!("{created}");
    }
    let prepared = match preparation.apply(settings).await {
        Ok(prepared) => prepared,
        Err(error) => {
            if let Err(kept) = preparation.drop_new_slot(settings).await {
                let slot = settings.slot();
                output::error_line(format!("the slot \"{slot}\" may exist and retain WAL: {}", kept.problem()));
            }
            return Err(error.into());
        }
    };
    advance_sequences(preparation.session(), settings).await?;
    drop_triggers(preparation.session(), settings).await?;
    problems::print(&prepared.warnings, "warning", output::report_problem);
    Box::pin(settle_added_rows(preparation.session(), settings, &with_rows, extras.older_rows)).await?;
    preparation.plan.added_tables.retain(|table| !with_rows.contains(table));
    for warning in preparation.warnings(settings).await {
        output::report(Hint::new("note: ").append(warning.to_line()));
    }
    match prepared.first_position {
        _ if preparation.plan.creates_slot() => {}
        Some(position) => report!("stored the first checkpoint at {position} in {}", preparation.store.place()),
        None => report!("the checkpoint is unchanged"),
    }
    if let Some(choice) = extras.older_rows {
        for line in Box::pin(older_rows::decide(preparation.session(), settings, choice)).await? {
            report!("{line}");
        }
    }
    let refusal = Box::pin(older_rows::refusal(preparation.session(), settings)).await?;
    Ok(refusal.map_or(Progress::Complete, |refusal| Progress::Undecided(Box::new(refusal))))
}

/// Prints the SQL of WAL mode, with the warnings as comments.
async fn print_dry_run(
    preparation: &Preparation,
    settings: &Settings,
    extras: &Extras,
    mut warnings: Vec<Finding>,
) -> Result<(), SetupError> {
    say!("{}", script::dry_run(&preparation.plan).trim_end());
    if preparation.plan.is_empty() {
        warnings.extend(preparation.missing_support(settings).await?);
    }
    print_as_comments(&warnings);
    for table in triggers::unused(preparation.session(), settings).await? {
        say!("{}{};", script::comment("This drops the triggers of poll mode."), table.drop_sql());
    }
    print_as_comments(&Harms::of(preparation.session(), settings, &preparation.plan.steps, extras).await?.findings);
    say!("-- dry run: nothing was changed");
    Ok(())
}

/// Asks each question of WAL mode before anything changes. Returns the tables that join an existing slot with rows.
async fn ask(preparation: &Preparation, settings: &Settings, extras: &Extras) -> Result<Vec<TableName>, SetupError> {
    let sql = preparation.session();
    let joining = preparation.joining();
    let with_rows = ahead::ask(sql, settings, joining, extras).await?;
    refuse_harms(sql, settings, &preparation.plan.steps, extras).await?;
    // The choice for a new slot is carried out once that exists.
    if matches!(joining, Joining::All) {
        return Ok(Vec::new());
    }
    if extras.older_rows == Some(Choice::Send) {
        ahead::request(sql, settings, &with_rows).await?;
    }
    Ok(with_rows)
}

/// Fails if the steps would break another user of the database, and prints the SQL that a replica needs.
async fn refuse_harms(
    sql: &sql::Session,
    settings: &Settings,
    steps: &[Step],
    extras: &Extras,
) -> Result<(), SetupError> {
    let harms = Harms::of(sql, settings, steps, extras).await?;
    output::bytes(harms.replica_sql.as_bytes());
    harms.refuse()
}

/// Adds them to the script of a dry run.
fn print_as_comments(warnings: &[Finding]) {
    for finding in warnings {
        say!("{}", script::comment(&format!("warning: {finding}")).trim_end());
    }
}

async fn advance_sequences(sql: &sql::Session, settings: &Settings) -> Result<(), PostgresError> {
    for name in sequences::advance_all(sql, settings).await? {
        report!("Advanced the sequence {name}, which was behind its table");
    }
    Ok(())
}

/// Carries out the choice for the tables that had rows when they joined the publication.
async fn settle_added_rows(
    sql: &sql::Session,
    settings: &Settings,
    tables: &[TableName],
    choice: Option<Choice>,
) -> Result<(), CommandError> {
    if choice == Some(Choice::Send) && !tables.is_empty() {
        for line in older_rows::request_backfills(sql, settings, tables).await? {
            report!("{line}");
        }
        report!("If the relay is running, restart it with this file to begin that");
        return Ok(());
    }
    for table in tables {
        records::accept_gap(settings.clone(), table.clone()).await?;
    }
    Ok(())
}

/// Returns the outboxes that are no longer polled, and still have the triggers.
async fn retired_triggers(sql: &sql::Session, settings: &Settings) -> Result<Vec<TableWithTriggers>, PostgresError> {
    let unused = triggers::unused(sql, settings).await?;
    if unused.is_empty() {
        return Ok(unused);
    }
    // Unsent rows stay protected while the operator may still return to poll mode.
    let unconfirmed = Box::pin(confirmation::review(sql, settings)).await?.unconfirmed;
    let may_return = unconfirmed.iter().any(|change| change.finding.code == codes::MODE_CHANGE_UNCONFIRMED);
    Ok(if may_return { Vec::new() } else { unused })
}

/// Drops the triggers of the outboxes that are no longer polled.
pub(super) async fn drop_triggers(sql: &sql::Session, settings: &Settings) -> Result<(), PostgresError> {
    for table in retired_triggers(sql, settings).await? {
        match triggers::drop(sql, &table).await? {
            Some(warning) => problems::print(&[warning], "warning", output::report_problem),
            None => report!("Dropped the triggers of poll mode from {}", table.name),
        }
    }
    Ok(())
}

/// Prints the steps before they run, because creating the slot can wait for a long time.
fn announce(plan: &Plan) {
    Summary::default().print(&plan.steps);
    for Difference { problem, sql, change } in &plan.differences {
        output::report(Hint::new("note: ").append(problem.to_line()));
        let hint = Hint::new("hint: to change that, unless another client relies on it, ");
        if let Some(change) = change {
            output::report(hint.append(change.hint()));
        } else if let Some(sql) = sql {
            output::report(hint.text("run: ").sql(format!("{sql};")));
        }
    }
    let mut notes = plan.findings.clone();
    // The command ends with this warning.
    notes.retain(|finding| finding.code != codes::INDEX_NEEDS_MARKER);
    problems::print(&notes, "note", output::report_problem);
}

/// Prints the privileges that the application may need, because walpost does not know its role.
async fn name_writers_grants(settings: &Settings, new_outboxes: &[TableName]) -> Result<(), CommandError> {
    let sql = settings.connect(STATEMENT_TIMEOUT).await?;
    for grant in writers::grants(&sql, new_outboxes).await? {
        output::report(grant);
    }
    Ok(())
}

/// Says who can read the relay's tables, runs the checks, and names the next step.
async fn finish(settings: &Settings, undecided: Option<&Finding>) -> Result<(), SetupError> {
    let context = Context::new(settings, User::AfterSetUp);
    if let Some(access) = Access::read(context.sql().await?).await? {
        report!("{access}");
    }
    let Report { findings, failure } = checks::run(&context, Server::Postgres).await;
    for severity in [Severity::Warning, Severity::Note] {
        let of_severity = Vec::from_iter(findings.iter().filter(|finding| finding.severity() == severity).cloned());
        problems::print(&of_severity, report::label(severity), output::report_problem);
    }
    refuse_errors(&findings)?;
    if let Some(error) = failure {
        return Err(error.into());
    }
    if let Some(refusal) = undecided {
        return Err(CommandError::refusal(refusal).into());
    }
    if findings.iter().any(|finding| finding.code == codes::MODE_CHANGE_UNCONFIRMED) {
        report!("Next: follow the steps in `walpost man --read polling#switching-modes`");
    } else if findings.iter().any(|finding| finding.code == codes::POLL_DELETES_UNDECIDED) {
        output::report(Hint::new("Next: set poll.unsent_deletes, and then run: ").walpost("init"));
    } else if findings.iter().any(|finding| NEED_CONFIRMATION.contains(&finding.code)) {
        report!("Next: confirm the change above, or undo it");
    } else {
        output::report(Hint::new("Next: ").walpost("run"));
    }
    Ok(())
}
