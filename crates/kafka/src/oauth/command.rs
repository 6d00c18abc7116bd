//! Gets a token from a shell command.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::Receiver;

use super::TokenError;
use super::source::TOKEN_COMMAND;
use super::token::{MAX_BYTES, Token};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const MAX_QUOTED_CHARACTERS: usize = 200;

/// Dropping the future kills the command.
pub(super) async fn fetch(command: &str) -> Result<Token, TokenError> {
    let refused = |what: String| TokenError::Refused(format!("{TOKEN_COMMAND} {what}; test the command in a shell"));
    let (status, [output, errors]) = run(command).await.map_err(|error| refused(format!("failed ({error})")))?;
    if !status.success() {
        let line = errors.lines().rfind(|line| !line.trim().is_empty()).unwrap_or_default();
        let line = if output.trim().is_empty() { line.to_owned() } else { line.replace(output.trim(), "***") };
        let line: String = line.chars().take(MAX_QUOTED_CHARACTERS).collect();
        return Err(refused(format!("failed with {status} and the message {line:?}")));
    }
    Token::parse(&output).map_err(|what| refused(format!("printed {what}")))
}

/// Returns the command's exit status, standard output and standard error.
async fn run(command: &str) -> io::Result<(ExitStatus, [String; 2])> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", command]).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
    let mut group = Group(shell.spawn()?);
    let pipes = group.0.stdout.take().zip(group.0.stderr.take()).ok_or(io::ErrorKind::BrokenPipe)?;
    let mut stdout = Receiver::from_owned_fd(pipes.0.into())?.take(MAX_BYTES as u64);
    let mut stderr = Receiver::from_owned_fd(pipes.1.into())?.take(MAX_BYTES as u64);
    let (mut output, mut errors) = (Vec::new(), Vec::new());
    // This waits for the exit and not for the end of the output, which an agent that the command started may keep open.
    loop {
        let status = group.0.try_wait()?;
        let read = async { tokio::try_join!(stdout.read_to_end(&mut output), stderr.read_to_end(&mut errors)) };
        let ((), _) = tokio::join!(tokio::time::sleep(POLL_INTERVAL), tokio::time::timeout(POLL_INTERVAL, read));
        match status {
            _ if stdout.limit() == 0 => return Err(io::Error::other("it printed 64 KiB or more")),
            Some(status) => return Ok((status, [output, errors].map(|bytes| String::from_utf8_lossy(&bytes).into()))),
            None => {}
        }
    }
}

/// A shell that leads its own process group. Dropping it while the shell runs kills the group.
struct Group(Child);

impl Drop for Group {
    fn drop(&mut self) {
        if let Ok(None) = self.0.try_wait() {
            // The standard library cannot signal a group. If the shell's `kill` fails, at least the leader dies.
            let _ = Command::new("/bin/sh").args(["-c", &format!("kill -s KILL -- -{}", self.0.id())]).output();
            let _ = self.0.kill().and_then(|()| self.0.wait());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn returns_the_output_and_never_quotes_it() {
        assert_eq!(fetch("sleep 5 & echo hunter2; echo note >&2").await.unwrap().value, "hunter2");
        let error = fetch("echo hunter2; echo expired hunter2 >&2; exit 7").await.err().unwrap().to_string();
        assert!(error.contains('7') && error.contains("expired") && !error.contains("hunter2"), "{error}");
        for command in ["true", "echo hunter2; echo hunter2", "yes hunter2", "a\0b"] {
            let error = fetch(command).await.err().unwrap();
            assert!(matches!(&error, TokenError::Refused(text) if !text.contains("hunter2")), "{command}: {error}");
        }
    }

    #[test]
    fn dropping_the_group_kills_the_whole_pipeline() {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", "sleep 600 | (echo started; cat)"]).stdout(Stdio::piped()).process_group(0);
        let mut group = Group(shell.spawn().unwrap());
        let mut lines = io::BufRead::lines(io::BufReader::new(group.0.stdout.take().unwrap()));
        assert_eq!(lines.next().unwrap().unwrap(), "started");
        drop(group);
        assert!(lines.next().is_none());
    }
}
