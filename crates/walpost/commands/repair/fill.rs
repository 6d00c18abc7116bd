//! `walpost repair --fill`: previews a [fill](crate::runtime::fill), or runs it.

use crate::operations::pausing;
use walpost_core::problem::hint::Hint;

use super::{Outcome, options, restored, show};
use crate::commands::system_error;
use crate::config::Settings;
use crate::exit::Exit;
use crate::operations::history::Audit;
use crate::operations::reconfiguring::orphaned_dlq;
use crate::operations::recovering::lost_slot::analysis::LossAnalysis;
use crate::operations::recovering::lost_slot::{Diagnosis, Fill, dead_letters, impossible};
use crate::output::{self, counted};
use crate::runtime::fill::{self, Filled, Plan, RepairLock};
use crate::runtime::signals::Stop;
use crate::telemetry::clock::Clock;
use crate::telemetry::log;
use crate::telemetry::status::SharedStatus;

/// Runs the fill if `--yes` has taken the lock, and otherwise previews it.
pub(super) async fn fill(
    settings: Settings,
    diagnosis: Diagnosis,
    request: Fill,
    lock: Option<&RepairLock>,
    audit: &Audit<'_>,
) -> Outcome {
    diagnosis.ensure_slot_can_change()?;
    match lock {
        Some(_) => pausing::refuse_any(&diagnosis.sql, &diagnosis.configured).await?,
        None => pausing::print_notes(&diagnosis.sql, &diagnosis.configured).await,
    }
    let mut analysis = match lock {
        Some(_) => LossAnalysis::run(&settings, &diagnosis, &request, None).await?,
        None => LossAnalysis::preview(&settings, &diagnosis, &request).await?,
    };
    // The fill itself checks this with another exit code.
    if lock.is_none()
        && let Err(error) = orphaned_dlq::ensure_none(&diagnosis.sql, &settings).await
    {
        analysis.obstacles.extend(error.problems);
    }
    let outcome = options::filling(&diagnosis, &analysis, &request).map_err(|reasons| impossible(&reasons))?;
    // The stdout sink reserves standard output for records.
    let is_quiet = lock.is_some() && settings.prints_records();
    let print = |line: Hint| if is_quiet { output::error_line(line) } else { output::report(line) };
    if request.is_restored {
        restored::lines(&settings, &diagnosis, &analysis).into_iter().for_each(print);
    } else {
        print(Hint::new(format!("filling the gap {outcome}")));
        show::lines(&analysis).into_iter().for_each(print);
        if let Some(note) = dead_letters::preview_note(&settings).await? {
            print(Hint::new("note: ").append(note.to_line()));
        }
    }
    let Some(lock) = lock else {
        return Ok(end_preview(&request));
    };
    log::start(settings.log());
    let stop = Stop::listen().map_err(|error| system_error(&error))?;
    let relay = settings.name().to_owned();
    let plan = Plan { settings, diagnosis, analysis, request };
    let filled = fill::run(plan, lock, audit, stop, &SharedStatus::new(Clock::start())).await?;
    print(summary(&relay, &filled));
    Ok(Exit::Success)
}

pub(super) fn end_preview(request: &Fill) -> Exit {
    if request.is_restored {
        report!(
            "a copy:     must not publish, and takes other steps; see `walpost man --read removal#make-a-staging-copy`"
        );
    }
    report!("dry run, nothing was changed; to apply, add --yes");
    Exit::Success
}

fn summary(relay: &str, filled: &Filled) -> Hint {
    let Filled { published, parked, skipped, dead_letters, position, last, .. } = *filled;
    let parked = if parked == 0 { String::new() } else { format!(", {parked} parked") };
    let bad = if skipped == 0 { String::new() } else { format!(", {skipped} skipped") };
    let dead_letters = match dead_letters {
        0 => String::new(),
        count => format!(", {count} skipped as open or dropped dead letters"),
    };
    let until = last.map(|time| format!(", latest row time {}", time.to_rfc3339())).unwrap_or_default();
    Hint::new(format!(
        "{} published{parked}{bad}{dead_letters}{until}; the checkpoint of relay {relay:?} is now at the slot's position, \
         {position}; to resume streaming, run: ",
        counted(published, "row")
    ))
    .walpost("run")
}
