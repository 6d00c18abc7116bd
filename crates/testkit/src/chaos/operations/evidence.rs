//! What the audit uses: the history of a round, and the final contents of the ledger, topics, tables and archive.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use super::application::{Kind, Table, Write};
use super::commands::Finished;
use super::locks::Wait;
use super::operator::ALL_ROWS;
use super::plan::Mode;
use super::round::{LIMIT, Round};
use super::{Action, lock};
use crate::failure::Error;

/// How a step ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Succeeded,
    Refused,
    Killed,
    /// Its precondition did not hold, such as a running relay.
    Skipped,
}

#[derive(Clone, Debug)]
pub(super) struct StepRecord {
    pub(super) action: Action,
    pub(super) began: Duration,
    pub(super) outcome: Outcome,
    pub(super) detail: String,
}

/// A period in which the administrator kept inserts from the stream.
#[derive(Clone, Debug)]
pub(super) struct Gap {
    /// The relay, unless it affected all.
    pub(super) relay: Option<usize>,
    /// The table, unless it affected all.
    pub(super) table: Option<usize>,
    pub(super) period: Range<Duration>,
    /// Whether it affected only the rows whose time is long before their commit.
    pub(super) is_for_backdated_rows: bool,
}

/// One `dlq erase` of the first relay.
#[derive(Clone, Debug)]
pub(super) struct Erasure {
    pub(super) key: String,
    pub(super) ended: Duration,
    /// The events that were open dead letters before it, if it succeeded.
    pub(super) events: BTreeSet<String>,
    /// The number of records in the topics when it ended.
    pub(super) first_record: usize,
}

/// What happened during a round.
#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) steps: Vec<StepRecord>,
    pub(super) processes: Vec<Finished>,
    pub(super) gaps: Vec<Gap>,
    pub(super) erasures: Vec<Erasure>,
    /// The events that the operator asked the first relay to drop.
    pub(super) dropped: BTreeSet<String>,
    /// The events that the first relay printed after the operator had confirmed the stdout sink.
    pub(super) diverted: BTreeSet<String>,
    /// The events that `tail` printed, and new ones that it did not print.
    pub(super) tailed: BTreeSet<String>,
    pub(super) missed_by_tail: Vec<String>,
    /// The keys of partitions that could not be attached.
    pub(super) unattached_keys: BTreeSet<String>,
    /// The relay that the next fill is for.
    pub(super) last_dropped_slot: Option<usize>,
    /// Whether a failover or a restore has lost commits.
    pub(super) has_failed_over: bool,
    /// The commands that took the slot of another database.
    pub(super) taken_slots: Vec<String>,
    pub(super) longest_wait: Option<Wait>,
    /// The relays that still refused to run at the end.
    pub(super) stopped_relays: BTreeSet<usize>,
}

impl History {
    pub(super) fn begin_step(&mut self, action: Action, began: Duration) {
        self.steps.push(StepRecord { action, began, outcome: Outcome::Skipped, detail: String::new() });
    }

    /// Records the outcome of the current step.
    pub(super) fn end_step(&mut self, outcome: Outcome, detail: &str) {
        if let Some(step) = self.steps.last_mut() {
            step.outcome = outcome;
            detail.clone_into(&mut step.detail);
        }
    }

    /// Records the outcome of a step from its command, which may have run in the background.
    pub(super) fn complete_step(&mut self, step: usize, command: &Finished) {
        self.steps[step].outcome = match command.code {
            None => Outcome::Killed,
            Some(_) if command.is_success() => Outcome::Succeeded,
            Some(_) => Outcome::Refused,
        };
    }
}

/// A record in a topic.
#[derive(Clone, Debug)]
pub(super) struct Delivery {
    /// Its index among the records of all topics.
    pub(super) index: usize,
    pub(super) event_id: String,
    pub(super) key: String,
}

/// What one relay had to publish, and what it did.
#[derive(Debug, Default)]
pub(super) struct RelayEvidence {
    pub(super) name: &'static str,
    pub(super) kinds: Vec<Kind>,
    pub(super) since: Duration,
    pub(super) deliveries: Vec<Delivery>,
    /// The records of each `walpost replay`, by the value of their header.
    pub(super) replays: BTreeMap<String, Vec<Delivery>>,
    pub(super) open_dead_letters: BTreeSet<String>,
    /// The state that `walpost explain` gives each event, unless the binary is older than that command.
    pub(super) explained: Option<BTreeMap<String, String>>,
}

/// The state at the end of a round.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    pub(super) is_poll_mode: bool,
    pub(super) has_filters: bool,
    pub(super) tables: Vec<Table>,
    pub(super) writes: BTreeMap<String, Write>,
    /// The committed events, in the order of their positions.
    pub(super) ledger: Vec<String>,
    pub(super) in_tables: BTreeSet<String>,
    /// The events in the archive, if every prune had to write one.
    pub(super) archived: Option<BTreeSet<String>>,
    pub(super) relays: Vec<RelayEvidence>,
    pub(super) deadlocks: Vec<String>,
}

/// Parses the output of `dlq list --json` into the DLQ ID of each event.
pub(super) fn parse_dead_letters(output: &str) -> BTreeMap<String, String> {
    let entries = output.lines().filter_map(|line| line.parse::<Value>().ok());
    entries.filter_map(|entry| Some((entry["event_id"].as_str()?.to_owned(), entry["id"].to_string()))).collect()
}

impl Round<'_> {
    /// Reads the final state. All writers and relays have stopped.
    pub(super) fn gather(&mut self) -> Result<Evidence, Error> {
        let session = self.database.session()?;
        let tables = self.application.tables();
        let mut in_tables = BTreeSet::new();
        for name in tables.iter().map(Table::name) {
            // A failover may have lost a new tenant.
            if !session.value(&format!("SELECT to_regclass('{name}')"))?.is_empty() {
                in_tables.extend(session.rows(&format!("SELECT event_id FROM {name}"))?.concat());
            }
        }
        let relays = (0..self.relays.len()).map(|relay| self.gather_relay(relay)).collect::<Result<_, _>>()?;
        Ok(Evidence {
            is_poll_mode: self.plan.shape.mode == Mode::Poll,
            has_filters: self.plan.shape.has_filters,
            tables,
            writes: self.application.writes(),
            ledger: session.rows("SELECT event_id FROM public.ledger ORDER BY position")?.concat(),
            in_tables,
            archived: self.plan.shape.has_archive.then(|| self.read_archive()).transpose()?,
            relays,
            deadlocks: lock(&self.application.deadlocks).clone(),
        })
    }

    fn gather_relay(&mut self, relay: usize) -> Result<RelayEvidence, Error> {
        let list = self.call(relay, "dlq list --json --limit 100000")?;
        if !list.is_success() {
            return Err(Error::Undone(format!("`walpost dlq list` failed: {}", list.log)));
        }
        let may_have_gap = !self.history.gaps.is_empty() || self.plan.has(Action::AttachPartition);
        if may_have_gap && self.plan.shape.mode == Mode::Wal {
            // Its report counts as an error about the rows that missed the stream.
            self.call(relay, &format!("reconcile {ALL_ROWS} --json"))?;
        }
        let explained = self.explain_all(relay)?;
        let deployment = &self.relays[relay];
        let mut deliveries = Vec::new();
        let mut replays = BTreeMap::new();
        for (index, record) in self.consumer.read_to_end(LIMIT)?.iter().enumerate() {
            if deployment.topics.contains(&record.topic) {
                let event_id = record.id().unwrap_or_default().to_owned();
                let list = match record.header("walpost-replay") {
                    Some(replay) => replays.entry(replay.to_owned()).or_default(),
                    None => &mut deliveries,
                };
                list.push(Delivery { index, event_id, key: record.key_text() });
            }
        }
        Ok(RelayEvidence {
            name: deployment.name,
            kinds: deployment.kinds.clone(),
            since: deployment.since,
            deliveries,
            replays,
            open_dead_letters: parse_dead_letters(&list.output).into_keys().collect(),
            explained,
        })
    }

    fn explain_all(&mut self, relay: usize) -> Result<Option<BTreeMap<String, String>>, Error> {
        let keys: BTreeSet<String> = self.application.writes().into_values().map(|write| write.key).collect();
        let explain = self.call(relay, &format!("explain --json --key {}", Vec::from_iter(keys).join(" --key ")))?;
        if explain.log.contains("unrecognized subcommand") {
            return Ok(None);
        }
        if !explain.is_success() {
            return Err(Error::Undone(format!("`walpost explain` failed: {}", explain.log)));
        }
        let answers = explain.output.lines().filter_map(|line| line.parse::<Value>().ok());
        let state = |answer: Value| Some((answer["id"].as_str()?.to_owned(), answer["state"].as_str()?.to_owned()));
        Ok(Some(answers.filter_map(state).collect()))
    }

    /// Reads the archive without walpost. A damaged file contributes only the rows before the damage.
    fn read_archive(&self) -> Result<BTreeSet<String>, Error> {
        let mut events = BTreeSet::new();
        for entry in fs::read_dir(self.archive.path()).map_err(Error::io("list the archive"))? {
            let path = entry.map_err(Error::io("list the archive"))?.path();
            if path.extension().is_none_or(|extension| extension != "gz") {
                continue;
            }
            let gzip = Command::new("gzip").arg("-dc").arg(path).output().map_err(Error::io("run gzip"))?;
            for line in String::from_utf8_lossy(&gzip.stdout).lines() {
                let row: Value = line.parse().unwrap_or_default();
                events.extend(row["event_id"].as_str().map(str::to_owned));
            }
        }
        Ok(events)
    }
}
