//! `cargo xtask test`: the checks and the default tests, cheapest first, or the [suites](Suite) that hold the rest.
//!
//! The output of the default run ends with that of `cargo test`, so that tools find the test counts there.

mod harness;
mod selection;
mod suite;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use anyhow::{Result, anyhow, ensure};
use clap::ValueEnum as _;
use walpost_testkit::servers::{Kafka, Language};

use self::harness::{INTEGRATION, Run, TESTS};
use self::selection::SOAK;
pub(crate) use self::suite::Suite;
use crate::public_items;
use crate::steps::{Steps, run_cargo};

/// The two halves of [`TESTS`]. The patterns select each test program once, and `integration` is in the first half.
const HALVES: [&[&str]; 2] = [
    &["test", "--locked", "--workspace", "--no-fail-fast", "--test", "i*"],
    &["test", "--locked", "--workspace", "--no-fail-fast", "--test", "[!i]*", "--lib", "--bins"],
];

/// Runs the checks and all tests that are not marked `#[ignore]`.
pub(crate) fn default() -> Result<()> {
    run_default(&skip_unavailable_tools())
}

fn run_default(skipped: &[&str]) -> Result<()> {
    let mut steps = Steps::default();
    steps.step("installing packages", || crate::packages::install_packages(harness::NEEDS))?;
    steps.ensure_passed()?;
    // The servers download while the code compiles.
    thread::scope(|scope| {
        let servers = scope.spawn(|| harness::install_servers(&[]));
        let built = check(&mut steps).and_then(|()| steps.ensure_passed()).and_then(|()| harness::compile(&mut steps));
        // Wait even after a failed check, so that no package is left half installed.
        let installed = servers.join().unwrap_or_else(|_| Err(anyhow!("the installer thread panicked")));
        built.and_then(|()| steps.step("installing servers", || installed))
    })?;
    steps.step("a suite for each slow test", || {
        selection::check(&harness::list(TESTS, &[])?, &harness::list(TESTS, &["--ignored"])?)
    })?;
    steps.ensure_passed()?;
    test_halves(&harness::start_kafka()?, skipped)
}

/// Runs the default tests and all suites, and skips nothing.
pub(crate) fn full() -> Result<()> {
    let mut steps = Steps::default();
    steps.step("default tests", || run_default(&[]))?;
    run_suites(Suite::value_variants(), steps)
}

/// Runs these suites in turn.
pub(crate) fn suites(suites: &[Suite]) -> Result<()> {
    run_suites(suites, Steps::default())
}

fn run_suites(suites: &[Suite], mut steps: Steps) -> Result<()> {
    harness::prepare(&[])?;
    for suite in suites {
        steps.step(&format!("suite {suite}"), || suite.run())?;
    }
    steps.print_summary();
    steps.ensure_passed()
}

/// Runs the tests whose names contain one of `filters`, slow tests included. With `versions`, runs only the integration
/// tests, on each of those PostgreSQL versions.
pub(crate) fn filtered(filters: &[&str], versions: &[u32]) -> Result<()> {
    harness::prepare(versions)?;
    let selection = [&["--skip", SOAK], filters].concat();
    if versions.is_empty() {
        return run_named(&without_stray_memory_tests(harness::list(TESTS, &selection)?));
    }
    let tests = without_stray_memory_tests(harness::list(INTEGRATION, &selection)?);
    let mut steps = Steps::default();
    for &major in versions {
        suite::test_on(major, &tests, &mut steps)?;
    }
    steps.ensure_passed()
}

/// Runs the soak test, or the slow tests that the filters select.
pub(crate) fn soak(filters: &[&str]) -> Result<()> {
    harness::prepare(&[])?;
    let filters = if filters.is_empty() { &[SOAK] } else { filters };
    let selection = [&["--ignored"], filters].concat();
    let tests = harness::list(INTEGRATION, &selection)?;
    ensure!(!tests.is_empty(), "no slow test matches the filters");
    let release_binary = release_binary_for(&tests)?;
    let kafka = harness::start_kafka()?;
    Run { release_binary: release_binary.as_deref(), ..Run::new(&kafka, INTEGRATION) }.selected(&selection)
}

/// Runs integration tests against a binary that was built elsewhere, and against the `packages` made from it.
pub(crate) fn on_program(program: &Path, packages: Option<&Path>, filters: &[&str]) -> Result<()> {
    harness::prepare(&[])?;
    let tests = harness::list(INTEGRATION, filters)?;
    let kafka = harness::start_kafka()?;
    Run { binary: Some(program), packages, ..Run::new(&kafka, INTEGRATION) }.named(&tests)
}

fn run_named(tests: &BTreeSet<String>) -> Result<()> {
    let release_binary = release_binary_for(tests)?;
    let kafka = harness::start_kafka()?;
    Run { release_binary: release_binary.as_deref(), ..Run::new(&kafka, TESTS) }.named(tests)
}

fn measures_memory(test: &str) -> bool {
    selection::suite_of(test) == Some(Suite::Memory)
}

/// Keeps the memory tests only if a filter selects nothing else, because their release build takes minutes.
fn without_stray_memory_tests(tests: BTreeSet<String>) -> BTreeSet<String> {
    let (memory, others): (BTreeSet<_>, BTreeSet<_>) = tests.into_iter().partition(|test| measures_memory(test));
    if others.is_empty() {
        return memory;
    }
    if !memory.is_empty() {
        say!("note: leaving out the memory tests that match; run them with `cargo xtask test --suite memory`");
    }
    others
}

/// Builds the release binary if one of these tests measures it.
fn release_binary_for(tests: &BTreeSet<String>) -> Result<Option<PathBuf>> {
    tests.iter().any(|test| measures_memory(test)).then(harness::release_binary).transpose()
}

/// Returns the arguments that skip the tests whose toolchain or server cannot be installed. CI skips nothing.
fn skip_unavailable_tools() -> Vec<&'static str> {
    let mut arguments = Vec::new();
    let has_micromamba = Command::new("micromamba").arg("--version").output().is_ok();
    for (is_available, tests) in [
        (Language::Go.is_available(), "languages::go_"),
        (Language::TypeScript.is_available(), "languages::typescript_"),
        (Language::Go.is_available(), "real_libraries::go_"),
        (Language::Go.is_available(), "::nats::"),
        (Language::Go.is_available(), "messages::nats_"),
        (has_micromamba, "::rabbitmq::"),
        (has_micromamba, "first_event::redis"),
        (has_micromamba, "::redis::"),
        (has_micromamba, "messages::redis_"),
    ] {
        if std::env::var_os("CI").is_none() && !is_available {
            say!(
                "warning: skipping the tests that match {tests}; to run them, install micromamba (mamba.readthedocs.io)"
            );
            arguments.extend(["--skip", tests]);
        }
    }
    arguments
}

/// Runs the small test programs beside the integration tests, because most of them leave the CPUs idle. Their output
/// follows that of the integration tests.
fn test_halves(kafka: &Kafka, filters: &[&str]) -> Result<()> {
    let [integration, others] = HALVES;
    let mut output = Vec::new();
    let outcomes = thread::scope(|scope| {
        let background = scope.spawn(|| Run::new(kafka, others).print_into(filters, |line| output.push(line)));
        let foreground = Run::new(kafka, integration).selected(filters);
        (foreground, background.join().unwrap_or_else(|_| Err(anyhow!("the test thread panicked"))))
    });
    for line in output {
        say!("{line}");
    }
    match outcomes {
        (Err(first), Err(second)) => Err(first.context(second)),
        (first, second) => first.and(second),
    }
}

fn check(steps: &mut Steps) -> Result<()> {
    steps.step("formatting", || run_cargo(&["fmt", "--all", "--check"], &[]))?;
    steps.step("clippy", || clippy(&["--all-targets"]))?;
    // With the benchmark, cargo selects the same features of the dependencies as above, and checks none of them again.
    steps.step("clippy without Kafka", || clippy(&["--no-default-features", "--lib", "--bench", "hot_path"]))?;
    steps.step("documentation", || {
        // `--examples` has the same effect here as the benchmark above.
        let targets = ["--lib", "--bin=xtask", "--bin=shop", "--examples"];
        let arguments = [&["doc", "--quiet", "--locked", "--workspace", "--no-deps"][..], &targets].concat();
        run_cargo(&arguments, &[("RUSTDOCFLAGS", "-D warnings")])
    })?;
    steps.step("public items", public_items::check)?;
    steps.step("documentation examples", || run_cargo(&["test", "--quiet", "--locked", "--workspace", "--doc"], &[]))
}

fn clippy(selection: &[&str]) -> Result<()> {
    run_cargo(&[&["clippy", "--quiet", "--locked", "--workspace"], selection, &["--", "-D", "warnings"]].concat(), &[])
}
