//! Runs passes: installs their packages, compiles their programs, starts the broker and records the results.

use std::ffi::{OsStr, OsString};
use std::process::Command;
use std::time::Instant;
use std::{env, thread};

use anyhow::{Context as _, Result, anyhow, ensure};
use walpost_testkit::servers::{self, KAFKA_VARIABLE, Need, PROGRAMS_VARIABLE, postgres_of, start_shared_kafka};

use super::harness::{self, Batch, Environment};
use super::pass::{Pass, Plan, names_in};
use super::program::Program;
use super::results::Results;
use super::suite::Suite;
use crate::cargo::{run_cargo, target_directory};
use crate::files::output_of;
use crate::interrupt;
use crate::packages::{install_or_warn, install_packages};
use crate::summary::{Failure, Summary};

/// The variable that replaces the binary under test.
pub(super) const BINARY_VARIABLE: &str = "WALPOST_BINARY";

/// The variable that names the binary whose memory the tests measure.
pub(super) const RELEASE_VARIABLE: &str = "WALPOST_RELEASE_BINARY";

/// With more failed tests than this, the summary suggests the whole command again.
const MAX_FAILURES: usize = 20;

/// A few tests start the broker themselves, and only if they need it. More would starve one that has their priority.
const MAX_TESTS_WITH_OWN_BROKER: usize = 50;

/// One call of `cargo xtask test`.
#[derive(Default)]
pub(super) struct Run<'a> {
    pub(super) filters: &'a [&'a str],
    pub(super) environment: Environment,
    /// Whether the caller has asked for the memory tests, whose release build takes minutes.
    pub(super) wants_memory_tests: bool,
    pub(super) summary: Summary,
    /// The filters that no test has matched so far.
    unmatched: Vec<&'a str>,
    passed: usize,
    failed: usize,
}

impl<'a> Run<'a> {
    pub(super) fn new(filters: &'a [&'a str]) -> Self {
        let wants_memory_tests = filters.iter().any(|filter| filter.starts_with("memory::"));
        Self { filters, wants_memory_tests, unmatched: names_in(filters), ..Self::default() }
    }

    /// Installs the system packages of all these passes, and then runs each.
    pub(super) fn install_and_run(&mut self, passes: Vec<Pass>) -> Result<()> {
        let programs = Program::all()?;
        let mut plans = Vec::new();
        for pass in passes {
            plans.push(Plan::new(pass, &programs, self.filters)?);
        }
        let needs: Vec<Need> = plans.iter().flat_map(|plan| plan.needs.clone()).collect();
        if self.filters.is_empty() {
            install_packages(&needs)?;
        } else {
            // The needs are those of whole suites, so the matching tests may do without.
            install_or_warn(&needs);
        }
        plans.iter().try_for_each(|plan| self.run(plan))
    }

    /// Runs one pass and records its outcome. Returns an error only if xtask was interrupted.
    pub(super) fn run(&mut self, plan: &Plan<'_>) -> Result<()> {
        let since = Instant::now();
        let outcome = self.build_and_test(plan);
        interrupt::check()?;
        let failure = match outcome {
            Ok(results) if results.passed == 0 && results.failed.is_empty() => return Ok(()),
            Ok(results) => {
                self.passed += results.passed;
                self.failed += results.failed.len();
                failure_of(&plan.pass, &results)
            }
            Err(error) => Some(Failure { cause: format!("{error:#}"), rerun: own_command() }),
        };
        self.summary.record(&format!("build and {}", plan.pass), since.elapsed(), failure);
        Ok(())
    }

    fn build_and_test(&mut self, plan: &Plan<'_>) -> Result<Results> {
        let mut batches = self.build(plan)?;
        for test in batches.iter().flat_map(|batch| &batch.tests) {
            self.unmatched.retain(|filter| !test.contains(filter));
        }
        self.leave_out_stray_memory_tests(&mut batches);
        let count = count(&batches);
        if count == 0 {
            return Ok(Results::default());
        }
        let mut environment = self.environment.clone();
        if let Some(major) = plan.pass.postgres() {
            environment.push((PROGRAMS_VARIABLE, postgres_of(major)?.into()));
        }
        if plan.pass == Pass::OldCluster {
            environment.push((servers::OLD_CLUSTER_VARIABLE, "1".into()));
        }
        if batches.iter().map(needs_release_binary).collect::<Result<Vec<bool>>>()?.contains(&true) {
            environment.push((RELEASE_VARIABLE, release_binary()?));
        }
        say!("==> {}: {count} selected", plan.pass);
        let needs_broker = plan.needs.contains(&Need::Kafka) && count > MAX_TESTS_WITH_OWN_BROKER;
        let kafka = needs_broker.then(start_shared_kafka).transpose().context("cannot start the shared broker")?;
        if let Some(kafka) = &kafka {
            environment.push((KAFKA_VARIABLE, kafka.bootstrap().into()));
        }
        let results = harness::run(&batches, &environment)?;
        for line in results.slowest() {
            say!("slowest: {line}");
        }
        Ok(results)
    }

    /// Downloads Kafka while the code compiles. With a filter, the first test that needs it does that.
    fn build<'p>(&self, plan: &Plan<'p>) -> Result<Vec<Batch<'p>>> {
        if !self.filters.is_empty() || !plan.needs.contains(&Need::Kafka) {
            return plan.build();
        }
        thread::scope(|scope| {
            let download = scope.spawn(|| servers::install(&[Need::Kafka]));
            let batches = plan.build()?;
            download.join().map_err(|_| anyhow!("the thread that downloads Kafka panicked"))??;
            Ok(batches)
        })
    }

    /// Keeps the memory tests only if the caller has asked for them, or if nothing else matches.
    fn leave_out_stray_memory_tests(&mut self, batches: &mut [Batch<'_>]) {
        let before = count(batches);
        let has_others =
            batches.iter().any(|batch| batch.tests.iter().any(|test| !measures_memory(batch.program, test)));
        if self.wants_memory_tests || !has_others {
            return;
        }
        for batch in batches.iter_mut() {
            batch.tests.retain(|test| !measures_memory(batch.program, test));
        }
        if count(batches) < before {
            self.summary
                .skip("memory tests", "they need a release build; select them with a filter that starts with memory::");
        }
    }

    /// Prints the summary, and fails if anything did or if no test ran.
    pub(super) fn finish(self) -> Result<()> {
        let outcome = self.summary.ensure_passed();
        ensure!(
            outcome.is_err() || self.passed > 0,
            "no test matches {:?}; a filter is part of a name such as protocol::lsn::tests::rejects_malformed_lsn. For \
             the tests of optional features such as kerberos, add --suite features",
            self.filters.join(" ")
        );
        self.summary.print();
        // After a failed build, the names of the tests are unknown.
        if self.passed > 0 {
            for filter in &self.unmatched {
                say!("warning: no test matches {filter}");
            }
        }
        say!("{} passed, {} failed", self.passed, self.failed);
        outcome
    }
}

fn count(batches: &[Batch<'_>]) -> usize {
    batches.iter().map(|batch| batch.tests.len()).sum()
}

fn measures_memory(program: &Program, test: &str) -> bool {
    program.suite_of(test).is_ok_and(|suite| suite == Suite::Memory)
}

pub(super) fn needs_release_binary(batch: &Batch<'_>) -> Result<bool> {
    let slow = harness::list(&batch.executable, &["--ignored"])?;
    Ok(batch.tests.intersection(&slow).any(|test| measures_memory(batch.program, test)))
}

/// Returns the path of the binary whose memory the tests measure, and removes it from the page cache.
pub(super) fn release_binary() -> Result<OsString> {
    let program = named_or_built_binary()?;
    evict_from_page_cache(&program)?;
    Ok(program)
}

/// Linux caches a newly written file in large blocks, and maps a whole block when a process touches one of its pages.
/// Several megabytes of unused code would then count as resident, but only in the first run after a build.
fn evict_from_page_cache(program: &OsStr) -> Result<()> {
    // The kernel cannot evict pages that it has not written yet.
    output_of(Command::new("sync").arg(program))?;
    let mut input = OsString::from("if=");
    input.push(program);
    output_of(Command::new("dd").arg(input).args(["iflag=nocache", "count=0"]))?;
    Ok(())
}

/// Builds the binary that `cargo install` would, unless the caller has named another, and returns its path.
fn named_or_built_binary() -> Result<OsString> {
    if let Some(program) = env::var_os(RELEASE_VARIABLE).or_else(|| env::var_os(BINARY_VARIABLE)) {
        return Ok(program);
    }
    run_cargo(&["build", "--locked", "--release", "--package", "walpost"], &[])?;
    Ok(target_directory()?.join("release/walpost").into())
}

fn failure_of(pass: &Pass, results: &Results) -> Option<Failure> {
    let names: Vec<&str> = results.failed.keys().map(String::as_str).collect();
    if names.is_empty() {
        return None;
    }
    let mut lines = Vec::new();
    for (index, (name, message)) in results.failed.iter().enumerate() {
        lines.push(name.clone());
        if index < MAX_FAILURES {
            lines.extend(message.lines().map(|line| format!("    {line}")));
        }
    }
    if results.not_run > 0 {
        lines.push(format!("tests that did not start: {}", results.not_run));
    }
    let rerun = if names.len() > MAX_FAILURES || results.not_run > 0 { own_command() } else { pass.rerun(&names) };
    Some(Failure { cause: lines.join("\n"), rerun })
}

fn own_command() -> String {
    format!("cargo xtask {}", Vec::from_iter(env::args().skip(1)).join(" "))
}
