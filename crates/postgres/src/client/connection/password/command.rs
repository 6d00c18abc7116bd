//! Runs `source.password_command`.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::Receiver;

/// PostgreSQL's own limit for an authentication token.
const MAX_OUTPUT_BYTES: u16 = u16::MAX;
const MAX_QUOTED_CHARACTERS: usize = 200;

/// Returns the command's output without the final line break. An error is a phrase such as "printed nothing", which the
/// caller puts after "source.password_command".
pub(super) async fn run(command: &str, limit: Duration) -> Result<String, String> {
    let (status, output, errors) = tokio::time::timeout(limit, capture(command))
        .await
        .map_err(|_| format!("did not finish within {limit:?}, a limit derived from source.connect_timeout_ms"))?
        .map_err(|error| format!("failed: {error}"))?;
    let output = String::from_utf8(output).map_err(|_| "printed bytes that are not UTF-8")?;
    let password = output.trim_end_matches(['\r', '\n']);
    if !status.success() {
        let errors = String::from_utf8_lossy(&errors);
        let line = errors.lines().rfind(|line| !line.trim().is_empty()).unwrap_or_default();
        let line = if password.is_empty() { line.to_owned() } else { line.replace(password, "***") };
        let line: String = line.chars().take(MAX_QUOTED_CHARACTERS).collect();
        return Err(format!("failed with {status} and the message {line:?}"));
    }
    match password {
        "" => Err("printed nothing".to_owned()),
        _ if password.contains(['\n', '\0']) => Err("printed more than one line, or a NUL character".to_owned()),
        _ => Ok(password.to_owned()),
    }
}

/// Runs the command and returns its exit status, standard output and standard error.
async fn capture(command: &str) -> io::Result<(ExitStatus, Vec<u8>, Vec<u8>)> {
    let ((stdout, stdout_end), (stderr, stderr_end)) = (io::pipe()?, io::pipe()?);
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", command]).stdin(Stdio::null()).stdout(stdout_end).stderr(stderr_end).process_group(0);
    let mut running = Running(shell.spawn()?);
    // Closes this process's write ends; otherwise the pipes never reach end of file.
    drop(shell);
    let mut stdout = Receiver::from_owned_fd(stdout.into())?.take(u64::from(MAX_OUTPUT_BYTES));
    let mut stderr = Receiver::from_owned_fd(stderr.into())?.take(u64::from(MAX_OUTPUT_BYTES));
    let (mut output, mut errors) = (Vec::new(), Vec::new());
    // Wait for the command to exit, not for end of file, because a daemon that it started may keep the pipes open.
    loop {
        let status = running.0.try_wait()?;
        let read = async { tokio::try_join!(stdout.read_to_end(&mut output), stderr.read_to_end(&mut errors)) };
        let interval = Duration::from_millis(if status.is_some() { 100 } else { 5 });
        let at_end = tokio::time::timeout(interval, read).await.ok().transpose()?.is_some();
        if stdout.limit() == 0 {
            return Err(io::Error::other(format!("its output reached the limit of {MAX_OUTPUT_BYTES} bytes")));
        }
        match status {
            Some(status) => return Ok((status, output, errors)),
            None if at_end => tokio::time::sleep(interval).await,
            None => {}
        }
    }
}

/// Kills the command and its children if it is dropped before the command has exited.
struct Running(Child);

impl Drop for Running {
    #[allow(unsafe_code, reason = "the standard library cannot signal a process group")]
    fn drop(&mut self) {
        if let (Ok(None), Ok(group)) = (self.0.try_wait(), libc::pid_t::try_from(self.0.id())) {
            // SAFETY: killpg takes no pointers. The child leads the group and is not reaped, so the id is still ours.
            if unsafe { libc::killpg(group, libc::SIGKILL) } == 0 {
                let _ = self.0.wait();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn strips_trailing_line_break() {
        for (command, password) in [("echo 'a b '", "a b "), ("printf 'x\\r\\n'; echo note >&2", "x")] {
            assert_eq!(run(command, LIMIT).await.as_deref(), Ok(password));
        }
    }

    #[tokio::test]
    async fn errors_include_status_but_not_output() {
        let error = run("echo hunter2; echo expired hunter2 >&2; exit 7", LIMIT).await.unwrap_err();
        assert!(error.contains('7') && error.contains("expired") && !error.contains("hunter2"), "{error}");
        for command in ["true", "echo hunter2; echo hunter2", "printf '\\377'", "yes hunter2", "a\0b"] {
            assert!(!run(command, LIMIT).await.expect_err(command).contains("hunter2"), "{command}");
        }
        assert!(run("sleep 600", Duration::from_millis(50)).await.unwrap_err().contains("50ms"));
    }
}
