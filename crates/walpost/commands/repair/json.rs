//! The output of `walpost repair --json`. The field names are a stable interface, and times are RFC 3339, in UTC.

use serde::Serialize;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_postgres::admin::repair::Tally;

use super::Diagnosis;
use super::options::EvaluatedOption;
use crate::commands::checkpoint::describe_start;
use crate::operations::recovering::lost_slot::analysis::LossAnalysis;
use crate::operations::recovering::lost_slot::facts::OutboxAnalysis;

/// Prints the report as indented JSON with sorted keys.
pub(super) fn print(
    diagnosis: &Diagnosis,
    problem: Option<&Finding>,
    analysis: &LossAnalysis,
    options: &[EvaluatedOption],
) {
    let Diagnosis { state, stored, slot, server, .. } = diagnosis;
    let hint = state.problem().map(|problem| problem.hint).filter(|hint| !hint.is_empty());
    let report = Report {
        state: state.name(),
        exit: state.exit_code(),
        sentence: describe_start(state),
        remedy: hint.map(|hint| hint.to_string()),
        publication: problem.map(Finding::to_string),
        slot: slot.as_ref().map(|slot| Slot {
            name: &slot.name,
            confirmed: slot.confirmed.map(|position| position.to_string()),
            restart: slot.restart.map(|position| position.to_string()),
            active_pid: slot.active_pid,
            lost: slot.lost.as_deref(),
        }),
        checkpoint: stored.as_ref().map(|stored| Checkpoint {
            position: stored.position.to_string(),
            timeline: stored.timeline.0,
            commit_time: stored.commit_time.map(|time| time.to_rfc3339()),
        }),
        server: Server {
            system: server.system.0.to_string(),
            timeline: server.timeline.0,
            flushed: server.flushed.to_string(),
        },
        gap: Gap::new(diagnosis, analysis),
        ways: options.iter().map(Recovery::new).collect(),
    };
    // Converting to a `Value` sorts the keys.
    say!("{:#}", serde_json::to_value(report).expect("all keys are strings"));
}

#[derive(Serialize)]
struct Report<'a> {
    /// How the slot and the checkpoint compare, such as `resume` or `slot-missing`.
    state: &'static str,
    /// The exit code for this state, or 0 if the state allows a start.
    exit: u8,
    /// The message that describes the state.
    sentence: String,
    /// The next step, if one is needed.
    remedy: Option<String>,
    /// A publication problem that prevents a start although the state allows one.
    publication: Option<String>,
    /// The replication slot. Null if it does not exist.
    slot: Option<Slot<'a>>,
    /// The stored checkpoint. Null if there is none.
    checkpoint: Option<Checkpoint>,
    /// The PostgreSQL server.
    server: Server,
    /// What is known about the gap.
    gap: Gap<'a>,
    /// The recovery options. Empty if the state allows a start.
    ways: Vec<Recovery<'a>>,
}

#[derive(Serialize)]
struct Slot<'a> {
    /// The slot's name.
    name: &'a str,
    /// The slot's `confirmed_flush_lsn`.
    confirmed: Option<String>,
    /// The slot's `restart_lsn`.
    restart: Option<String>,
    /// The server process that is using the slot, if any.
    active_pid: Option<u32>,
    /// Why the server invalidated the slot, if it did.
    lost: Option<&'a str>,
}

#[derive(Serialize)]
struct Checkpoint {
    /// The LSN before which everything is settled.
    position: String,
    /// The timeline of that position.
    timeline: u32,
    /// The commit time of the last settled transaction, if known.
    commit_time: Option<String>,
}

#[derive(Serialize)]
struct Server {
    /// The system identifier. It is a string because many JSON parsers round 64-bit numbers.
    system: String,
    /// The current timeline.
    timeline: u32,
    /// The WAL flush position.
    flushed: String,
}

#[derive(Serialize)]
struct Gap<'a> {
    /// The time from which a fill would publish rows, if known.
    since: Option<String>,
    /// The LSN at which the gap starts, if both ends are known.
    from: Option<String>,
    /// The LSN at which the gap ends, if both ends are known.
    to: Option<String>,
    /// The amount of WAL between `from` and `to`.
    bytes: Option<u64>,
    /// The outbox tables that a fill can read.
    outboxes: Vec<Outbox<'a>>,
    /// Information that does not prevent a fill.
    notes: Vec<String>,
}

impl<'a> Gap<'a> {
    fn new(diagnosis: &Diagnosis, analysis: &'a LossAnalysis) -> Self {
        let range = diagnosis.lost_range();
        Self {
            since: analysis.since.map(|time| time.to_rfc3339()),
            from: range.map(|(from, _)| from.to_string()),
            to: range.map(|(_, to)| to.to_string()),
            bytes: range.map(|(from, to)| to.get() - from.get()),
            outboxes: analysis.outboxes.iter().map(Outbox::new).collect(),
            notes: [analysis.warnings(), analysis.notes()].concat().iter().map(Problem::to_string).collect(),
        }
    }
}

#[derive(Serialize)]
struct Outbox<'a> {
    /// The outbox table, as `schema.table`.
    table: &'a str,
    /// The number of its rows in the gap, if known.
    rows: Option<i64>,
    /// The time of the first of those rows.
    first: Option<String>,
    /// The time of the last of those rows.
    last: Option<String>,
    /// The event ID of the first of those rows.
    first_id: Option<String>,
    /// The event ID of the last of those rows.
    last_id: Option<String>,
}

impl<'a> Outbox<'a> {
    fn new(outbox: &'a OutboxAnalysis) -> Self {
        let tally = outbox.tally();
        let Tally { span, ids, .. } = tally.clone().unwrap_or_default();
        let (first_id, last_id) = ids.unzip();
        Self {
            table: &outbox.facts.name,
            rows: tally.map(|tally| tally.rows),
            first: span.map(|(first, _)| first.to_rfc3339()),
            last: span.map(|(_, last)| last.to_rfc3339()),
            first_id,
            last_id,
        }
    }
}

#[derive(Serialize)]
struct Recovery<'a> {
    /// `init`, `adopt-slot`, `fill` or `recreate`.
    name: &'static str,
    /// The command for this option.
    command: &'a str,
    /// Whether the option can run now.
    possible: bool,
    /// What the option loses and duplicates. Omitted if it is not possible.
    #[serde(skip_serializing_if = "Option::is_none")]
    prospect: Option<&'a str>,
    /// Why the option is not possible. Omitted if it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    reasons: Option<Vec<String>>,
}

impl<'a> Recovery<'a> {
    fn new(option: &'a EvaluatedOption) -> Self {
        Self {
            name: option.name,
            command: &option.command,
            possible: option.outcome.is_ok(),
            prospect: option.outcome.as_deref().ok(),
            reasons: option.outcome.as_ref().err().map(|reasons| reasons.iter().map(Problem::to_string).collect()),
        }
    }
}
