//! The metrics that a turn can measure.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::number;

/// A column of the page and a key in the JSON. CPU times are per event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Metric {
    EventsPerSecond,
    SecondHalfPerSecond,
    CpuUs,
    PostgresCpuUs,
    SessionsCpuUs,
    BrokerCpuUs,
    P50Ms,
    P99Ms,
    P999Ms,
    InsertP50Ms,
    InsertP99Ms,
    WrittenPerSecond,
    OneWriterPerSecond,
    OneWriterRatio,
    EightWritersPerSecond,
    EightWritersRatio,
    QueriesPerSecond,
    CpuPercent,
    BrokerCpuPercent,
    IdleCpuPercent,
    Clients,
    SlotBehindSeconds,
    LongestWaitSeconds,
    SpilledMb,
    PeakMb,
    FirstEventMs,
    FullSpeedMs,
    WholeSeconds,
    BusyElsewhere,
    FirstNewEventMs,
    Repeats,
    EventsBeforeKill,
    InstructionsSingles,
    InstructionsFifties,
    RequestsPerEvent,
    ShareOfCapacity,
    EventsPerRequest,
    OpenP99Ms,
    ClosedP99Ms,
    AddedP99Ms,
    AnsweringP99Ms,
    HangingP99Ms,
    SmallBacklogSeconds,
    LargeBacklogSeconds,
    BacklogRatio,
    ResumeRatio,
    UrgentSeconds,
    DeliveredPercent,
    Connections,
    LoginsPerMinute,
    StatementsPerSecond,
    WalPerSecond,
    ServerCpuPercent,
    DrainSeconds,
    AutomaticFillSeconds,
    ManualFillSeconds,
    WalPerEvent,
    MostLogins,
    TableMb,
    SlotWalMb,
    LatencyDrift,
    TailLatencyDrift,
    MemoryDrift,
    TableDrift,
    SlotWalDrift,
    StatusRoundTrips,
    CheckRoundTrips,
    ExplainRoundTrips,
    WaitRoundTrips,
    StartRoundTrips,
    StartGrowth,
    CheckGrowth,
    StatusGrowth,
    WaitGrowth,
    ExplainGrowth,
    TailGrowth,
    ReplayGrowth,
    ReconcileGrowth,
    PruneGrowth,
    RetentionGrowth,
}

/// The measurements of one turn.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Measurements(BTreeMap<Metric, f64>);

impl Metric {
    pub(super) fn heading(self) -> &'static str {
        self.column().0
    }

    pub(super) fn decimals(self) -> usize {
        self.column().1
    }

    /// Returns the explanation for the page's table of columns.
    #[expect(clippy::too_many_lines, reason = "it has one text for each variant")]
    pub(super) fn description(self) -> &'static str {
        match self {
            Self::EventsPerSecond => {
                "drain rate from the first event to process exit, or for Debezium to the last broker timestamp"
            }
            Self::SecondHalfPerSecond => {
                "drain rate from the middle event on, when a JVM has done much of its JIT compilation"
            }
            Self::CpuUs => "the contestant's user and system CPU time per event",
            Self::PostgresCpuUs => "CPU time per event of the walsender and the session that writes checkpoints",
            Self::SessionsCpuUs => "CPU time per event of the poller's PostgreSQL sessions",
            Self::BrokerCpuUs => "Kafka's CPU time per event",
            Self::P50Ms => "median latency from just before the INSERT to the consumer",
            Self::P99Ms => "99th percentile of that latency",
            Self::P999Ms => "99.9th percentile of that latency; the maximum if there are fewer than 1,000 events",
            Self::InsertP50Ms => "median time until the writer's commit returns",
            Self::InsertP99Ms => "99th percentile of that time",
            Self::WrittenPerSecond => "achieved write rate; a shortfall means that the machine was overloaded",
            Self::OneWriterPerSecond => "transactions per second on one connection, with the trigger `walpost_order`",
            Self::OneWriterRatio => "that rate as a share of the rate without the trigger",
            Self::EightWritersPerSecond => "transactions per second on eight connections, with that trigger",
            Self::EightWritersRatio => "their rate as a share of the rate without the trigger",
            Self::QueriesPerSecond => "statements per second in the server's log",
            Self::CpuPercent => "the relay's share of one CPU",
            Self::BrokerCpuPercent => "Kafka's share of one CPU",
            Self::IdleCpuPercent => "the machine's unused CPU time, as a share of one CPU",
            Self::Clients => "the largest number of Kafka clients that the relay sent through",
            Self::SlotBehindSeconds => "maximum age of the WAL that the slot had not confirmed, sampled every 100 ms",
            Self::LongestWaitSeconds => "longest time from an event's commit to the broker or pg_recvlogical's output",
            Self::SpilledMb => "the slot's `spill_bytes` in millions",
            Self::PeakMb => "peak resident memory (`VmHWM`) in millions of bytes",
            Self::FirstEventMs => "time from process start to the first event",
            Self::FullSpeedMs => {
                "time from process start until a twentieth of the events has arrived at the average rate or faster"
            }
            Self::WholeSeconds => "time from process start to exit, or for Debezium until all events have arrived",
            Self::BusyElsewhere => "CPUs busy with other work; more than a few tenths makes a run unreliable",
            Self::FirstNewEventMs => "time from the restart to the first event that consumers did not already have",
            Self::Repeats => "records that consumers received again",
            Self::EventsBeforeKill => "events delivered before the kill",
            Self::InstructionsSingles => "instructions per event, with one event per transaction",
            Self::InstructionsFifties => "instructions per event, with 50 events per transaction",
            Self::RequestsPerEvent => "requests that the receiver got for each distinct event",
            Self::ShareOfCapacity => "distinct events as a share of what the receiver could have handled in that time",
            Self::EventsPerRequest => "events in each accepted request",
            Self::OpenP99Ms => "the other topic's p99 while both topics exist",
            Self::ClosedP99Ms => "the other topic's p99 while one topic is missing",
            Self::AddedP99Ms => "their difference in the same round",
            Self::AnsweringP99Ms => "the other topic's p99 at a webhook while both paths answer",
            Self::HangingP99Ms => "the other topic's p99 at a webhook while one path hangs",
            Self::SmallBacklogSeconds => "time to clear the small backlog",
            Self::LargeBacklogSeconds => "time to clear ten times as many rows",
            Self::BacklogRatio => "their ratio in the same round",
            Self::ResumeRatio => "the large backlog's rate as a share of that of the same rows from the WAL",
            Self::UrgentSeconds => "latency of an event that follows a bulk for a limited topic",
            Self::DeliveredPercent => "share of the other topic's events that arrive while one topic is missing",
            Self::Connections => "open connections, including the walsender",
            Self::LoginsPerMinute => "new connections in a minute",
            Self::StatementsPerSecond => "statements that pg_stat_statements counts",
            Self::WalPerSecond => "WAL that the relay's statements write",
            Self::ServerCpuPercent => "CPU time of the relay's sessions, as a share of one CPU",
            Self::DrainSeconds => "time from the start of the process to its exit",
            Self::AutomaticFillSeconds | Self::ManualFillSeconds => {
                "time from the start of the process to its first event"
            }
            Self::WalPerEvent => "WAL of an insert and its commit",
            Self::StatusRoundTrips
            | Self::CheckRoundTrips
            | Self::ExplainRoundTrips
            | Self::WaitRoundTrips
            | Self::StartRoundTrips => "round trips to the database, one after another",
            Self::TableMb => "largest size of the outbox with its indexes",
            Self::SlotWalMb => "most WAL that the slot retained",
            Self::LatencyDrift | Self::TailLatencyDrift | Self::MemoryDrift | Self::TableDrift | Self::SlotWalDrift => {
                "the last third of the time, divided by the second"
            }
            Self::MostLogins => "new connections of the job that opens most",
            Self::StartGrowth
            | Self::CheckGrowth
            | Self::StatusGrowth
            | Self::WaitGrowth
            | Self::ExplainGrowth
            | Self::TailGrowth
            | Self::ReplayGrowth
            | Self::ReconcileGrowth
            | Self::PruneGrowth
            | Self::RetentionGrowth => "buffers in the large set-up, divided by those in the small one",
        }
    }

    /// Returns the heading and the number of decimals.
    #[expect(clippy::too_many_lines, reason = "it has one heading for each variant")]
    fn column(self) -> (&'static str, usize) {
        match self {
            Self::EventsPerSecond => ("events/s", 0),
            Self::SecondHalfPerSecond => ("second-half events/s", 0),
            Self::CpuUs => ("CPU µs", 1),
            Self::PostgresCpuUs => ("walsender µs", 1),
            Self::SessionsCpuUs => ("PostgreSQL µs", 1),
            Self::BrokerCpuUs => ("broker µs", 1),
            Self::P50Ms => ("p50 ms", 1),
            Self::P99Ms => ("p99 ms", 1),
            Self::P999Ms => ("p99.9 ms", 1),
            Self::InsertP50Ms => ("INSERT p50 ms", 1),
            Self::InsertP99Ms => ("INSERT p99 ms", 1),
            Self::WrittenPerSecond => ("writes/s", 0),
            Self::OneWriterPerSecond => ("1 writer, commits/s", 0),
            Self::OneWriterRatio => ("1 writer, ratio", 2),
            Self::EightWritersPerSecond => ("8 writers, commits/s", 0),
            Self::EightWritersRatio => ("8 writers, ratio", 2),
            Self::QueriesPerSecond => ("queries/s", 1),
            Self::CpuPercent => ("CPU %", 1),
            Self::BrokerCpuPercent => ("broker CPU %", 0),
            Self::IdleCpuPercent => ("idle CPU %", 0),
            Self::Clients => ("clients", 0),
            Self::SlotBehindSeconds => ("slot lag s", 1),
            Self::LongestWaitSeconds => ("longest wait s", 2),
            Self::SpilledMb => ("spilled MB", 0),
            Self::PeakMb => ("peak MB", 1),
            Self::FirstEventMs => ("first event ms", 0),
            Self::FullSpeedMs => ("full speed ms", 0),
            Self::WholeSeconds => ("total s", 1),
            Self::BusyElsewhere => ("other CPUs", 1),
            Self::FirstNewEventMs => ("first new event ms", 0),
            Self::Repeats => ("duplicates", 0),
            Self::EventsBeforeKill => ("events before kill", 0),
            Self::InstructionsSingles => ("singles", 0),
            Self::InstructionsFifties => ("fifties", 0),
            Self::RequestsPerEvent => ("requests an event", 2),
            Self::ShareOfCapacity => ("share of capacity", 2),
            Self::EventsPerRequest => ("events a request", 2),
            Self::OpenP99Ms => ("open p99 ms", 1),
            Self::ClosedP99Ms => ("closed p99 ms", 1),
            Self::AddedP99Ms => ("added p99 ms", 1),
            Self::AnsweringP99Ms => ("answering p99 ms", 1),
            Self::HangingP99Ms => ("hanging p99 ms", 1),
            Self::SmallBacklogSeconds => ("small backlog s", 2),
            Self::LargeBacklogSeconds => ("large backlog s", 2),
            Self::BacklogRatio => ("backlog ratio", 1),
            Self::ResumeRatio => ("resume ratio", 2),
            Self::UrgentSeconds => ("urgent event s", 2),
            Self::DeliveredPercent => ("delivered %", 0),
            Self::Connections => ("connections", 0),
            Self::LoginsPerMinute => ("logins/min", 0),
            Self::StatementsPerSecond => ("statements/s", 1),
            Self::WalPerSecond => ("WAL kB/s", 1),
            Self::ServerCpuPercent => ("server CPU %", 1),
            Self::DrainSeconds => ("`run --drain` s", 2),
            Self::AutomaticFillSeconds => ("automatic s", 2),
            Self::ManualFillSeconds => ("by hand s", 2),
            Self::WalPerEvent => ("WAL bytes for an event", 0),
            Self::StatusRoundTrips => ("`status`", 0),
            Self::CheckRoundTrips => ("`check`", 0),
            Self::ExplainRoundTrips => ("`explain`", 0),
            Self::WaitRoundTrips => ("`wait`", 0),
            Self::StartRoundTrips => ("start to first event", 0),
            Self::TableMb => ("table MB", 1),
            Self::SlotWalMb => ("retained WAL MB", 1),
            Self::LatencyDrift | Self::TailLatencyDrift => ("latency drift", 2),
            Self::MemoryDrift | Self::TableDrift | Self::SlotWalDrift => ("size drift", 2),
            Self::MostLogins => ("most logins", 0),
            Self::StartGrowth => ("start", 1),
            Self::CheckGrowth => ("check", 1),
            Self::StatusGrowth => ("status", 1),
            Self::WaitGrowth => ("wait", 1),
            Self::ExplainGrowth => ("explain", 1),
            Self::TailGrowth => ("tail", 1),
            Self::ReplayGrowth => ("replay", 1),
            Self::ReconcileGrowth => ("reconcile", 1),
            Self::PruneGrowth => ("prune", 1),
            Self::RetentionGrowth => ("retention", 1),
        }
    }
}

impl Measurements {
    /// Adds a value unless it is missing or not finite. Rounding to three decimals lets it round-trip through JSON.
    pub(crate) fn with(mut self, metric: Metric, value: impl Into<Option<f64>>) -> Self {
        let known = value.into().filter(|value| value.is_finite());
        self.0.extend(known.map(|value| (metric, (value * 1e3).round() / 1e3)));
        self
    }

    pub(crate) fn get(&self, metric: Metric) -> Option<f64> {
        self.0.get(&metric).copied()
    }

    pub(super) fn known(&self) -> impl Iterator<Item = Metric> {
        self.0.keys().copied()
    }
}

impl fmt::Display for Measurements {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let each =
            self.0.iter().map(|(metric, value)| format!("{} {}", metric.heading(), number(*value, metric.decimals())));
        f.write_str(&each.collect::<Vec<_>>().join("; "))
    }
}

pub(crate) fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}
