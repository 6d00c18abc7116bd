//! Finds the time at which a gap starts.

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::time::Timestamp;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::repair;

use super::{Diagnosis, Fill, StartState};

/// Returns the time from which the fill publishes every row.
pub(super) async fn since(diagnosis: &Diagnosis, fill: &Fill) -> Result<Option<Timestamp>, PostgresError> {
    let is_lost = matches!(
        diagnosis.state,
        StartState::SlotMissing { .. } | StartState::SlotLost { .. } | StartState::SlotAhead { .. }
    );
    let has_no_time = is_lost && fill.since.or(settled(diagnosis)).is_none();
    let has_no_margin = is_lost && fill.since.is_none() && fill.margin.is_zero();
    if !(diagnosis.is_automatic || has_no_time || has_no_margin) || diagnosis.horizon.is_none() {
        return Ok(since_with_margin(diagnosis, fill));
    }
    // The horizon selects the whole gap. The time only shows which of its rows are old, and may have been updated.
    Ok(Some(match settled(diagnosis) {
        Some(settled) => Timestamp::from_postgres_micros(settled.postgres_micros().saturating_add(1)),
        None => repair::now(&diagnosis.sql).await?,
    }))
}

/// Returns the start of the gap, minus the margin. Dropping the slot discards the WAL that it retains, so `--since`
/// cannot move the start later than the checkpoint's time.
fn since_with_margin(diagnosis: &Diagnosis, fill: &Fill) -> Option<Timestamp> {
    let Some(settled) = settled(diagnosis) else { return fill.since };
    let begins = settled.before(fill.margin);
    match (fill.since, &diagnosis.state) {
        (Some(requested), _) => Some(requested.min(begins)),
        (
            None,
            StartState::SlotMissing { .. }
            | StartState::SlotLost { .. }
            | StartState::SlotAhead { .. }
            | StartState::SlotUnfinished { .. },
        ) => Some(begins),
        (None, _) => None,
    }
}

/// Returns the commit time of the last transaction that the relay has settled, on whichever server.
fn settled(diagnosis: &Diagnosis) -> Option<Timestamp> {
    diagnosis.stored.as_ref()?.commit_time
}

/// Explains why the start of the gap is unknown.
fn unknown_start_reason(diagnosis: &Diagnosis) -> Problem {
    let needs_since = |what: &str| Problem::new(codes::FILL_SINCE_NEEDED, what);
    match &diagnosis.state {
        StartState::Resume { .. } | StartState::ResumePromoted { .. } => {
            Problem::new(codes::FILL_NO_GAP, "there is no gap to fill")
                .cause("the slot and the checkpoint show no missing rows, so republishing rows needs a start time")
        }
        StartState::Promoted { .. } => needs_since("the fill needs the time of the promotion").cause(
            "the checkpoint's time comes from the former primary, and this server has committed its own rows \
                    since it was promoted",
        ),
        StartState::Future { .. }
        | StartState::TimelineBehind { .. }
        | StartState::OtherSystem { .. }
        | StartState::OtherCheckpoint { .. } => {
            needs_since("the fill needs the time at which this server's history began")
                .cause("the checkpoint's time comes from a different WAL history")
        }
        _ if diagnosis.stored.is_none() => {
            needs_since("the start of the gap is unknown").cause("there is no checkpoint")
        }
        _ => needs_since("the start of the gap is unknown")
            .cause("no row has been settled yet, so the checkpoint has no commit time"),
    }
}

/// Returns the obstacle of a fill whose start is unknown.
pub(super) fn unknown(diagnosis: &Diagnosis, fill: &Fill) -> Problem {
    if fill.is_restored && diagnosis.stored.is_none() {
        let hint = "with a new source.slot, set name to the relay's name; or give --since a time before the oldest \
                    unsent row. A copy must not publish; see `walpost man --read removal#make-a-staging-copy`";
        return unknown_start_reason(diagnosis).hint(hint);
    }
    let mut hint = Hint::new("give the start time with --since TIME");
    if let Some(settled) = settled(diagnosis) {
        let time = settled.to_rfc3339();
        hint = hint
            .text(format!(". The fill starts no later than the checkpoint's last commit, {time}, minus the margin"));
    }
    unknown_start_reason(diagnosis).hint(hint)
}

/// Returns a note if the fill starts before the time of `--since`.
pub(super) fn earlier_note(diagnosis: &Diagnosis, fill: &Fill, since: Timestamp) -> Option<Problem> {
    let requested = fill.since.filter(|requested| *requested != since)?;
    let what = format!("the fill starts earlier than {}", requested.to_rfc3339());
    let cause = format!(
        "the checkpoint shows that rows may be unpublished since {} minus the margin, and recreating the slot discards \
         the WAL that it retains",
        settled(diagnosis)?.to_rfc3339(),
    );
    let hint = Hint::new("to use your time anyway, first run: ").walpost("checkpoint forget");
    Some(Problem::new(codes::FILL_OLDER_ROWS, what).cause(cause).hint(hint))
}
