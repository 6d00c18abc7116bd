//! The results of a run, and their report.

use std::fmt;
use std::time::Duration;

use super::stage::MAX_MEMORY;
use super::{Deeds, Step};
use crate::checker::{Repeat, Repeats, Verdict, Window};
use crate::workload::{Misfit, Report};

/// One injection of a fault, and its result.
#[derive(Clone, Debug)]
pub struct Act {
    /// The scheduled step.
    pub step: Step,
    /// When the fault started, in milliseconds since the Unix epoch.
    pub struck_ms: i64,
    /// The commit time of the checkpoint when the fault started.
    pub checkpoint_ms: i64,
    /// When the fault was healed.
    pub healed_ms: i64,
    /// When the checkpoint was seen to cover everything committed before the heal.
    pub settled_ms: i64,
    /// Whether the fault had its intended effect while events were in flight.
    pub is_hit: bool,
    /// The evidence for `is_hit`.
    pub facts: String,
    /// The number of rows that were committed but not delivered during the fault.
    pub owed: i64,
    /// The number of Kafka clients that were sending just before the fault.
    pub clients: usize,
    /// The time from the heal to the first delivery of a new row, or `None` if none arrived.
    pub first_delivery: Option<Duration>,
    /// The time from the heal to the first delivery of a row committed after the heal.
    pub caught_up: Option<Duration>,
}

impl Act {
    /// Returns whether the fault hit and the relay recovered.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.is_hit && self.caught_up.is_some()
    }
}

fn time(time: Option<Duration>) -> String {
    time.map_or("never".to_owned(), |time| format!("{:.1} s", time.as_secs_f32()))
}

impl fmt::Display for Act {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = if self.is_hit { "hit" } else { "MISSED" };
        let Step { number, fault, .. } = self.step;
        let (first, caught_up) = (time(self.first_delivery), time(self.caught_up));
        write!(
            f,
            "{number:>4}  {fault:<26} {word}, {} rows pending; new rows after {first}, caught up after {caught_up}; {}",
            self.owed, self.facts
        )?;
        if self.clients > 1 {
            write!(f, "; {} clients were sending", self.clients)?;
        }
        Ok(())
    }
}

/// The results of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The seed for the schedule and the writers.
    pub seed: u64,
    /// Whether duplicates are allowed at all.
    pub repeats_allowed: Repeats,
    /// Whether the relay should have sent through several clients.
    pub expects_pool: bool,
    /// Every injection, in order.
    pub acts: Vec<Act>,
    /// The writers' transaction and row counts.
    pub writers: Report,
    /// The number of committed bad rows of each kind.
    pub misfits: Vec<(Misfit, usize)>,
    /// The operator's command counts.
    pub deeds: Deeds,
    /// The checker's result: rows that were lost, reordered, altered, or published without being committed.
    pub verdict: Verdict,
    /// The number of duplicates.
    pub repeats: usize,
    /// The number of duplicates that were dead letters being replayed when the relay crashed.
    pub repeated_letters: usize,
    /// The duplicates that no window allows.
    pub unexcused: Vec<Repeat>,
    /// The duplicate windows, each with its count of duplicates.
    pub windows: Vec<Window>,
    /// Other violations, such as an unexpected exit or a failed shutdown.
    pub violations: Vec<String>,
    /// How many times the relay was started.
    pub starts: u32,
    /// The highest memory use of any relay process, in bytes.
    pub peak_memory: u64,
    /// The log of each relay process.
    pub logs: Vec<String>,
}

impl Outcome {
    /// Returns whether the relay kept every guarantee and the run was conclusive.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.is_correct() && self.is_conclusive()
    }

    /// Returns whether the run tested what it was meant to: every fault hit in one of its attempts, dead letters
    /// were both replayed and dropped, and on a cluster a fault met several clients.
    fn is_conclusive(&self) -> bool {
        let has_hit = |step: &Step| self.acts.iter().any(|act| act.step.number == step.number && act.is_hit);
        let have_all_hit = !self.acts.is_empty() && self.acts.iter().all(|act| has_hit(&act.step));
        have_all_hit && self.has_looked_after_letters() && (!self.expects_pool || self.faults_with_pool() > 0)
    }

    fn faults_with_pool(&self) -> usize {
        self.acts.iter().filter(|act| act.clients > 1).count()
    }

    /// Returns whether the relay kept every guarantee.
    fn is_correct(&self) -> bool {
        self.verdict.is_clean(Repeats::Allowed)
            && self.unexcused.is_empty()
            && (self.repeats_allowed == Repeats::Allowed || self.repeats == 0)
            && self.windows.iter().all(|window| window.excess() == 0)
            && self.acts.iter().all(|act| act.caught_up.is_some())
            && self.is_small()
            && self.violations.is_empty()
    }

    /// Returns whether the relay's memory use was measured and stayed within the bound that its configuration implies.
    #[must_use]
    pub fn is_small(&self) -> bool {
        (1..=MAX_MEMORY).contains(&self.peak_memory)
    }

    /// Returns whether some dead letters were replayed and some were dropped. Otherwise the run did not test the DLQ.
    #[must_use]
    pub fn has_looked_after_letters(&self) -> bool {
        let counts = self.verdict.letters;
        counts.sent > 0 && counts.dropped > 0
    }

    /// Groups the unexplained duplicates by the last fault before them.
    fn unexcused_by_act(&self) -> Vec<(&Act, Vec<Repeat>)> {
        let end_of = |index: usize| self.acts.get(index + 1).map_or(i64::MAX, |next| next.struck_ms);
        let repeats_of = |(index, act): (usize, &Act)| {
            let times = act.struck_ms..end_of(index);
            self.unexcused.iter().copied().filter(|repeat| times.contains(&repeat.read_ms)).collect::<Vec<_>>()
        };
        let all = self.acts.iter().enumerate().map(|(index, act)| (act, repeats_of((index, act))));
        all.filter(|(_, repeats)| !repeats.is_empty()).collect()
    }

    /// Returns for each fault its name, its number of injections and hits, and the longest time to catch up.
    fn by_fault(&self) -> Vec<(&'static str, usize, usize, Option<Duration>)> {
        let mut faults: Vec<(&'static str, usize, usize, Option<Duration>)> = Vec::new();
        for act in &self.acts {
            let name = act.step.fault.name();
            let index = faults.iter().position(|(known, ..)| *known == name).unwrap_or_else(|| {
                faults.push((name, 0, 0, Some(Duration::ZERO)));
                faults.len() - 1
            });
            if let Some((_, count, hits, longest)) = faults.get_mut(index) {
                *count += 1;
                *hits += usize::from(act.is_hit);
                *longest = longest.zip(act.caught_up).map(|(longest, this)| longest.max(this));
            }
        }
        faults
    }
}

impl Outcome {
    fn write_dead_letters(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bad: usize = self.misfits.iter().map(|(_, count)| count).sum();
        let kinds: Vec<String> = self.misfits.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
        writeln!(f, "bad rows: {bad}: {}", kinds.join(", "))?;
        let idle = if self.has_looked_after_letters() { "" } else { ": NONE SENT, OR NONE DROPPED" };
        writeln!(f, "dead letters: {}{idle}", self.verdict.letters)?;
        let Deeds { commands, failed, replays, drops, unmarks, .. } = &self.deeds;
        writeln!(
            f,
            "operator: {commands} commands, {failed} failed during a fault; {replays} replays, {drops} drops, \
             {unmarks} unmarks"
        )
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hits = self.acts.iter().filter(|act| act.is_hit).count();
        let result = match (self.is_correct(), self.is_conclusive()) {
            (false, _) => "BAD",
            (true, false) => "INCONCLUSIVE",
            (true, true) => "GOOD",
        };
        writeln!(f, "{result}: seed {}", self.seed)?;
        writeln!(f, "faults: {}, of which {hits} hit", self.acts.len())?;
        for (name, count, hits, longest) in self.by_fault() {
            writeln!(f, "  {name:<26} {count:>3}, {hits:>3} hit; caught up after at most {}", time(longest))?;
        }
        let Report { transactions, in_doubt, failed, rolled_back_rows, .. } = self.writers;
        writeln!(
            f,
            "writers: {transactions} transactions finished, {rolled_back_rows} rows rolled back; {failed} transactions \
             interrupted, {in_doubt} interrupted during commit"
        )?;
        self.write_dead_letters(f)?;
        let [peak, limit] = [self.peak_memory, MAX_MEMORY].map(|bytes| bytes >> 20);
        let large = if self.is_small() { String::new() } else { format!(": NOT WITHIN THE LIMIT OF {limit} MiB") };
        writeln!(f, "relay: {} starts, peak memory {peak} MiB{large}", self.starts)?;
        if self.expects_pool {
            let most = self.acts.iter().map(|act| act.clients).max().unwrap_or(0);
            writeln!(f, "clients: several were sending at {} faults, and at most {most}", self.faults_with_pool())?;
        }
        let crashes = self.windows.len();
        writeln!(
            f,
            "duplicates: {} after {crashes} crashes, freezes and refused batches ({} dead letters, {} unexplained)",
            self.repeats,
            self.repeated_letters,
            self.unexcused.len()
        )?;
        for (act, repeats) in self.unexcused_by_act() {
            let last = repeats.last().map_or(0, |repeat| repeat.committed_ms);
            let Some(Repeat { committed_ms, read_ms, .. }) = repeats.first() else { continue };
            let Act { step, struck_ms, healed_ms, .. } = act;
            writeln!(
                f,
                "  {} after step {} {} ({struck_ms} to {healed_ms}): committed from {committed_ms} to {last}, first \
                 read at {read_ms}",
                repeats.len(),
                step.number,
                step.fault
            )?;
        }
        for window in self.windows.iter().filter(|window| window.excess() > 0) {
            let Window { cause, count, most, .. } = window;
            writeln!(f, "  {count} after {cause}, at most {} allowed", most.unwrap_or(0))?;
        }
        for violation in &self.violations {
            writeln!(f, "VIOLATION: {violation}")?;
        }
        for act in self.acts.iter().filter(|act| !act.is_good()) {
            writeln!(f, "NOT GOOD: {act}")?;
        }
        self.write_verdict(f)
    }
}

impl Outcome {
    fn write_verdict(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Verdict { committed, received, .. } = self.verdict;
        write!(f, "{committed} rows committed, {received} records received")?;
        let kinds = [
            ("lost", &self.verdict.lost),
            ("out of order", &self.verdict.out_of_order),
            ("delivered and dead-lettered", &self.verdict.double),
            ("valid rows failed", &self.verdict.blamed),
            ("published but not committed", &self.verdict.phantom),
            ("altered", &self.verdict.altered),
        ];
        for (name, cases) in kinds {
            write!(f, "\n  {name}: {}", cases.count())?;
            cases.examples().iter().try_for_each(|example| write!(f, "\n    {example}"))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::Fault;
    use crate::checker::{Cases, Census, Expected, Letter, LetterCounts, LetterState, Letters};

    fn good() -> Outcome {
        let (pause, lasts) = (Duration::ZERO, Duration::ZERO);
        let step = Step { number: 1, fault: Fault::RelayKill, pause, lasts, dice: 0 };
        let recovered = Some(Duration::from_secs(1));
        let act = Act {
            step,
            struck_ms: 10,
            checkpoint_ms: 1,
            healed_ms: 20,
            settled_ms: 30,
            is_hit: true,
            facts: "it died".to_owned(),
            owed: 7,
            clients: 1,
            first_delivery: recovered,
            caught_up: recovered,
        };
        let cause = "relay-kill".to_owned();
        Outcome {
            seed: 3,
            repeats_allowed: Repeats::Allowed,
            expects_pool: false,
            acts: vec![act],
            writers: Report::default(),
            misfits: vec![(Misfit::NoTopic, 2)],
            deeds: Deeds::default(),
            verdict: Verdict {
                letters: LetterCounts { open: 1, sent: 4, dropped: 2, parked: 5 },
                ..Verdict::default()
            },
            repeats: 2,
            repeated_letters: 0,
            unexcused: Vec::new(),
            windows: vec![Window { cause, checkpoint_ms: 1, crash_ms: 12, until_ms: None, most: Some(2), count: 2 }],
            violations: Vec::new(),
            starts: 2,
            peak_memory: 50 << 20,
            logs: Vec::new(),
        }
    }

    fn row() -> Expected {
        Expected {
            id: "00000000-0000-0000-0000-000000000001".to_owned(),
            topic: "t".to_owned(),
            key: None,
            value: None,
            headers: Vec::new(),
            sequence: None,
            timestamp_ms: None,
            is_misfit: Some(false),
        }
    }

    fn lost_row() -> Verdict {
        let mut audit = Census::default().audit(1);
        audit.take(&row());
        audit.finish()
    }

    fn failed_valid_row() -> Cases {
        let mut entries = Letters::default();
        let entry = Letter { state: LetterState::Dropped, is_parked: false, marked_ms: Some(1) };
        entries.add(&row().id, entry, "it is too large");
        let mut audit = Census::default().audit(1).with_letters(entries, &[]);
        audit.take(&row());
        audit.finish().blamed
    }

    #[test]
    fn each_problem_fails_the_run_and_is_reported() {
        type Case = (&'static str, fn(&mut Outcome));
        let cases: [Case; 13] = [
            ("MISSED", |outcome| outcome.acts[0].is_hit = false),
            ("never", |outcome| outcome.acts[0].caught_up = None),
            ("faults: 0", |outcome| outcome.acts.clear()),
            ("NONE SENT, OR NONE DROPPED", |outcome| outcome.verdict.letters.sent = 0),
            ("1 dropped, 1 open: NONE", |outcome| {
                outcome.verdict.letters = LetterCounts { open: 1, sent: 0, dropped: 1, parked: 0 }
            }),
            ("1 after step 1 relay-kill", |outcome| {
                outcome.unexcused.push(Repeat { id: [0; 2], committed_ms: 5, read_ms: 15, first_read_ms: 6 });
            }),
            ("2 after relay-kill, at most 1 allowed", |outcome| outcome.windows[0].most = Some(1)),
            ("VIOLATION: it ended", |outcome| outcome.violations.push("it ended".to_owned())),
            ("duplicates: 2 after", |outcome| outcome.repeats_allowed = Repeats::Forbidden),
            ("lost: 1", |outcome| outcome.verdict = lost_row()),
            ("valid rows failed: 1", |outcome| outcome.verdict.blamed = failed_valid_row()),
            ("peak memory 400 MiB: NOT WITHIN THE LIMIT", |outcome| outcome.peak_memory = 400 << 20),
            ("peak memory 0 MiB: NOT WITHIN THE LIMIT", |outcome| outcome.peak_memory = 0),
        ];
        assert!(good().is_good() && good().to_string().starts_with("GOOD: seed 3"));
        for (expected, break_outcome) in cases {
            let mut outcome = good();
            break_outcome(&mut outcome);
            let text = outcome.to_string();
            let is_harness = ["MISSED", "faults: 0"].contains(&expected) || expected.contains("NONE");
            let result = if is_harness { "INCONCLUSIVE: seed 3" } else { "BAD: seed 3" };
            assert!(!outcome.is_good() && text.starts_with(result) && text.contains(expected), "{expected}: {text}");
        }
    }

    #[test]
    fn miss_is_harmless_if_a_retry_of_the_step_hits() {
        let mut outcome = good();
        outcome.acts.insert(0, Act { is_hit: false, ..outcome.acts[0].clone() });
        assert!(outcome.is_good(), "{outcome}");
        outcome.acts[1].step.number += 1;
        assert!(!outcome.is_good(), "{outcome}");
    }
}
