//! Defines the workloads, with the size, contestants and number of rounds of each.

use std::fmt;
use std::ops::RangeInclusive;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use crate::contestant::Contestant;
use crate::database;
use crate::deferral;
use crate::destinations::{Case, Sink};
use crate::fill;
use crate::growth;
use crate::network::Network;
use crate::options::value_name;
use crate::pubsub::{self, Keys, Server};
use crate::report::number;

/// The name of a workload. [`Workload::plan`] defines it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) enum Workload {
    Singles,
    Fifties,
    #[value(name = "2kb")]
    Large,
    #[value(name = "20kb")]
    VeryLarge,
    OtherWal,
    OneTransaction,
    #[value(name = "20-topics")]
    SomeTopics,
    #[value(name = "500-topics")]
    ManyTopics,
    Shards,
    Table,
    Kill,
    #[value(name = "latency-500")]
    Latency,
    #[value(name = "latency-5000")]
    BusyLatency,
    OtherWalLive,
    BulkLoad,
    BulkLoadAllTables,
    Network,
    NetworkLatency,
    Instructions,
    Contracts,
    Deferral,
    Database,
    Growth,
    Fill,
    Soak,
    Destinations,
    Pubsub,
    PollDrain,
    #[value(name = "poll-10-keys")]
    PollTenKeys,
    PollSentRows,
    PollLatency,
    PollIdle,
    PollWriters,
    Cluster,
}

/// The definition of a workload for one run.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) workload: Workload,
    pub(crate) task: Task,
    /// The cell of the network grid. Without one, contestants connect to the broker directly.
    pub(crate) network: Option<Network>,
    pub(crate) contestants: Vec<Contestant>,
    /// The minimum number of rounds, and the maximum if time allows.
    pub(crate) rounds: RangeInclusive<usize>,
    /// The number of rounds that include Debezium and namastack, whose turns are long.
    pub(crate) peer_rounds: usize,
}

/// The work that a contestant does in one turn.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Task {
    /// Drain a backlog.
    Drain(Shape),
    /// Drain a backlog whose payloads fit the schemas of [`crate::contracts`].
    Contracts(Shape),
    /// Drain a backlog that has shard publications.
    Shards(Shape),
    /// Drain a backlog, with a kill and restart partway through.
    Kill(Shape),
    /// Keep up with writers.
    Steady(Pace),
    /// Keep up with a writer during a bulk load.
    Bulk(BulkLoad),
    /// Under callgrind, drain two backlogs that differ by this many events.
    Instructions(u32),
    /// Drain a backlog by polling.
    Poll(Rows),
    /// Poll an empty table for this many seconds.
    Idle(u32),
    /// Write to a polled table with and without its triggers, each for this many milliseconds.
    Writers(u32),
    /// Defer the events of a missing topic, and send them once it exists.
    Deferral(deferral::Sizes),
    /// Recover a small gap in a large table.
    Fill(fill::Case),
    Database(database::Case),
    /// Work beside many partitions, tables, tenants or dead letters. It has no contest.
    Growth(growth::Case),
    /// Publish to a destination other than Kafka.
    Destination(Case),
    /// Publish a backlog to a stand-in for Pub/Sub, or to its emulator.
    Pubsub(pubsub::Case),
}

/// One transaction that inserts into another table.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct BulkLoad {
    pub(crate) rows: u32,
    /// Whether the publication is `FOR ALL TABLES`.
    pub(crate) is_published: bool,
}

/// The contents of a polled table.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Rows {
    pub(crate) events: u32,
    /// Event `n` has key `n % keys`.
    pub(crate) keys: u32,
    /// The number of rows that were sent earlier. Only walpost's table can have them.
    pub(crate) sent: u32,
}

/// The size and structure of a backlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Shape {
    pub(crate) events: u32,
    pub(crate) per_transaction: u32,
    pub(crate) payload_bytes: u32,
    pub(crate) topics: u32,
    /// The number of similar rows written to another table with each event.
    pub(crate) other_rows: u32,
}

/// The write rate of a steady workload.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Pace {
    pub(crate) per_second: u32,
    /// The number of measured events, excluding the warm-up.
    pub(crate) events: u32,
    /// The number of rows written to another table between two events, each in its own transaction.
    pub(crate) other_rows: u32,
    /// The number of events in each transaction. With more than one, there are no other rows.
    #[serde(default = "Pace::single_event")]
    pub(crate) per_transaction: u32,
}

impl Workload {
    pub(crate) fn is_polling(self) -> bool {
        self.contestants().contains(&Contestant::Poll)
    }

    /// Returns whether it is part of the one run from which the README takes its figures.
    pub(crate) fn is_in_readme(self) -> bool {
        self.is_polling() || matches!(self, Self::Singles | Self::Kill | Self::Latency | Self::BulkLoad)
    }

    /// Returns whether the binary of `--baseline` joins its usual contestants.
    pub(crate) fn adds_baseline(self) -> bool {
        matches!(self, Self::Singles | Self::Fifties | Self::Latency | Self::Network)
    }

    pub(crate) fn plan(self, scale: f64) -> Plan {
        let is_compared = matches!(self, Self::Singles | Self::Latency | Self::Kill | Self::BulkLoad | Self::Cluster);
        Plan {
            workload: self,
            task: self.task(scale),
            network: None,
            contestants: self.contestants(),
            rounds: self.rounds(),
            peer_rounds: if is_compared { 3 } else { 1 },
        }
    }

    /// Returns the plan for one cell of the network grid.
    pub(crate) fn plan_over(self, network: Network, scale: f64) -> Plan {
        let task = match self.task(scale) {
            Task::Drain(shape) => Task::Drain(Shape { topics: network.topics(), ..shape }.scaled(1.0)),
            task => task,
        };
        Plan { task, network: Some(network), ..self.plan(scale) }
    }

    fn task(self, scale: f64) -> Task {
        let drain = |shape: Shape| Task::Drain(shape.scaled(scale));
        let steady = |pace: Pace| Task::Steady(pace.scaled(scale));
        let rows = Rows::many_keys(scale);
        match self {
            Self::Singles => drain(Shape::singles(500_000)),
            Self::Fifties | Self::Table => drain(Shape::fifties(1_000_000)),
            Self::Large => drain(Shape { payload_bytes: 2_000, ..Shape::singles(60_000) }),
            Self::VeryLarge => drain(Shape { payload_bytes: 20_000, ..Shape::singles(10_000) }),
            Self::OtherWal => drain(Shape { other_rows: 99, ..Shape::singles(10_000) }),
            Self::OneTransaction => drain(Shape { per_transaction: 1_000_000, ..Shape::singles(1_000_000) }),
            Self::SomeTopics => drain(Shape { topics: 20, ..Shape::fifties(200_000) }),
            Self::ManyTopics => drain(Shape { topics: 500, ..Shape::fifties(200_000) }),
            Self::Shards => Task::Shards(Shape::singles(150_000).scaled(scale)),
            Self::Kill => Task::Kill(Shape::singles(200_000).scaled(scale)),
            Self::Cluster => drain(Shape::fifties(600_000)),
            Self::Network => drain(Shape::fifties(400_000)),
            Self::Latency | Self::NetworkLatency | Self::PollLatency => steady(Pace::new(500, 8)),
            Self::BusyLatency => steady(Pace::new(5_000, 6)),
            Self::OtherWalLive => steady(Pace { other_rows: 99, ..Pace::new(10, 20) }),
            Self::BulkLoad | Self::BulkLoadAllTables => {
                Task::Bulk(BulkLoad { rows: scaled(5_000_000, scale), is_published: self == Self::BulkLoadAllTables })
            }
            Self::Instructions => Task::Instructions(scaled(20_000, scale)),
            Self::Contracts => Task::Contracts(Shape::fifties(300_000).scaled(scale)),
            Self::Database | Self::Soak => Task::Database(database::Case::ONE_EVENT),
            Self::Growth => Task::Growth(growth::Case::SMALLEST),
            Self::Fill => Task::Fill(fill::Case::at(scale)),
            Self::Deferral => Task::Deferral(deferral::Sizes::at(scale)),
            Self::Destinations => Task::Destination(Case::Drain { sink: Sink::Webhook, rows, round_trip_ms: 0 }),
            Self::Pubsub => Task::Pubsub(pubsub::Case::new(Server::StandIn, Keys::Distinct, scale)),
            Self::PollDrain => Task::Poll(rows),
            Self::PollTenKeys => Task::Poll(Rows { keys: 10, ..rows }),
            Self::PollSentRows => Task::Poll(Rows { sent: scaled(10_000_000, scale), ..rows }),
            Self::PollIdle => Task::Idle(scaled(6_000, scale).div_ceil(1_000)),
            Self::PollWriters => Task::Writers(scaled(4_000, scale)),
        }
    }

    fn contestants(self) -> Vec<Contestant> {
        use Contestant::{
            Compressed, Debezium, DebeziumTuned, ExactlyOnce, Kafka, Namastack, Null, PgRecvlogical, Poll, Producer,
            Textbook, TextbookParallel, TwoShards,
        };
        match self {
            Self::Singles => vec![Null, Kafka, Compressed, ExactlyOnce, PgRecvlogical, DebeziumTuned, Debezium],
            Self::Fifties => vec![Null, Kafka, ExactlyOnce, PgRecvlogical, DebeziumTuned, Debezium],
            Self::Large | Self::OtherWal | Self::SomeTopics => vec![PgRecvlogical, Kafka],
            Self::OneTransaction => vec![PgRecvlogical, Kafka, Contestant::Unstreamed, ExactlyOnce],
            Self::BulkLoad | Self::BulkLoadAllTables => {
                vec![PgRecvlogical, Kafka, Contestant::Unstreamed, DebeziumTuned]
            }
            Self::VeryLarge | Self::ManyTopics => vec![PgRecvlogical, Kafka, ExactlyOnce],
            Self::Shards => vec![Kafka, TwoShards],
            Self::Table => vec![Kafka, Contestant::Backfill, Contestant::Reconcile, Contestant::Replay],
            Self::Kill => vec![Kafka, ExactlyOnce, Debezium],
            Self::Latency | Self::BusyLatency | Self::NetworkLatency => {
                vec![Producer, Kafka, ExactlyOnce, DebeziumTuned, Debezium]
            }
            Self::OtherWalLive | Self::Growth => vec![Kafka],
            Self::Network => vec![Kafka, ExactlyOnce, DebeziumTuned, Debezium],
            Self::Cluster => vec![Kafka, Compressed, Contestant::Baseline, DebeziumTuned],
            Self::Instructions => vec![Null, Kafka],
            Self::Contracts => vec![
                Kafka,
                Contestant::Validation,
                Contestant::Avro,
                Contestant::Protobuf,
                Contestant::JsonSchema,
                Contestant::CloudeventsBinary,
                Contestant::CloudeventsStructured,
                Contestant::Body,
                Contestant::Mask,
                Contestant::Hash,
                Contestant::Encrypt,
            ],
            Self::Database | Self::Fill | Self::Soak => vec![Contestant::Kafka, Contestant::Baseline],
            Self::Deferral => vec![Contestant::Deferring, Contestant::DebeziumTuned],
            Self::PollDrain => vec![Poll, Contestant::PollBaseline, Textbook, TextbookParallel, Namastack],
            Self::Destinations => vec![Null, Contestant::Wrk, Contestant::Webhook, Contestant::DebeziumServer],
            Self::Pubsub => vec![Contestant::Webhook, Contestant::Pubsub, Contestant::PythonPublisher],
            Self::PollTenKeys => vec![Poll, Textbook],
            Self::PollSentRows | Self::PollWriters => vec![Poll],
            Self::PollLatency | Self::PollIdle => vec![Poll, Textbook, Namastack],
        }
    }

    fn rounds(self) -> RangeInclusive<usize> {
        match self {
            // Its contestants are close, and their rates vary widely between rounds.
            Self::PollDrain => 7..=7,
            Self::Singles | Self::Fifties => 3..=5,
            Self::Shards
            | Self::Cluster
            | Self::VeryLarge
            | Self::ManyTopics
            | Self::Latency
            | Self::Kill
            | Self::BulkLoad
            | Self::Contracts
            | Self::Deferral
            | Self::Pubsub
            | Self::PollTenKeys
            | Self::PollWriters
            | Self::PollSentRows => 3..=3,
            Self::Network | Self::NetworkLatency | Self::Instructions | Self::Database | Self::Fill | Self::Soak => {
                1..=1
            }
            _ => 2..=2,
        }
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&value_name(self))
    }
}

impl From<Workload> for String {
    fn from(workload: Workload) -> Self {
        workload.to_string()
    }
}

impl TryFrom<String> for Workload {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        Self::from_str(&name, false)
    }
}

impl Plan {
    /// Returns the contestants in their order for this round. The order rotates each round.
    pub(crate) fn line_up(&self, round: usize) -> impl Iterator<Item = Contestant> {
        self.contestants.iter().copied().cycle().skip(round - 1).take(self.contestants.len())
    }
}

impl fmt::Display for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Drain(shape) | Self::Contracts(shape) => shape.fmt(f),
            Self::Shards(shape) => write!(f, "Two shards compared with one relay: {shape}"),
            Self::Kill(shape) => write!(f, "Recovery from kill -9: {shape}"),
            Self::Steady(pace) => pace.fmt(f),
            Self::Bulk(load) => {
                let table = if load.is_published { "a published" } else { "an unpublished" };
                write!(f, "50 events per second while {} rows are loaded into {table} table", number(load.rows, 0))
            }
            Self::Instructions(events) => write!(f, "Instructions per event, over {} events", number(*events, 0)),
            Self::Poll(rows) => rows.fmt(f),
            Self::Database(case) => case.fmt(f),
            Self::Growth(case) => case.fmt(f),
            Self::Fill(case) => case.fmt(f),
            Self::Deferral(sizes) => sizes.fmt(f),
            Self::Destination(case) => case.fmt(f),
            Self::Pubsub(case) => case.fmt(f),
            Self::Idle(seconds) => write!(f, "An empty table for {seconds} s"),
            Self::Writers(_) => write!(f, "Transactions that insert an event and update a row, without a relay"),
        }
    }
}

impl Shape {
    /// The default payload size.
    pub(crate) const PAYLOAD_BYTES: u32 = 200;

    pub(crate) fn singles(events: u32) -> Self {
        Self { events, per_transaction: 1, payload_bytes: Self::PAYLOAD_BYTES, topics: 1, other_rows: 0 }
    }

    pub(crate) fn fifties(events: u32) -> Self {
        Self { per_transaction: 50, ..Self::singles(events) }
    }

    /// Scales the number of events. A very small backlog also gets fewer topics, so that each receives some events.
    pub(crate) fn scaled(self, scale: f64) -> Self {
        let events = scaled(self.events, scale);
        let per_transaction = if self.per_transaction == self.events { events } else { self.per_transaction };
        Self { events, per_transaction, topics: self.topics.min(events.div_ceil(20)), ..self }
    }
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} events", number(self.events, 0))?;
        if self.payload_bytes != Self::PAYLOAD_BYTES {
            write!(f, " of {} kB", self.payload_bytes / 1_000)?;
        }
        match self.per_transaction {
            1 => write!(f, ", one per transaction")?,
            all if all >= self.events => write!(f, " in one transaction")?,
            some => write!(f, ", {some} per transaction")?,
        }
        if self.topics > 1 {
            write!(f, ", across {} topics", self.topics)?;
        }
        write_others(f, self.other_rows, "rows")
    }
}

impl Rows {
    pub(crate) const MANY_KEYS: u32 = 10_000;

    /// Returns the default backlog. The keys scale too, so that each has several events whose order can be checked.
    pub(crate) fn many_keys(scale: f64) -> Self {
        Self { events: scaled(100_000, scale), keys: scaled(Self::MANY_KEYS, scale), sent: 0 }
    }
}

impl fmt::Display for Rows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} events with {} keys", number(self.events, 0), number(self.keys, 0))?;
        if self.sent == 0 { Ok(()) } else { write!(f, ", after {} sent rows", number(self.sent, 0)) }
    }
}

impl Pace {
    pub(crate) fn new(per_second: u32, seconds: u32) -> Self {
        Self { per_second, events: per_second * seconds, other_rows: 0, per_transaction: Self::single_event() }
    }

    fn single_event() -> u32 {
        1
    }

    /// Scales the duration and keeps the rate.
    pub(crate) fn scaled(self, scale: f64) -> Self {
        Self { events: scaled(self.events, scale).next_multiple_of(self.per_transaction), ..self }
    }
}

impl fmt::Display for Pace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} events at {} per second", number(self.events, 0), number(self.per_second, 0))?;
        if self.per_transaction > 1 {
            write!(f, ", {} per transaction", self.per_transaction)?;
        }
        write_others(f, self.other_rows, "transactions")
    }
}

fn write_others(f: &mut fmt::Formatter<'_>, count: u32, unit: &str) -> fmt::Result {
    if count == 0 { Ok(()) } else { write!(f, ", with {count} unrelated {unit} per event") }
}

/// Scales an event count. The minimum of 20 ensures distinct first and last events, and events for every shard.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the value is rounded and positive")]
pub(crate) fn scaled(events: u32, scale: f64) -> u32 {
    ((f64::from(events) * scale).round() as u32).max(20)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contestant_order_rotates_each_round() {
        let plan = Workload::Kill.plan(1.0);
        assert_eq!(plan.line_up(2).last(), plan.line_up(1).next());
        assert_eq!(plan.line_up(4).collect::<Vec<_>>(), plan.contestants);
    }

    #[test]
    fn single_transaction_workload_stays_single_when_scaled() {
        assert_eq!(Workload::OneTransaction.task(2.0).to_string(), "2,000,000 events in one transaction");
        assert_eq!(Workload::Fifties.task(0.001).to_string(), "1,000 events, 50 per transaction");
    }
}
