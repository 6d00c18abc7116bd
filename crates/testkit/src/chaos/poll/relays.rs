//! The relay processes of a run, and the logs of those that have exited.

use std::sync::Arc;

use super::{Error, LIMIT};
use crate::relay::{Ended, Relay, Walpost};
use crate::servers::tail;

/// The number of relays that share the table.
pub(super) const RELAYS: usize = 3;

/// The relays, numbered from 0.
pub(super) struct Relays {
    programs: [Arc<Walpost>; RELAYS],
    running: [Option<Relay>; RELAYS],
    logs: Vec<String>,
}

impl Relays {
    pub(super) fn start(programs: [Arc<Walpost>; RELAYS]) -> Result<Self, Error> {
        let mut relays = Self { programs, running: Default::default(), logs: Vec::new() };
        (0..RELAYS).try_for_each(|number| relays.start_one(number))?;
        Ok(relays)
    }

    /// Starts a relay, and waits until it polls.
    pub(super) fn start_one(&mut self, number: usize) -> Result<(), Error> {
        let relay = self.running[number].insert(self.programs[number].start()?);
        relay.wait_for_log("[polling]", LIMIT)?;
        Ok(())
    }

    /// Returns a running relay. Fails if it has exited on its own.
    pub(super) fn get(&self, number: usize) -> Result<&Relay, Error> {
        match &self.running[number] {
            Some(relay) if relay.is_running() => Ok(relay),
            other => {
                let log = other.as_ref().map(Relay::log).unwrap_or_default();
                Err(Error::Undone(format!("relay {number} exited unexpectedly; its log:\n{}", tail(&log))))
            }
        }
    }

    /// Fails if a relay has exited on its own.
    pub(super) fn ensure_running(&self) -> Result<(), Error> {
        (0..RELAYS).try_for_each(|number| self.get(number).map(drop))
    }

    /// Resumes any frozen relay.
    pub(super) fn resume(&self) -> Result<(), Error> {
        Ok(self.running.iter().flatten().try_for_each(Relay::sigcont)?)
    }

    pub(super) fn kill9(&mut self, number: usize) -> Result<(), Error> {
        self.get(number)?;
        self.end(number, |relay| Ok(relay.kill9()?)).map(drop)
    }

    /// Stops a relay with SIGTERM. Fails unless it exits with code 0.
    pub(super) fn stop(&mut self, number: usize) -> Result<(), Error> {
        match self.end(number, |relay| Ok(relay.stop(LIMIT)?))? {
            Some(Ended { status, log, .. }) if !status.success() => {
                Err(Error::Undone(format!("relay {number} did not stop cleanly ({status}); its log:\n{}", tail(&log))))
            }
            _ => Ok(()),
        }
    }

    /// Stops all relays. Returns the log of every process of the run, and an error message for each unclean stop.
    pub(super) fn finish(mut self) -> (Vec<String>, Vec<String>) {
        let errors = (0..RELAYS).filter_map(|number| self.stop(number).err()).map(|error| error.to_string()).collect();
        (self.logs, errors)
    }

    /// Ends a relay's process, if it has one, and keeps its log.
    fn end(&mut self, number: usize, end: impl FnOnce(Relay) -> Result<Ended, Error>) -> Result<Option<Ended>, Error> {
        let Some(relay) = self.running[number].take() else { return Ok(None) };
        let (pid, earlier_log) = (relay.pid(), relay.log());
        let ended = end(relay);
        let log = ended.as_ref().map_or(&earlier_log, |ended| &ended.log);
        self.logs.push(format!("relay {number}, process {pid}:\n{log}"));
        ended.map(Some)
    }
}
