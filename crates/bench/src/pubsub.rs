//! Measures the Pub/Sub sink: beside the webhook sink against a stand-in, and beside Google's own publisher against
//! Google's emulator.

mod emulator;
mod events;
mod python;
mod stand_in;

use std::fmt;

use anyhow::Result;
use serde::{Deserialize, Serialize};
use walpost_testkit::destinations::Emulator;
use walpost_testkit::relay::{Config, Walpost};

use crate::contestant::Contestant;
use crate::destinations::relay;
use crate::report::{Measurements, Metric, number};
use crate::testbed::Testbed;
use crate::workload::{Plan, Task, Workload, scaled};
use events::Events;
use stand_in::StandIn;

/// The topic to which the default routing sends all events.
const TOPIC: &str = "outbox.event.order";

/// The server that receives the events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Server {
    StandIn,
    Emulator,
}

/// The keys of a backlog. They decide which events can share a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Keys {
    /// Each event has a key of its own.
    Distinct,
    One,
    Absent,
}

/// One backlog, and its server.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Case {
    pub(crate) server: Server,
    pub(crate) keys: Keys,
    pub(crate) events: u32,
}

impl Case {
    /// The backlogs differ in size, so that each turn takes a few seconds.
    pub(crate) fn new(server: Server, keys: Keys, scale: f64) -> Self {
        let events = match (server, keys) {
            (Server::StandIn, Keys::Distinct) => 20_000,
            (Server::StandIn, Keys::One) => 100_000,
            (Server::StandIn, Keys::Absent) => 300_000,
            (Server::Emulator, Keys::Distinct) => 3_000,
            (Server::Emulator, Keys::One | Keys::Absent) => 30_000,
        };
        Self { server, keys, events: scaled(events, scale) }
    }

    pub(crate) fn lacks_emulator(self) -> bool {
        self.server == Server::Emulator && !Emulator::is_installed()
    }

    fn contestants(self) -> Vec<Contestant> {
        match (self.server, self.keys) {
            (Server::StandIn, Keys::Distinct) => vec![Contestant::Webhook, Contestant::Pubsub],
            // The webhook sink sends one event in a request, so other keys cannot raise its rate.
            (Server::StandIn, _) => vec![Contestant::Pubsub],
            (Server::Emulator, _) => vec![Contestant::PythonPublisher, Contestant::Pubsub],
        }
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "pubsub {}: {} events, {}", self.server, number(self.events, 0), self.keys)
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::StandIn => write!(f, "with a stand-in at {} ms", stand_in::ANSWER_TIME.as_millis()),
            Self::Emulator => f.write_str("with the emulator"),
        }
    }
}

impl fmt::Display for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Distinct => "distinct keys",
            Self::One => "one key",
            Self::Absent => "no key",
        })
    }
}

pub(crate) fn plans(scale: f64) -> Vec<Plan> {
    let mut plans = Vec::new();
    for server in [Server::StandIn, Server::Emulator] {
        for keys in [Keys::Distinct, Keys::One, Keys::Absent] {
            let case = Case::new(server, keys, scale);
            let contestants = case.contestants();
            plans.push(Plan { task: Task::Pubsub(case), contestants, ..Workload::Pubsub.plan(scale) });
        }
    }
    plans
}

/// A case with its backlog.
pub(crate) struct Prepared<'a> {
    testbed: &'a Testbed,
    events: Events,
    /// It keeps running between turns, so that its JVM stays warm. `None` for the stand-in, which each turn starts.
    emulator: Option<Emulator>,
}

impl<'a> Prepared<'a> {
    pub(crate) fn new(testbed: &'a Testbed, case: Case) -> Result<Self> {
        let events = Events::load(testbed, case)?;
        let emulator = match case.server {
            Server::StandIn => None,
            Server::Emulator => Some(Emulator::start()?),
        };
        Ok(Self { testbed, events, emulator })
    }

    pub(crate) fn turn(&self, contestant: Contestant) -> Result<Measurements> {
        self.testbed.wait_until_idle()?;
        match &self.emulator {
            Some(emulator) => self.turn_with_emulator(emulator, contestant),
            None => self.turn_with_stand_in(contestant),
        }
    }

    fn turn_with_stand_in(&self, contestant: Contestant) -> Result<Measurements> {
        let stand_in = StandIn::start()?;
        let walpost = self.relay(contestant, stand_in.port(), |config| stand_in.configure(config, contestant))?;
        let measurements = relay::drain(self.testbed, &walpost, &self.events.backlog)?;
        let received = stand_in.finish();
        let events_per_request = received.events.len() as f64 / f64::from(received.requests);
        self.events.verify(received.events)?;
        Ok(measurements.with(Metric::EventsPerRequest, events_per_request))
    }

    fn turn_with_emulator(&self, emulator: &Emulator, contestant: Contestant) -> Result<Measurements> {
        emulator::create_topic(emulator)?;
        let measurements = if contestant == Contestant::PythonPublisher {
            python::publish(self.testbed, emulator, &self.events)?
        } else {
            let walpost = self.relay(contestant, emulator.port(), |config| emulator.configure(config))?;
            relay::drain(self.testbed, &walpost, &self.events.backlog)?
        };
        self.events.verify(emulator::pull_all(emulator)?)?;
        emulator::delete_topic(emulator)?;
        Ok(measurements)
    }

    fn relay(&self, contestant: Contestant, port: u16, sink: impl FnOnce(Config) -> Config) -> Result<Walpost> {
        let mut walpost = relay::init(self.testbed, &self.events.backlog.outbox, contestant, sink)?;
        // These servers need no login. A relay that asks for one anyway must not get that of the machine.
        walpost.set_variable("GCE_METADATA_HOST", &format!("127.0.0.1:{port}"));
        Ok(walpost)
    }
}
