//! The result of one round, and the summary of a run.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::audit::audit;
use super::commands::Finished;
use super::evidence::{Evidence, History, Outcome};
use super::{Action, Plan, Rule, Violation};

/// An action that was tried this often must have succeeded at least once.
const ENOUGH_ATTEMPTS: usize = 4;
/// At most one in this many rounds may be unfinished.
const ROUNDS_PER_UNFINISHED: usize = 10;

/// Every relay warns about these settings of the test servers, so the timeline omits them.
const TEST_SERVER_WARNINGS: &[&str] = &["fsync_off", "topic_min_insync_one", "topic_single_replica"];

/// The result of one round.
#[derive(Clone, Debug)]
pub struct Report {
    /// What the round was to do.
    pub plan: Plan,
    /// The rules that it broke.
    pub violations: Vec<Violation>,
    /// Why the audit is incomplete: a relay still refused to run at the end, or the harness failed.
    pub unfinished: Vec<String>,
    /// The number of rows in the ledger.
    pub committed: usize,
    /// The number of rows that are no longer in their table.
    pub removed: usize,
    /// The output of every process, PostgreSQL's log, and every case of each violation.
    pub logs: String,
    /// The steps and the processes, by their start.
    timeline: Vec<String>,
    outcomes: Vec<(Action, Outcome)>,
}

impl Report {
    pub(super) fn new(plan: Plan) -> Self {
        Self {
            plan,
            violations: Vec::new(),
            unfinished: Vec::new(),
            committed: 0,
            removed: 0,
            logs: String::new(),
            timeline: Vec::new(),
            outcomes: Vec::new(),
        }
    }

    /// Returns the round's seed.
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.plan.seed
    }

    /// Returns whether the round finished and broke no rule.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.violations.is_empty() && self.unfinished.is_empty()
    }

    pub(super) fn describe(&mut self, history: &History, relay_names: &[&str], server_log: &str) {
        let mut timeline = Vec::new();
        for step in &history.steps {
            self.outcomes.push((step.action, step.outcome));
            let separator = if step.detail.is_empty() { "" } else { ": " };
            timeline.push((step.began, format!("{} {}{separator}{}", step.action, step.outcome, step.detail)));
        }
        for process in &history.processes {
            let title = format!("{}: {}", relay_names[process.relay], describe_process(process));
            self.logs += &format!("=== {:.2?} {title}\n{}\n{}\n\n", process.began, process.output, process.log);
            timeline.push((process.began, format!("  {title}")));
        }
        self.logs += &format!("=== PostgreSQL\n{server_log}");
        timeline.sort();
        self.timeline = timeline.iter().map(|(time, text)| format!("{:6.2}s {text}", time.as_secs_f32())).collect();
    }

    pub(super) fn set_violations(&mut self, violations: Vec<Violation>) {
        self.violations = violations;
        for violation in &self.violations {
            self.logs += &format!("\n=== {}\n{}\n", violation.rule, violation.cases.join("\n"));
        }
    }

    pub(super) fn add_audit(&mut self, evidence: &Evidence, history: &History) {
        self.set_violations(audit(evidence, history));
        self.committed = evidence.ledger.len();
        self.removed = evidence.ledger.iter().filter(|id| !evidence.in_tables.contains(*id)).count();
        for relay in &history.stopped_relays {
            self.unfinished.push(format!("relay {} could not catch up", evidence.relays[*relay].name));
        }
    }
}

fn describe_process(process: &Finished) -> String {
    let exit = process.code.map_or_else(|| "killed".to_owned(), |code| format!("exit {code}"));
    let mut text = format!("walpost {} ({exit} at {:.2?}", process.line, process.ended);
    if !process.records.is_empty() {
        text += &format!(", records {:?}", process.records);
    }
    for code in process.codes().into_iter().filter(|code| !TEST_SERVER_WARNINGS.contains(code)) {
        text += &format!(", {code}");
    }
    text + ")"
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Succeeded => "succeeded",
            Self::Refused => "refused",
            Self::Killed => "killed",
            Self::Skipped => "skipped",
        })
    }
}

/// One line for a good round. Otherwise, and with `{:#}`, the broken rules and the timeline follow.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let result = match (self.violations.is_empty(), self.unfinished.is_empty()) {
            (false, _) => "BAD",
            (true, false) => "UNFINISHED",
            (true, true) => "ok",
        };
        write!(f, "{result} {}; {} rows, {} removed", self.plan, self.committed, self.removed)?;
        if self.is_good() && !f.alternate() {
            return Ok(());
        }
        for violation in &self.violations {
            write!(f, "\n  {violation}")?;
        }
        for line in self.unfinished.iter().chain(&self.timeline) {
            write!(f, "\n  {line}")?;
        }
        Ok(())
    }
}

/// The totals of a run.
#[derive(Debug, Default)]
pub struct Summary {
    rounds: usize,
    committed: usize,
    removed: usize,
    /// The seeds that broke each rule.
    broken: BTreeMap<Rule, BTreeSet<u64>>,
    unfinished: BTreeSet<u64>,
    outcomes: BTreeMap<(Action, Outcome), usize>,
}

impl Summary {
    pub(super) fn add(&mut self, report: &Report) {
        self.rounds += 1;
        self.committed += report.committed;
        self.removed += report.removed;
        for violation in &report.violations {
            self.broken.entry(violation.rule).or_default().insert(report.seed());
        }
        if !report.unfinished.is_empty() {
            self.unfinished.insert(report.seed());
        }
        for outcome in &report.outcomes {
            *self.outcomes.entry(*outcome).or_default() += 1;
        }
    }

    /// Returns whether no rule broke, and enough succeeded for that to mean something.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.broken.is_empty() && self.doubts().is_empty()
    }

    fn count(&self, action: Action, outcome: Outcome) -> usize {
        self.outcomes.get(&(action, outcome)).copied().unwrap_or_default()
    }

    /// Returns the reasons why the run proves too little.
    fn doubts(&self) -> Vec<String> {
        let mut doubts = Vec::new();
        if self.committed == 0 {
            doubts.push("no row was committed".to_owned());
        }
        if self.unfinished.len() * ROUNDS_PER_UNFINISHED > self.rounds {
            doubts.push(format!("{} of {} rounds are unfinished", self.unfinished.len(), self.rounds));
        }
        for &action in Action::ALL {
            let failures = self.count(action, Outcome::Refused) + self.count(action, Outcome::Skipped);
            if failures >= ENOUGH_ATTEMPTS && self.count(action, Outcome::Succeeded) == 0 {
                doubts.push(format!("{action} never succeeded"));
            }
        }
        if self.count(Action::Prune, Outcome::Succeeded) >= ENOUGH_ATTEMPTS && self.removed == 0 {
            doubts.push("no prune removed a row".to_owned());
        }
        doubts
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let columns = [Outcome::Succeeded, Outcome::Refused, Outcome::Killed, Outcome::Skipped];
        write!(f, "{:<20}", "action")?;
        for outcome in columns {
            write!(f, "{outcome:>10}")?;
        }
        for &action in Action::ALL {
            write!(f, "\n{action:<20}")?;
            for outcome in columns {
                write!(f, "{:>10}", self.count(action, outcome))?;
            }
        }
        writeln!(f, "\n\n{} rounds, {} rows committed, {} removed", self.rounds, self.committed, self.removed)?;
        for (rule, seeds) in &self.broken {
            writeln!(f, "{rule}: seeds {:?}", Vec::from_iter(seeds))?;
        }
        if !self.unfinished.is_empty() {
            writeln!(f, "unfinished: seeds {:?}", Vec::from_iter(&self.unfinished))?;
        }
        let doubts = self.doubts();
        match (self.broken.is_empty(), doubts.is_empty()) {
            (false, _) => write!(f, "BAD: to repeat a round, add --seed SEED --rounds 1"),
            (true, false) => write!(f, "INCONCLUSIVE: {}", doubts.join("; ")),
            (true, true) => write!(f, "GOOD"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_in_which_every_fill_refuses_is_inconclusive() {
        let mut report = Report::new(Plan::of_seed(1));
        report.committed = 100;
        report.outcomes = vec![(Action::Fill, Outcome::Refused); ENOUGH_ATTEMPTS];
        let mut summary = Summary::default();
        summary.add(&report);
        assert!(summary.to_string().ends_with("INCONCLUSIVE: fill never succeeded"), "{summary}");
        report.outcomes = vec![(Action::Fill, Outcome::Succeeded)];
        summary.add(&report);
        assert!(summary.is_good(), "{summary}");
    }
}
