//! A contestant's processes and their logs.

use std::io;
use std::process::Child;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;
use walpost_testkit::relay::Relay;
use walpost_testkit::servers::{Debezium, Identity};

use crate::TIMEOUT;
use crate::meter::cpu_of;
use crate::peer::Connector;
use crate::poll::Poller;

/// A running contestant. Dropping it kills its processes.
pub(crate) enum Running {
    Baseline(Program),
    /// Empty for the direct producer, because the writers publish the events themselves.
    Relays(Vec<Relay>),
    Peer(Box<Debezium>),
    /// Debezium in the shared worker, whose resource usage is not measured.
    Connector(#[expect(dead_code, reason = "dropping it deletes the connector")] Connector),
    Poller(Box<Poller>),
}

/// A child process that is killed on drop.
pub(crate) struct Program(Child);

/// The log output of a contestant.
#[derive(Debug, Default)]
pub(crate) struct Log(pub(crate) String);

impl Running {
    pub(crate) fn pids(&self) -> Vec<u32> {
        match self {
            Self::Baseline(program) => vec![program.pid()],
            Self::Relays(relays) => relays.iter().map(Relay::pid).collect(),
            Self::Peer(debezium) => debezium.identity().map(Identity::pid).into_iter().collect(),
            Self::Connector(_) => Vec::new(),
            Self::Poller(poller) => poller.pid().into_iter().collect(),
        }
    }

    /// Returns the contestant's CPU time so far.
    pub(crate) fn cpu(&self) -> Result<Duration> {
        match self {
            Self::Poller(poller) => poller.cpu(),
            _ => self.pids().into_iter().map(cpu_of).sum(),
        }
    }

    /// Returns the log so far, for use in an error message.
    pub(crate) fn log(&self) -> String {
        match self {
            Self::Baseline(_) | Self::Connector(_) => String::new(),
            Self::Relays(relays) => relays.iter().map(Relay::log).collect(),
            Self::Peer(debezium) => debezium.log(),
            Self::Poller(poller) => poller.log(),
        }
    }

    /// Waits for the contestant to exit successfully, and returns its log. Debezium and pollers are killed instead.
    pub(crate) fn finish(self) -> Result<Log> {
        match self {
            Self::Baseline(program) => program.finish().map(Log),
            Self::Relays(relays) => relays.into_iter().map(finish).collect::<Result<_>>().map(Log),
            Self::Peer(_) | Self::Connector(_) | Self::Poller(_) => Ok(Log::default()),
        }
    }
}

fn finish(relay: Relay) -> Result<String> {
    let exit = relay.wait(TIMEOUT)?;
    ensure!(exit.status.success(), "walpost failed ({}):\n{}", exit.status, exit.log);
    Ok(exit.log + "\n")
}

impl Program {
    pub(crate) fn pid(&self) -> u32 {
        self.0.id()
    }

    fn finish(mut self) -> Result<String> {
        let stderr = self.0.stderr.take().map(io::read_to_string).transpose()?.unwrap_or_default();
        let status = self.0.wait().context("cannot wait for a contestant")?;
        ensure!(status.success(), "the contestant failed ({status}):\n{stderr}");
        Ok(stderr)
    }
}

impl From<Child> for Program {
    fn from(child: Child) -> Self {
        Self(child)
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // The process may have been reaped already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Log {
    /// Returns the time from the relay's start until the sink acknowledged the first record.
    pub(crate) fn first_event(&self) -> Result<Duration> {
        self.number("first_record_delivered", "since_start_ms").map(Duration::from_millis)
    }

    /// Fails unless the relay counted exactly `events` events in a single session.
    pub(crate) fn ensure_count(&self, events: u32) -> Result<()> {
        let counted = self.number("stream_summary", "events")?;
        ensure!(counted == u64::from(events), "{events} events were committed, but the relay counted {counted}");
        Ok(())
    }

    /// Returns the largest number of Kafka clients that the relay has sent through.
    pub(crate) fn most_clients(&self) -> f64 {
        self.numbers("kafka_client_added", "clients").into_iter().max().unwrap_or(1) as f64
    }

    /// Returns a numeric field of each log event with this code.
    fn numbers(&self, code: &str, field: &str) -> Vec<u64> {
        let lines = self.0.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        lines.filter(|line| line["code"] == code).filter_map(|line| line[field].as_u64()).collect()
    }

    /// Returns a numeric field of the only log event with this code.
    fn number(&self, code: &str, field: &str) -> Result<u64> {
        let numbers = self.numbers(code, field);
        let [number] = numbers[..] else { bail!("expected exactly one {code} event:\n{}", self.0) };
        Ok(number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requires_exactly_one_matching_summary() {
        let log = |times| Log("not JSON\n{\"code\":\"stream_summary\",\"events\":5}\n".repeat(times));
        log(1).ensure_count(5).unwrap();
        for (times, events) in [(1, 6), (0, 5), (2, 5)] {
            assert!(log(times).ensure_count(events).is_err(), "{times}, {events}");
        }
    }
}
