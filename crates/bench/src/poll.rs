//! The polling workloads, which compare poll mode with the textbook claim-and-mark loop and namastack outbox.
//!
//! A poller changes the rows that it publishes, so each turn loads its own backlog. The latency workload is in
//! [`crate::steady`].

mod namastack;
pub(crate) mod table;
mod textbook;
pub(crate) mod writers;

use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use namastack::Namastack;
use textbook::Textbook;
use walpost_testkit::relay::{Config, Relay, toml_string};
use walpost_testkit::servers::Database;

use crate::TIMEOUT;
use crate::contestant::Contestant;
use crate::drain::TIMESTAMP_RESOLUTION;
use crate::meter::{Load, Meter, cpu_of, peak_mb_of};
use crate::outbox::{Outbox, TABLE};
use crate::report::{Measurements, Metric};
use crate::setup::Setup;
use crate::testbed::Testbed;
use crate::topics::Arrival;
use crate::workload::Rows;

/// The producer settings of the peers. They match walpost's defaults, and both Kafka clients accept them.
const PRODUCER: &[(&str, &str)] =
    &[("acks", "all"), ("enable.idempotence", "true"), ("max.in.flight.requests.per.connection", "5")];

/// The time for a poller to finish its startup queries and reach its idle interval.
const IDLE_LEAD: Duration = Duration::from_secs(2);

/// A running poller. It never exits on its own, and dropping it stops it.
pub(crate) enum Poller {
    Walpost(Relay),
    Textbook(Textbook),
    Namastack(Namastack),
}

impl Poller {
    /// Starts the contestant and waits until it polls.
    pub(crate) fn start(setup: &Setup<'_>) -> Result<Self> {
        Ok(match setup.contestant {
            Contestant::Textbook => Self::Textbook(Textbook::start(setup, 1)?),
            Contestant::TextbookParallel => Self::Textbook(Textbook::start(setup, 4)?),
            Contestant::Namastack => Self::Namastack(Namastack::start(setup)?),
            _ => {
                let relay = setup.relays.first().context("walpost is not configured")?.start()?;
                relay.wait_for_log(r#""code":"polling""#, TIMEOUT)?;
                Self::Walpost(relay)
            }
        })
    }

    /// Returns the PID, unless the poller runs in the benchmark's process.
    pub(crate) fn pid(&self) -> Option<u32> {
        match self {
            Self::Walpost(relay) => Some(relay.pid()),
            Self::Textbook(_) => None,
            Self::Namastack(namastack) => Some(namastack.pid()),
        }
    }

    /// Returns the poller's CPU time so far.
    pub(crate) fn cpu(&self) -> Result<Duration> {
        match self {
            Self::Walpost(relay) => cpu_of(relay.pid()),
            Self::Textbook(textbook) => textbook.cpu(),
            Self::Namastack(namastack) => cpu_of(namastack.pid()),
        }
    }

    pub(crate) fn log(&self) -> String {
        match self {
            Self::Walpost(relay) => relay.log(),
            Self::Textbook(_) => String::new(),
            Self::Namastack(namastack) => namastack.log(),
        }
    }
}

/// Returns the minimal configuration for poll mode, without a sink.
pub(crate) fn config(database: &Database, router: &[(&str, &str)]) -> Config {
    Config::default()
        .set("source", "url", &toml_string(&database.url()))
        .set("source", "mode", r#""poll""#)
        .set("log", "format", r#""json""#)
        .outbox(TABLE, router)
}

/// Loads a backlog and measures its drain. Verifies that each event arrived once and that its row was marked.
pub(crate) fn drain(testbed: &Testbed, outbox: &Outbox, rows: Rows, contestant: Contestant) -> Result<Measurements> {
    let backlog = table::Backlog::load(outbox, contestant, rows)?;
    let setup = Setup::prepare(testbed, outbox, contestant, 1, None)?;
    let meter = Meter::start(testbed)?;
    let running = setup.follow()?;
    setup.wait_for_records(&running, rows.events)?;
    let marked = backlog.wait_until_marked().with_context(|| running.log())?;
    let (reading, _) = meter.stop(running)?;
    let consumed = setup.topics()?.consume(rows.events)?.without_duplicates()?;
    if matches!(contestant, Contestant::Poll | Contestant::PollBaseline | Contestant::Namastack) {
        ensure_order(&consumed.arrivals, rows.keys)?;
    }
    let mut times: Vec<_> = consumed.appends().collect();
    times.sort_unstable();
    let last = times.last().map_or(marked, |last| marked.max(*last));
    let rate_from = |index: usize| {
        let time = last.duration_since(*times.get(index)?).ok()?.max(TIMESTAMP_RESOLUTION);
        Some((times.len() - index) as f64 / time.as_secs_f64())
    };
    let cost = |cpu: Duration| cpu.as_secs_f64() * 1e6 / f64::from(rows.events);
    Ok(Measurements::default()
        .with(Metric::EventsPerSecond, rate_from(0))
        .with(Metric::SecondHalfPerSecond, rate_from(times.len() / 2))
        .with(Metric::CpuUs, cost(reading.cpu))
        .with(Metric::SessionsCpuUs, cost(reading.postgres_cpu))
        .with(Metric::BrokerCpuUs, cost(reading.broker_cpu))
        .with(Metric::PeakMb, (reading.peak_mb > 0.0).then_some(reading.peak_mb))
        .with(Metric::BusyElsewhere, reading.busy_elsewhere))
}

/// Fails unless each key's events arrived in order. Event `n` has key `n % keys`.
fn ensure_order(arrivals: &[Arrival], keys: u32) -> Result<()> {
    for (number, (earlier, later)) in arrivals.iter().zip(arrivals.iter().skip(keys as usize)).enumerate() {
        ensure!(earlier.received <= later.received, "event {number} arrived after the next event with the same key");
    }
    Ok(())
}

/// Counts the statements that the server logs while the contestant polls an empty table.
pub(crate) fn idle(testbed: &Testbed, seconds: u32, contestant: Contestant) -> Result<Measurements> {
    let outbox = table::create(testbed, contestant)?;
    let (name, window) = (outbox.database.name(), Duration::from_secs(seconds.into()));
    outbox.database.psql(&format!("ALTER DATABASE {name} SET log_statement = 'all'"))?;
    let setup = Setup::prepare(testbed, &outbox, contestant, 1, None)?;
    let running = setup.follow()?;
    thread::sleep(IDLE_LEAD);
    let pid = running.pids().first().copied();
    let (before, load) = (statements(&testbed.postgres.log(), name), pid.map(Load::of).transpose()?);
    thread::sleep(window);
    let count = statements(&testbed.postgres.log(), name) - before;
    ensure!(count > 0, "the contestant sent no query in {window:?}:\n{}", running.log());
    Ok(Measurements::default()
        .with(Metric::QueriesPerSecond, count as f64 / window.as_secs_f64())
        .with(Metric::CpuPercent, load.map(Load::percent).transpose()?)
        .with(Metric::PeakMb, pid.and_then(peak_mb_of)))
}

/// Counts a database's simple queries and executions of prepared statements in the server's log.
fn statements(log: &str, database: &str) -> usize {
    ["statement: ", "execute "].iter().map(|kind| log.matches(&format!(" {database} LOG:  {kind}")).count()).sum()
}

#[cfg(test)]
mod tests {
    use std::time::{Instant, SystemTime};

    use super::*;

    #[test]
    fn order_matters_only_within_a_key() {
        let start = Instant::now();
        let arrival = |second| Arrival { appended: SystemTime::now(), received: start + Duration::from_secs(second) };
        ensure_order(&[3, 1, 4, 2].map(arrival), 2).unwrap();
        assert!(ensure_order(&[1, 4, 2, 3].map(arrival), 2).is_err());
    }

    #[test]
    fn counts_statements_of_both_protocols_in_one_database() {
        let log = "[1] psql db_1 LOG:  statement: SELECT\n\t1\n[2] walpost db_1 LOG:  execute s0: SELECT $1\n\
                   [2] walpost db_1 DETAIL:  parameters: $1 = '1'\n[3] psql db_12 LOG:  statement: SELECT 1\n";
        assert_eq!(statements(log, "db_1"), 2);
    }
}
