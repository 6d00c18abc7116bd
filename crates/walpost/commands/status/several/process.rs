//! Runs `walpost status` for one relay, in a process of its own.

use std::io;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use serde_json::Value;
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::Receiver;
use tokio::time::timeout;

/// Longer than a connection attempt, and than the time for which `status` watches a stalled relay.
const TIME_LIMIT: Duration = Duration::from_mins(1);

pub(super) struct Answer {
    pub(super) is_healthy: bool,
    /// The JSON that the process has printed, or why there is none.
    pub(super) report: Result<Value, String>,
}

pub(super) async fn run(command: io::Result<Command>) -> Answer {
    let failure = match timeout(TIME_LIMIT, output(command)).await {
        Ok(Ok(Output { status, report, errors })) => match serde_json::from_slice(&report) {
            Ok(report) => return Answer { is_healthy: status.success(), report: Ok(report) },
            Err(_) => first_error(&errors).unwrap_or_else(|| format!("walpost status has ended with {status}")),
        },
        Ok(Err(error)) => format!("cannot start the process that checks this relay: {error}"),
        Err(_) => format!("walpost status has not finished within {} s", TIME_LIMIT.as_secs()),
    };
    Answer { is_healthy: false, report: Err(failure) }
}

struct Output {
    status: ExitStatus,
    report: Vec<u8>,
    errors: Vec<u8>,
}

async fn output(command: io::Result<Command>) -> io::Result<Output> {
    let mut process = Process(command?.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?);
    let mut stdout = Receiver::from_owned_fd(process.0.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?.into())?;
    let mut stderr = Receiver::from_owned_fd(process.0.stderr.take().ok_or(io::ErrorKind::BrokenPipe)?.into())?;
    let mut report = Vec::new();
    let mut errors = Vec::new();
    tokio::try_join!(stdout.read_to_end(&mut report), stderr.read_to_end(&mut errors))?;
    // The process closes its pipes only by exiting, so this does not block.
    Ok(Output { status: process.0.wait()?, report, errors })
}

fn first_error(errors: &[u8]) -> Option<String> {
    let errors = String::from_utf8_lossy(errors);
    let error = errors.lines().find_map(|line| line.strip_prefix("error:")).or(errors.lines().next())?;
    let cause = errors.lines().find_map(|line| line.strip_prefix("cause:")).map(|cause| format!(":{cause}"));
    Some(error.trim().to_owned() + &cause.unwrap_or_default())
}

/// Dropping it kills a process that is still running.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        if self.0.kill().is_ok() {
            let _ = self.0.wait();
        }
    }
}
