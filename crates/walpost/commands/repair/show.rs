//! The report of `walpost repair` without an option: the problem, the extent of the gap, and the recovery options.

use walpost_core::fill::rows;
use walpost_core::problem::hint::Hint;
use walpost_core::protocol::lsn::Lsn;

use super::options::{EvaluatedOption, evaluate};
use super::{Diagnosis, Outcome, Repair, json};
use crate::commands::checkpoint::describe_start;
use crate::config::Settings;
use crate::exit::Exit;
use crate::operations::recovering::lost_slot::analysis::LossAnalysis;
use crate::operations::recovering::lost_slot::facts::OutboxAnalysis;
use crate::output::{self, Line, ProblemLines};

/// Prints the report. Exits with 0 if the relay can start, and otherwise with the code that `walpost run` would exit
/// with.
pub(super) async fn report(settings: &Settings, diagnosis: &Diagnosis, request: &Repair) -> Outcome {
    let needs_analysis = diagnosis.state.start().is_none() && !diagnosis.server.in_recovery;
    let analysis = match needs_analysis {
        true => LossAnalysis::preview(settings, diagnosis, &request.fill).await?,
        false => LossAnalysis::default(),
    };
    let options = evaluate(diagnosis, &analysis, &request.fill);
    // A publication problem also prevents a start, even if the slot and the checkpoint agree.
    let problem = diagnosis.state.start().and_then(|_| diagnosis.publication_problem(settings));
    if request.is_json {
        json::print(diagnosis, problem.as_ref(), &analysis, &options);
    } else {
        print_state(settings, diagnosis);
        if let Some(problem) = &problem {
            output::report_problem(&ProblemLines::of_lines(12, &Line::of_problem("problem", problem.clone())));
        }
        print_loss(diagnosis, &analysis);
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
    // Every other command names a state that prevents a start by the code of its error.
    let (name, description) = match state.problem().filter(|_| state.start().is_none()) {
        Some(problem) => (problem.code.name(), problem.without_hint().without_code()),
        None => (state.name(), describe_start(state)),
    };
    report!("state:      {name} (exit code {})", state.exit_code());
    report!("            {description}");
    match slot {
        Some(slot) => report!(
            "slot:       {}, confirmed_flush_lsn {}, restart_lsn {}",
            slot.name,
            lsn_or_none(slot.confirmed),
            lsn_or_none(slot.restart)
        ),
        None => report!("slot:       {} does not exist", settings.slot()),
    }
    match stored {
        Some(stored) => {
            let time = stored.commit_time.map_or_else(|| "none yet".to_owned(), |time| time.to_rfc3339());
            report!("checkpoint: {} on timeline {}, last settled commit {time}", stored.position, stored.timeline.0);
        }
        None => report!("checkpoint: none"),
    }
    report!(
        "server:     system {}, timeline {}, WAL flushed to {}",
        server.system.0,
        server.timeline.0,
        server.flushed
    );
}

fn print_loss(diagnosis: &Diagnosis, analysis: &LossAnalysis) {
    if diagnosis.state.start().is_some() {
        return;
    }
    if let Some((from, to)) = diagnosis.lost_range() {
        report!("gap:        {} bytes of WAL, from {from} to {to}", to.get() - from.get());
    }
    for line in lines(analysis) {
        output::report(line);
    }
}

/// Describes the rows of the gap.
pub(super) fn lines(analysis: &LossAnalysis) -> Vec<Hint> {
    let mut lines: Vec<Hint> =
        analysis.outboxes.iter().flat_map(|outbox| tally(analysis, outbox)).map(Hint::new).collect();
    lines.extend(analysis.warnings().into_iter().map(|warning| Hint::new("warning: ").append(warning.to_line())));
    lines.extend(analysis.notes().into_iter().map(|note| Hint::new("note: ").append(note.to_line())));
    lines
}

/// Returns the lines that say how many rows of an outbox are in the gap, with their time and ID ranges.
fn tally(analysis: &LossAnalysis, outbox: &OutboxAnalysis) -> Vec<String> {
    let (Some(since), Some(tally)) = (analysis.since, outbox.tally()) else { return Vec::new() };
    let name = &outbox.facts.name;
    let has_earlier_rows = tally.span.is_some_and(|(first, _)| first < since);
    let earlier = if has_earlier_rows { ", or of transactions that were not settled" } else { "" };
    let mut lines = vec![format!("            {} of {name} since {}{earlier}", rows(tally.rows), since.to_rfc3339())];
    if let Some((first, last)) = tally.span {
        lines.push(format!("              from {} to {}", first.to_rfc3339(), last.to_rfc3339()));
    }
    if let Some((first, last)) = &tally.ids {
        lines.push(format!("              first id {first}, last id {last}"));
    }
    lines
}

fn print_options(options: &[EvaluatedOption]) {
    // If the slot can be recreated, a fill is only missing prerequisites. List it above the options that lose rows.
    let can_recreate = options.iter().any(|option| option.name == "recreate" && option.outcome.is_ok());
    let is_offered = |option: &&EvaluatedOption| option.outcome.is_ok() || option.name == "fill" && can_recreate;
    let (mut possible, impossible): (Vec<_>, Vec<_>) = options.iter().partition(is_offered);
    possible.sort_by_key(|option| option.loses_rows);
    for (index, option) in possible.iter().enumerate() {
        let label = if index == 0 { "options:    " } else { "            " };
        output::report(Hint::new(label).shell(&option.command));
        match &option.outcome {
            Ok(outcome) => report!("              {outcome}"),
            Err(requirements) => {
                report!(
                    "              publishes the missed rows from the outbox tables, once you resolve the following:"
                );
                for requirement in requirements {
                    output::report(Hint::new("              - ").append(requirement.to_line()));
                }
            }
        }
    }
    for (index, option) in impossible.iter().enumerate() {
        let label = if index == 0 { "blocked:    " } else { "            " };
        output::report(Hint::new(label).shell(&option.command));
        for reason in option.outcome.as_ref().err().into_iter().flatten() {
            output::report(Hint::new("              ").append(reason.to_line()));
        }
    }
}

fn lsn_or_none(position: Option<Lsn>) -> String {
    position.map_or_else(|| "none".to_owned(), |position| position.to_string())
}
