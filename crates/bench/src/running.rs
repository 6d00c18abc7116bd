//! The processes of a contestant, and what they said.

use std::io;
use std::process::Child;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;
use walpost_testkit::relay::Relay;
use walpost_testkit::servers::{Debezium, Identity};

use crate::LIMIT;

/// A contestant at work. Dropped, it is killed.
pub(crate) enum Running {
    Yardstick(Program),
    /// Nobody relays what writers publish themselves.
    Relays(Vec<Relay>),
    Peer(Box<Debezium>),
}

/// Killed when nobody waits for it.
pub(crate) struct Program(Child);

/// What relays have logged.
#[derive(Debug, Default)]
pub(crate) struct Log(pub(crate) String);

impl Running {
    pub(crate) fn pids(&self) -> Vec<u32> {
        match self {
            Self::Yardstick(Program(child)) => vec![child.id()],
            Self::Relays(relays) => relays.iter().map(Relay::pid).collect(),
            Self::Peer(debezium) => debezium.identity().map(Identity::pid).into_iter().collect(),
        }
    }

    /// Its log so far, for a message.
    pub(crate) fn said(&self) -> String {
        match self {
            Self::Yardstick(_) => String::new(),
            Self::Relays(relays) => relays.iter().map(Relay::log).collect(),
            Self::Peer(debezium) => debezium.log(),
        }
    }

    /// Waits for the end that it comes to by itself, which has to be a good one. Debezium comes to none, and is killed.
    pub(crate) fn finish(self) -> Result<Log> {
        match self {
            Self::Yardstick(program) => program.finish().map(Log),
            Self::Relays(relays) => relays.into_iter().map(finish).collect::<Result<_>>().map(Log),
            Self::Peer(_) => Ok(Log::default()),
        }
    }
}

fn finish(relay: Relay) -> Result<String> {
    let ended = relay.wait(LIMIT)?;
    ensure!(ended.status.success(), "walpost ended with {}:\n{}", ended.status, ended.log);
    Ok(ended.log + "\n")
}

impl Program {
    fn finish(mut self) -> Result<String> {
        let said = self.0.stderr.take().map(io::read_to_string).transpose()?.unwrap_or_default();
        let status = self.0.wait().context("cannot wait for a contestant")?;
        ensure!(status.success(), "it ended with {status}:\n{said}");
        Ok(said)
    }
}

impl From<Child> for Program {
    fn from(child: Child) -> Self {
        Self(child)
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // It may be buried already, which is as good.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Log {
    /// From the start of the relay until its sink had taken a record.
    pub(crate) fn first_event(&self) -> Result<Duration> {
        self.number("first_record_delivered", "since_start_ms").map(Duration::from_millis)
    }

    /// Refuses unless the relay counted so many events, in one session.
    pub(crate) fn must_count(&self, events: u32) -> Result<()> {
        let counted = self.number("stream_summary", "events")?;
        ensure!(counted == u64::from(events), "{events} events were committed, and it counted {counted}");
        Ok(())
    }

    /// A field of the only log event with this code.
    fn number(&self, code: &str, field: &str) -> Result<u64> {
        let lines = self.0.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let numbers: Vec<u64> =
            lines.filter(|line| line["code"] == code).filter_map(|line| line[field].as_u64()).collect();
        let [number] = numbers[..] else { bail!("expected exactly one {code} event:\n{}", self.0) };
        Ok(number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_comes_twice_or_never_is_no_count() {
        let log = |times| Log("not JSON\n{\"code\":\"stream_summary\",\"events\":5}\n".repeat(times));
        log(1).must_count(5).unwrap();
        for (times, events) in [(1, 6), (0, 5), (2, 5)] {
            assert!(log(times).must_count(events).is_err(), "{times}, {events}");
        }
    }
}
