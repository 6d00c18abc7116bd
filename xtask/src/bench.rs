//! `cargo xtask bench`: builds walpost in release mode and benchmarks it.
//!
//! The `walpost-bench` binary does the work. It links the PostgreSQL and Kafka clients, and installs the servers that
//! its options require.

use std::process::Command;

use anyhow::{Context as _, Result, bail};
use walpost_testkit::servers::{Need, install};

use crate::interrupt;
use crate::steps::run_cargo;

pub(crate) fn run(options: &[&str]) -> Result<()> {
    install(&[Need::Build])?;
    if !options.iter().any(|option| option.starts_with("--walpost") || option.starts_with("--render")) {
        build("walpost")?;
    }
    build("walpost-bench")?;
    let xtask = std::env::current_exe().context("cannot locate the xtask binary")?;
    let directory =
        xtask.parent().and_then(|directory| directory.parent()).context("cannot locate cargo's target directory")?;
    let status = interrupt::run(Command::new(directory.join("release/walpost-bench")).args(options))?;
    if status.success() { Ok(()) } else { bail!("the benchmark failed: {status}") }
}

/// Builds one package. Building both in one command would unify the features of their shared dependencies.
fn build(package: &str) -> Result<()> {
    say!("==> Building {package} for release");
    run_cargo(&["build", "--quiet", "--locked", "--release", "--package", package], &[])
}
