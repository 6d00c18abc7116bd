//! Checks the slot and the checkpoint.

use indicatif::{HumanBytes, HumanDuration};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::severity::Severity;
use walpost_core::wal::recovery::Recovery;
use walpost_core::wal::startup::StartState;
use walpost_postgres::admin::checks;
use walpost_postgres::admin::inspect::Role;
use walpost_postgres::admin::usage::Usage;
use walpost_postgres::admin::writers::{Writer, writer_holding_slot};
use walpost_postgres::wal::slot::two_phase_finding;

use super::{Checked, Context};
use crate::config::settings::Store;
use crate::operations::error::start_problem;
use crate::operations::recovering::lost_slot::unfinished;
use crate::telemetry::guard::Assessment;

/// It is an error if less than 1/`SAFE_SHARE` of `max_slot_wal_keep_size` remains. The warning comes at half.
const SAFE_SHARE: u64 = 10;

/// A transaction is reported at the age of the alert `WalpostOldWriter`, or once it retains this much WAL.
const OLD_WRITER_SECONDS: f64 = 3600.0;
const MUCH_WAL_BYTES: u64 = 4 << 30;

/// Reports why the relay would refuse to start.
pub(super) async fn start(context: &Context) -> Checked {
    let source = context.configured.source();
    let position = context.position().await?;
    let inspection = context.inspection().await?;
    if context.configured.checkpoint().store() == &Store::Postgres {
        let database = source.connection().database();
        let has_own_slot = inspection.slot.as_ref().is_some_and(|slot| slot.database.as_deref() == Some(database));
        match &inspection.checkpoint_table {
            // The preflight reports this.
            Some(table) if !table.is_reachable || !table.is_writable => return Ok(Vec::new()),
            None if has_own_slot && !source.may_create() => return Ok(missing_table(&inspection.role)),
            _ => {}
        }
    }
    if let Err(error) = &position.stored {
        return Ok(vec![super::failed_request("checkpoint.store", error.problem())]);
    }
    // The relay waits for a busy slot.
    let is_refusal = |state: &&StartState| state.start().is_none() && !matches!(state, StartState::SlotBusy { .. });
    let Some(state) = position.start.as_ref().filter(is_refusal) else { return Ok(Vec::new()) };
    if let Some(stale_warning) = &position.stale_warning {
        return Ok(vec![maybe_stale(stale_warning)]);
    }
    let stored = position.stored.as_ref().ok().and_then(Option::as_ref);
    if unfinished::recovery(context.sql().await?, &context.configured, &position.server, state, stored).await?
        == Recovery::Fill
    {
        return Ok(vec![refusal(state).hint(unfinished::RELAY_FILLS)]);
    }
    let mut finding = refusal(state);
    if inspection.slot.is_none() {
        let remedy = finding.hint.clone();
        finding.hint = checks::meant_or(source.slot().as_str(), &inspection.slot_names, "source.slot", remedy);
    }
    Ok(vec![finding])
}

fn refusal(state: &StartState) -> Finding {
    let subject = if matches!(state, StartState::InRecovery) { "source.url" } else { "source.slot" };
    Finding::of(Severity::Error, subject, start_problem(state))
}

fn maybe_stale(warning: &Problem) -> Finding {
    Finding::of(Severity::Error, "checkpoint.store", warning).also("try again")
}

fn missing_table(role: &Role) -> Vec<Finding> {
    let remedy = Hint::run("init").text(
        ", which starts at the slot's position. If you are replacing another relay, first import its position: walpost \
         import debezium with --offsets or --checkpoint",
    );
    let remedy = remedy.text(". If walpost's tables were dropped, any failed and deferred events went with them");
    let message = "the table does not exist";
    let mut findings = vec![Finding::error(codes::CHECKPOINT_TABLE_MISSING, "walpost.checkpoint", message, remedy)];
    if !role.may_create {
        let message = "the role cannot create walpost's tables";
        let remedy = Hint::grant_to(&role.name).text(". If you are replacing another relay, do so before you stop it");
        findings.push(Finding::error(codes::ROLE_LACKS_CREATE, "source.url", message, remedy));
    }
    findings
}

/// Reports a slot that is beyond the guard or is still being created, and a checkpoint that may be stale.
pub(super) async fn health(context: &Context) -> Checked {
    let position = context.position().await?;
    let usage = &position.usage;
    let mut findings = Vec::new();
    findings.extend(position.stale_warning.as_ref().map(maybe_stale));
    if let Some(state @ StartState::SlotBusy { .. }) = &position.start {
        findings.push(refusal(state));
    }
    findings.extend(Assessment::of_slot(context.configured.guard(), usage).and_then(|assessment| assessment.error()));
    Ok(findings)
}

/// How close a slot is to `max_slot_wal_keep_size`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Pressure {
    #[default]
    None,
    /// Less than half of the limit is left.
    Near,
    /// Less than 1/[`SAFE_SHARE`] is left.
    Critical,
    /// The server may remove the slot's WAL.
    Unreserved,
}

impl Pressure {
    pub(crate) fn of(usage: &Usage) -> Self {
        if usage.slot.as_ref().is_some_and(|slot| slot.wal_status.as_deref() == Some("unreserved")) {
            return Self::Unreserved;
        }
        match bytes_left(usage).zip(usage.limit) {
            Some((left, limit)) if left < limit / SAFE_SHARE => Self::Critical,
            Some((left, limit)) if left < limit / 2 => Self::Near,
            _ => Self::None,
        }
    }
}

fn bytes_left(usage: &Usage) -> Option<u64> {
    Some(u64::try_from(usage.slot.as_ref()?.safe_bytes?).unwrap_or_default())
}

/// Reports a slot that nears its limit, and a transaction that keeps it from releasing WAL.
pub(super) async fn retained_wal(context: &Context) -> Checked {
    let usage = context.usage().await?;
    let pressure = Pressure::of(&usage);
    // The relay has confirmed this much, so only an open transaction can still need it.
    let confirmed = usage.retained().zip(usage.unconfirmed()).map_or(0, |(all, later)| all.saturating_sub(later));
    let is_old = usage.oldest_writer_s.is_some_and(|age| age >= OLD_WRITER_SECONDS);
    let may_be_held = pressure != Pressure::None && confirmed > usage.unconfirmed().unwrap_or_default();
    let mut writer = None;
    if usage.slot.is_some() && (may_be_held || is_old || confirmed >= MUCH_WAL_BYTES) {
        writer = writer_holding_slot(context.sql().await?, &usage).await?.as_ref().map(writer_problem);
    }
    let remedy = "see `walpost man --read runbook#wal-grows`";
    let finding = match pressure {
        Pressure::None => {
            return Ok(Vec::from_iter(writer.map(|writer| Finding::of(Severity::Warning, "source.slot", writer))));
        }
        Pressure::Unreserved => {
            let message = "the slot is about to be invalidated: PostgreSQL may remove WAL that the slot needs at the \
                           server's next checkpoint";
            Finding::error(codes::SLOT_UNRESERVED, "source.slot", message, remedy)
        }
        Pressure::Near | Pressure::Critical => {
            let severity = if pressure == Pressure::Critical { Severity::Error } else { Severity::Warning };
            let message = format!(
                "the slot may be invalidated after {} more WAL, when it reaches max_slot_wal_keep_size",
                HumanBytes(bytes_left(&usage).unwrap_or_default())
            );
            Finding::new(severity, codes::SLOT_NEAR_LIMIT, "source.slot", message, remedy)
        }
    };
    Ok(vec![match writer {
        Some(writer) => finding.because(writer),
        None => finding,
    }])
}

fn writer_problem(writer: &Writer) -> Problem {
    let age = writer.age.map(|age| format!(" for {}", HumanDuration(age))).unwrap_or_default();
    let (transaction, hint) = match writer.pid {
        Some(pid) => {
            let hint = Hint::new("let that transaction end, or to abort it, run: ");
            (format!("the open transaction of pid {pid}"), hint.sql(format!("SELECT pg_terminate_backend({pid})")))
        }
        None => {
            let hint = Hint::new("commit it or roll it back. To find it, run: ");
            ("a prepared transaction".to_owned(), hint.sql("SELECT * FROM pg_prepared_xacts ORDER BY prepared"))
        }
    };
    let message = format!("{transaction} has kept the slot from releasing WAL{age}");
    Problem::new(codes::TRANSACTION_RETAINS_WAL, message).hint(hint)
}

pub(super) async fn two_phase(context: &Context) -> Checked {
    Ok(Vec::from_iter(two_phase_finding(context.sql().await?, context.configured.slot()).await?))
}
