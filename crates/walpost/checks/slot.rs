//! Checks the slot and the checkpoint.

use indicatif::HumanBytes;
use walpost_core::diagnostics::finding::Finding;
use walpost_core::internal::recovery::Recovery;
use walpost_core::wal::startup::StartState;
use walpost_postgres::admin::inspect::Role;
use walpost_postgres::admin::preflight;
use walpost_postgres::internal::checks::two_phase_finding;

use super::{Checked, Context};
use crate::config::settings::Store;
use crate::operations::gap::unfinished;
use crate::operations::support;
use crate::telemetry::guard::Assessment;

/// The slot is near its limit when less than 1/`SAFE_SHARE` of `max_slot_wal_keep_size` remains.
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
        return Ok(vec![Finding::error("checkpoint.store", error.message(), remedy)]);
    }
    // The relay waits for a busy slot.
    let is_refusal = |state: &&StartState| state.start().is_none() && !matches!(state, StartState::SlotBusy { .. });
    let Some(state) = position.start.as_ref().filter(is_refusal) else { return Ok(Vec::new()) };
    if let Some(stale_warning) = &position.stale_warning {
        return Ok(vec![Finding::error("checkpoint.store", stale_warning, "try again")]);
    }
    let stored = position.stored.as_ref().ok().and_then(Option::as_ref);
    if unfinished::recovery(context.sql().await?, &context.configured, &position.server, state, stored).await?
        == Recovery::Fill
    {
        return Ok(vec![Finding::error("source.slot", state.message(), unfinished::RELAY_FILLS)]);
    }
    let mut remedy = state.remedy().unwrap_or_default();
    if inspection.slot.is_none() {
        remedy = preflight::meant_or(source.slot().as_str(), &inspection.slot_names, "source.slot", &remedy);
    }
    Ok(vec![Finding::error("source.slot", state.message(), remedy)])
}

fn missing_table(role: &Role) -> Vec<Finding> {
    let remedy = "run: walpost init, which starts at the slot's position. If you are replacing another relay, first \
                  import its position: walpost import debezium with --offsets or --checkpoint";
    let message = "[checkpoint_table_missing] the table does not exist";
    let mut findings = vec![Finding::error("walpost.checkpoint", message, remedy)];
    if !role.may_create {
        let message = "[role_lacks_create] the role cannot create walpost's tables";
        let remedy = format!(
            "before you stop another relay, let the outbox's owner run the SQL from: walpost config sql --grant-to {}",
            support::role_argument(&role.name)
        );
        findings.push(Finding::error("source.url", message, remedy));
    }
    findings
}

/// Reports a slot that retains too much WAL or is still being created, and a checkpoint that may be stale.
pub(super) async fn health(context: &Context) -> Checked {
    let position = context.position().await?;
    let usage = &position.usage;
    let mut findings = Vec::new();
    findings.extend(
        position.stale_warning.as_ref().map(|warning| Finding::error("checkpoint.store", warning, "try again")),
    );
    if let Some(state @ StartState::SlotBusy { .. }) = &position.start {
        findings.push(Finding::error("source.slot", state.message(), state.remedy().unwrap_or_default()));
    }
    let guard = Assessment::of_slot(context.configured.guard(), usage).and_then(|assessment| assessment.warning());
    findings.extend(guard.map(|warning| Finding::error("guard", warning, "")));
    let Some(slot) = &usage.slot else { return Ok(findings) };
    let remedy = "see \"WAL grows\" in docs/runbook.md";
    let left = slot.safe_bytes.map(|safe| u64::try_from(safe).unwrap_or_default());
    if slot.wal_status.as_deref() == Some("unreserved") {
        let message = "[slot_unreserved] the slot is about to be invalidated: PostgreSQL may remove WAL that the slot \
                       needs at the server's next checkpoint";
        findings.push(Finding::error("source.slot", message, remedy));
    } else if let Some((left, limit)) = left.zip(usage.limit)
        && left < limit / SAFE_SHARE
    {
        let message = format!(
            "[slot_near_limit] the slot may be invalidated after {} more WAL, when it reaches max_slot_wal_keep_size",
            HumanBytes(left)
        );
        findings.push(Finding::error("source.slot", message, remedy));
    }
    Ok(findings)
}

pub(super) async fn two_phase(context: &Context) -> Checked {
    Ok(Vec::from_iter(two_phase_finding(context.sql().await?, context.configured.slot()).await?))
}
