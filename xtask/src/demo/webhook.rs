//! The receiver in `examples/webhook`.

use std::fs::{self, File};
use std::path::Path;

use anyhow::{Context as _, Result};
use walpost_testkit::servers::{Scratch, Tool, wait_until};

use super::{Capture, TIMEOUT, as_dependent, step};
use crate::cargo::workspace;

const SECRET: &str = "whsec_b25seSBmb3IgdGhlIGRlbW8gb2Ygd2FscG9zdA==";

/// Starts the receiver, and returns the lines under `[sink]` that lead to it.
pub(super) fn start(scratch: &Scratch, log: &Path) -> Result<(String, Capture)> {
    step("Starting a receiver that verifies each request with the Standard Webhooks library");
    let mut python = as_dependent(&Tool::WEBHOOK_PYTHON.command()?);
    python.arg(workspace().join("examples/webhook/receiver.py")).arg("0").env("WEBHOOK_SECRET", SECRET);
    python.stderr(File::create(log).context("cannot write the receiver's log")?);
    let receiver = Capture::spawn(python, None)?;
    let url = || Some(fs::read_to_string(log).ok()?.split_once("listening on ")?.1.split_once('\n')?.0.to_owned());
    wait_until("the receiver to listen", TIMEOUT, || url().is_some())?;
    let secret = scratch.path().join("webhook-secret");
    fs::write(&secret, SECRET).context("cannot write the secret")?;
    let keys = format!("url = \"{}\"\nsecret = \"${{file:{}}}\"\n", url().unwrap_or_default(), secret.display());
    Ok((format!("type = \"webhook\"\n\n[sink.webhook]\n{keys}"), receiver))
}
