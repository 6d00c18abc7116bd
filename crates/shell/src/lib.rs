//! Runs a shell command that prints a secret, such as a password or a token.

use std::cmp::Reverse;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::Receiver;
use tokio::time::{sleep, timeout};

/// The limit on a command's standard output, and how much of the end of its standard error is kept.
const MAX_OUTPUT_BYTES: usize = 64 << 10;
const MAX_QUOTED_CHARACTERS: usize = 200;

/// How often a running command is checked for its exit.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// How long to wait for the rest of the output once the command has exited.
const FINAL_READ: Duration = Duration::from_millis(100);

/// Returns the command's standard output. Dropping the future kills the command and its children.
///
/// # Errors
/// Returns a phrase such as "printed nothing", which the caller puts after the name of its setting. It never contains
/// the standard output.
pub async fn read_secret(command: &str) -> Result<Vec<u8>, String> {
    let finished = run(command).await.map_err(|error| format!("failed: {error}"))?;
    // A pipeline succeeds even if its first command fails.
    if finished.status.success() && finished.output.trim_ascii().is_empty() {
        return Err("printed nothing".to_owned());
    }
    if finished.status.success() {
        return Ok(finished.output);
    }
    Err(format!("failed with {} and the message {:?}", finished.status, finished.last_error_line()))
}

struct Finished {
    status: ExitStatus,
    output: Vec<u8>,
    errors: Vec<u8>,
}

impl Finished {
    /// Masks each line of the output, because a command may repeat a secret in its error message.
    fn last_error_line(&self) -> String {
        let errors = String::from_utf8_lossy(&self.errors);
        let line = errors.lines().rfind(|line| !line.trim().is_empty()).unwrap_or_default();
        let output = String::from_utf8_lossy(&self.output);
        let mut secrets: Vec<&str> = output.lines().map(str::trim).filter(|secret| !secret.is_empty()).collect();
        // A short line may be part of a longer one.
        secrets.sort_by_key(|secret| Reverse(secret.len()));
        let masked = secrets.into_iter().fold(line.to_owned(), |line, secret| line.replace(secret, "***"));
        masked.chars().take(MAX_QUOTED_CHARACTERS).collect()
    }
}

async fn run(command: &str) -> io::Result<Finished> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", command]).process_group(0);
    shell.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut group = ProcessGroup(shell.spawn()?);
    let stdout = group.0.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let stderr = group.0.stderr.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let mut stdout = Receiver::from_owned_fd(stdout.into())?.take(MAX_OUTPUT_BYTES as u64);
    let mut stderr = Receiver::from_owned_fd(stderr.into())?.take(0);
    let mut output = Vec::new();
    let mut errors = Vec::new();
    // Wait for the command to exit, not for end of file, because a daemon that it started may keep the pipes open.
    loop {
        let status = group.0.try_wait()?;
        stderr.set_limit(MAX_OUTPUT_BYTES as u64);
        let read = async { tokio::try_join!(stdout.read_to_end(&mut output), stderr.read_to_end(&mut errors)) };
        let limit = if status.is_some() { FINAL_READ } else { CHECK_INTERVAL };
        let is_at_end = timeout(limit, read).await.ok().transpose()?.is_some();
        errors.drain(..errors.len().saturating_sub(MAX_OUTPUT_BYTES));
        if stdout.limit() == 0 {
            return Err(io::Error::other("it printed 64 KiB or more"));
        }
        match status {
            Some(status) => return Ok(Finished { status, output, errors }),
            None if is_at_end => sleep(CHECK_INTERVAL).await,
            None => {}
        }
    }
}

/// A shell that leads its own process group. Dropping it while the shell runs kills the group.
struct ProcessGroup(Child);

impl Drop for ProcessGroup {
    #[allow(unsafe_code, reason = "the standard library cannot signal a process group")]
    fn drop(&mut self) {
        if let Ok(None) = self.0.try_wait()
            && let Ok(group) = libc::pid_t::try_from(self.0.id())
        {
            // SAFETY: killpg takes no pointers. The child leads the group and is not reaped, so the ID is still ours.
            if unsafe { libc::killpg(group, libc::SIGKILL) } == 0 {
                let _ = self.0.wait();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret_of(command: &str) -> Result<Vec<u8>, String> {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(read_secret(command))
    }

    #[test]
    fn error_masks_every_line_of_the_output() {
        let error = secret_of("echo pea; echo pearl; echo bad pearl >&2; exit 1").unwrap_err();
        assert!(error.ends_with("\"bad ***\""), "{error}");
    }

    #[test]
    fn long_error_output_neither_blocks_the_command_nor_hides_its_last_line() {
        assert_eq!(secret_of("seq 50000 >&2; echo pearl").unwrap(), b"pearl\n");
        let error = secret_of("seq 50000 >&2; echo the reason >&2; exit 1").unwrap_err();
        assert!(error.ends_with("\"the reason\""), "{error}");
    }

    #[test]
    fn dropping_the_group_kills_the_whole_pipeline() {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", "sleep 600 | (echo started; cat)"]).stdout(Stdio::piped()).process_group(0);
        let mut group = ProcessGroup(shell.spawn().unwrap());
        let mut lines = io::BufRead::lines(io::BufReader::new(group.0.stdout.take().unwrap()));
        assert_eq!(lines.next().unwrap().unwrap(), "started");
        drop(group);
        assert!(lines.next().is_none());
    }
}
