//! Starts, kills and stops the demo's `walpost` process.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use walpost_testkit::servers::{Identity, Scratch, Signal, dependent, wait_until};

use super::Mode;
use super::capture::Capture;

/// A running relay and its captured standard output, which holds the records if the sink is `stdout`.
pub(super) struct Relay {
    capture: Capture,
}

impl Relay {
    /// Starts a relay. Its capture includes the lines of `before`.
    pub(super) fn start(scratch: &Scratch, before: Option<&Capture>) -> Result<Self> {
        let log =
            File::options().create(true).append(true).open(log(scratch)).context("cannot write the relay's log")?;
        let mut run = walpost(scratch, "run")?;
        run.stderr(log);
        Ok(Self { capture: Capture::spawn(run, before)? })
    }

    pub(super) fn capture(&self) -> &Capture {
        &self.capture
    }

    pub(super) fn has_exited(&mut self) -> bool {
        !matches!(self.capture.child().try_wait(), Ok(None))
    }

    /// Kills the relay with SIGKILL and returns its output.
    pub(super) fn kill(mut self) -> Result<Capture> {
        let child = self.capture.child();
        child.kill().context("cannot kill the relay")?;
        child.wait().context("cannot wait for the killed relay")?;
        self.capture.read_to_end();
        Ok(self.capture)
    }

    /// Sends SIGTERM and returns the relay's output. Fails unless the relay exits successfully within `limit`.
    pub(super) fn stop(mut self, limit: Duration) -> Result<Capture> {
        let child = self.capture.child();
        let identity = Identity::of(child.id()).context("the relay has already exited")?;
        identity.signal(Signal::Terminate)?;
        wait_until("the relay to exit after SIGTERM", limit, || !matches!(child.try_wait(), Ok(None)))?;
        let status = child.wait().context("cannot wait for the relay")?;
        ensure!(status.success(), "the relay failed to shut down after SIGTERM: {status}");
        self.capture.read_to_end();
        Ok(self.capture)
    }
}

/// Writes the relay's configuration file.
pub(super) fn write_configuration(scratch: &Scratch, mode: Mode, url: &str, sink: &str) -> Result<()> {
    let source = match mode {
        Mode::Wal => "slot = \"walpost\"\npublication = \"walpost\"\n\n[checkpoint]\nstore = \"postgres\"",
        // The short lease keeps the takeover quick.
        Mode::Poll => "mode = \"poll\"\n\n[poll]\nlease_ms = 3000",
    };
    let text = format!(
        r#"[source]
url = "{url}"
{source}

[[outbox]]
table = "public.outbox"
topic = "outbox.event.{{route}}"

[http]
listen = "127.0.0.1:0"

[sink]
{sink}"#
    );
    fs::write(configuration(scratch), text).context("cannot write walpost.toml")
}

/// Returns a `walpost` command that uses the demo's configuration. Its process is killed when xtask exits.
pub(super) fn walpost(scratch: &Scratch, command: &str) -> Result<Command> {
    // Cargo puts all binaries of a profile in one directory.
    let xtask = std::env::current_exe().context("cannot locate the xtask binary")?;
    let mut walpost = dependent(xtask.with_file_name("walpost"));
    walpost.arg(command).arg("-c").arg(configuration(scratch));
    Ok(walpost)
}

/// Returns the path of the relay's log.
pub(super) fn log(scratch: &Scratch) -> PathBuf {
    scratch.path().join("walpost.log")
}

fn configuration(scratch: &Scratch) -> PathBuf {
    scratch.path().join("walpost.toml")
}
