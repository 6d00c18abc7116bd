//! Installs the servers, and lists and runs the test programs.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::thread;

use anyhow::{Context as _, Result, ensure};
use walpost_testkit::servers::{KAFKA_VARIABLE, Kafka, Need, PROGRAMS_VARIABLE, postgres_of};

use crate::interrupt;
use crate::packages::install;
use crate::steps::{Steps, cargo, run_cargo, run_tests, target_directory};

/// The cargo arguments that select all test programs.
pub(super) const TESTS: &[&str] = &["test", "--locked", "--workspace", "--no-fail-fast", "--lib", "--bins", "--tests"];

/// Selects the whole workspace, because for one package cargo would rebuild everything with fewer features.
pub(super) const INTEGRATION: &[&str] = &["test", "--locked", "--workspace", "--no-fail-fast", "--test", "integration"];

/// The variable that sets how many tests a Rust test program runs in parallel.
const THREADS_VARIABLE: &str = "RUST_TEST_THREADS";

/// The variable that replaces the binary under test.
const BINARY_VARIABLE: &str = "WALPOST_BINARY";

/// A run creates thousands of partitions. A fixed heap with room for them avoids the full collections that grow one.
const SHARED_BROKER_JVM: &[&str] =
    &["-Xms1g", "-Xmx1g", "-XX:+UseSerialGC", "-XX:+UseTransparentHugePages", "-XX:TieredStopAtLevel=1"];

/// Most integration tests wait for timers and servers, so several of them share a CPU.
pub(super) const TESTS_PER_CPU: usize = 3;

/// All that the default tests need from Debian and Maven.
pub(super) const NEEDS: &[Need] = &[
    Need::Build,
    Need::Postgres,
    Need::PostgresVersions,
    Need::PgBouncer,
    Need::Kafka,
    Need::Java,
    Need::Python,
    Need::Luacheck,
    Need::Procps,
    Need::Git,
];

/// Installs the build tools, the servers and the given PostgreSQL versions.
pub(super) fn install_servers(versions: &[u32]) -> Result<()> {
    install(NEEDS)?;
    versions.iter().try_for_each(|major| postgres_of(*major).map(drop))?;
    Ok(())
}

/// Installs the servers and compiles the tests.
pub(super) fn prepare(versions: &[u32]) -> Result<()> {
    let mut steps = Steps::default();
    steps.step("installing servers", || install_servers(versions))?;
    steps.ensure_passed()?;
    compile(&mut steps)
}

pub(super) fn compile(steps: &mut Steps) -> Result<()> {
    steps.step("compiling the tests", || run_cargo(&[TESTS, &["--quiet", "--no-run"]].concat(), &[]))?;
    steps.ensure_passed()
}

/// Builds the binary that `cargo install` would, unless the caller has named another, and returns its path.
pub(super) fn release_binary() -> Result<PathBuf> {
    if let Some(program) = std::env::var_os(BINARY_VARIABLE) {
        return Ok(program.into());
    }
    let mut steps = Steps::default();
    let build = ["build", "--quiet", "--locked", "--release", "--bin", "walpost"];
    steps.step("compiling the release binary", || run_cargo(&build, &[]))?;
    steps.ensure_passed()?;
    Ok(target_directory()?.join("release/walpost"))
}

/// Returns the names of the tests that these cargo arguments and harness arguments select.
pub(super) fn list(arguments: &[&str], selection: &[&str]) -> Result<BTreeSet<String>> {
    let mut command = cargo();
    command.args(arguments).args(["--quiet", "--", "--list"]).args(selection);
    let mut lines = Vec::new();
    let status = interrupt::run_with_output(&mut command, |line| lines.push(line.to_owned()))?;
    ensure!(status.success(), "cannot list the tests:\n{}", lines.join("\n"));
    Ok(lines.iter().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
}

/// Starts the Kafka broker that all tests of a run share. Each test creates its own topics.
pub(super) fn start_kafka() -> Result<Kafka> {
    // A pause must not make the only broker leave its cluster.
    let builder = Kafka::builder().jvm(SHARED_BROKER_JVM).property("broker.session.timeout.ms", "600000");
    builder.start().context("cannot start the shared Kafka broker")
}

/// One run of the test programs against the shared broker. They start their own PostgreSQL servers.
#[derive(Debug, Clone, Copy)]
pub(super) struct Run<'a> {
    pub(super) kafka: &'a Kafka,
    /// The cargo arguments that select the test programs.
    pub(super) programs: &'a [&'a str],
    /// The directory of PostgreSQL's programs, if they are not the installed ones.
    pub(super) postgres: Option<&'a Path>,
    /// The binary under test, if it is not the one that is built with the tests.
    pub(super) binary: Option<&'a Path>,
    /// The binary whose memory the tests measure.
    pub(super) release_binary: Option<&'a Path>,
    /// The output directory of `cargo xtask dist`.
    pub(super) packages: Option<&'a Path>,
    pub(super) tests_per_cpu: usize,
}

impl<'a> Run<'a> {
    pub(super) fn new(kafka: &'a Kafka, programs: &'a [&'a str]) -> Self {
        let tests_per_cpu = TESTS_PER_CPU;
        Self { kafka, programs, postgres: None, binary: None, release_binary: None, packages: None, tests_per_cpu }
    }

    /// Runs exactly these tests, whether or not they are slow.
    pub(super) fn named(&self, names: &BTreeSet<String>) -> Result<()> {
        // Without a name, the harness would run every test.
        ensure!(!names.is_empty(), "no test matches the filters");
        let mut selection = vec!["--include-ignored", "--exact"];
        selection.extend(names.iter().map(String::as_str));
        self.selected(&selection)
    }

    /// Runs the tests that these harness arguments select.
    pub(super) fn selected(&self, selection: &[&str]) -> Result<()> {
        say!("==> tests");
        self.print_into(selection, |line| say!("{line}"))
    }

    /// Like [`Run::selected`], but passes the output to `print`.
    pub(super) fn print_into(&self, selection: &[&str], print: impl FnMut(String)) -> Result<()> {
        let mut environment = vec![(KAFKA_VARIABLE, self.kafka.bootstrap())];
        for (variable, path) in [
            (PROGRAMS_VARIABLE, self.postgres),
            (BINARY_VARIABLE, self.binary),
            ("WALPOST_RELEASE_BINARY", self.release_binary),
            ("WALPOST_DIST", self.packages),
        ] {
            if let Some(path) = path {
                environment.push((variable, path.to_str().with_context(|| format!("{path:?} is not UTF-8"))?));
            }
        }
        let threads = self.threads().to_string();
        if std::env::var_os(THREADS_VARIABLE).is_none() {
            environment.push((THREADS_VARIABLE, &threads));
        }
        run_tests(self.programs, selection, &environment, print)
    }

    /// The number of tests to run in parallel. Counting at most four CPUs limits the load on the shared broker.
    fn threads(&self) -> usize {
        let cpus = thread::available_parallelism().map_or(2, std::num::NonZero::get);
        cpus.clamp(2, 4) * self.tests_per_cpu
    }
}
