//! `cargo xtask test`: the checks and the tests, cheapest first.
//!
//! The default run leaves out the tests marked `#[ignore = "slow: …"]`, the mutants and the other PostgreSQL versions;
//! `--full` adds them. The output ends with that of `cargo test`, so that tools find the test counts there.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use anyhow::{Context as _, Result, anyhow};
use walpost_testkit::servers::{
    KAFKA_VARIABLE, Kafka, Language, Need, PROGRAMS_VARIABLE, install, postgres_of, postgres_versions,
};

use crate::steps::{Steps, run_cargo, run_tests};
use crate::{dependencies, mutants, public_items, semver};

const TESTS: &[&str] = &["test", "--locked", "--workspace", "--no-fail-fast", "--lib", "--bins", "--tests"];
/// Selects the whole workspace, because for one package cargo would rebuild everything with fewer features.
const INTEGRATION: &[&str] = &["test", "--locked", "--workspace", "--no-fail-fast", "--test", "integration"];

/// The two halves of [`TESTS`]. The patterns select each test program once, and `integration` is in the first half.
const HALVES: [&[&str]; 2] = [
    &["test", "--locked", "--workspace", "--no-fail-fast", "--test", "i*"],
    &["test", "--locked", "--workspace", "--no-fail-fast", "--test", "[!i]*", "--lib", "--bins"],
];

/// The variable that sets how many tests a Rust test program runs in parallel.
const THREADS_VARIABLE: &str = "RUST_TEST_THREADS";

/// Selects the soak test, which takes minutes and runs only with `cargo xtask soak`.
const SOAK: &str = "five_million_rows";
/// Test harness arguments that add the slow tests.
const WITH_SLOW: &[&str] = &["--include-ignored", "--skip", SOAK];

/// The tests that `--full` runs on each other PostgreSQL version: delivery, catalog queries, slot states and polling.
/// Compression does not depend on the version, and `compat::` needs a `pg_dump` that these versions lack.
const ON_OTHER_VERSIONS: &[&str] = &[
    "delivery::",
    "describing::catalog_",
    "describing::renames",
    "repair::proof",
    "adoption::beside",
    "adoption::proof::partition_attached_while_streaming",
    "slot::",
    "streaming::",
    "polling::",
    "--skip",
    "events_arrive_by_every_codec",
    "--skip",
    "compat::",
];

/// A run creates thousands of partitions. A fixed heap with room for them avoids the full collections that grow one.
const SHARED_BROKER_JVM: &[&str] =
    &["-Xms1g", "-Xmx1g", "-XX:+UseSerialGC", "-XX:+UseTransparentHugePages", "-XX:TieredStopAtLevel=1"];

/// The tests that depend on the optional features. TLS is among them, because the AWS SDK brings another TLS provider.
const WITH_FEATURES: &[&str] = &[
    "kafka_features::",
    "engines_resume",
    "security::libpq::",
    "security::rotation::",
    "sslmode",
    "oauth::",
    "nats::logs_in",
    "settings::security::",
    "debezium::import::",
];

/// Runs the tests whose names contain one of `filters`, slow tests included. With `versions`, runs only the integration
/// tests, on each of those PostgreSQL versions. With neither, runs the checks and the default or the full suite.
pub(crate) fn run(filters: &[&str], versions: &[u32], is_full: bool) -> Result<()> {
    let mut steps = Steps::default();
    if filters.is_empty() && versions.is_empty() {
        return run_suite(&mut steps, is_full);
    }
    install_all(&mut steps, versions)?;
    compile(&mut steps)?;
    let kafka = start_kafka(&mut steps)?;
    let selection = [WITH_SLOW, filters].concat();
    if versions.is_empty() {
        return test(&kafka, Target::default(), TESTS, &selection);
    }
    for &major in versions {
        test_on(major, &kafka, &mut steps, &selection)?;
    }
    steps.ensure_passed()
}

/// Runs integration tests against a binary that was built elsewhere, and against the `packages` made from it.
pub(crate) fn on_program(program: &Path, packages: Option<&Path>, filters: &[&str]) -> Result<()> {
    let mut steps = Steps::default();
    install_all(&mut steps, &[])?;
    let program = program.display().to_string();
    let kafka = start_kafka(&mut steps)?;
    let target = Target { program: Some(&program), packages, ..Target::default() };
    test(&kafka, target, INTEGRATION, &[WITH_SLOW, filters].concat())
}

/// Runs the tests of the optional features.
pub(crate) fn features() -> Result<()> {
    let mut steps = Steps::default();
    install_all(&mut steps, &[])?;
    test_features(&start_kafka(&mut steps)?)
}

fn test_features(kafka: &Kafka) -> Result<()> {
    install(&[Need::Kerberos])?;
    let features = ["--features", "msk-iam,kerberos,library-tls"];
    clippy(&[&["--all-targets"][..], &features].concat())?;
    test(kafka, Target::default(), &[TESTS, &features].concat(), WITH_FEATURES)
}

/// Runs the soak test, or the slow tests that the filters select.
pub(crate) fn soak(filters: &[&str]) -> Result<()> {
    let mut steps = Steps::default();
    install_all(&mut steps, &[])?;
    let kafka = start_kafka(&mut steps)?;
    let filters = if filters.is_empty() { &[SOAK] } else { filters };
    test(&kafka, Target::default(), INTEGRATION, &[&["--ignored"], filters].concat())
}

fn run_suite(steps: &mut Steps, is_full: bool) -> Result<()> {
    let others: Vec<u32> = postgres_versions().filter(|_| is_full).collect();
    steps.step("installing build tools", || Ok(install(&[Need::Build])?))?;
    steps.ensure_passed()?;
    // The servers download while the code compiles.
    thread::scope(|scope| {
        let servers = scope.spawn(|| install_servers(&others));
        let built = check(steps).and_then(|()| steps.ensure_passed()).and_then(|()| compile(steps));
        // Wait even after a failed check, so that no package is left half installed.
        let installed = servers.join().unwrap_or_else(|_| Err(anyhow!("the installer thread panicked")));
        built.and_then(|()| steps.step("installing servers", || installed))
    })?;
    steps.ensure_passed()?;
    if is_full {
        steps.step("dependency rules", dependencies::run)?;
        steps.step("Rust signatures", semver::run)?;
        steps.step("mutants", mutants::run)?;
    }
    let kafka = start_kafka(steps)?;
    for major in others {
        test_on(major, &kafka, steps, &[WITH_SLOW, ON_OTHER_VERSIONS].concat())?;
    }
    if is_full {
        steps.step("optional features", || test_features(&kafka))?;
    }
    let selection = if is_full { WITH_SLOW.to_vec() } else { skip_unavailable_tools() };
    test_halves(&kafka, &selection).and(steps.ensure_passed())
}

/// Returns the arguments that skip the tests whose toolchain or server cannot be installed. CI skips nothing.
fn skip_unavailable_tools() -> Vec<&'static str> {
    let mut arguments = Vec::new();
    let has_micromamba = Command::new("micromamba").arg("--version").output().is_ok();
    for (is_available, tests) in [
        (Language::Go.is_available(), "languages::go_"),
        (Language::TypeScript.is_available(), "languages::typescript_"),
        (Language::Go.is_available(), "::nats::"),
        (has_micromamba, "::rabbitmq::"),
        (has_micromamba, "::redis::"),
    ] {
        if std::env::var_os("CI").is_none() && !is_available {
            say!("warning: skipping the tests that match {tests}; install micromamba, which provides their tools");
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
        let background = scope.spawn(|| test_into(kafka, Target::default(), others, filters, |line| output.push(line)));
        let foreground = test(kafka, Target::default(), integration, filters);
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

fn install_all(steps: &mut Steps, versions: &[u32]) -> Result<()> {
    steps.step("installing servers", || install_servers(versions))?;
    steps.ensure_passed()
}

/// Installs the build tools, the servers and the given PostgreSQL versions.
fn install_servers(versions: &[u32]) -> Result<()> {
    let others = if versions.is_empty() { &[][..] } else { &[Need::PostgresVersions] };
    install(&[&[Need::Build, Need::Postgres, Need::PgBouncer, Need::Kafka], others].concat())?;
    versions.iter().try_for_each(|major| postgres_of(*major).map(drop))?;
    Ok(())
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

fn compile(steps: &mut Steps) -> Result<()> {
    steps.step("compiling the tests", || run_cargo(&[TESTS, &["--quiet", "--no-run"]].concat(), &[]))?;
    steps.ensure_passed()
}

/// Starts the Kafka broker that all tests of a run share. Each test creates its own topics.
fn start_kafka(steps: &mut Steps) -> Result<Kafka> {
    let mut kafka = None;
    steps.step("Kafka", || {
        // A pause must not make the only broker leave its cluster.
        let builder = Kafka::builder().jvm(SHARED_BROKER_JVM).property("broker.session.timeout.ms", "600000");
        kafka = Some(builder.start()?);
        Ok(())
    })?;
    kafka.context("Kafka was not started")
}

/// Runs integration tests on another PostgreSQL version. A failure is reported at the end of the run.
fn test_on(major: u32, kafka: &Kafka, steps: &mut Steps, filters: &[&str]) -> Result<()> {
    let target = Target { postgres: Some(postgres_of(major)?), ..Target::default() };
    let name = format!("tests on PostgreSQL {major}");
    steps.step(&name, || test(kafka, target, INTEGRATION, filters))
}

/// Overrides for the programs under test.
#[derive(Debug, Default)]
struct Target<'a> {
    /// The directory of PostgreSQL's programs.
    postgres: Option<PathBuf>,
    /// The walpost binary.
    program: Option<&'a str>,
    /// The output directory of `cargo xtask dist`.
    packages: Option<&'a Path>,
}

/// Runs tests against the shared broker. The test programs start their own PostgreSQL servers.
fn test(kafka: &Kafka, target: Target<'_>, arguments: &[&str], filters: &[&str]) -> Result<()> {
    say!("==> tests");
    test_into(kafka, target, arguments, filters, |line| say!("{line}"))
}

/// Like [`test`](fn@test), but passes the output to `print`.
fn test_into(
    kafka: &Kafka,
    target: Target<'_>,
    arguments: &[&str],
    filters: &[&str],
    print: impl FnMut(String),
) -> Result<()> {
    let mut environment = vec![(KAFKA_VARIABLE, kafka.bootstrap())];
    let directory = target.postgres.map(|directory| directory.display().to_string());
    environment.extend(directory.as_deref().map(|directory| (PROGRAMS_VARIABLE, directory)));
    environment.extend(target.program.map(|program| ("WALPOST_BINARY", program)));
    environment.extend(target.packages.and_then(Path::to_str).map(|directory| ("WALPOST_DIST", directory)));
    let threads = threads().to_string();
    if std::env::var_os(THREADS_VARIABLE).is_none() {
        environment.push((THREADS_VARIABLE, &threads));
    }
    run_tests(arguments, filters, &environment, print)
}

/// The number of tests to run in parallel. Most integration tests wait for timers and servers, so it exceeds the
/// number of CPUs. The upper bound limits the load on the shared broker.
fn threads() -> usize {
    (thread::available_parallelism().map_or(2, std::num::NonZero::get) * 3).clamp(4, 12)
}
