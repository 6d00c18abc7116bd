//! walpost publishes the same records as a real Debezium did, case by case. See `tests/fixtures/conformance/README.md`.
//!
//! The test runs end to end, with a real PostgreSQL, the real binary and a real Kafka. Most cases share a relay with
//! similar cases. `WALPOST_CASE=name` runs one case alone and shows its differences. Fields that a case does not
//! specify are not compared.

mod batch;
mod case;
mod compare;
mod dead_letters;
mod not_yet;
mod replay;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::io::Write as _;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use batch::BatchRunner;
use case::Case;
use not_yet::{Difference, NOT_YET, difference_of};
use replay::SoloRunner;

/// The environment variable that selects a single case.
const CASE_VARIABLE: &str = "WALPOST_CASE";

/// The quick test runs one in this many cases.
const SAMPLE_INTERVAL: usize = 10;

/// The number of relays that run concurrently, each with its own database.
const WORKERS: usize = 3;

/// The maximum number of cases that share a relay.
const BATCH_SIZE: usize = 100;

/// The result of a step. The error is a message for the test's output.
type Outcome<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

/// A finished case, and how it differs from its expectation.
struct CaseResult {
    name: String,
    difference: Option<String>,
}

impl CaseResult {
    /// Marks all cases as failed with the same difference.
    fn differing(cases: &[Case], difference: &str) -> Vec<Self> {
        let one = |case: &Case| Self { name: case.name.clone(), difference: Some(difference.to_owned()) };
        cases.iter().map(one).collect()
    }
}

#[test]
fn sample_of_the_recorded_cases_matches_debezium() {
    let sample: Vec<Case> = possible_cases().into_iter().step_by(SAMPLE_INTERVAL).collect();
    let _cpus = crate::support::rig::lock_cpus();
    assert_parity(&run(&sample));
}

#[test]
#[ignore = "slow: replays two thousand cases"]
fn every_recorded_case_matches_debezium() {
    let mut cases = possible_cases();
    if let Ok(selected) = std::env::var(CASE_VARIABLE) {
        cases.retain(|case| case.name == selected);
        assert!(!cases.is_empty(), "there is no case {selected:?} that this PostgreSQL version can run");
    }
    let _cpus = crate::support::rig::lock_cpus();
    assert_parity(&run(&cases));
}

/// Returns the cases that the server's version can run.
fn possible_cases() -> Vec<Case> {
    let all = Case::read_all().unwrap();
    let names: BTreeSet<&str> = all.iter().map(|case| case.name.as_str()).collect();
    assert_eq!(names.len(), all.len(), "two cases have the same name");
    let unknown: Vec<_> = NOT_YET.iter().filter(|(name, _)| !names.contains(name)).collect();
    assert!(unknown.is_empty(), "NOT_YET lists unknown cases: {unknown:?}");
    let version = SoloRunner::version().unwrap();
    let (possible, unsupported): (Vec<Case>, Vec<Case>) =
        all.iter().cloned().partition(|case| case.is_possible_on(version));
    assert!(unsupported.len() < 30, "of {} cases, {} cannot run on version {version}", all.len(), unsupported.len());
    possible
}

/// Runs the cases on several workers. Each worker runs its batches first, then cases that need their own relay.
fn run(cases: &[Case]) -> Vec<CaseResult> {
    let (shared, alone): (Vec<&Case>, Vec<&Case>) =
        cases.iter().partition(|case| cases.len() > 1 && case.can_share_relay());
    let batches = batches(&shared);
    let (next, results) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    let done = |more: Vec<CaseResult>| results.lock().unwrap().extend(more);
    thread::scope(|scope| {
        for worker in 0..WORKERS.min(cases.len()) {
            let (next, alone, batches) = (&next, &alone, &batches);
            scope.spawn(move || {
                run_batches(batches.iter().skip(worker).step_by(WORKERS).map(Vec::as_slice), done);
                let runner = SoloRunner::open().unwrap();
                while let Some(case) = alone.get(next.fetch_add(1, Ordering::Relaxed)) {
                    done(vec![runner.run(case)]);
                }
            });
        }
    });
    let mut results = results.into_inner().unwrap();
    results.sort_by(|a, b| a.name.cmp(&b.name));
    results
}

/// Splits cases into batches that can share a relay. The cases of a batch have the same publication options.
fn batches<'a>(cases: &[&'a Case]) -> Vec<Vec<&'a Case>> {
    let mut kinds = BTreeMap::<&str, Vec<&Case>>::new();
    for case in cases {
        kinds.entry(&case.publication).or_default().push(case);
    }
    kinds.values().flat_map(|cases| cases.chunks(BATCH_SIZE)).map(<[&Case]>::to_vec).collect()
}

/// Runs batches one after another on one worker.
fn run_batches<'a>(batches: impl Iterator<Item = &'a [&'a Case]>, done: impl Fn(Vec<CaseResult>)) {
    // Each worker of this process has its own topics.
    static STARTED: AtomicUsize = AtomicUsize::new(0);
    let worker = STARTED.fetch_add(1, Ordering::Relaxed);
    let mut runner = BatchRunner::open(worker).unwrap();
    for batch in batches {
        let prefixed = batch.iter().enumerate().map(|(index, case)| case.with_batch_prefix(worker, index));
        done(runner.run(&prefixed.collect::<Outcome<Vec<_>>>().unwrap()));
    }
}

/// Fails unless every case matches its recording, or differs from it exactly as [`NOT_YET`] says.
fn assert_parity(results: &[CaseResult]) {
    let failures: Vec<String> = results.iter().filter_map(failure).collect();
    let known = results.iter().filter(|result| difference_of(&result.name).is_some()).count();
    let tally = format!("parity: {} cases, {known} with a known difference, {} wrong", results.len(), failures.len());
    // Bypasses the capture of the test's output, because the count is also of interest when the test passes.
    let _ = writeln!(std::io::stderr(), "{tally}");
    assert!(failures.is_empty(), "{tally}\n\n{}", failures.join("\n\n"));
}

/// Describes how a case failed. All known differences but one are already part of the case's expectation.
fn failure(CaseResult { name, difference }: &CaseResult) -> Option<String> {
    if difference_of(name) != Some(Difference::ValuesDiffer) {
        return difference.as_ref().map(|difference| format!("{name}:\n  {difference}"));
    }
    let Some(difference) = difference else { return Some(format!("{name} passes; remove it from NOT_YET")) };
    // Each difference has a heading, and its details are indented by four spaces or more.
    let mut headings = difference.lines().filter(|line| !line.starts_with("    "));
    (!headings.all(|heading| heading.trim() == "differs in value:")).then(|| format!("{name}:\n  {difference}"))
}
