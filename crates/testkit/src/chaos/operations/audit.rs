//! Compares the ledger with the topics, the tables, the DLQ and the archive.

mod readers;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::application::{FILTERED_ROUTE, Origin, Write, route_of};
use super::commands::Finished;
use super::deployment::FIRST;
use super::evidence::{Evidence, History, RelayEvidence};
use super::locks::MAX_WAIT;

/// The exit code of a relay whose outbox or publication is unusable.
const SOURCE_REFUSED: i32 = 4;
/// The number of examples in a violation.
const EXAMPLES: usize = 3;

/// What must hold in every round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    /// Each committed row is published, an open dead letter, or still in the table and reported by an error.
    NothingLost,
    /// No unpublished row is deleted.
    NoUnpublishedRowDeleted,
    /// If every prune has an archive, every pruned row is in it.
    PrunedRowsArchived,
    /// The first deliveries of a key keep their order, unless a warning says otherwise.
    OrderKept,
    /// An erased event is never published.
    ErasedStaysErased,
    /// Every record belongs to a committed row, or to a commit that a failover lost.
    OnlyCommittedRows,
    /// No write waits for more than two seconds because of walpost, or is aborted by a deadlock.
    WritersNotBlocked,
    /// No command panics, or fails without an error code.
    NoCrash,
    /// No relay publishes or shows a row that its filters exclude.
    FiltersKept,
    /// A replay sends only events that the relay had published, in the order of each key.
    ReplayRepeats,
    /// `tail` shows new rows, and none that was rolled back.
    TailShowsCommits,
    /// `explain` finds every row, and calls none published that the destination lacks.
    ExplainAgrees,
    /// No command changes the slot of another database.
    OtherSlotKept,
    /// During routine changes, the events of each existing topic and configured outbox keep arriving.
    OpenTopicsFlow,
    /// `status` is never healthy while an event is skipped.
    SkipsReported,
    /// No routine change raises an error about lost events.
    NoFalseAlarm,
    /// No routine change makes a running instance exit.
    InstancesKeepRunning,
    /// After the last step of routine changes, the new file is in effect, `wait` succeeds and `status` is healthy.
    ChangesComplete,
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::NothingLost => "lost",
            Self::NoUnpublishedRowDeleted => "deleted but unpublished",
            Self::PrunedRowsArchived => "pruned but not archived",
            Self::OrderKept => "out of order",
            Self::ErasedStaysErased => "erased but published",
            Self::OnlyCommittedRows => "published but not committed",
            Self::WritersNotBlocked => "writer blocked",
            Self::NoCrash => "crashed",
            Self::FiltersKept => "filtered but published",
            Self::ReplayRepeats => "wrongly replayed",
            Self::TailShowsCommits => "wrongly tailed",
            Self::ExplainAgrees => "wrongly explained",
            Self::OtherSlotKept => "slot taken",
            Self::OpenTopicsFlow => "open topic stalled",
            Self::SkipsReported => "healthy but skipped",
            Self::NoFalseAlarm => "false alarm",
            Self::InstancesKeepRunning => "instance exited",
            Self::ChangesComplete => "change incomplete",
        })
    }
}

/// A rule that a round broke.
#[derive(Clone, Debug)]
pub struct Violation {
    /// The rule.
    pub rule: Rule,
    /// One line for each row, write or command that broke it.
    pub cases: Vec<String>,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.rule, self.cases.len())?;
        for case in self.cases.iter().take(EXAMPLES) {
            write!(f, "\n    {case}")?;
        }
        match self.cases.last() {
            Some(last) if self.cases.len() > EXAMPLES => write!(f, "\n    the last: {last}"),
            _ => Ok(()),
        }
    }
}

/// The cases of each broken rule.
#[derive(Default)]
pub(super) struct Findings(BTreeMap<Rule, Vec<String>>);

impl Findings {
    pub(super) fn add(&mut self, rule: Rule, case: String) {
        self.0.entry(rule).or_default().push(case);
    }

    pub(super) fn add_crashes(&mut self, history: &History) {
        for process in history.processes.iter().filter(|process| process.has_crashed()) {
            let last_line = process.lines().last().unwrap_or_default();
            self.add(Rule::NoCrash, format!("at {:.1?}, `{}`: {last_line}", process.ended, process.line));
        }
    }

    pub(super) fn has(&self, rule: Rule) -> bool {
        self.0.contains_key(&rule)
    }

    pub(super) fn into_violations(self) -> Vec<Violation> {
        self.0.into_iter().map(|(rule, cases)| Violation { rule, cases }).collect()
    }
}

pub(super) fn audit(evidence: &Evidence, history: &History) -> Vec<Violation> {
    let mut findings = Findings::default();
    let mut audits = Vec::new();
    for (index, relay) in evidence.relays.iter().enumerate() {
        let audit = RelayAudit::new(evidence, history, index, relay);
        audit.check_completeness(&mut findings);
        audit.check_order(&mut findings);
        audit.check_records(&mut findings);
        audit.check_filters(&mut findings);
        audit.check_replays(&mut findings);
        audit.check_explanations(&mut findings);
        audits.push(audit);
    }
    if let Some(first) = audits.first() {
        first.check_erasures(&mut findings);
        first.check_archive(&mut findings);
        first.check_tail(&mut findings);
        first.check_unclaimed_rows(&mut findings);
    }
    if let Some(wait) = history.longest_wait.as_ref().filter(|wait| wait.duration > MAX_WAIT) {
        let case = format!("from {:.1?}, a write waited {:.1?} for: {}", wait.began, wait.duration, wait.blocker);
        findings.add(Rule::WritersNotBlocked, case);
    }
    for command in &history.taken_slots {
        findings.add(Rule::OtherSlotKept, command.clone());
    }
    for deadlock in &evidence.deadlocks {
        findings.add(Rule::WritersNotBlocked, deadlock.clone());
    }
    findings.add_crashes(history);
    findings.into_violations()
}

struct RelayAudit<'a> {
    evidence: &'a Evidence,
    history: &'a History,
    index: usize,
    relay: &'a RelayEvidence,
    /// The index of each event's first record.
    first_deliveries: BTreeMap<&'a str, usize>,
}

impl<'a> RelayAudit<'a> {
    fn new(evidence: &'a Evidence, history: &'a History, index: usize, relay: &'a RelayEvidence) -> Self {
        let mut first_deliveries = BTreeMap::new();
        for delivery in &relay.deliveries {
            first_deliveries.entry(delivery.event_id.as_str()).or_insert(delivery.index);
        }
        Self { evidence, history, index, relay, first_deliveries }
    }

    fn committed(&self) -> impl Iterator<Item = (&'a str, &'a Write)> {
        let writes = &self.evidence.writes;
        self.evidence.ledger.iter().filter_map(|id| Some((id.as_str(), writes.get(id)?)))
    }

    /// Returns the committed rows that this relay must publish, in order.
    fn required(&self) -> impl Iterator<Item = (&'a str, &'a Write)> {
        self.committed().filter(|(id, write)| {
            self.relay.kinds.contains(&self.evidence.tables[write.table].kind)
                && write.began >= self.relay.since
                && self.passes_filters(&write.key)
                && write.origin != Origin::Staged
                && !self.history.unattached_keys.contains(&write.key)
                && !(self.index == FIRST && self.history.diverted.contains(*id))
        })
    }

    fn passes_filters(&self, key: &str) -> bool {
        !self.evidence.has_filters || (route_of(key) == FILTERED_ROUTE) != (self.index == FIRST)
    }

    fn processes(&self) -> impl Iterator<Item = &'a Finished> {
        self.history.processes.iter().filter(|process| process.relay == self.index)
    }

    fn describe(&self, id: &str, write: &Write) -> String {
        let table = self.evidence.tables[write.table].name();
        let Write { key, began, ended, .. } = write;
        format!("{id} ({table}, key {key}, written from {began:.2?} to {ended:.2?}, relay {})", self.relay.name)
    }

    /// Returns whether the operator dropped the row, or may have erased it.
    fn is_discarded(&self, id: &str, write: &Write) -> bool {
        let mut erasures = self.history.erasures.iter();
        let may_be_erased = erasures.any(|erasure| erasure.key == write.key && write.began < erasure.ended);
        self.index == FIRST && (may_be_erased || self.history.dropped.contains(id))
    }

    /// Returns whether the administrator may have kept the row from the stream.
    fn may_miss_stream(&self, write: &Write) -> bool {
        let is_in_gap = self.history.gaps.iter().any(|gap| {
            gap.relay.is_none_or(|relay| relay == self.index)
                && gap.table.is_none_or(|table| table == write.table)
                && (write.is_backdated || !gap.is_for_backdated_rows)
                && write.began <= gap.period.end
                && write.ended >= gap.period.start
        });
        is_in_gap || (write.origin == Origin::Attached && !self.evidence.is_poll_mode)
    }

    /// Returns whether walpost has said that a row which missed the stream may be unpublished.
    fn is_reported(&self, id: &str, write: &Write) -> bool {
        let table = &self.evidence.tables[write.table];
        let is_warning = |line: &str| (line.contains(" WARN ") || line.contains(" ERROR ")) && table.is_named_in(line);
        self.processes().filter(|process| process.ended >= write.began).any(|process| {
            match process.line.split(' ').next() {
                Some("run") => process.code == Some(SOURCE_REFUSED) || process.lines().any(is_warning),
                Some("prune") => process.lines().any(|line| line.contains("proven")),
                Some("reconcile") => process.output.contains(&format!("\"{id}\"")),
                _ => false,
            }
        })
    }

    fn check_completeness(&self, findings: &mut Findings) {
        // A relay that refuses to run reports everything that it has not published.
        let is_stopped = self.history.stopped_relays.contains(&self.index);
        for (id, write) in self.required() {
            if self.first_deliveries.contains_key(id) || self.is_discarded(id, write) {
                continue;
            }
            if !self.evidence.in_tables.contains(id) {
                findings.add(Rule::NoUnpublishedRowDeleted, self.describe(id, write));
                continue;
            }
            let is_dead_letter = self.relay.open_dead_letters.contains(id);
            if !(is_dead_letter || is_stopped || (self.may_miss_stream(write) && self.is_reported(id, write))) {
                findings.add(Rule::NothingLost, self.describe(id, write));
            }
        }
    }

    /// Returns whether a command that warned about the order of this table was publishing when a record arrived.
    fn is_order_waived(&self, write: &Write, record: usize) -> bool {
        let table = &self.evidence.tables[write.table];
        let is_warning = |line: &str| {
            let is_of_fill = line.contains("fill_order_") || line.contains("fill_rows_updated");
            line.contains("reconcile_out_of_order") || (is_of_fill && table.is_named_in(line))
        };
        self.processes().any(|process| process.records.contains(&record) && process.lines().any(is_warning))
    }

    fn check_order(&self, findings: &mut Findings) {
        // For each key, the row with the latest first delivery so far.
        let mut latest: BTreeMap<&str, (&str, usize)> = BTreeMap::new();
        for (id, write) in self.required() {
            let Some(&record) = self.first_deliveries.get(id) else { continue };
            // Publishing such a row later, as its warning advises, cannot restore its place.
            if self.may_miss_stream(write) || self.is_order_waived(write, record) {
                continue;
            }
            match latest.get(write.key.as_str()) {
                Some((earlier, earlier_record)) if *earlier_record > record => {
                    let row = self.describe(id, write);
                    let case =
                        format!("{row} is record {record}, but the earlier {earlier} is record {earlier_record}");
                    findings.add(Rule::OrderKept, case);
                }
                _ => drop(latest.insert(&write.key, (id, record))),
            }
        }
    }

    fn check_records(&self, findings: &mut Findings) {
        let ledger: BTreeSet<&String> = self.evidence.ledger.iter().collect();
        for delivery in &self.relay.deliveries {
            let write = self.evidence.writes.get(&delivery.event_id).filter(|write| write.key == delivery.key);
            let may_be_committed = ledger.contains(&delivery.event_id) || self.history.has_failed_over;
            if !write.is_some_and(|write| may_be_committed && !write.is_rolled_back) {
                let case = format!("record {}, ID {}, key {}", delivery.index, delivery.event_id, delivery.key);
                findings.add(Rule::OnlyCommittedRows, case);
            }
        }
    }

    fn check_erasures(&self, findings: &mut Findings) {
        for erasure in &self.history.erasures {
            let later = self.relay.deliveries.iter().filter(|delivery| delivery.index >= erasure.first_record);
            for delivery in later.filter(|delivery| erasure.events.contains(&delivery.event_id)) {
                let case =
                    format!("{}, erased at {:.1?}, is record {}", delivery.event_id, erasure.ended, delivery.index);
                findings.add(Rule::ErasedStaysErased, case);
            }
        }
    }

    fn check_archive(&self, findings: &mut Findings) {
        let Some(archived) = &self.evidence.archived else { return };
        for (id, write) in self.committed() {
            // In poll mode, a drop or an erasure deletes the row.
            let is_exempt = (self.evidence.is_poll_mode && self.is_discarded(id, write))
                || self.history.unattached_keys.contains(&write.key);
            if !(is_exempt || self.evidence.in_tables.contains(id) || archived.contains(id)) {
                findings.add(Rule::PrunedRowsArchived, self.describe(id, write));
            }
        }
    }
}

#[cfg(test)]
mod tests;
