//! Checks the slot and the checkpoint.

use indicatif::HumanBytes;
use walpost_core::codes;
use walpost_core::diagnostics::finding::Severity;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::wal::recovery::Recovery;
use walpost_core::wal::startup::StartState;
use walpost_postgres::admin::checks;
use walpost_postgres::admin::inspect::Role;
use walpost_postgres::wal::slot::two_phase_finding;

use super::{Checked, Context};
use crate::config::settings::Store;
use crate::operations::recovering::lost_slot::unfinished;
use crate::telemetry::guard::Assessment;

/// It is an error if less than 1/`SAFE_SHARE` of `max_slot_wal_keep_size` remains. The warning comes at half.
const SAFE_SHARE: u64 = 10;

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
        let remedy = error.remedy().unwrap_or_else(|| "try again".to_owned());
        return Ok(vec![
            Finding::parse(codes::CHECKPOINT_REFUSED, "checkpoint.store", &error.message()).also(Hint::parse(&remedy)),
        ]);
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
        return Ok(vec![refusal(state, Hint::new(unfinished::RELAY_FILLS))]);
    }
    let mut remedy = hint_of(state);
    if inspection.slot.is_none() {
        remedy = checks::meant_or(source.slot().as_str(), &inspection.slot_names, "source.slot", remedy);
    }
    Ok(vec![refusal(state, remedy)])
}

fn refusal(state: &StartState, hint: Hint) -> Finding {
    let subject = if matches!(state, StartState::InRecovery) { "source.url" } else { "source.slot" };
    Finding::parse(codes::SLOT_UNUSABLE, subject, &state.message()).also(hint)
}

fn hint_of(state: &StartState) -> Hint {
    Hint::parse(&state.remedy().unwrap_or_default())
}

fn maybe_stale(warning: &str) -> Finding {
    Finding::parse(codes::CHECKPOINT_MAYBE_STALE, "checkpoint.store", warning).also("try again")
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

/// Reports a slot that retains too much WAL or is still being created, and a checkpoint that may be stale.
pub(super) async fn health(context: &Context) -> Checked {
    let position = context.position().await?;
    let usage = &position.usage;
    let mut findings = Vec::new();
    findings.extend(position.stale_warning.as_ref().map(|warning| maybe_stale(warning)));
    if let Some(state @ StartState::SlotBusy { .. }) = &position.start {
        findings.push(refusal(state, hint_of(state)));
    }
    findings.extend(Assessment::of_slot(context.configured.guard(), usage).and_then(|assessment| assessment.error()));
    let Some(slot) = &usage.slot else { return Ok(findings) };
    let remedy = "see `walpost man --read runbook#wal-grows`";
    let left = slot.safe_bytes.map(|safe| u64::try_from(safe).unwrap_or_default());
    if slot.wal_status.as_deref() == Some("unreserved") {
        let message = "the slot is about to be invalidated: PostgreSQL may remove WAL that the slot needs at the \
                       server's next checkpoint";
        findings.push(Finding::error(codes::SLOT_UNRESERVED, "source.slot", message, remedy));
    } else if let Some((left, limit)) = left.zip(usage.limit)
        && left < limit / 2
    {
        let severity = if left < limit / SAFE_SHARE { Severity::Error } else { Severity::Warning };
        let message = format!(
            "the slot may be invalidated after {} more WAL, when it reaches max_slot_wal_keep_size",
            HumanBytes(left)
        );
        findings.push(Finding::new(severity, codes::SLOT_NEAR_LIMIT, "source.slot", message, remedy));
    }
    Ok(findings)
}

pub(super) async fn two_phase(context: &Context) -> Checked {
    Ok(Vec::from_iter(two_phase_finding(context.sql().await?, context.configured.slot()).await?))
}
