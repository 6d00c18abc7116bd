//! `cargo xtask bench`: builds walpost with the `dist` profile and benchmarks it.
//!
//! The `walpost-bench` binary does the work. It links the PostgreSQL and Kafka clients, and downloads the servers that
//! its options require.

use std::process::Command;

use anyhow::{Result, bail};
use walpost_testkit::servers::Need;

use crate::cargo::{run_cargo, workspace};
use crate::interrupt;
use crate::packages::install_or_warn;

/// In the default target directory, the `dist` profile would share its directory with the packages.
const TARGET_DIRECTORY: &str = "target/optimized";

/// What any of the workloads needs from the system.
const NEEDS: &[Need] = &[Need::Build, Need::Postgres, Need::Kafka, Need::Java, Need::Python, Need::Valgrind, Need::Wrk];

pub(crate) fn run(options: &[&str]) -> Result<()> {
    let only_renders = options.iter().any(|option| option.starts_with("--render"));
    install_or_warn(if only_renders { &[Need::Build] } else { NEEDS });
    if !options.iter().any(|option| option.starts_with("--walpost") || option.starts_with("--render")) {
        build("walpost", "all-destinations")?;
    }
    build("walpost-bench", "")?;
    let program = workspace().join(TARGET_DIRECTORY).join("dist/walpost-bench");
    let status = interrupt::run(Command::new(program).args(options))?;
    if status.success() { Ok(()) } else { bail!("the benchmark failed: {status}") }
}

/// Builds one package. Building both in one command would unify the features of their shared dependencies.
fn build(package: &str, features: &str) -> Result<()> {
    say!("==> Building {package} for release");
    let build = ["build", "--locked", "--profile", "dist", "--package", package, "--features", features];
    run_cargo(&build, &[("CARGO_TARGET_DIR", TARGET_DIRECTORY)])
}
