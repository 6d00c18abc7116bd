//! Starts, supervises and records the walpost processes of a round.

use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};
use std::thread::sleep;
use std::time::Duration;

use super::plan::Manner;
use super::round::{LIMIT, Round};
use crate::failure::Error;
use crate::relay::Relay;

const TICK: Duration = Duration::from_millis(20);
const RESTART_DELAY: Duration = Duration::from_millis(700);

/// The exit codes with which a relay asks for `walpost repair`. 22 only means that another instance has the slot.
const NEEDS_REPAIR: [RangeInclusive<i32>; 2] = [20..=21, 23..=36];
/// The exit code of a `reconcile` that has found differences.
const FINDINGS: i32 = 5;
const USAGE: i32 = 2;

/// A process that has not been collected yet.
pub(super) struct Running {
    relay: usize,
    line: String,
    process: Relay,
    began: Duration,
    /// The number of records in the topics when it began.
    first_record: usize,
    /// The index of the step that it completes, if any.
    step: Option<usize>,
    was_signalled: bool,
}

impl Running {
    pub(super) fn is_running(&self) -> bool {
        self.process.is_running()
    }

    pub(super) fn has_logged(&self, text: &str) -> bool {
        self.process.log().contains(text)
    }

    pub(super) fn has_printed(&self, event_id: &str) -> bool {
        self.process.output().is_ok_and(|records| records.iter().any(|record| record.id() == Some(event_id)))
    }
}

/// A process that has exited.
#[derive(Clone, Debug, Default)]
pub(super) struct Finished {
    pub(super) relay: usize,
    /// Its arguments.
    pub(super) line: String,
    pub(super) began: Duration,
    pub(super) ended: Duration,
    /// Its exit code, unless a signal ended it.
    pub(super) code: Option<i32>,
    pub(super) was_signalled: bool,
    pub(super) output: String,
    pub(super) log: String,
    /// For a command that publishes, the indexes of the records that arrived while it ran.
    pub(super) records: Range<usize>,
}

impl Finished {
    pub(super) fn is_success(&self) -> bool {
        self.code == Some(0) || (self.code == Some(FINDINGS) && self.line.starts_with("reconcile"))
    }

    pub(super) fn needs_repair(&self) -> bool {
        self.code.is_some_and(|code| NEEDS_REPAIR.iter().any(|codes| codes.contains(&code)))
    }

    /// Returns whether it panicked, died of its own signal, or failed without an error code.
    pub(super) fn has_crashed(&self) -> bool {
        let is_unexplained = match self.code {
            None => !self.was_signalled,
            Some(code) => !self.is_success() && code != USAGE && self.codes().is_empty(),
        };
        is_unexplained || self.log.contains("panicked at")
    }

    pub(super) fn lines(&self) -> impl Iterator<Item = &str> {
        self.output.lines().chain(self.log.lines())
    }

    /// Returns the codes of its messages, without those of informational log events.
    pub(super) fn codes(&self) -> BTreeSet<&str> {
        let is_code =
            |code: &&str| code.len() > 3 && code.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
        let mut codes = BTreeSet::new();
        for line in self.lines().filter(|line| !line.contains(" INFO ")) {
            let bracketed = line.split('[').skip(1).filter_map(|rest| rest.split_once(']'));
            let fields = line.split(" code=\"").skip(1).filter_map(|rest| rest.split_once('"'));
            codes.extend(bracketed.chain(fields).map(|(code, _)| code).filter(is_code));
        }
        codes
    }
}

fn publishes(line: &str) -> bool {
    line.starts_with("repair") || line.starts_with("reconcile")
}

impl Round<'_> {
    /// Starts a command of a relay. `line` is split at spaces.
    pub(super) fn begin(&mut self, relay: usize, line: &str) -> Result<Running, Error> {
        let first_record = if publishes(line) { self.consumer.read_to_end(LIMIT)?.len() } else { 0 };
        let arguments: Vec<&str> = line.split_whitespace().collect();
        Ok(Running {
            relay,
            line: arguments.join(" "),
            began: self.clock.now(),
            process: self.relays[relay].walpost.begin(&arguments)?,
            first_record,
            step: None,
            was_signalled: false,
        })
    }

    /// Records a process that has exited, or is about to.
    fn collect(&mut self, running: Running) -> Result<Finished, Error> {
        let Running { relay, line, process, began, first_record, step, was_signalled } = running;
        let ended = process.wait(LIMIT)?;
        let last_record = if publishes(&line) { self.consumer.read_to_end(LIMIT)?.len() } else { 0 };
        let finished = Finished {
            relay,
            line,
            began,
            ended: self.clock.now(),
            code: ended.code(),
            was_signalled,
            output: ended.output,
            log: ended.log,
            records: first_record..last_record,
        };
        if finished.line.starts_with("run") && finished.needs_repair() {
            self.relays[relay].needs_repair = true;
        }
        if finished.line.starts_with("repair") && finished.is_success() {
            self.relays[relay].needs_repair = false;
        }
        if let Some(step) = step {
            self.history.complete_step(step, &finished);
        }
        self.history.processes.push(finished.clone());
        Ok(finished)
    }

    /// Waits for a process, and kills it if it still runs after `limit`.
    pub(super) fn finish(&mut self, mut running: Running, limit: Duration) -> Result<Finished, Error> {
        let deadline = self.clock.now() + limit;
        while running.process.is_running() && self.clock.now() < deadline {
            self.supervise()?;
            sleep(TICK);
        }
        if running.process.is_running() {
            running.was_signalled = true;
            // The process may have exited since the check.
            let _ = running.process.signal(crate::servers::Signal::Kill);
        }
        self.collect(running)
    }

    /// Sends SIGTERM to a process, and waits for it.
    pub(super) fn terminate(&mut self, mut running: Running) -> Result<Finished, Error> {
        running.was_signalled = true;
        // The process may have exited already.
        let _ = running.process.sigterm();
        self.finish(running, LIMIT)
    }

    /// Runs a command to its end.
    pub(super) fn call(&mut self, relay: usize, line: &str) -> Result<Finished, Error> {
        let running = self.begin(relay, line)?;
        self.finish(running, LIMIT)
    }

    /// Runs the command that completes the current step. Returns its result unless it runs in the background.
    pub(super) fn perform(&mut self, relay: usize, line: &str, manner: Manner) -> Result<Option<Finished>, Error> {
        let mut running = self.begin(relay, line)?;
        running.step = self.history.steps.len().checked_sub(1);
        match manner {
            Manner::Foreground => self.finish(running, LIMIT).map(Some),
            Manner::Killed(delay) => self.finish(running, delay).map(Some),
            Manner::Background => {
                self.background.push(running);
                Ok(None)
            }
        }
    }

    pub(super) fn finish_background(&mut self) -> Result<(), Error> {
        let deadline = self.clock.now() + LIMIT;
        while !self.background.is_empty() && self.clock.now() < deadline {
            self.pause(TICK)?;
        }
        while let Some(running) = self.background.pop() {
            self.finish(running, Duration::ZERO)?;
        }
        Ok(())
    }

    /// Stops a relay's instances for the duration of `work`.
    pub(super) fn while_stopped<T>(
        &mut self,
        relay: usize,
        work: impl FnOnce(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let replicas = self.relays[relay].replicas;
        self.stop_relay(relay)?;
        let result = work(self);
        self.relays[relay].replicas = replicas;
        result
    }

    pub(super) fn stop_relay(&mut self, relay: usize) -> Result<(), Error> {
        self.relays[relay].replicas = 0;
        while let Some(instance) = self.relays[relay].instances.pop() {
            self.terminate(instance)?;
        }
        Ok(())
    }

    /// Waits until an instance of the relay publishes, or until `limit` has passed.
    pub(super) fn wait_for_start(&mut self, relay: usize, limit: Duration) -> Result<(), Error> {
        let deadline = self.clock.now() + limit;
        let has_started = |instance: &Running| {
            let log = instance.process.log();
            ["\"streaming\"", "\"polling\"", "\"backfill_started\""].iter().any(|code| log.contains(code))
        };
        while !self.relays[relay].instances.iter().any(has_started)
            && !self.relays[relay].needs_repair
            && self.clock.now() < deadline
        {
            self.pause(TICK)?;
        }
        Ok(())
    }

    /// Lets time pass, and supervises the processes meanwhile.
    pub(super) fn pause(&mut self, duration: Duration) -> Result<(), Error> {
        let deadline = self.clock.now() + duration;
        self.supervise()?;
        while self.clock.now() < deadline {
            sleep(TICK);
            self.supervise()?;
        }
        Ok(())
    }

    /// Collects the processes that have exited, and restarts relays as a process manager would.
    fn supervise(&mut self) -> Result<(), Error> {
        let has_exited = |running: &mut Running| !running.process.is_running();
        let mut exited: Vec<Running> = self.background.extract_if(.., has_exited).collect();
        for deployment in &mut self.relays {
            exited.extend(deployment.instances.extract_if(.., has_exited));
        }
        for running in exited {
            self.collect(running)?;
        }
        for relay in 0..self.relays.len() {
            let deployment = &self.relays[relay];
            let is_filling = |running: &Running| running.relay == relay && running.line.starts_with("repair");
            let may_start = !deployment.needs_repair && !self.background.iter().any(is_filling);
            if may_start
                && deployment.instances.len() < deployment.replicas
                && deployment.restart_at <= self.clock.now()
            {
                let instance = self.begin(relay, "run")?;
                self.relays[relay].instances.push(instance);
                self.relays[relay].restart_at = self.clock.now() + RESTART_DELAY;
            }
        }
        Ok(())
    }
}
