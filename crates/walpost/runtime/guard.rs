//! Watches the backlog as `[guard]` says: it warns, and on request drops the slot to save the server's disk.
//!
//! It works from the measurements in the shared status, so it continues while the stream is down.

use std::time::Duration;

use indicatif::HumanBytes;
use tokio::time::sleep;
use walpost_core::codes;
use walpost_core::guard::{GRACE_PERIOD, Growth, Overflow};
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting::{Lifetime, log_finding, raise};
use walpost_core::time::Moment;
use walpost_postgres::admin::usage::drop_slot_if_retaining;

use crate::config::Settings;
use crate::hint::command;
use crate::operations::recovering::backfill;
use crate::telemetry::guard::Assessment;
use crate::telemetry::metrics::{COUNT_STALE_AFTER, STALE_AFTER};
use crate::telemetry::status::{Phase, SharedStatus};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The time after which a warning is logged again.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

const STATEMENT_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs forever. Returns at once if the guard is off.
pub(crate) async fn run(settings: Settings, status: SharedStatus) {
    let Some(max) = settings.guard().max else { return };
    let mut growth = Growth::default();
    let mut measured_at = None;
    let mut logged = None;
    let mut overflow = Overflow::default();
    loop {
        sleep(CHECK_INTERVAL).await;
        let Some((mut assessment, at)) = measure(&settings, &status) else {
            status.lock().guard = None;
            overflow = Overflow::default();
            continue;
        };
        if measured_at.replace(at) == Some(at) {
            continue;
        }
        assessment.time_left = growth.time_left(at, assessment.amount, assessment.max);
        log(&assessment, at, &mut logged);
        status.lock().guard = Some(assessment);
        let usage = status.lock().server.usage.clone().filter(|_| settings.guard().drops_slot);
        if let Some((usage, at)) = usage
            && let Some(retained) = usage.retained()
            && let Some(unconfirmed) = usage.unconfirmed()
        {
            if retained >= max && is_backfilling(&settings, &status).await {
                // The stream needs its own grace period after the backfill.
                overflow = Overflow::default();
            } else if overflow.must_drop(at, retained, unconfirmed, max) {
                drop_slot(&settings, max, usage.oldest_writer_s).await;
            }
        }
    }
}

/// Returns whether a backfill explains the growing slot. A standby cannot see whether the backfill makes progress.
async fn is_backfilling(settings: &Settings, status: &SharedStatus) -> bool {
    let advanced_at = status.lock().backfill_advanced_at;
    if advanced_at.is_some_and(|advanced_at| status.clock().now().since(advanced_at) < GRACE_PERIOD) {
        return true;
    }
    if !matches!(status.lock().phase, Phase::StandingBy(_)) {
        return false;
    }
    let Ok(sql) = settings.connect(STATEMENT_TIMEOUT).await else { return false };
    backfill::is_under_way(&sql, settings).await.unwrap_or(false)
}

/// Returns the latest measurement and its time, unless it is stale.
fn measure(settings: &Settings, status: &SharedStatus) -> Option<(Assessment, Moment)> {
    let now = status.clock().now();
    if settings.is_polling() {
        let (rows, at) = status.lock().pending_rows.filter(|(_, at)| now.since(*at) < COUNT_STALE_AFTER)?;
        // Rows that are parked behind a failed row fill the table too.
        let blocked = status.lock().dlq.as_ref().map_or(0, |dlq| dlq.open);
        return Some((Assessment::of_rows(settings.guard(), rows + blocked)?, at));
    }
    let (usage, at) = status.lock().server.usage.clone().filter(|(_, at)| now.since(*at) < STALE_AFTER)?;
    Some((Assessment::of_slot(settings.guard(), &usage)?, at))
}

/// Logs the start and the end of a warning, and repeats it. `logged` has the time of the last line, and whether it had
/// an estimate.
fn log(assessment: &Assessment, now: Moment, logged: &mut Option<(Moment, bool)>) {
    let Some(warning) = assessment.warning() else {
        if logged.take().is_some() {
            tracing::info!(code = "guard_cleared", "the backlog is below the guard's warning level again");
        }
        return;
    };
    let seconds_left = assessment.time_left.map(|left| left.as_secs());
    if logged
        .is_none_or(|(at, had_estimate)| now.since(at) >= LOG_INTERVAL || (seconds_left.is_some() && !had_estimate))
    {
        *logged = Some((now, seconds_left.is_some()));
        log_finding!(&warning, amount = assessment.amount, max = assessment.max, seconds_left);
    }
}

/// Drops the slot. The relay then finds it missing when it reconnects, and exits.
async fn drop_slot(settings: &Settings, max: u64, oldest_writer_seconds: Option<f64>) {
    let slot = settings.slot().as_str();
    // This comes first, because the relay may exit before the statement has returned.
    tracing::error!(
        code = "guard_dropping_slot",
        slot,
        oldest_writer_seconds,
        "dropping the slot, because it retains more than {} of WAL (guard.max_retained_wal); once the cause is fixed, \
         publish the gap from the outbox tables: {}",
        HumanBytes(max),
        command("repair --fill")
    );
    let dropped = async {
        let session = settings.connect(STATEMENT_TIMEOUT).await?;
        drop_slot_if_retaining(&session, settings.slot(), max).await
    };
    let hint = "the relay retries while delivery falls behind";
    let finding = Finding::error(codes::GUARD_DROP_FAILED, "guard.drop_slot", "cannot drop the slot", hint);
    let finding = match dropped.await {
        Ok(true) => return,
        Ok(false) => finding.cause("the slot is below the maximum again, or is not a pgoutput slot of this database"),
        Err(error) => finding.because(error),
    };
    raise!(finding, Lifetime::UNLESS_RENEWED, slot);
}
