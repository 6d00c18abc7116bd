//! The suites: everything that the default run leaves out, in parts of at most 15 minutes on two CPUs.

use std::collections::BTreeSet;
use std::fmt;

use anyhow::Result;
use clap::ValueEnum;
use walpost_testkit::servers::{Need, postgres_of, postgres_versions};

use super::harness::{self, INTEGRATION, Run, TESTS, TESTS_PER_CPU};
use super::{clippy, selection};
use crate::packages::install;
use crate::steps::Steps;
use crate::{dependencies, mutants, semver};

/// A named part of `--full`. The doc comments on the variants are their help text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Suite {
    /// Prune, replay, repair, reconcile, shadow, backfills, the guard and poll mode
    Commands,
    /// Dead letters, parking, exactly-once delivery and takeovers
    DeadLetters,
    /// Crashes, and faults of Kafka, PostgreSQL, the network and credentials
    Outages,
    /// The destinations other than Kafka
    Destinations,
    /// Short chaos runs for each mode and destination
    Chaos,
    /// All Debezium cases, schema registries, CloudEvents, redaction, traces and the examples
    Records,
    /// The release binary against the memory bounds in the manual
    Memory,
    /// The version-dependent tests on PostgreSQL 14 and 16 to 19, failovers and pg_upgrade
    Versions,
    /// The packages, the Helm chart, alerts, the status page and the benchmark's workloads; needs root
    Packages,
    /// The optional features msk-iam, kerberos and library-tls
    Features,
    /// The dependency rules, the Rust signatures of the last release, and the mutants
    Code,
}

impl fmt::Display for Suite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value().ok_or(fmt::Error)?;
        f.write_str(value.get_name())
    }
}

impl Suite {
    /// Runs the suite, after the tests have been compiled.
    pub(super) fn run(self) -> Result<()> {
        match self {
            Self::Code => check_code(),
            Self::Features => test_features(),
            Self::Versions => test_versions(),
            _ => self.run_slow_tests(),
        }
    }

    fn run_slow_tests(self) -> Result<()> {
        let tests = selection::slow_tests_of(self, &harness::list(TESTS, &["--ignored"])?);
        let release_binary = (self == Self::Memory).then(harness::release_binary).transpose()?;
        let kafka = harness::start_kafka()?;
        let tests_per_cpu = self.tests_per_cpu();
        Run { release_binary: release_binary.as_deref(), tests_per_cpu, ..Run::new(&kafka, TESTS) }.named(&tests)
    }

    fn tests_per_cpu(self) -> usize {
        match self {
            // Each of these tests keeps a CPU busy.
            Self::Chaos | Self::Memory => 1,
            _ => TESTS_PER_CPU,
        }
    }
}

fn check_code() -> Result<()> {
    let mut steps = Steps::default();
    steps.step("dependency rules", dependencies::run)?;
    steps.step("Rust signatures", semver::run)?;
    steps.step("mutants", mutants::run)?;
    steps.ensure_passed()
}

fn test_features() -> Result<()> {
    install(&[Need::Kerberos])?;
    let features = ["--features", "msk-iam,kerberos,library-tls"];
    clippy(&[&["--all-targets"][..], &features].concat())?;
    let programs = [TESTS, &features].concat();
    let tests = selection::matching(selection::WITH_FEATURES, &harness::list(&programs, &[])?)?;
    Run::new(&harness::start_kafka()?, &programs).named(&tests)
}

fn test_versions() -> Result<()> {
    harness::install_servers(&Vec::from_iter(postgres_versions()))?;
    let mut steps = Steps::default();
    steps.step("tests that start their own version", || Suite::Versions.run_slow_tests())?;
    let tests = harness::list(INTEGRATION, &[])?;
    for major in postgres_versions() {
        test_on(major, &selection::on_version(major, &tests)?, &mut steps)?;
    }
    steps.ensure_passed()
}

/// Runs integration tests on another version of PostgreSQL, as one step.
pub(super) fn test_on(major: u32, tests: &BTreeSet<String>, steps: &mut Steps) -> Result<()> {
    steps.step(&format!("tests on PostgreSQL {major}"), || {
        let postgres = postgres_of(major)?;
        let release_binary = super::release_binary_for(tests)?;
        let kafka = harness::start_kafka()?;
        let run = Run::new(&kafka, INTEGRATION);
        Run { postgres: Some(&postgres), release_binary: release_binary.as_deref(), ..run }.named(tests)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nightly_workflow_runs_each_suite() {
        let workflow = include_str!("../../../.github/workflows/suites.yml");
        for suite in Suite::value_variants() {
            assert!(workflow.contains(&format!("- {suite}\n")), "{suite}");
        }
    }

    #[test]
    fn manual_has_a_row_for_each_suite() {
        let manual = include_str!("../../../docs/testing.md");
        for suite in Suite::value_variants() {
            assert!(manual.contains(&format!("\n| `{suite}` |")), "{suite}");
        }
    }
}
