//! The servers that all contestants share.

use std::cell::OnceCell;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context as _, Result};
use walpost_testkit::servers::{Identity, Kafka, Postgres, wait_until};

use crate::{LIMIT, meter};

/// Settings that are not the test kit's own: nothing may begin to clean up in the middle of a turn.
const POSTGRES_SETTINGS: &[(&str, &str)] =
    &[("shared_buffers", "256MB"), ("max_wal_size", "32GB"), ("checkpoint_timeout", "1h"), ("autovacuum", "off")];

const KAFKA_PROPERTIES: &[(&str, &str)] = &[
    // The broker is the timekeeper, for all contestants alike.
    ("log.message.timestamp.type", "LogAppendTime"),
    // What one turn wrote is gone before the kernel writes it to the disk in another.
    ("log.initial.task.delay.ms", "0"),
    ("log.segment.delete.delay.ms", "200"),
];

/// As `kafka-server-start.sh` has it.
const KAFKA_JVM: &[&str] =
    &["-Xms1G", "-Xmx1G", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35"];

/// A broker is at rest when it has used no more than a tenth of this time.
const REST: Duration = Duration::from_millis(200);
/// How long that is waited for, at full scale.
const REST_LIMIT: Duration = Duration::from_secs(5);

/// The servers, and the program under test. Dropped, they are gone with their data.
pub(crate) struct Stand {
    pub(crate) postgres: Postgres,
    pub(crate) kafka: Kafka,
    pub(crate) walpost: PathBuf,
    /// What Debezium was seen to be, once it has run.
    pub(crate) peer: OnceCell<String>,
    rest_limit: Duration,
}

impl Stand {
    pub(crate) fn start(walpost: PathBuf, scale: f64) -> Result<Self> {
        let postgres =
            POSTGRES_SETTINGS.iter().fold(Postgres::builder(), |built, (name, value)| built.setting(name, value));
        let kafka = KAFKA_PROPERTIES.iter().fold(Kafka::builder(), |built, (name, value)| built.property(name, value));
        let (postgres, kafka) = (postgres.fsync(true).start()?, kafka.jvm(KAFKA_JVM).start()?);
        Ok(Self { postgres, kafka, walpost, peer: OnceCell::new(), rest_limit: REST_LIMIT.mul_f64(scale) })
    }

    pub(crate) fn postmaster(&self) -> Result<Identity> {
        self.postgres.identity().context("PostgreSQL has ended")
    }

    pub(crate) fn broker(&self) -> Result<Identity> {
        self.kafka.identity().context("Kafka has ended")
    }

    /// A setting of PostgreSQL, as it tells it.
    pub(crate) fn setting(&self, name: &str) -> Result<String> {
        Ok(self.postgres.endpoint().value("postgres", &format!("SHOW {name}"))?)
    }

    pub(crate) fn has_row_filters(&self) -> Result<bool> {
        Ok(self.setting("server_version_num")?.parse::<u32>()? >= 150_000)
    }

    /// Lets the servers finish what came before, such as compiling and deleting, so that the next turn does not pay for it.
    pub(crate) fn come_to_rest(&self) -> Result<()> {
        let (broker, since) = (self.broker()?.pid(), Instant::now());
        while since.elapsed() + REST <= self.rest_limit {
            let before = meter::cpu_of(broker)?;
            // Idleness shows only over time.
            thread::sleep(REST);
            if meter::cpu_of(broker)? <= before + REST / 10 {
                break;
            }
        }
        self.wait_until_sessions_end()
    }

    /// Waits until PostgreSQL serves nobody, and has buried the processes that did.
    pub(crate) fn wait_until_sessions_end(&self) -> Result<()> {
        let postmaster = self.postmaster()?;
        // A session has its client's address in its command line; one that waits for its burial has no such line.
        let is_session = |child: &Identity| {
            let line = fs::read_to_string(format!("/proc/{}/cmdline", child.pid()));
            line.is_ok_and(|line| line.is_empty() || line.contains(self.postgres.endpoint().host()))
        };
        wait_until("the end of PostgreSQL's sessions", LIMIT, || !postmaster.children().iter().any(is_session))?;
        Ok(())
    }
}
