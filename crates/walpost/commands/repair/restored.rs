//! `walpost repair --restored`: the grants, the slot and the fill that a restored database needs.

use walpost_core::codes::{self, Code};
use walpost_core::fill::rows;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::quoting::shell_word;
use walpost_core::time::Timestamp;
use walpost_core::wal::startup::StartState;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::{checks, inspect};
use walpost_postgres::client::sql;
use walpost_postgres::continuity::stored_periods;
use walpost_postgres::objects::{RelayTable, TableAccess};
use walpost_postgres::set_up::{self, Caller, Facts};

use super::fill::end_preview;
use super::{Outcome, Repair, options, repair};
use crate::backends::database::STATEMENT_TIMEOUT;
use crate::config::Settings;
use crate::config::settings::Store;
use crate::exit::{CommandError, Exit};
use crate::operations::error::{SetupError, refuse_errors};
use crate::operations::recovering::lost_slot::analysis::LossAnalysis;
use crate::operations::recovering::lost_slot::{Diagnosis, Fill};
use crate::operations::rows::sequences;
use crate::operations::setting_up::setup::refuse_foreign_code;
use crate::operations::setting_up::wanted::{self, Extras};
use crate::output;

const PREVENT_GRANTS: [Code; 3] = [codes::ROLE_MISSING, codes::RESTORE_UNFINISHED, codes::SLOT_WRONG_DATABASE];

/// Previews or takes each step that the session's role may take, and names the next one.
pub(crate) async fn restore(
    settings: Settings,
    request: Repair,
    grant_to: Option<String>,
    note: Option<String>,
) -> Outcome {
    let mut sql = settings.connect(STATEMENT_TIMEOUT).await?;
    refuse_foreign_code(&sql, &settings).await?;
    let role = inspect::verified_role(&sql, settings.connection()).await?;
    match &grant_to {
        Some(grantee) => grant(&mut sql, &settings, grantee, request.is_agreed).await?,
        None => require_grants(&sql, &settings, &role.name).await?,
    }
    advance_sequences(&sql, &settings, &role.name, request.is_agreed).await?;
    drop(sql);
    let next = if settings.is_polling() {
        Hint::new("the relay publishes the unsent rows; run: ").walpost("run")
    } else if grant_to.is_some() && checks::no_replication(&role).is_some() {
        Hint::new("the slot and the fill need the relay's role; with its URL, run: ").walpost(request.fill.arguments())
    } else {
        return repair(settings, request, note).await;
    };
    output::report(Hint::new("next:       ").append(next));
    Ok(if request.is_agreed { Exit::Success } else { end_preview(&request.fill) })
}

async fn grant(sql: &mut sql::Session, settings: &Settings, role: &str, applies: bool) -> Result<(), SetupError> {
    let extras = Extras { grant_to: Some(role.to_owned()), ..Extras::default() };
    let wanted = wanted::of(settings, Caller::Operator, &extras);
    let facts = Facts::read(sql, &wanted).await?;
    // The plan of a repair has no findings. The complete one also has those of the slot, which the fill resolves.
    let mut errors = set_up::plan(&wanted, &facts).findings;
    errors.retain(|finding| PREVENT_GRANTS.contains(&finding.code));
    refuse_errors(&errors)?;
    let plan = set_up::plan_repair(&wanted, &facts);
    refuse_errors(&plan.missing_privileges)?;
    if plan.steps.is_empty() {
        return Err(not_restored());
    }
    if applies {
        set_up::apply_without_slot(sql, &plan).await?;
    }
    let verb = if plan.changes_anything() && !applies { "gets" } else { "has" };
    print_step(settings, applies, format!("grants:     the role {role:?} {verb} the relay's privileges"));
    Ok(())
}

/// A move by logical replication copies no sequences, and the application's inserts then fail on walpost's ID.
async fn advance_sequences(
    sql: &sql::Session,
    settings: &Settings,
    role: &str,
    applies: bool,
) -> Result<(), SetupError> {
    if let Some(name) = sequences::out_of_reach(sql, settings).await? {
        let what = format!("the role {role:?} cannot make sure that the sequence {name} is ahead of the outbox's rows");
        let hint = Hint::as_owner(format!("repair --restored --grant-to {}", shell_word(role)));
        return Err(CommandError::refusal(Problem::new(codes::SEQUENCE_BEHIND, what).hint(hint)).into());
    }
    if applies {
        for name in sequences::advance_all(sql, settings).await? {
            print_step(settings, applies, format!("sequence:   {name} now continues after its table's rows"));
        }
    }
    Ok(())
}

fn print_step(settings: &Settings, applies: bool, line: String) {
    // The stdout sink reserves standard output for records.
    if applies && settings.prints_records() {
        output::error_line(line);
    } else {
        output::report(Hint::new(line));
    }
}

fn not_restored() -> SetupError {
    let problem = Problem::new(codes::RELAY_NOT_SET_UP, "this database lacks the outbox or walpost's tables");
    let hint = Hint::new("restore them too, or to set up a new relay, run: ").walpost("init");
    CommandError::new(Exit::Fresh, problem.hint(hint)).into()
}

async fn require_grants(sql: &sql::Session, settings: &Settings, role: &str) -> Result<(), SetupError> {
    match RelayTable::Destination.access(sql).await? {
        TableAccess::Missing if settings.is_polling() => return Err(not_restored()),
        // In WAL mode, the diagnosis names what is missing.
        TableAccess::Missing | TableAccess::Granted => return Ok(()),
        TableAccess::Denied => {}
    }
    let problem = Problem::new(codes::SUPPORT_TABLE_MISSING, format!("the role {role:?} cannot use walpost's tables"));
    let hint = Hint::as_owner(format!("repair --restored --grant-to {}", shell_word(role)));
    Err(CommandError::new(Exit::SourceRefused, problem.hint(hint)).into())
}

/// Returns whether the slot still has every unpublished event, and the operator has asked for no older ones. A
/// checkpoint in another store proves nothing, because the restored server may have written past it.
pub(super) fn needs_no_fill(settings: &Settings, diagnosis: &Diagnosis, fill: &Fill) -> bool {
    let can_resume = matches!(diagnosis.state, StartState::Resume { .. } | StartState::ResumePromoted { .. });
    can_resume && fill.since.is_none() && settings.checkpoint().store() == &Store::Postgres
}

pub(super) fn end_without_fill() -> Exit {
    report!("fill:       none, because the slot agrees with the checkpoint");
    output::report(Hint::new("next:       run: ").walpost("check"));
    Exit::Success
}

/// Returns the start of the fill. A checkpoint in the database was restored together with the rows, so its time
/// applies to them on any server. Another store has kept the progress that the relay made after the backup.
pub(super) async fn start(
    settings: &Settings,
    diagnosis: &Diagnosis,
    fill: &Fill,
) -> Result<Option<Timestamp>, PostgresError> {
    if fill.since.is_some() || settings.checkpoint().store() != &Store::Postgres {
        return Ok(fill.since);
    }
    if let Some(settled) = diagnosis.stored.as_ref().and_then(|stored| stored.commit_time) {
        return Ok(Some(settled.before(fill.margin)));
    }
    if diagnosis.stored.is_none() {
        return Ok(None);
    }
    // The relay has settled nothing since it was set up.
    let periods = stored_periods(&diagnosis.sql, settings.name()).await?.unwrap_or_default();
    Ok(periods.iter().map(|period| period.since.before(fill.margin)).min())
}

/// Describes the fill in a few lines.
pub(super) fn lines(settings: &Settings, diagnosis: &Diagnosis, analysis: &LossAnalysis) -> Vec<Hint> {
    let count = analysis.rows().map_or_else(|| "the rows".to_owned(), rows);
    let since = options::start_time(analysis);
    let destination = settings.sink_in_words();
    let mut lines = vec![Hint::new(format!("fill:       a new slot, and {count} since {since}, to {destination}"))];
    if let older @ 1.. = analysis.unverified_older_rows(diagnosis) {
        let older = output::counted(older.unsigned_abs(), "earlier row");
        let line = format!("left out:   {older}; --since includes those of a transaction that was still open then");
        lines.push(Hint::new(line));
    }
    for warning in analysis.warnings() {
        lines.push(Hint::new("warning:    ").append(warning.to_line()));
    }
    lines
}
