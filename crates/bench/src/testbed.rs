//! The servers that all contestants share.

use std::cell::OnceCell;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context as _, Result};
use walpost_testkit::distant::DistantBrokers;
use walpost_testkit::servers::{Debezium, Identity, Kafka, Postgres, wait_until};

use crate::contestant::Contestant;
use crate::contracts::Fixtures;
use crate::{TIMEOUT, meter};

/// Overrides of the test kit's settings, so that no checkpoint or vacuum starts during a turn.
const POSTGRES_SETTINGS: &[(&str, &str)] =
    &[("shared_buffers", "256MB"), ("max_wal_size", "32GB"), ("checkpoint_timeout", "1h"), ("autovacuum", "off")];

const KAFKA_PROPERTIES: &[(&str, &str)] = &[
    // The broker's timestamps time all contestants in the same way.
    ("log.message.timestamp.type", "LogAppendTime"),
    // Delete a turn's segments quickly, before the kernel writes them to disk during a later turn.
    ("log.initial.task.delay.ms", "0"),
    ("log.segment.delete.delay.ms", "200"),
];

/// The JVM options of `kafka-server-start.sh`.
const KAFKA_JVM: &[&str] =
    &["-Xms1G", "-Xmx1G", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35"];

/// The broker counts as idle if it uses at most a tenth of this interval in CPU time.
const IDLE_INTERVAL: Duration = Duration::from_millis(200);
/// How long to wait for the broker to become idle, at scale 1.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The servers and the walpost binary under test. Dropping it stops the servers and removes their data.
pub(crate) struct Testbed {
    pub(crate) postgres: Postgres,
    /// One broker, or three in the cluster workload. Only that and the network workloads use the delay.
    pub(crate) kafka: DistantBrokers,
    pub(crate) walpost: PathBuf,
    pub(crate) baseline: Option<PathBuf>,
    pub(crate) contracts: Fixtures,
    /// The Kafka Connect worker of the network workloads. It keeps running between turns, so that its JVM stays warm.
    pub(crate) worker: OnceCell<Debezium>,
    /// The same for exactly-once delivery, which is a setting of the worker.
    pub(crate) transactional_worker: OnceCell<Debezium>,
    /// Debezium's versions and settings, recorded when it first runs.
    pub(crate) peer: OnceCell<String>,
    /// The same for namastack.
    pub(crate) namastack: OnceCell<String>,
    idle_timeout: Duration,
}

impl Testbed {
    pub(crate) fn start(walpost: PathBuf, brokers: i32, scale: f64) -> Result<Self> {
        let postgres =
            POSTGRES_SETTINGS.iter().fold(Postgres::builder(), |builder, (name, value)| builder.setting(name, value));
        let kafka =
            KAFKA_PROPERTIES.iter().fold(Kafka::builder(), |builder, (name, value)| builder.property(name, value));
        let postgres = postgres.fsync(true).start()?;
        let kafka = DistantBrokers::start(brokers, &kafka.jvm(KAFKA_JVM))?;
        let (worker, peer, idle_timeout) = (OnceCell::new(), OnceCell::new(), IDLE_TIMEOUT.mul_f64(scale));
        let contracts = Fixtures::create()?;
        Ok(Self {
            postgres,
            kafka,
            walpost,
            baseline: None,
            contracts,
            worker,
            transactional_worker: OnceCell::new(),
            peer,
            namastack: OnceCell::new(),
            idle_timeout,
        })
    }

    /// Returns the walpost binary of a contestant.
    pub(crate) fn program(&self, contestant: Contestant) -> &Path {
        self.baseline.as_ref().filter(|_| contestant.is_baseline()).unwrap_or(&self.walpost)
    }

    pub(crate) fn postmaster(&self) -> Result<Identity> {
        self.postgres.identity().context("PostgreSQL has exited")
    }

    /// Returns the process of the first broker.
    pub(crate) fn broker(&self) -> Result<Identity> {
        self.kafka.brokers().first().and_then(Kafka::identity).context("Kafka has exited")
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.kafka.brokers().len() > 1
    }

    /// Returns the CPU time of all brokers so far.
    pub(crate) fn broker_cpu(&self) -> Result<Duration> {
        let mut cpu = Duration::ZERO;
        for broker in self.kafka.brokers() {
            cpu += meter::cpu_of(broker.identity().context("Kafka has exited")?.pid())?;
        }
        Ok(cpu)
    }

    /// Returns the value of a PostgreSQL setting.
    pub(crate) fn setting(&self, name: &str) -> Result<String> {
        Ok(self.postgres.endpoint().value("postgres", &format!("SHOW {name}"))?)
    }

    pub(crate) fn has_row_filters(&self) -> Result<bool> {
        Ok(self.setting("server_version_num")?.parse::<u32>()? >= 150_000)
    }

    /// Waits for background work such as JIT compilation and topic deletion, so that it does not slow the next turn.
    pub(crate) fn wait_until_idle(&self) -> Result<()> {
        let since = Instant::now();
        while since.elapsed() + IDLE_INTERVAL <= self.idle_timeout {
            let before = self.broker_cpu()?;
            // CPU usage can be measured only over an interval.
            thread::sleep(IDLE_INTERVAL);
            if self.broker_cpu()? <= before + IDLE_INTERVAL / 10 {
                break;
            }
        }
        self.wait_until_sessions_end()
    }

    /// Waits until all PostgreSQL sessions have exited and the postmaster has reaped them.
    pub(crate) fn wait_until_sessions_end(&self) -> Result<()> {
        let postmaster = self.postmaster()?;
        // A session's command line contains the client address. A zombie's command line is empty.
        let is_session = |child: &Identity| {
            let line = fs::read_to_string(format!("/proc/{}/cmdline", child.pid()));
            line.is_ok_and(|line| line.is_empty() || line.contains(self.postgres.endpoint().host()))
        };
        wait_until("PostgreSQL's sessions to exit", TIMEOUT, || !postmaster.children().iter().any(is_session))?;
        Ok(())
    }
}
