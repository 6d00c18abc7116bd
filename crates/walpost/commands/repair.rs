//! `walpost repair`: diagnoses a mismatch between the server, the slot and the checkpoint, lists the recovery options,
//! and runs one of them.
//!
//! The command changes nothing unless it is given an option and `--yes`. It prints what an option loses or duplicates
//! before running it. It never runs alongside a relay: if a process is using the slot or holds the checkpoint file, the
//! command names that process and stops.

mod deletes;
mod fill;
mod json;
mod options;
mod recreate;
mod restored;
mod show;

pub(crate) use deletes::accept_deletes;
pub(crate) use restored::restore;

use super::Outcome;
use crate::compare;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::history::Audit;
use crate::operations::long_reads;
use crate::operations::recovering::lost_slot::{Diagnosis, Fill, OnDamage};
use crate::operations::setting_up::patterns;
use crate::output;
use crate::runtime::fill::RepairLock;

/// The arguments of `walpost repair`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Repair {
    /// The recovery option to run. `None` lists all options.
    pub way: Option<RecoveryOption>,
    /// The settings for filling the gap, which also apply to previews.
    pub fill: Fill,
    /// Whether to print the report as JSON.
    pub is_json: bool,
    /// Whether to apply the option (`--yes`) instead of previewing it.
    pub is_agreed: bool,
}

/// A way to recover when the relay refuses to start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecoveryOption {
    /// Continue from the slot's confirmed position.
    AdoptSlot,
    /// Recreate the slot and accept the loss of the rows in the gap.
    Recreate,
    /// Recreate the slot and publish the rows in the gap from the outbox tables.
    Fill,
}

/// Prints the diagnosis, or previews or runs a recovery option. `note` goes into the audit trail.
///
/// # Errors
/// The database is unreachable, or the chosen option is not possible.
pub(crate) async fn repair(settings: Settings, request: Repair, note: Option<String>) -> Outcome {
    let audit = Audit::new(&settings, note.as_deref(), &[]);
    crate::operations::setting_up::polled::require_wal(&settings, "walpost repair")?;
    long_reads::command(&settings, run(&settings, request, &audit)).await
}

async fn run(configured: &Settings, mut request: Repair, audit: &Audit<'_>) -> Outcome {
    let settings = patterns::expand(configured.clone()).await?;
    let applies = request.is_agreed && request.way.is_some();
    let lock = if applies { Some(RepairLock::take(&settings).await?) } else { None };
    let endpoint = lock.as_ref().map(|lock| lock.session().endpoint());
    let damage = if request.way == Some(RecoveryOption::AdoptSlot) { OnDamage::Ignore } else { OnDamage::Fail };
    let mut diagnosis = Diagnosis::read(configured, &settings, endpoint, damage).await?;
    if let Some(warning) = &diagnosis.stale_warning {
        // A report may use a checkpoint that could be stale, but a recovery option must not.
        if request.way.is_some() {
            return Err(CommandError::new(Exit::Unreachable, warning));
        }
        output::error_line(warning.to_line());
    }
    if request.fill.is_restored {
        if restored::needs_no_fill(&settings, &diagnosis, &request.fill) {
            return Ok(restored::end_without_fill());
        }
        request.fill.since = restored::start(&settings, &diagnosis, &request.fill).await?;
    }
    let may_go_back = request.fill.is_restored || diagnosis.state.start().is_none();
    if may_go_back && let Some(header) = compare::position_headers(configured).first() {
        complain!(
            "note: filled events lack the header {header:?}, and its values can go back after a restore, a move or a \
             failover that has lost transactions. Reset each consumer that discards lower values, or it loses events"
        );
    }
    match request.way {
        None => show::report(&settings, &diagnosis, &request).await,
        Some(RecoveryOption::AdoptSlot) => recreate::adopt(&diagnosis, request.is_agreed, audit).await,
        Some(RecoveryOption::Recreate) => recreate::recreate(&settings, &mut diagnosis, request.is_agreed, audit).await,
        Some(RecoveryOption::Fill) => fill::fill(settings, diagnosis, request.fill, lock.as_ref(), audit).await,
    }
}
