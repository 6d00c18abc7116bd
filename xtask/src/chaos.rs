//! `cargo xtask chaos`: injects faults under load and verifies the records that arrive.
//!
//! A binary of the test kit does the work. As root, it runs in its own mount namespace, so the file system that it
//! fills and makes read-only is unmounted however the run ends.

use std::os::unix::fs::MetadataExt as _;
use std::process::Command;

use anyhow::{Context as _, Result, bail};
use walpost_testkit::servers::Need;

use crate::cargo::{run_cargo, target_directory};
use crate::interrupt;
use crate::packages::install;

pub(crate) fn run(options: &[&str]) -> Result<()> {
    let mut options = options.to_vec();
    let is_release = take_flag(&mut options, "--release");
    let harness = if take_flag(&mut options, "--operations") { "operations" } else { "chaos" };
    let other_binary = take_value(&mut options, "--walpost")?;
    let mut needs = vec![Need::Build, Need::Postgres, Need::PgBouncer, Need::Kafka];
    if harness == "operations" && options.contains(&"--postgres") {
        needs.push(Need::PostgresVersions);
    }
    if options.contains(&"--sink") {
        needs.extend([Need::Java, Need::Python]);
    }
    install(&needs)?;
    build(harness, is_release, other_binary.is_none())?;
    let directory = target_directory()?;
    let built = |name: &str| directory.join(if is_release { "release" } else { "debug" }).join(name);
    let walpost = match other_binary {
        Some(path) => std::fs::canonicalize(path).with_context(|| format!("cannot find {path}"))?,
        None => built("walpost"),
    };
    let mut command = Command::new(if is_root()? { "unshare" } else { "env" });
    if is_root()? {
        command.args(["--mount", "--"]);
    }
    let status = interrupt::run(command.arg(built(harness)).arg(walpost).args(options))?;
    if status.success() { Ok(()) } else { bail!("the chaos run failed: {status}") }
}

fn build(harness: &str, is_release: bool, needs_walpost: bool) -> Result<()> {
    let build = ["build", "--locked"];
    if !is_release {
        // With the integration tests, cargo selects the features of `cargo xtask test`, and so reuses that build.
        let targets =
            ["--profile", "test", "--workspace", "--test", "integration", "--bin", "walpost", "--bin", harness];
        return run_cargo(&[&build[..], &targets].concat(), &[]);
    }
    if needs_walpost {
        run_cargo(&[&build[..], &["--release", "--package", "walpost", "--features=all-destinations"]].concat(), &[])?;
    }
    let program = ["--release", "--package", "walpost-testkit", "--features", "clients", "--bin", harness];
    run_cargo(&[&build[..], &program].concat(), &[])
}

/// Removes a flag from the options, and returns whether it was there.
fn take_flag(options: &mut Vec<&str>, flag: &str) -> bool {
    let is_present = options.contains(&flag);
    options.retain(|option| *option != flag);
    is_present
}

/// Removes an option and its value, and returns the value.
fn take_value<'a>(options: &mut Vec<&'a str>, name: &str) -> Result<Option<&'a str>> {
    let Some(index) = options.iter().position(|option| *option == name) else { return Ok(None) };
    let value = *options.get(index + 1).with_context(|| format!("{name} needs a value"))?;
    options.drain(index..=index + 1);
    Ok(Some(value))
}

/// Returns whether this process runs as root, from the owner of `/proc/self`.
fn is_root() -> Result<bool> {
    Ok(std::fs::metadata("/proc/self").context("cannot stat /proc/self")?.uid() == 0)
}
