//! Handles Ctrl-C and SIGTERM: terminates the running child processes, then lets the caller unwind, which stops the
//! servers and removes their data.

use std::io::{BufRead as _, BufReader, PipeReader};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, thread};

use anyhow::{Context as _, Result};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use walpost_testkit::servers::{Signal, signal_group, wait_until};

/// How long child processes have to exit before they are killed.
const GRACE: Duration = Duration::from_secs(10);

/// How long the output of a command that has exited may pause before xtask stops reading it.
const OUTPUT_PAUSE: Duration = Duration::from_secs(2);

/// The signal that was received, or 0.
static RECEIVED: AtomicI32 = AtomicI32::new(0);
/// The leaders of the running child process groups.
static PROCESS_GROUPS: Mutex<Vec<u32>> = Mutex::new(Vec::new());

/// The error returned after a termination signal.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Interrupted {
    signal: i32,
}

impl Interrupted {
    /// Returns the exit code that a shell reports for a process killed by this signal.
    pub(crate) fn exit_code(self) -> u8 {
        u8::try_from(128 + self.signal).unwrap_or(u8::MAX)
    }
}

impl fmt::Display for Interrupted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "interrupted by signal {}; stopped all child processes", self.signal)
    }
}

impl std::error::Error for Interrupted {}

/// Installs the signal handlers. The first signal starts a graceful shutdown. A second signal, or the end of the grace
/// period, exits immediately; the kernel then kills the servers, and the test kit's janitor removes their data.
pub(crate) fn listen() -> Result<()> {
    let mut signals = Signals::new([SIGINT, SIGTERM, SIGHUP]).context("cannot install the signal handlers")?;
    thread::spawn(move || {
        for signal in signals.forever() {
            if RECEIVED.swap(signal, Ordering::SeqCst) != 0 {
                std::process::exit(i32::from(Interrupted { signal }.exit_code()));
            }
            thread::spawn(move || shut_down(signal));
        }
    });
    Ok(())
}

fn shut_down(signal: i32) {
    signal_children(Signal::Terminate);
    thread::sleep(GRACE);
    signal_children(Signal::Kill);
    thread::sleep(GRACE);
    std::process::exit(i32::from(Interrupted { signal }.exit_code()));
}

fn signal_children(signal: Signal) {
    for leader in process_groups().iter() {
        // The group may have exited already.
        let _ = signal_group(*leader, signal);
    }
}

fn process_groups() -> MutexGuard<'static, Vec<u32>> {
    PROCESS_GROUPS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Fails if a signal was received.
pub(crate) fn check() -> Result<(), Interrupted> {
    match RECEIVED.load(Ordering::SeqCst) {
        0 => Ok(()),
        signal => Err(Interrupted { signal }),
    }
}

/// Runs a command to completion in its own process group, which is terminated if xtask receives a signal.
pub(crate) fn run(command: &mut Command) -> Result<ExitStatus> {
    let (name, mut child) = start(command)?;
    let status = child.wait();
    finish(&child)?;
    status.with_context(|| format!("cannot wait for {name}"))
}

/// Like [`run`], but passes each line of standard output to `on_line`.
pub(crate) fn run_with_output(command: &mut Command, mut on_line: impl FnMut(&str)) -> Result<ExitStatus> {
    let (reader, writer) = std::io::pipe().context("cannot create a pipe")?;
    command.stdout(writer);
    let (name, mut child) = start(command)?;
    // The pipe reaches its end only when the command has let go of its copy.
    command.stdout(Stdio::null());
    let lines = lines_of(reader);
    let mut has_exited = false;
    loop {
        match lines.recv_timeout(OUTPUT_PAUSE) {
            Ok(line) => on_line(&line),
            Err(RecvTimeoutError::Disconnected) => break,
            // A process that the command has left behind keeps the pipe open.
            Err(RecvTimeoutError::Timeout) if has_exited => {
                say!("warning: {name} has left a process behind");
                let _ = signal_group(child.id(), Signal::Kill);
                break;
            }
            Err(RecvTimeoutError::Timeout) => has_exited = !matches!(child.try_wait(), Ok(None)),
        }
    }
    let status = child.wait();
    finish(&child)?;
    status.with_context(|| format!("cannot wait for {name}"))
}

/// Reads the lines of a pipe in a thread of their own.
fn lines_of(pipe: PipeReader) -> Receiver<String> {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        for line in BufReader::new(pipe).split(b'\n').map_while(Result::ok) {
            if sender.send(String::from_utf8_lossy(&line).into_owned()).is_err() {
                break;
            }
        }
    });
    receiver
}

/// The result of [`race`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Race {
    AllSucceeded,
    OneFailed,
    TimedOut,
}

/// Runs commands concurrently, each as [`run`] does, until one fails, all succeed, or `limit` expires. Kills those that
/// are still running.
pub(crate) fn race(commands: &mut [Command], limit: Duration) -> Result<Race> {
    let mut children = Vec::new();
    let started = commands.iter_mut().try_for_each(|command| {
        children.push(start(command)?.1);
        anyhow::Ok(())
    });
    let race = if started.is_ok() { await_race(&mut children, limit) } else { Race::OneFailed };
    for child in &mut children {
        if matches!(child.try_wait(), Ok(None)) {
            // The process may have exited since the check.
            let _ = signal_group(child.id(), Signal::Kill);
        }
        child.wait().context("cannot wait for a killed process")?;
    }
    children.iter().try_for_each(finish)?;
    started.map(|()| race)
}

fn await_race(children: &mut [Child], limit: Duration) -> Race {
    let mut race = Race::TimedOut;
    let _ = wait_until("the commands to finish", limit, || {
        let ended: Vec<_> = children.iter_mut().filter_map(|child| child.try_wait().transpose()).collect();
        if ended.iter().any(|status| !status.as_ref().is_ok_and(ExitStatus::success)) {
            race = Race::OneFailed;
        } else if ended.len() == children.len() {
            race = Race::AllSucceeded;
        }
        race != Race::TimedOut
    });
    race
}

fn start(command: &mut Command) -> Result<(String, Child)> {
    check()?;
    let name = command.get_program().display().to_string();
    let child = command.process_group(0).stdin(Stdio::null()).spawn().with_context(|| format!("cannot run {name}"))?;
    process_groups().push(child.id());
    if check().is_err() {
        // The signal arrived before this child was registered.
        signal_children(Signal::Terminate);
    }
    Ok((name, child))
}

fn finish(child: &Child) -> Result<(), Interrupted> {
    process_groups().retain(|leader| *leader != child.id());
    if check().is_err() {
        // A descendant may have ignored SIGTERM. The call fails if none is left.
        let _ = signal_group(child.id(), Signal::Kill);
    }
    check()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Command {
        let mut shell = Command::new("sh");
        shell.args(["-c", script]);
        shell
    }

    #[test]
    fn race_ends_on_first_failure_last_success_or_timeout() {
        let ample = Duration::from_secs(60);
        let cases = [
            (&["true", "true"][..], ample, Race::AllSucceeded),
            (&["sleep 600", "false"], ample, Race::OneFailed),
            (&["true", "sleep 600"], Duration::from_millis(50), Race::TimedOut),
        ];
        for (scripts, limit, expected) in cases {
            let mut commands: Vec<Command> = scripts.iter().map(|script| shell(script)).collect();
            assert_eq!(race(&mut commands, limit).unwrap(), expected, "{scripts:?}");
        }
    }

    #[test]
    fn passes_every_output_line_and_returns_exit_status() {
        let mut lines = Vec::new();
        let status = run_with_output(&mut shell("printf 'one\\ntwo \\377\\n'; printf three; exit 3"), |line| {
            lines.push(line.to_owned());
        });
        assert_eq!((lines.join("|").as_str(), status.unwrap().code()), ("one|two \u{fffd}|three", Some(3)));
    }

    #[test]
    fn leaked_process_does_not_block_the_run() {
        let mut lines = Vec::new();
        let status = run_with_output(&mut shell("sleep 600 & echo done"), |line| lines.push(line.to_owned()));
        assert!(status.unwrap().success());
        assert_eq!(lines, ["done"]);
    }

    #[test]
    fn race_kills_remaining_processes_and_their_children() {
        let (mut reader, writer) = std::io::pipe().unwrap();
        let mut slow = shell("(sleep 20; echo 'I am here still') & wait");
        slow.stdout(writer);
        let mut commands = [slow, shell("sleep 0.2; false")];
        assert_eq!(race(&mut commands, Duration::from_secs(60)).unwrap(), Race::OneFailed);
        drop(commands);
        // The read returns only after every process that holds the pipe has exited.
        assert_eq!(std::io::read_to_string(&mut reader).unwrap(), "");
    }
}
