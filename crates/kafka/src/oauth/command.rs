//! Gets a token from a shell command.

use std::io::{self, Read};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};

use super::TokenError;
use super::source::TOKEN_COMMAND;
use super::token::{MAX_BYTES, Token};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const MAX_QUOTED_CHARACTERS: usize = 200;

pub(super) fn fetch(command: &str, limit: Duration) -> Result<Token, TokenError> {
    let refused = |what: String| TokenError::Refused(format!("{TOKEN_COMMAND} {what}"));
    let finished = run(command, Instant::now() + limit).map_err(|error| refused(format!("cannot be run: {error}")))?;
    let Some((status, output, errors)) = finished else {
        return Err(TokenError::Unavailable(format!("{TOKEN_COMMAND} did not finish within {limit:?}")));
    };
    if !status.success() {
        let line = errors.lines().rfind(|line| !line.trim().is_empty()).unwrap_or_default();
        let line = if output.trim().is_empty() { line.to_owned() } else { line.replace(output.trim(), "***") };
        let line: String = line.chars().take(MAX_QUOTED_CHARACTERS).collect();
        return Err(refused(format!("failed with {status} and the message {line:?}")));
    }
    Token::parse(&output).map_err(|what| refused(format!("printed {what}")))
}

/// Returns the command's exit status, standard output and standard error, or `None` if the deadline passes.
fn run(command: &str, deadline: Instant) -> io::Result<Option<(ExitStatus, String, String)>> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", command]).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = shell.spawn()?;
    let (output, errors) = (read_in_background(child.stdout.take()), read_in_background(child.stderr.take()));
    while Instant::now() < deadline {
        if let Some(status) = child.try_wait()? {
            // A process that the command left running may keep the pipes open.
            let output = output.recv_timeout(deadline.saturating_duration_since(Instant::now())).ok();
            return Ok(
                output.map(|output| (status, output, errors.recv_timeout(50 * POLL_INTERVAL).unwrap_or_default()))
            );
        }
        thread::sleep(POLL_INTERVAL);
    }
    child.kill()?;
    child.wait().map(|_| None)
}

/// Reads a pipe to its end, or to just past the size limit.
fn read_in_background(pipe: Option<impl Read + Send + 'static>) -> Receiver<String> {
    let (sender, receiver) = channel();
    thread::spawn(move || {
        let mut bytes = Vec::new();
        pipe?.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes).ok()?;
        sender.send(String::from_utf8_lossy(&bytes).into_owned()).ok()
    });
    receiver
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(60);

    #[test]
    fn returns_the_output_and_never_quotes_it() {
        assert_eq!(fetch("echo hunter2; echo note >&2", LIMIT).unwrap().value, "hunter2");
        let error = fetch("echo hunter2; echo expired hunter2 >&2; exit 7", LIMIT).err().unwrap().to_string();
        assert!(error.contains('7') && error.contains("expired") && !error.contains("hunter2"), "{error}");
        for command in ["true", "echo hunter2; echo hunter2", "yes hunter2", "a\0b"] {
            let error = fetch(command, LIMIT).err().unwrap();
            assert!(matches!(&error, TokenError::Refused(text) if !text.contains("hunter2")), "{command}: {error}");
        }
    }

    #[test]
    fn slow_command_is_an_outage() {
        assert!(matches!(fetch("exec sleep 600", Duration::from_millis(50)), Err(TokenError::Unavailable(_))));
    }
}
