//! The two recovery options that publish nothing: adopting the slot's position, and recreating the slot.

use walpost_core::codes;
use walpost_core::continuity::Occasion;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::wal::startup::SlotState;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::{inspect, repair};
use walpost_postgres::wal::temporary::unreadable::precedes_publication;

use super::{Diagnosis, Fill, Outcome, options};
use crate::backends::factory;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::checking::reused_ids;
use crate::operations::history::Audit;
use crate::operations::recovering::continuity;
use crate::operations::recovering::lost_slot::analysis::LossAnalysis;
use crate::operations::recovering::lost_slot::impossible;
use crate::operations::setting_up::older_rows;
use crate::operations::setting_up::wanted::Choice;
use crate::output;

/// Sets the checkpoint to the slot's confirmed position.
pub(super) async fn adopt(diagnosis: &Diagnosis, is_agreed: bool, audit: &Audit<'_>) -> Outcome {
    diagnosis.ensure_slot_can_change()?;
    let outcome = options::adopting(diagnosis).map_err(|reasons| impossible(&reasons))?;
    report!("adopting the slot {outcome}");
    if !is_agreed {
        output::report(Hint::new("dry run, nothing was changed; to apply, run: ").walpost("repair --adopt-slot --yes"));
        return Ok(Exit::Success);
    }
    let Some(slot) = &diagnosis.slot else { return Ok(Exit::SlotMissing) };
    adopt_slot(diagnosis, slot, audit).await?;
    output::report(Hint::new("to resume streaming, run: ").walpost("run"));
    Ok(Exit::Success)
}

/// Moves the checkpoint to the slot, records that, and warns of its effects.
async fn adopt_slot(diagnosis: &Diagnosis, slot: &SlotState, audit: &Audit<'_>) -> Result<(), CommandError> {
    let Diagnosis { sql, configured: settings, server, stored, state, .. } = diagnosis;
    let mut store = factory::store(settings);
    continuity::claim(sql, settings, server, stored.as_ref()).await?;
    // No skipped row may count as published.
    continuity::apply(sql, settings, Occasion::Skip).await?;
    let (loss, otherwise) = if diagnosis.is_damaged {
        (None, options::WITH_DAMAGED_CHECKPOINT)
    } else {
        (slot.confirmed.and_then(|confirmed| options::adoption_loss(state, confirmed)), "loses nothing")
    };
    let entry = audit.begin("adopt slot", loss.as_deref().unwrap_or(otherwise)).await;
    let adopted = store.adopt_slot(server, slot, &factory::wanted(settings)).await?;
    entry.finish(0).await;
    report!("the checkpoint of relay {:?} is now at the slot's position, {}", adopted.relay, adopted.position);
    if let Some(loss) = loss {
        let since = stored.as_ref().and_then(|stored| stored.commit_time);
        let since = since.map_or("TIME".to_owned(), |time| time.before(Fill::default().margin).to_rfc3339());
        let fill = Hint::new("to send those rows, run: ").walpost(format!("repair --fill --since {since}"));
        output::warning(&Problem::new(codes::ADOPTION_SKIPS_EVENTS, format!("this {loss}")).hint(fill));
    }
    for finding in reused_ids::after_lost_commits(sql, settings, server, stored.as_ref()).await? {
        output::error_line(finding.to_line());
    }
    Ok(())
}

/// Recreates the slot and sets the checkpoint to the new slot's position.
pub(super) async fn recreate(
    settings: &Settings,
    diagnosis: &mut Diagnosis,
    is_agreed: bool,
    audit: &Audit<'_>,
) -> Outcome {
    diagnosis.ensure_slot_can_change()?;
    let fill = Fill { rows_are_kept: true, ..Fill::default() };
    let analysis = LossAnalysis::run(settings, diagnosis, &fill, None).await?;
    let outcome = options::recreating(diagnosis, &analysis);
    report!("recreating the slot {outcome}");
    for warning in &analysis.reused_ids {
        output::error_line(Hint::new("warning: ").append(warning.to_line()));
    }
    if !is_agreed {
        output::report(
            Hint::new("dry run, nothing was changed; to apply, run: ").walpost("repair --recreate --accept-gap --yes"),
        );
        return Ok(Exit::Success);
    }
    let was_undecided = Box::pin(older_rows::finding(&diagnosis.sql, &diagnosis.configured)).await?.is_some();
    let gaps = record_unreadable_backlog(diagnosis).await?;
    continuity::apply(&diagnosis.sql, &diagnosis.configured, Occasion::NewSlot).await?;
    diagnosis.begin_repair(true).await?;
    let entry = audit.begin("recreate slot", &outcome).await;
    let name = settings.slot();
    if diagnosis.slot.is_some() {
        repair::drop_slot(&diagnosis.sql, name).await?;
    }
    let for_standbys = diagnosis.is_for_standbys(settings);
    repair::create_slot(&mut diagnosis.sql, name, for_standbys).await?;
    let server = inspect::server_state(&diagnosis.sql, settings.connection()).await?;
    let slot = inspect::slot_state(&diagnosis.sql, name).await?;
    if let Some(slot) = slot.filter(|_| diagnosis.store.keeps_a_checkpoint()) {
        let wanted = factory::wanted(settings);
        let adopted = diagnosis.store.adopt_slot(&server, &slot, &wanted).await?;
        report!(
            "recreated the slot {name}, and the checkpoint of relay {:?} is now at {}",
            adopted.relay,
            adopted.position
        );
    }
    // Accepting the gap decides about the rows that only the new slot lacks.
    if !was_undecided {
        Box::pin(older_rows::decide(&diagnosis.sql, &diagnosis.configured, Choice::Leave)).await?;
    }
    entry.finish(0).await;
    for gap in &gaps {
        output::report_finding("warning", gap);
    }
    output::report(Hint::new("to resume streaming, run: ").walpost("run"));
    Ok(Exit::Success)
}

/// Opens a gap for the rows of a slot that is older than its publication. The catalog shows nothing of them afterwards.
async fn record_unreadable_backlog(diagnosis: &Diagnosis) -> Result<Vec<Finding>, PostgresError> {
    let Diagnosis { sql, configured, .. } = diagnosis;
    let source = configured.source();
    if !precedes_publication(sql, source.connection(), source.slot(), source.publications()).await? {
        return Ok(Vec::new());
    }
    let planned = continuity::apply(sql, configured, Occasion::UnreadableSlot).await?;
    Ok(continuity::report::adoptions(&planned.plan.notices, false))
}
