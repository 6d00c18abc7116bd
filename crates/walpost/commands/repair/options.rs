//! The recovery options for a state: what each one loses or duplicates, or why it is not possible.

use walpost_core::codes;
use walpost_core::fill::rows;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::wal::startup::StartState;

use super::{Diagnosis, Fill};
use crate::hint::command;
use crate::operations::recovering::lost_slot::analysis::LossAnalysis;

/// The relay confirms a position only after its checkpoint has that position.
pub(super) const WITH_DAMAGED_CHECKPOINT: &str =
    "loses nothing unless something else has moved or recreated the slot, which the damaged checkpoint cannot show";

/// A recovery option, evaluated against the current state.
#[derive(Debug)]
pub(super) struct EvaluatedOption {
    /// A stable name for scripts.
    pub(super) name: &'static str,
    /// The command that runs the option.
    pub(super) command: String,
    /// Whether the option loses rows that a fill could publish.
    pub(super) loses_rows: bool,
    /// What the option loses and duplicates, or the reasons why it is not possible.
    pub(super) outcome: Result<String, Vec<Problem>>,
}

/// Returns all options, in order of preference. Returns none if the relay can start.
pub(super) fn evaluate(diagnosis: &Diagnosis, analysis: &LossAnalysis, fill: &Fill) -> Vec<EvaluatedOption> {
    if diagnosis.state.start().is_some() {
        return Vec::new();
    }
    let fresh = matches!(diagnosis.state, StartState::Fresh { .. });
    let init = fresh.then(|| EvaluatedOption {
        name: "init",
        loses_rows: false,
        command: command("init"),
        outcome: Ok("starts at the current WAL position; does not publish rows that are already in the outbox tables"
            .to_owned()),
    });
    let unless_blocked = |outcome: Result<String, Vec<Problem>>| match diagnosis.slot_blocker() {
        Some(blocker) => Err(vec![blocker]),
        None => outcome,
    };
    let adopt = EvaluatedOption {
        name: "adopt-slot",
        loses_rows: diagnosis
            .slot
            .as_ref()
            .and_then(|slot| slot.confirmed)
            .is_none_or(|confirmed| adoption_loss(&diagnosis.state, confirmed).is_some()),
        command: command("repair --adopt-slot --yes"),
        outcome: unless_blocked(adopting(diagnosis)),
    };
    let filling = EvaluatedOption {
        name: "fill",
        loses_rows: false,
        command: filling_command(analysis, fill),
        outcome: unless_blocked(filling(diagnosis, analysis, fill)),
    };
    let recreate = EvaluatedOption {
        name: "recreate",
        loses_rows: true,
        command: command("repair --recreate --accept-gap --yes"),
        outcome: unless_blocked(Ok(recreating(diagnosis, analysis))),
    };
    init.into_iter().chain([adopt, filling, recreate]).collect()
}

/// Describes the outcome of continuing from the slot's position.
pub(super) fn adopting(diagnosis: &Diagnosis) -> Result<String, Vec<Problem>> {
    // The other options cannot read a damaged checkpoint.
    let mut hint = Hint::default();
    if diagnosis.is_damaged {
        hint = Hint::new("to delete the damaged checkpoint and see the other options, run: ")
            .walpost("checkpoint forget")
            .text(", then ")
            .walpost("repair");
    }
    let Some(slot) = &diagnosis.slot else {
        return Err(vec![Problem::new(codes::SLOT_MISSING, "the slot does not exist").hint(hint)]);
    };
    if let Some(reason) = &slot.lost {
        let what = format!("the server has invalidated the slot ({reason})");
        return Err(vec![Problem::new(codes::SLOT_LOST, what).hint(hint)]);
    }
    let Some(confirmed) = slot.confirmed.filter(|position| position.is_valid()) else {
        return Err(vec![Problem::new(codes::SLOT_UNFINISHED, "the slot has no confirmed position")]);
    };
    if confirmed > diagnosis.server.flushed {
        let flushed = diagnosis.server.flushed;
        let what = format!("the slot's position {confirmed} is beyond the end of the server's WAL at {flushed}");
        return Err(vec![Problem::new(codes::POSITION_BEYOND_WAL, what)]);
    }
    if diagnosis.is_damaged {
        return Ok(format!("{WITH_DAMAGED_CHECKPOINT}; duplicates any rows already published after {confirmed}"));
    }
    let loses_nothing = format!(
        "loses nothing that this server has, because the WAL from {confirmed} on is retained; duplicates any rows \
         already published after that position"
    );
    Ok(adoption_loss(&diagnosis.state, confirmed).unwrap_or(loses_nothing))
}

/// Says which unpublished rows a slot at this position no longer has.
pub(super) fn adoption_loss(state: &StartState, confirmed: Lsn) -> Option<String> {
    Some(match state {
        StartState::Resume { .. }
        | StartState::ResumePromoted { .. }
        | StartState::Future { .. }
        | StartState::CheckpointMissing { .. } => return None,
        StartState::Promoted { switch: Some(switch), .. } if confirmed <= *switch => return None,
        StartState::SlotAhead { position, .. } => {
            format!("LOSES the unpublished rows committed between {position} and {confirmed}; duplicates nothing")
        }
        StartState::Promoted { switch: Some(switch), .. } => format!(
            "LOSES the rows that this server committed between its promotion at {switch} and {confirmed}; duplicates \
             any rows already published after that position"
        ),
        _ => format!(
            "LOSES the unpublished rows that this server committed before {confirmed}, and continues from there"
        ),
    })
}

/// Describes the outcome of recreating the slot without a fill.
pub(super) fn recreating(diagnosis: &Diagnosis, analysis: &LossAnalysis) -> String {
    let lost = match analysis.rows() {
        Some(count) if analysis.since.is_some() => {
            format!("among the {} since {}", rows(count), start_time(analysis))
        }
        _ => "count unknown".to_owned(),
    };
    let from =
        diagnosis.stored.as_ref().map_or_else(|| " so far".to_owned(), |stored| format!(" after {}", stored.position));
    format!("LOSES the unpublished rows committed{from} ({lost}); duplicates nothing")
}

/// Describes the outcome of filling the gap.
pub(super) fn filling(diagnosis: &Diagnosis, analysis: &LossAnalysis, fill: &Fill) -> Result<String, Vec<Problem>> {
    let reasons = analysis.reasons(fill);
    if !reasons.is_empty() {
        return Err(reasons);
    }
    let count = analysis.rows().filter(|_| analysis.deferred.is_empty()).map_or_else(|| "the rows".to_owned(), rows);
    let loses = match analysis.unverified_older_rows(diagnosis) {
        0 => "loses no row that is still in its table".to_owned(),
        older => format!(
            "LOSES any unpublished rows among the {} from before the start time, which no checkpoint covers",
            rows(older)
        ),
    };
    Ok(format!(
        "{loses}; publishes {count} since {} in time order, and streaming resumes after them; duplicates any rows \
         already published since then",
        start_time(analysis)
    ))
}

pub(super) fn start_time(analysis: &LossAnalysis) -> String {
    analysis.since.map_or_else(|| "the beginning".to_owned(), |since| since.to_rfc3339())
}

fn filling_command(analysis: &LossAnalysis, fill: &Fill) -> String {
    let unknown_start = if analysis.since.is_none() { " --since TIME" } else { "" };
    command(&(fill.arguments() + unknown_start))
}
