//! The report of `walpost repair` without an option: the problem, the extent of the gap, and the recovery options.

use serde_json::{Value, json};
use walpost_core::diagnostics::finding::Finding;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::wal::startup::StartState;

use super::gap::{GapAnalysis, OutboxAnalysis, rows};
use super::options::{EvaluatedOption, evaluate};
use super::{Diagnosis, Outcome, Repair, postgres_refused};
use crate::config::Settings;
use crate::exit::Exit;

/// Prints the report. Exits with 0 if the relay can start, and otherwise with the code that `walpost run` would exit
/// with.
pub(super) async fn report(settings: &Settings, diagnosis: &Diagnosis, request: &Repair) -> Outcome {
    let needs_analysis = diagnosis.state.start().is_none() && !diagnosis.server.in_recovery;
    let analysis = match needs_analysis {
        true => GapAnalysis::run(settings, diagnosis, &request.fill).await.map_err(|error| postgres_refused(&error))?,
        false => GapAnalysis::default(),
    };
    let options = evaluate(diagnosis, &analysis, &request.fill);
    // A publication problem also prevents a start, even if the slot and the checkpoint agree.
    let problem = diagnosis.state.start().and_then(|_| diagnosis.publication_problem(settings));
    if request.is_json {
        say!("{:#}", as_json(diagnosis, problem.as_ref(), &analysis, &options));
    } else {
        print_state(settings, diagnosis);
        if let Some(problem) = &problem {
            say!("problem:    {}", problem.without_severity());
        }
        print_gap(diagnosis, &analysis);
        print_options(&options);
    }
    Ok(match (diagnosis.state.exit_code(), &problem) {
        (0, None) => Exit::Success,
        (0, Some(_)) => Exit::SourceRefused,
        _ => Exit::of_start(&diagnosis.state),
    })
}

fn print_state(settings: &Settings, diagnosis: &Diagnosis) {
    let Diagnosis { state, stored, slot, server, .. } = diagnosis;
    say!("state:      {} (exit code {})", state.name(), state.exit_code());
    say!("            {}", state.message());
    match slot {
        Some(slot) => say!(
            "slot:       {}, confirmed_flush_lsn {}, restart_lsn {}",
            slot.name,
            lsn_or_none(slot.confirmed),
            lsn_or_none(slot.restart)
        ),
        None => say!("slot:       {} does not exist", settings.source().slot()),
    }
    match stored {
        Some(stored) => {
            let time = stored.commit_time.map_or_else(|| "none yet".to_owned(), |time| time.to_rfc3339());
            say!("checkpoint: {} on timeline {}, last settled commit {time}", stored.position, stored.timeline.0);
        }
        None => say!("checkpoint: none"),
    }
    say!("server:     system {}, timeline {}, WAL flushed to {}", server.system.0, server.timeline.0, server.flushed);
}

fn print_gap(diagnosis: &Diagnosis, analysis: &GapAnalysis) {
    if diagnosis.state.start().is_some() {
        return;
    }
    if let Some((from, to)) = span(diagnosis) {
        say!("gap:        {} bytes of WAL, from {from} to {to}", to.get() - from.get());
    }
    for outbox in &analysis.outboxes {
        print_tally(analysis, outbox);
    }
    for note in &analysis.notes {
        say!("            note: {note}");
    }
}

/// Prints how many rows of an outbox are in the gap, with their time and ID ranges.
pub(super) fn print_tally(analysis: &GapAnalysis, outbox: &OutboxAnalysis) {
    let (Some(since), Some(tally)) = (analysis.since, &outbox.tally) else { return };
    let name = &outbox.table.name;
    say!("            {} of {name} since {}", rows(tally.rows), since.to_rfc3339());
    if let Some((first, last)) = tally.span {
        say!("              from {} to {}", first.to_rfc3339(), last.to_rfc3339());
    }
    if let Some((first, last)) = &tally.ids {
        say!("              first id {first}, last id {last}");
    }
}

fn print_options(options: &[EvaluatedOption]) {
    // If the slot can be recreated, a fill is only missing prerequisites. List it above the options that lose rows.
    let can_recreate = options.iter().any(|option| option.name == "recreate" && option.outcome.is_ok());
    let is_offered = |option: &&EvaluatedOption| option.outcome.is_ok() || option.name == "fill" && can_recreate;
    let (mut possible, impossible): (Vec<_>, Vec<_>) = options.iter().partition(is_offered);
    possible.sort_by_key(|option| option.loses_rows);
    for (index, option) in possible.iter().enumerate() {
        say!("{}{}", if index == 0 { "options:    " } else { "            " }, option.command);
        match &option.outcome {
            Ok(outcome) => say!("              {outcome}"),
            Err(requirements) => {
                say!("              publishes the missed rows from the outbox tables, once you resolve the following:");
                requirements.iter().for_each(|requirement| say!("              - {requirement}"));
            }
        }
    }
    for (index, option) in impossible.iter().enumerate() {
        say!("{}{}", if index == 0 { "blocked:    " } else { "            " }, option.command);
        for reason in option.outcome.as_ref().err().into_iter().flatten() {
            say!("              {reason}");
        }
    }
}

/// Returns the WAL range of the gap, if both ends are known.
fn span(diagnosis: &Diagnosis) -> Option<(Lsn, Lsn)> {
    let stored = diagnosis.stored.as_ref()?;
    match &diagnosis.state {
        StartState::SlotMissing { position, .. } => Some((*position, diagnosis.server.flushed)),
        StartState::SlotLost { .. } | StartState::SlotUnfinished { .. } => {
            Some((stored.position, diagnosis.server.flushed))
        }
        StartState::SlotAhead { confirmed, position, .. } => Some((*position, *confirmed)),
        _ => None,
    }
    .filter(|(from, to)| from <= to)
}

fn as_json(
    diagnosis: &Diagnosis,
    problem: Option<&Finding>,
    analysis: &GapAnalysis,
    options: &[EvaluatedOption],
) -> Value {
    let Diagnosis { state, stored, slot, server, .. } = diagnosis;
    let time = |time: walpost_core::time::Timestamp| time.to_rfc3339();
    let outboxes: Vec<Value> = analysis.outboxes.iter().map(tally_as_json).collect();
    let options: Vec<Value> = options
        .iter()
        .map(|option| match &option.outcome {
            Ok(outcome) => {
                json!({ "name": option.name, "command": option.command, "possible": true, "prospect": outcome })
            }
            Err(reasons) => {
                json!({ "name": option.name, "command": option.command, "possible": false, "reasons": reasons })
            }
        })
        .collect();
    json!({
        "state": state.name(),
        "exit": state.exit_code(),
        "sentence": state.message(),
        "remedy": state.remedy(),
        "publication": problem.map(Finding::without_severity),
        "slot": slot.as_ref().map(|slot| json!({
            "name": slot.name,
            "confirmed": slot.confirmed.map(|position| position.to_string()),
            "restart": slot.restart.map(|position| position.to_string()),
            "active_pid": slot.active_pid,
            "lost": slot.lost,
        })),
        "checkpoint": stored.as_ref().map(|stored| json!({
            "position": stored.position.to_string(),
            "timeline": stored.timeline.0,
            "commit_time": stored.commit_time.map(time),
        })),
        "server": {
            "system": server.system.0.to_string(),
            "timeline": server.timeline.0,
            "flushed": server.flushed.to_string(),
        },
        "gap": {
            "since": analysis.since.map(time),
            "from": span(diagnosis).map(|(from, _)| from.to_string()),
            "to": span(diagnosis).map(|(_, to)| to.to_string()),
            "bytes": span(diagnosis).map(|(from, to)| to.get() - from.get()),
            "outboxes": outboxes,
            "notes": analysis.notes,
        },
        "ways": options,
    })
}

fn tally_as_json(outbox: &OutboxAnalysis) -> Value {
    let tally = outbox.tally.as_ref();
    let span = tally.and_then(|tally| tally.span);
    let ids = tally.and_then(|tally| tally.ids.as_ref());
    json!({
        "table": outbox.table.name.to_string(),
        "rows": tally.map(|tally| tally.rows),
        "first": span.map(|(first, _)| first.to_rfc3339()),
        "last": span.map(|(_, last)| last.to_rfc3339()),
        "first_id": ids.map(|(first, _)| first),
        "last_id": ids.map(|(_, last)| last),
    })
}

fn lsn_or_none(position: Option<Lsn>) -> String {
    position.map_or_else(|| "none".to_owned(), |position| position.to_string())
}
