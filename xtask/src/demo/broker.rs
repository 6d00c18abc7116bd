//! A temporary broker other than Kafka, with a consumer. A program of the test kit runs both.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use walpost_testkit::servers::{Scratch, dependent, wait_until};

use super::{Capture, TOPIC, step};
use crate::cargo::{run_cargo, target_directory};
use crate::interrupt;

/// The first start also installs the broker.
const START_TIMEOUT: Duration = Duration::from_mins(20);

pub(super) fn build(sink: &str) -> Result<()> {
    let features = format!("--features=walpost/{sink},walpost-testkit/clients");
    let targets = ["--package=walpost", "--package=walpost-testkit", "--bin=walpost", "--bin=destination"];
    run_cargo(&[&["build", "--locked", &features], &targets[..]].concat(), &[])
}

/// Starts the broker, and returns the lines under `[sink]` that lead to it.
pub(super) fn start(sink: &str, scratch: &Scratch, log: &Path) -> Result<(String, Capture)> {
    step(&format!("Starting a temporary server for the {sink} sink, and a consumer"));
    let file = scratch.path().join("sink.toml");
    let mut command = dependent(target_directory()?.join("debug/destination"));
    command.args([sink, TOPIC]).arg(&file).stderr(File::create(log).context("cannot write the consumer's log")?);
    let mut consumer = Capture::spawn(command, None)?;
    let mut lines = String::new();
    wait_until("the server to start", START_TIMEOUT, || {
        lines = fs::read_to_string(&file).unwrap_or_default();
        let has_exited = !matches!(consumer.child().try_wait(), Ok(None));
        !lines.is_empty() || has_exited || interrupt::check().is_err()
    })?;
    interrupt::check()?;
    ensure!(!lines.is_empty(), "the server did not start");
    Ok((lines, consumer))
}
