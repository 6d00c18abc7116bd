//! `cargo xtask bench`: builds walpost as its users get it, and has it measured.
//!
//! The work is done by `walpost-bench`, which has the clients and brings in the servers that its options call for.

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
    let ours = std::env::current_exe().context("cannot tell where xtask was built")?;
    let folder = ours.parent().and_then(|folder| folder.parent()).context("xtask lies in no folder of cargo's")?;
    let status = interrupt::run(Command::new(folder.join("release/walpost-bench")).args(options))?;
    if status.success() { Ok(()) } else { bail!("not all was measured: {status}") }
}

/// One at a time: built together, each would get the features that the other wants of a dependency.
fn build(package: &str) -> Result<()> {
    say!("==> Building {package} for release");
    run_cargo(&["build", "--quiet", "--locked", "--release", "--package", package], &[])
}
