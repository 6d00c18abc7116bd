//! `cargo xtask test`: the default tests, [suites](Suite), or the tests that match a filter.

mod harness;
mod pass;
mod program;
mod reruns;
mod results;
mod run;
mod sources;
mod suite;

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use clap::ValueEnum as _;
use walpost_testkit::servers::postgres_versions;

use self::pass::{OPTIONAL_FEATURES, Pass, Plan};
use self::program::Program;
use self::run::{BINARY_VARIABLE, RELEASE_VARIABLE, Run};
pub(crate) use self::suite::Suite;
use crate::cargo::run_cargo;
use crate::packages::install_packages;
use crate::{dependencies, interrupt, lint, mutants};

const SOAK: &str = "five_million_rows";

/// Runs the doc tests, and the tests of the default suites that are not marked as slow.
pub(crate) fn default() -> Result<()> {
    let mut run = Run::new(&[]);
    run.install_and_run(vec![Pass::Quick(Suite::DEFAULT.into())])?;
    doc_tests(&mut run)?;
    run.finish()
}

/// Runs the tests of the other suites that are not marked as slow.
pub(crate) fn extra() -> Result<()> {
    let mut suites = Suite::value_variants().to_vec();
    suites.retain(|suite| !Suite::DEFAULT.contains(suite));
    let mut run = Run::new(&[]);
    run.wants_memory_tests = true;
    run.install_and_run(vec![Pass::Quick(suites)])?;
    run.finish()
}

/// Runs every suite.
pub(crate) fn full() -> Result<()> {
    suites(Suite::value_variants(), &[])
}

/// Runs these suites, or those of their tests whose names contain one of `filters`.
pub(crate) fn suites(suites: &[Suite], filters: &[&str]) -> Result<()> {
    let mut passes = vec![Pass::Suites(suites.into())];
    if suites.contains(&Suite::Versions) {
        passes.extend(postgres_versions().map(Pass::DependentOn));
        passes.push(Pass::OldCluster);
    }
    if suites.contains(&Suite::Features) {
        passes.push(Pass::Features);
    }
    let mut run = Run::new(filters);
    run.wants_memory_tests = true;
    run.install_and_run(passes)?;
    if filters.is_empty() {
        for suite in suites {
            further_checks(*suite, &mut run)?;
        }
    }
    run.finish()
}

/// Runs the parts of a suite that are not in a test program.
fn further_checks(suite: Suite, run: &mut Run<'_>) -> Result<()> {
    match suite {
        Suite::Unit => doc_tests(run),
        Suite::Features => run.summary.step("clippy with the optional features", "cargo xtask features", || {
            lint::clippy_with_tests(OPTIONAL_FEATURES)
        }),
        Suite::Code => {
            run.summary.step("dependency rules", "cargo xtask dependencies", dependencies::run)?;
            run.summary.step("mutants", "cargo xtask mutants", mutants::run)
        }
        _ => Ok(()),
    }
}

fn doc_tests(run: &mut Run<'_>) -> Result<()> {
    let arguments = ["test", "--locked", "--workspace", "--no-fail-fast", "--doc"];
    run.summary.step("doc tests", "cargo test --workspace --doc", || run_cargo(&arguments, &[]))
}

/// Runs the tests whose names contain one of `filters`, slow tests included. With `versions`, runs only those in
/// `tests/`, on each of those PostgreSQL versions.
pub(crate) fn filtered(filters: &[&str], versions: &[u32]) -> Result<()> {
    let mut passes: Vec<Pass> = versions.iter().copied().map(Pass::AllOn).collect();
    if passes.is_empty() {
        passes.push(all_suites());
    }
    let mut run = Run::new(filters);
    run.install_and_run(passes)?;
    run.finish()
}

/// Runs the soak test, or the slow tests that these arguments of the test harness select.
pub(crate) fn soak(arguments: &[&str]) -> Result<()> {
    let arguments = if arguments.is_empty() { &[SOAK] } else { arguments };
    let programs = integration_program()?;
    let plan = Plan::new(all_suites(), &programs, arguments)?;
    install_packages(&plan.needs)?;
    let mut batch = plan.build()?.pop().context("no test matches the filters")?;
    let arguments = [&["--ignored"], arguments].concat();
    batch.tests = harness::list(&batch.executable, &arguments)?;
    ensure!(!batch.tests.is_empty(), "no slow test matches the filters");
    let mut environment = Vec::new();
    if run::needs_release_binary(&batch)? {
        environment.push((RELEASE_VARIABLE, run::release_binary()?));
    }
    let status = interrupt::run(batch.command(&environment).args(arguments))?;
    ensure!(status.success(), "the tests failed: {status}");
    Ok(())
}

/// Runs tests against a binary that was built elsewhere, and against the `packages` made from it. The caller has
/// installed the system packages.
pub(crate) fn on_program(program: &Path, packages: Option<&Path>, filters: &[&str]) -> Result<()> {
    let mut run = Run::new(filters);
    run.environment.push((BINARY_VARIABLE, program.into()));
    if let Some(packages) = packages {
        run.environment.push(("WALPOST_DIST", packages.into()));
    }
    run.run(&Plan::new(all_suites(), &integration_program()?, filters)?)?;
    run.finish()
}

fn all_suites() -> Pass {
    Pass::Suites(Suite::value_variants().into())
}

fn integration_program() -> Result<Vec<Program>> {
    Ok(Program::all()?.into_iter().filter(Program::is_integration).collect())
}
