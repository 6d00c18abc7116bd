//! Measures the destinations other than Kafka, each against its own load tool, the null sink and a direct publisher.

mod brokers;
mod limited;
pub(crate) mod relay;
pub(crate) mod webhook;

use std::time::{Duration, Instant};
use std::{fmt, thread};

use anyhow::{Context as _, Result, anyhow, ensure};
use serde::{Deserialize, Serialize};
use walpost_testkit::delay::Delay;
use walpost_testkit::destinations::{Nats, Nodes, RabbitMq, Redis};
use walpost_testkit::relay::{Config, Walpost};

use crate::contestant::Contestant;
use crate::meter::peak_mb_of;
use crate::outbox::{self, Backlog, Outbox};
use crate::report::{Measurements, Metric};
use crate::steady::latency;
use crate::steady::traffic::{Publisher, Traffic};
use crate::testbed::Testbed;
use crate::topics::Arrival;
use crate::workload::{Pace, Plan, Rows, Shape, Task, Workload, scaled};
use crate::{TIMEOUT, drain, peer};

/// The default round trips, in milliseconds.
pub(crate) const ROUND_TRIPS: [u32; 2] = [0, 5];

/// Debezium Server posts one event at a time, so a whole backlog would take many minutes.
const PEER_TIME: Duration = Duration::from_secs(30);

/// How often to count the events of Debezium Server.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

/// The stand-ins for AWS say nothing about its speed, so SQS has only the case of its quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Sink {
    #[default]
    Webhook,
    Rabbitmq,
    Nats,
    Redis,
    ReplicatedRedis,
    Sqs,
}

impl Sink {
    pub(crate) fn relay(self) -> Contestant {
        match self {
            Self::Webhook => Contestant::Webhook,
            Self::Rabbitmq => Contestant::Rabbitmq,
            Self::Nats => Contestant::Nats,
            Self::Redis | Self::ReplicatedRedis => Contestant::Redis,
            Self::Sqs => Contestant::Sqs,
        }
    }

    pub(crate) fn load_tool(self) -> Contestant {
        if self == Self::Webhook { Contestant::Wrk } else { Contestant::LoadTool }
    }
}

/// One row of the results.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Case {
    Drain {
        #[serde(default)]
        sink: Sink,
        rows: Rows,
        round_trip_ms: u32,
    },
    Latency {
        #[serde(default)]
        sink: Sink,
        pace: Pace,
        round_trip_ms: u32,
    },
    /// A receiver with one worker, or a queue with a quota.
    Limited { sink: Sink, events: u32 },
}

impl Case {
    pub(crate) fn sink(self) -> Sink {
        let (Self::Drain { sink, .. } | Self::Latency { sink, .. } | Self::Limited { sink, .. }) = self;
        sink
    }

    fn round_trip_ms(self) -> u32 {
        match self {
            Self::Drain { round_trip_ms, .. } | Self::Latency { round_trip_ms, .. } => round_trip_ms,
            Self::Limited { .. } => 0,
        }
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let load = match self {
            Self::Limited { sink: Sink::Sqs, events } => {
                return write!(f, "sqs: {events} events at twice its quota of requests");
            }
            Self::Limited { events, .. } => return write!(f, "webhook: {events} events for one worker"),
            Self::Drain { rows: Rows { keys: 1, .. }, .. } => "one key".to_owned(),
            Self::Drain { rows, .. } => rows.to_string(),
            Self::Latency { pace, .. } => pace.to_string(),
        };
        let sink = format!("{:?}", self.sink()).to_lowercase().replace("replicated", "replicated ");
        write!(f, "{sink}: {load}, {} ms", self.round_trip_ms())
    }
}

/// Returns a backlog with many keys, one with a single key, and steady writes, for each sink and round trip.
pub(crate) fn plans(round_trips: &[u32], scale: f64) -> Vec<Plan> {
    let mut plans = Vec::new();
    let mut add = |case, mut contestants: Vec<Contestant>| {
        contestants.push(Contestant::Baseline);
        plans.push(Plan { task: Task::Destination(case), contestants, ..Workload::Destinations.plan(scale) });
    };
    for sink in [Sink::Webhook, Sink::Rabbitmq, Sink::Nats, Sink::Redis] {
        for &round_trip_ms in round_trips {
            // Without atomic batches, each event of a key takes a round trip.
            let events = match sink {
                Sink::Webhook => 40_000 / (1 + 8 * round_trip_ms),
                Sink::Rabbitmq => 4000 / (1 + round_trip_ms),
                _ => 100_000,
            };
            for rows in [Rows::many_keys(scale), Rows { events: scaled(events, scale), keys: 1, sent: 0 }] {
                let contestants = vec![Contestant::Null, sink.load_tool(), sink.relay(), Contestant::DebeziumServer];
                add(Case::Drain { sink, rows, round_trip_ms }, contestants);
            }
            let pace = Pace::new(500, 6).scaled(scale);
            add(Case::Latency { sink, pace, round_trip_ms }, vec![Contestant::Producer, sink.relay()]);
        }
    }
    for pace in [Pace::new(20, 6), Pace::new(500, 6)] {
        let case = Case::Latency { sink: Sink::ReplicatedRedis, pace: pace.scaled(scale), round_trip_ms: 0 };
        add(case, vec![Contestant::Producer, Contestant::Redis]);
    }
    for (sink, events) in [(Sink::Webhook, 200), (Sink::Sqs, 1200)] {
        add(Case::Limited { sink, events: scaled(events, scale) }, vec![sink.relay()]);
    }
    plans
}

/// An event's number, and its arrival.
type Numbered = (Option<usize>, Arrival);

/// A running destination. Its clients connect to `port`, which may be that of a proxy.
trait Receiver {
    fn own_port(&self) -> u16;

    fn relay_config(&self, config: Config, port: u16) -> Config;

    /// Returns the properties under `debezium.sink.`.
    fn debezium_properties(&self, port: u16) -> Vec<(&'static str, String)>;

    /// Removes all events.
    fn clear(&self) -> Result<()>;

    /// Returns the number of events, without reading them.
    fn count(&self) -> Result<u64>;

    /// Returns the next events. It waits briefly for the first.
    fn receive(&self) -> Result<Vec<Numbered>>;

    /// Returns the load tool's messages per second, with as many open ones as the relay can have for these keys.
    fn load(&self, port: u16, keys: u32) -> Result<f64>;

    fn direct_publisher(&self, port: u16) -> Result<Publisher>;
}

/// A case with its backlog, if it has one.
pub(crate) struct Prepared<'a> {
    testbed: &'a Testbed,
    case: Case,
    backlog: Option<Backlog>,
    /// `None` for a round trip of zero.
    delay: Option<Delay>,
    receiver: Box<dyn Receiver>,
}

impl<'a> Prepared<'a> {
    pub(crate) fn new(testbed: &'a Testbed, case: Case) -> Result<Self> {
        let mut backlog = None;
        if let Case::Drain { rows, .. } = case {
            let payload = outbox::payload(Shape::PAYLOAD_BYTES);
            let row = format!("'order0', 'order-' || n % {}, 'OrderPlaced', {payload}", rows.keys);
            backlog = Some(Outbox::create(testbed)?.load_rows(Shape::fifties(rows.events), &row)?);
        }
        let round_trip_ms = case.round_trip_ms();
        let receiver: Box<dyn Receiver> = match case.sink() {
            Sink::Webhook | Sink::Sqs => Box::new(webhook::Endpoint::start()?),
            Sink::Rabbitmq => Box::new(RabbitMq::start(Nodes::One, "")?),
            Sink::Nats => Box::new(Nats::start(Nodes::One, "", "")?),
            Sink::Redis => Box::new(Redis::start(Nodes::One, "auto-aof-rewrite-percentage 0")?),
            Sink::ReplicatedRedis => Box::new(Redis::start(Nodes::Replicated, "auto-aof-rewrite-percentage 0")?),
        };
        let delay = (round_trip_ms > 0).then(Delay::start).transpose()?;
        if let Some(delay) = &delay {
            delay.set_upstream(receiver.own_port());
            delay.set_round_trip(Duration::from_millis(round_trip_ms.into()));
        }
        Ok(Self { testbed, case, backlog, delay, receiver })
    }

    fn port(&self) -> u16 {
        self.delay.as_ref().map_or(self.receiver.own_port(), |delay| delay.address().port())
    }

    pub(crate) fn turn(&self, contestant: Contestant) -> Result<Measurements> {
        self.receiver.clear()?;
        let backlog = || self.backlog.as_ref().context("this case has no backlog");
        self.testbed.wait_until_idle()?;
        match (self.case, contestant) {
            (Case::Limited { sink, events }, _) => limited::turn(self, contestant, sink, events),
            (Case::Latency { pace, .. }, _) => self.latency(pace, contestant),
            (Case::Drain { rows, .. }, Contestant::Wrk | Contestant::LoadTool) => {
                Ok(Measurements::default().with(Metric::EventsPerSecond, self.receiver.load(self.port(), rows.keys)?))
            }
            (_, Contestant::DebeziumServer) => self.debezium_server(backlog()?),
            (_, Contestant::Null) => drain::whole(self.testbed, backlog()?, contestant, None),
            _ => self.drain(backlog()?, contestant),
        }
    }

    fn drain(&self, backlog: &Backlog, contestant: Contestant) -> Result<Measurements> {
        let walpost = self.relay(&backlog.outbox, contestant)?;
        let measurements = relay::drain(self.testbed, &walpost, backlog)?;
        self.arrivals(backlog.shape.events)?;
        Ok(measurements)
    }

    fn latency(&self, pace: Pace, contestant: Contestant) -> Result<Measurements> {
        let outbox = Outbox::create(self.testbed)?;
        let walpost = self.relay(&outbox, contestant)?;
        let publisher =
            (contestant == Contestant::Producer).then(|| self.receiver.direct_publisher(self.port())).transpose()?;
        let relay = publisher.is_none().then(|| walpost.start()).transpose()?;
        let warm_up = pace.events / 4;
        let events = warm_up + pace.events;
        let traffic = Traffic::of_one_topic(outbox.database.url(), Pace { events, ..pace }, publisher);
        let (written, arrivals) = thread::scope(|scope| {
            let writer = scope.spawn(|| traffic.write());
            let arrivals = self.arrivals(events);
            (writer.join(), arrivals)
        });
        let mut written = written.map_err(|_| anyhow!("the writer panicked"))??;
        written.retain(|written| written.number >= warm_up);
        let measurements = latency::measure(&written, &arrivals?);
        Ok(measurements.with(Metric::PeakMb, relay.and_then(|relay| peak_mb_of(relay.pid()))))
    }

    fn relay(&self, outbox: &Outbox, contestant: Contestant) -> Result<Walpost> {
        relay::init(self.testbed, outbox, contestant, |config| self.receiver.relay_config(config, self.port()))
    }

    /// Returns the arrival of each event, by its number. Fails unless each has arrived exactly once.
    fn arrivals(&self, events: u32) -> Result<Vec<Arrival>> {
        let since = Instant::now();
        let mut received = Vec::new();
        while received.len() < events as usize {
            ensure!(since.elapsed() < TIMEOUT, "some events did not arrive");
            received.extend(self.receiver.receive()?);
        }
        received.extend(self.receiver.receive()?);
        received.sort_by_key(|(number, _)| *number);
        let numbers = received.iter().map(|(number, _)| *number);
        ensure!(numbers.eq((0..events as usize).map(Some)), "an event is missing or has arrived twice");
        Ok(received.into_iter().map(|(_, arrival)| arrival).collect())
    }

    /// Measures the second half of the events that arrive in time, because the JVM warms up during the first.
    fn debezium_server(&self, backlog: &Backlog) -> Result<Measurements> {
        let properties = self.receiver.debezium_properties(self.port()).into_iter();
        let properties = properties.map(|(name, value)| (format!("debezium.sink.{name}"), value)).collect();
        let server = peer::start_server(&backlog.outbox.database, &relay::new_slot(&backlog.outbox)?, properties)?;
        let mut samples = vec![(Instant::now(), 0)];
        let mut deadline = Instant::now() + TIMEOUT;
        let mut total = 0;
        while total < u64::from(backlog.shape.events) && Instant::now() < deadline {
            thread::sleep(SAMPLE_INTERVAL);
            total = self.receiver.count()?;
            samples.push((Instant::now(), total));
            if total > 0 {
                deadline = deadline.min(Instant::now() + PEER_TIME);
            }
        }
        ensure!(total > 0, "no event arrived");
        let (halfway_at, half) = samples[samples.partition_point(|(_, count)| *count <= total / 2) - 1];
        let rate = (total - half) as f64 / halfway_at.elapsed().as_secs_f64();
        Ok(Measurements::default().with(Metric::EventsPerSecond, rate).with(Metric::PeakMb, peak_mb_of(server.pid())))
    }
}
