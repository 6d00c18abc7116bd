//! Measures the destinations other than Kafka, each against its own load tool, the null sink and a direct publisher.

mod webhook;

use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};
use walpost_testkit::failure::succeed;
use walpost_testkit::relay::{Config, Walpost, toml_string};
use webhook::Receiver;

use crate::contestant::Contestant;
use crate::meter::{Meter, peak_mb_of};
use crate::outbox::{self, Backlog, Outbox, PUBLICATION, TABLE};
use crate::report::{Measurements, Metric};
use crate::running::Running;
use crate::steady::latency;
use crate::steady::traffic::Traffic;
use crate::testbed::Testbed;
use crate::workload::{Pace, Plan, Rows, Shape, Task, Workload, scaled};
use crate::{TIMEOUT, drain, peer};

/// The default round trips, in milliseconds.
pub(crate) const ROUND_TRIPS: [u32; 2] = [0, 5];

/// Debezium Server posts one event at a time, so a whole backlog would take many minutes.
const PEER_TIME: Duration = Duration::from_secs(30);

/// One row of the results.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Case {
    Drain { rows: Rows, round_trip_ms: u32 },
    Latency { pace: Pace, round_trip_ms: u32 },
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Drain { rows: Rows { keys: 1, .. }, round_trip_ms } => write!(f, "one key, {round_trip_ms} ms"),
            Self::Drain { rows, round_trip_ms } => write!(f, "{rows}, {round_trip_ms} ms"),
            Self::Latency { pace, round_trip_ms } => write!(f, "{pace}, {round_trip_ms} ms"),
        }
    }
}

/// Returns a backlog with many keys, one with a single key, and steady writes, for each round trip.
pub(crate) fn plans(round_trips: &[u32], scale: f64) -> Vec<Plan> {
    let plan = |case| Plan { task: Task::Destination(case), ..Workload::Destinations.plan(scale) };
    let mut plans = Vec::new();
    for &round_trip_ms in round_trips {
        let one_key = Rows { events: scaled(40_000 / (1 + 8 * round_trip_ms), scale), keys: 1, sent: 0 };
        plans.extend([Rows::many_keys(scale), one_key].map(|rows| plan(Case::Drain { rows, round_trip_ms })));
        let steady = plan(Case::Latency { pace: Pace::new(500, 6).scaled(scale), round_trip_ms });
        plans.push(Plan { contestants: vec![Contestant::Producer, Contestant::Webhook], ..steady });
    }
    plans
}

/// A case with its backlog, if it has one.
pub(crate) struct Prepared<'a> {
    testbed: &'a Testbed,
    case: Case,
    backlog: Option<Backlog>,
}

impl<'a> Prepared<'a> {
    pub(crate) fn new(testbed: &'a Testbed, case: Case) -> Result<Self> {
        let mut backlog = None;
        if let Case::Drain { rows, .. } = case {
            let payload = outbox::payload(Shape::PAYLOAD_BYTES);
            let row = format!("'order0', 'order-' || n % {}, 'OrderPlaced', {payload}", rows.keys);
            backlog = Some(Outbox::create(testbed)?.load_rows(Shape::fifties(rows.events), &row)?);
        }
        Ok(Self { testbed, case, backlog })
    }

    pub(crate) fn turn(&self, contestant: Contestant) -> Result<Measurements> {
        let (Case::Drain { round_trip_ms, .. } | Case::Latency { round_trip_ms, .. }) = self.case;
        let receiver = Receiver::start(Duration::from_millis(round_trip_ms.into()))?;
        let backlog = || self.backlog.as_ref().context("this case has no backlog");
        self.testbed.wait_until_idle()?;
        match (self.case, contestant) {
            (Case::Latency { pace, .. }, _) => self.latency(&receiver, pace, contestant),
            (Case::Drain { rows, .. }, Contestant::Wrk) => {
                Ok(Measurements::default().with(Metric::EventsPerSecond, receiver.load(rows.keys)?))
            }
            (_, Contestant::DebeziumServer) => debezium_server(&receiver, backlog()?),
            (_, Contestant::Null) => drain::whole(self.testbed, backlog()?, contestant, None),
            _ => self.drain(&receiver, backlog()?),
        }
    }

    fn drain(&self, receiver: &Receiver, backlog: &Backlog) -> Result<Measurements> {
        let walpost = self.relay(receiver, &backlog.outbox)?;
        let mut meter = Meter::start(self.testbed)?;
        let running = Running::Relays(vec![walpost.begin(&["run", "--until", &backlog.end])?]);
        meter.watch(&running, TIMEOUT)?;
        let (reading, log) = meter.stop(running)?;
        receiver.arrivals(backlog.shape.events)?;
        let events = f64::from(backlog.shape.events);
        let duration = reading.wall.saturating_sub(log.first_event()?).max(drain::TIMESTAMP_RESOLUTION);
        Ok(Measurements::default()
            .with(Metric::EventsPerSecond, events / duration.as_secs_f64())
            .with(Metric::CpuUs, reading.cpu.as_secs_f64() * 1e6 / events)
            .with(Metric::PeakMb, reading.peak_mb))
    }

    fn latency(&self, receiver: &Receiver, pace: Pace, contestant: Contestant) -> Result<Measurements> {
        let outbox = Outbox::create(self.testbed)?;
        let walpost = self.relay(receiver, &outbox)?;
        let publisher = (contestant == Contestant::Producer).then(|| receiver.publisher()).transpose()?;
        let relay = publisher.is_none().then(|| walpost.start()).transpose()?;
        let warm_up = pace.events / 4;
        let events = warm_up + pace.events;
        let traffic = Traffic::of_one_topic(outbox.database.url(), Pace { events, ..pace }, publisher);
        let mut written = traffic.write()?;
        written.retain(|written| written.number >= warm_up);
        let measurements = latency::measure(&written, &receiver.arrivals(events)?);
        Ok(measurements.with(Metric::PeakMb, relay.and_then(|relay| peak_mb_of(relay.pid()))))
    }

    fn relay(&self, receiver: &Receiver, outbox: &Outbox) -> Result<Walpost> {
        let slot = new_slot(receiver, outbox)?;
        let config = Config::new(&outbox.database.url(), &slot)
            .set("source", "publication", &toml_string(PUBLICATION))
            .set("log", "format", r#""json""#)
            .outbox(TABLE, &[]);
        let walpost = Walpost::new(&self.testbed.walpost, &receiver.configure(config))?;
        succeed(&walpost, "init")?;
        Ok(walpost)
    }
}

/// Measures the second half of the events that arrive in time, because the JVM warms up during the first.
fn debezium_server(receiver: &Receiver, backlog: &Backlog) -> Result<Measurements> {
    let slot = new_slot(receiver, &backlog.outbox)?;
    let server = peer::start_server(&backlog.outbox.database, &slot, receiver.debezium_properties())?;
    let mut times = vec![receiver.next_arrival()?];
    while times.len() < backlog.shape.events as usize && times[0].elapsed() < PEER_TIME {
        times.push(receiver.next_arrival()?);
    }
    let second_half = &times[times.len() / 2..];
    let intervals = second_half.len() - 1;
    let rate = intervals as f64 / (second_half[intervals] - second_half[0]).as_secs_f64();
    Ok(Measurements::default().with(Metric::EventsPerSecond, rate).with(Metric::PeakMb, peak_mb_of(server.pid())))
}

fn new_slot(receiver: &Receiver, outbox: &Outbox) -> Result<String> {
    let slot = format!("to_{}", receiver.port());
    outbox.create_slot(&slot)?;
    Ok(slot)
}
