//! `cargo xtask chaos`: injects faults under load and verifies the records that arrive.
//!
//! A binary of the test kit does the work. As root, it runs in its own mount namespace, so the file system that it
//! fills and makes read-only is unmounted however the run ends.

use std::os::unix::fs::MetadataExt as _;
use std::process::Command;

use anyhow::{Context as _, Result, bail};
use walpost_testkit::servers::{Need, install};

use crate::interrupt;
use crate::steps::run_cargo;

pub(crate) fn run(options: &[&str]) -> Result<()> {
    install(&[Need::Build, Need::Postgres, Need::PgBouncer, Need::Kafka])?;
    let (release, options): (Vec<&str>, Vec<&str>) = options.iter().partition(|option| **option == "--release");
    let profile = if release.is_empty() { "debug" } else { "release" };
    let build = [&["build", "--quiet", "--locked"], &*release].concat();
    run_cargo(&[&build[..], &["--package", "walpost"]].concat(), &[])?;
    let program = ["--package", "walpost-testkit", "--features", "clients", "--bin", "chaos"];
    run_cargo(&[&build[..], &program].concat(), &[])?;
    let xtask = std::env::current_exe().context("cannot locate the xtask binary")?;
    let directory =
        xtask.parent().and_then(|directory| directory.parent()).context("cannot locate cargo's target directory")?;
    let built = |name: &str| directory.join(profile).join(name);
    let mut command = Command::new(if is_root()? { "unshare" } else { "env" });
    if is_root()? {
        command.args(["--mount", "--"]);
    }
    let status = interrupt::run(command.arg(built("chaos")).arg(built("walpost")).args(options))?;
    if status.success() { Ok(()) } else { bail!("the chaos run failed: {status}") }
}

/// Returns whether this process runs as root, from the owner of `/proc/self`.
fn is_root() -> Result<bool> {
    Ok(std::fs::metadata("/proc/self").context("cannot stat /proc/self")?.uid() == 0)
}
