//! Decides which programs, packages and tests a command needs.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

use anyhow::{Result, ensure};
use walpost_testkit::servers::{Need, OLD_CLUSTER_VARIABLE};

use super::harness::{self, Batch};
use super::program::{self, Program};
use super::reruns;
use super::sources::{self, Declaration};
use super::suite::Suite;

/// The cargo options that enable the optional features.
pub(super) const OPTIONAL_FEATURES: &[&str] = &["--features", "test-features/optional"];

/// Tests that can share one queue, because they need the same build and the same version of PostgreSQL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Pass {
    /// The tests of these suites that are not marked as slow.
    Quick(Vec<Suite>),
    /// All tests of these suites.
    Suites(Vec<Suite>),
    /// All tests in `tests/`, on this major version.
    AllOn(u32),
    /// The tests that depend on this major version.
    DependentOn(u32),
    /// The main tests, on a cluster that looks years old.
    OldCluster,
    /// The tests that depend on the optional features, in a build with those.
    Features,
}

impl fmt::Display for Pass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Quick(_) | Self::Suites(_) => write!(f, "tests"),
            Self::AllOn(major) | Self::DependentOn(major) => write!(f, "tests on PostgreSQL {major}"),
            Self::OldCluster => write!(f, "tests on an old cluster"),
            Self::Features => write!(f, "tests with the optional features"),
        }
    }
}

impl Pass {
    pub(super) fn postgres(&self) -> Option<u32> {
        match self {
            Self::AllOn(major) | Self::DependentOn(major) => Some(*major),
            Self::Quick(_) | Self::Suites(_) | Self::OldCluster | Self::Features => None,
        }
    }

    /// Returns the command that runs some tests of this pass again.
    pub(super) fn rerun(&self, tests: &[&str]) -> String {
        let tests = tests.join(" ");
        match self {
            Self::Quick(_) | Self::Suites(_) => format!("cargo xtask test {tests}"),
            Self::AllOn(major) | Self::DependentOn(major) => format!("cargo xtask test --postgres {major} {tests}"),
            Self::OldCluster => format!("{OLD_CLUSTER_VARIABLE}=1 cargo xtask test {tests}"),
            Self::Features => format!("cargo xtask test --suite features {tests}"),
        }
    }

    /// Returns what a test needs in this pass, or `None` if the pass cannot include it.
    fn needs_of(&self, program: &Program, test: &Declaration) -> Result<Option<Vec<Need>>> {
        let suite = program.suite_of(&test.module)?;
        Ok(match self {
            Self::Quick(suites) => suites.contains(&suite).then(|| suite.needs(false)),
            Self::Suites(suites) => suites.contains(&suite).then(|| suite.needs(test.is_slow)),
            Self::AllOn(_) => {
                program.is_integration().then(|| [suite.needs(test.is_slow), vec![Need::PostgresVersions]].concat())
            }
            Self::DependentOn(_) => program.is_integration().then(|| Suite::Versions.needs(true)),
            Self::OldCluster => {
                let is_main = reruns::ON_OLD_CLUSTER.iter().any(|pattern| test.may_match(pattern));
                is_main.then(|| suite.needs(true))
            }
            Self::Features => {
                let is_dependent = reruns::WITH_FEATURES.iter().any(|pattern| test.may_match(pattern));
                is_dependent.then(|| Suite::Features.needs(true))
            }
        })
    }

    /// Returns those of a program's tests that this pass runs.
    fn select(&self, program: &Program, executable: &Path, all: &BTreeSet<String>) -> Result<BTreeSet<String>> {
        match self {
            Self::Quick(suites) => of_suites(program, suites, &(all - &harness::list(executable, &["--ignored"])?)),
            Self::Suites(suites) => of_suites(program, suites, all),
            Self::AllOn(_) => Ok(all.clone()),
            Self::DependentOn(major) => reruns::on_version(*major, all),
            Self::OldCluster => Ok(reruns::on_old_cluster(all)),
            Self::Features => Ok(reruns::with_features(all)),
        }
    }
}

fn of_suites(program: &Program, suites: &[Suite], tests: &BTreeSet<String>) -> Result<BTreeSet<String>> {
    let mut selected = BTreeSet::new();
    for test in tests {
        if suites.contains(&program.suite_of(test)?) {
            selected.insert(test.clone());
        }
    }
    Ok(selected)
}

/// What the sources say about a pass, before anything is compiled.
pub(super) struct Plan<'a> {
    pub(super) pass: Pass,
    pub(super) programs: Vec<&'a Program>,
    pub(super) needs: Vec<Need>,
    filters: &'a [&'a str],
}

impl<'a> Plan<'a> {
    pub(super) fn new(pass: Pass, all: &'a [Program], filters: &'a [&'a str]) -> Result<Self> {
        let names = names_in(filters);
        let mut programs = Vec::new();
        let mut needs = BTreeSet::new();
        for program in all {
            // Without a filter, a program runs even if its sources show no test.
            let mut is_needed = names.is_empty()
                && matches!(&pass, Pass::Quick(suites) | Pass::Suites(suites) if program.belongs_to(suites));
            for test in sources::declarations(&program.root)? {
                if (names.is_empty() || names.iter().any(|name| test.may_match(name)))
                    && let Some(own_needs) = pass.needs_of(program, &test)?
                {
                    needs.extend(own_needs);
                    is_needed = true;
                }
            }
            if is_needed {
                programs.push(program);
            }
        }
        Ok(Self { pass, programs, needs: Vec::from_iter(needs), filters })
    }

    /// Compiles the programs, and selects their tests.
    pub(super) fn build(&self) -> Result<Vec<Batch<'a>>> {
        let options = if self.pass == Pass::Features { OPTIONAL_FEATURES } else { &[] };
        let executables = program::build(&self.programs, options)?;
        let mut batches = Vec::new();
        for (program, executable) in self.programs.iter().zip(executables) {
            let all = harness::list(&executable, &[])?;
            ensure_declared(program, &all)?;
            let matching = harness::list(&executable, self.filters)?;
            let tests = &self.pass.select(program, &executable, &all)? & &matching;
            batches.push(Batch { program, executable, tests });
        }
        Ok(batches)
    }
}

/// Returns the filters without the options of the test harness that may be among them, such as `--skip NAME`.
pub(super) fn names_in<'a>(filters: &[&'a str]) -> Vec<&'a str> {
    let mut names = Vec::new();
    let mut is_value = false;
    for filter in filters {
        if !is_value && !filter.starts_with('-') {
            names.push(*filter);
        }
        is_value = matches!(*filter, "--skip" | "--test-threads");
    }
    names
}

/// Fails if a filter would miss one of a program's tests.
fn ensure_declared(program: &Program, tests: &BTreeSet<String>) -> Result<()> {
    let declarations = sources::declarations(&program.root)?;
    for test in tests {
        ensure!(
            declarations.iter().any(|declaration| declaration.may_match(test)),
            "a filter cannot find {test} in the sources of {}; declare it as a plain #[test] function, or extend \
             xtask/src/test/sources.rs",
            program.package
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum as _;

    use super::*;

    #[test]
    fn unit_test_needs_only_its_own_program_and_no_server() {
        let all = Program::all().unwrap();
        let plan = Plan::new(Pass::Suites(Suite::value_variants().into()), &all, &["protocol::lsn::"]).unwrap();
        assert_eq!(Vec::from_iter(plan.programs.iter().map(|program| &program.package)), ["walpost-core"]);
        assert_eq!(plan.needs, [Need::Build]);
    }

    #[test]
    fn default_run_needs_no_server_but_postgres_and_kafka() {
        let all = Program::all().unwrap();
        let plan = Plan::new(Pass::Quick(Suite::DEFAULT.into()), &all, &[]).unwrap();
        assert_eq!(plan.needs, [Need::Build, Need::Postgres, Need::Kafka, Need::Procps]);
    }

    #[test]
    fn full_run_builds_every_program() {
        let all = Program::all().unwrap();
        let plan = Plan::new(Pass::Suites(Suite::value_variants().into()), &all, &[]).unwrap();
        assert_eq!(plan.programs.len(), all.len());
    }

    #[test]
    fn options_of_the_harness_are_not_names() {
        assert_eq!(names_in(&["a", "--skip", "b", "--exact", "c"]), ["a", "c"]);
    }

    #[test]
    fn rerun_keeps_the_version_and_the_features() {
        for (pass, expected) in [
            (Pass::Quick(Vec::new()), "cargo xtask test a b"),
            (Pass::DependentOn(14), "cargo xtask test --postgres 14 a b"),
            (Pass::Features, "cargo xtask test --suite features a b"),
        ] {
            assert_eq!(pass.rerun(&["a", "b"]), expected);
        }
    }
}
