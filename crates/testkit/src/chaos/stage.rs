//! The servers of a run, the proxies in front of them, and the relay's configuration.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::disk::Disk;
use super::probe::{Location, Probe};
use super::{Error, Options, PAUSE, Store, dlq};
use crate::cluster::Cluster;
use crate::failure::succeed;
use crate::proxy::Proxy;
use crate::relay::{Config, Walpost, toml_string};
use crate::servers::{Postgres, wait_until};
use crate::workload::{NARROW_TOPIC, Outbox, Workload};

/// The number of partitions in each topic.
pub(super) const PARTITIONS: i32 = 3;
/// The relay's `limits.in_flight_records`.
pub(super) const IN_FLIGHT: usize = 2_000;
/// The relay's `limits.in_flight_bytes`.
const IN_FLIGHT_BYTES: u64 = 16 << 20;
/// The relay's `source.wal_sender_timeout_ms`. The relay drops a stream that is silent for this long, and discards its
/// in-flight records after being frozen for this long.
pub(super) const WAL_SENDER_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of events between two checkpoints.
const CHECKPOINT_EVENTS: usize = 2_000;
/// The number of rows in the largest transaction.
const LARGEST_TRANSACTION: u32 = 3_000;
/// The size of the largest payload in bytes, which is below a broker's default limit.
const LARGEST_PAYLOAD: u32 = 300_000;
/// One row in this many is undeliverable.
const BAD_ROW_INTERVAL: u32 = 1_500;
/// The relay's `dead_letter.flood_limit`. It exceeds the number of failed entries that the operator tolerates, and the
/// number that accumulate while the operator is not running.
const FLOOD_LIMIT: u32 = 400;
/// The number of WAL frames that the relay reads ahead of the session, for the engine that buffers the most.
const READ_AHEAD: u64 = 64 + 4;
/// The upper bound on the memory of a relay process. It is the sum of:
/// - the idle footprint of a debug build with its libraries and their allocators, plus a margin
/// - three times `limits.in_flight_bytes`: as rows, as records and in librdkafka's send buffers
/// - the read-ahead, assuming that every row has the largest payload
pub(super) const MAX_MEMORY: u64 = (64 << 20) + 3 * IN_FLIGHT_BYTES + READ_AHEAD * LARGEST_PAYLOAD as u64;
/// The name of the database, the slot, the publication and the relay.
const NAME: &str = "chaos";
/// The checkpoint topic, if the store is Kafka.
pub(super) const CHECKPOINT_TOPIC: &str = "chaos-checkpoints";
/// The DLQ topic, if the store is Kafka.
const DLQ_TOPIC: &str = "chaos-dead-letters";

/// The maximum number of duplicates after a crash. It is the sum of the events since the last checkpoint, the events
/// sent while that checkpoint was being written, the records in flight, and one unfinished transaction, because a
/// checkpoint never falls inside a transaction.
pub(super) const MAX_DUPLICATES: usize = 2 * CHECKPOINT_EVENTS + IN_FLIGHT + LARGEST_TRANSACTION as usize;

/// The environment of a run. The fields are declared in the order in which they must be dropped.
pub(super) struct Stage {
    pub(super) walpost: Arc<Walpost>,
    pub(super) source: Proxy,
    pub(super) disk: Option<Disk>,
    pub(super) outboxes: Vec<Outbox>,
    pub(super) kafka: Cluster,
    pub(super) postgres: Postgres,
    pub(super) store: Store,
}

impl Stage {
    /// Starts everything except the relay and the writers.
    pub(super) fn set(options: &Options, has_disk: bool) -> Result<Self, Error> {
        let (program, store) = (&options.program, options.store);
        let kafka = if options.is_cluster { Cluster::start()? } else { Cluster::single()? };
        let postgres = Postgres::builder()
            .setting("track_commit_timestamp", "on")
            .setting("logical_decoding_work_mem", "64kB")
            .start()?;
        let source = Proxy::to_port(postgres.endpoint().port());
        let source = source.map_err(Error::io("listen for the relay's connections to PostgreSQL"))?;
        let outboxes = ["public.outbox", "public.other_outbox", "public.third_outbox"];
        let outboxes = outboxes.map(|table| Outbox::new(table, table).with_misfits()).to_vec();
        postgres.psql("postgres", &format!("CREATE DATABASE {NAME}"))?;
        let topics: Vec<String> = outboxes.iter().flat_map(Outbox::topics).collect();
        let topics: Vec<(&str, i32)> = topics.iter().map(|topic| (topic.as_str(), PARTITIONS)).collect();
        kafka.endpoint().create_topics(&topics)?;
        for (topic, _) in &topics {
            kafka.endpoint().configure_topic(topic, &[("max.message.bytes", &NARROW_TOPIC.to_string())])?;
        }
        let walpost = Walpost::new(program, &Config::default())?;
        let directory = walpost.folder().join("checkpoint");
        fs::create_dir(&directory).map_err(Error::io("create the checkpoint directory"))?;
        let disk = has_disk.then(|| Disk::mount(&directory)).transpose()?;
        let stage = Self { walpost: Arc::new(walpost), source, disk, outboxes, kafka, postgres, store };
        stage.workload(0, PAUSE).create()?;
        stage.walpost.configure(&stage.config(&stage.url_with_port(stage.source.port()), &stage.checkpoint()))?;
        succeed(&stage.walpost, "init")?;
        Ok(stage)
    }

    /// Returns the workload: small and large transactions, hot and cold keys, small and large rows, savepoints and
    /// rollbacks.
    pub(super) fn workload(&self, seed: u64, pause: Duration) -> Workload {
        Workload::new(&self.url(), &self.outboxes)
            .writers(6)
            .pause(pause)
            .largest_payload(LARGEST_PAYLOAD)
            .large_rows(LARGEST_TRANSACTION)
            .misfits(BAD_ROW_INTERVAL)
            .seed(seed)
    }

    /// Returns the URL of the database that bypasses the proxy.
    pub(super) fn url(&self) -> String {
        self.postgres.url(NAME)
    }

    /// Returns the path of the checkpoint file, which is used only with the file store.
    pub(super) fn checkpoint(&self) -> PathBuf {
        self.walpost.folder().join("checkpoint").join("position")
    }

    pub(super) fn probe(&self) -> Result<Probe, Error> {
        Probe::new(match self.store {
            Store::Postgres => Location::Postgres(self.url()),
            Store::File => Location::File(self.checkpoint()),
            Store::Kafka => Location::Kafka(self.kafka.bootstrap().to_owned(), CHECKPOINT_TOPIC.to_owned()),
        })
    }

    /// Returns where the dead letters are stored.
    pub(super) fn dlq_location(&self) -> dlq::Location {
        match self.store {
            Store::Postgres | Store::File => dlq::Location::Table(self.url()),
            Store::Kafka => dlq::Location::Topic(self.kafka.bootstrap().to_owned(), DLQ_TOPIC.to_owned()),
        }
    }

    pub(super) fn topics(&self) -> Vec<String> {
        self.outboxes.iter().flat_map(Outbox::topics).collect()
    }

    /// Returns the PID of the walsender that holds the slot.
    pub(super) fn walsender(&self) -> Option<u32> {
        let query = "SELECT active_pid FROM pg_replication_slots WHERE active";
        self.postgres.endpoint().value(NAME, query).ok().and_then(|pid| pid.parse().ok())
    }

    /// Waits until a walsender other than `other_than` holds the slot, and returns its PID.
    pub(super) fn wait_for_walsender(&self, other_than: Option<u32>, limit: Duration) -> Result<u32, Error> {
        let mut found = None;
        wait_until("a new walsender", limit, || {
            found = self.walsender().filter(|pid| Some(*pid) != other_than);
            found.is_some()
        })?;
        found.ok_or_else(|| Error::Undone("there is no walsender".to_owned()))
    }

    /// Returns a checkpoint that matches this relay's configuration but belongs to another PostgreSQL cluster.
    pub(super) fn foreign_checkpoint(&self) -> Result<Vec<u8>, Error> {
        let other = Postgres::builder().own_system_identifier().start()?;
        other.psql("postgres", &format!("CREATE DATABASE {NAME}"))?;
        Workload::new(&other.url(NAME), &self.outboxes).create()?;
        let file = self.walpost.folder().join("foreign");
        let walpost = Walpost::new(self.walpost.program(), &self.config(&other.url(NAME), &file))?;
        succeed(&walpost, "init")?;
        let checkpoint = fs::read(&file).map_err(Error::io("read a foreign checkpoint"))?;
        // The next call creates a new cluster, and its `init` must not find this checkpoint.
        fs::remove_file(&file).map_err(Error::io("remove a foreign checkpoint"))?;
        Ok(checkpoint)
    }

    /// Restores all proxies, and resumes or restarts all servers.
    pub(super) fn heal(&mut self) -> Result<(), Error> {
        self.source.pass();
        self.postgres.sigcont()?;
        self.postgres.start_again()?;
        self.kafka.heal()
    }

    fn url_with_port(&self, port: u16) -> String {
        format!("postgres://postgres@127.0.0.1:{port}/{NAME}")
    }

    /// Returns the relay's configuration. Its timeouts are shorter than the longest faults, so the relay waits out some
    /// faults and reconnects after others.
    fn config(&self, url: &str, checkpoint: &Path) -> Config {
        let mut config = Config::new(url, NAME)
            .kafka(&self.kafka.proxied_bootstrap())
            .set("", "name", &toml_string(NAME))
            .set("sink.kafka", "socket.timeout.ms", r#""4000""#)
            .set("source", "wal_sender_timeout_ms", &WAL_SENDER_TIMEOUT.as_millis().to_string())
            .set("source", "connect_timeout_ms", "2000")
            .set("retry", "max_ms", "1000")
            .set("dead_letter", "flood_limit", &FLOOD_LIMIT.to_string())
            .set("limits", "in_flight_records", &IN_FLIGHT.to_string())
            .set("limits", "in_flight_bytes", &IN_FLIGHT_BYTES.to_string())
            .set("checkpoint", "events", &CHECKPOINT_EVENTS.to_string());
        if self.store == Store::File {
            let path = toml_string(&checkpoint.display().to_string());
            config = config.set("checkpoint", "store", r#""file""#).set("checkpoint", "path", &path);
        }
        if self.store == Store::Kafka {
            config = config
                .set("checkpoint", "store", r#""kafka""#)
                .set("checkpoint", "topic", &toml_string(CHECKPOINT_TOPIC))
                .set("dead_letter", "topic", &toml_string(DLQ_TOPIC));
        }
        let add = |config: Config, outbox: &Outbox| {
            let options = outbox.router();
            let options: Vec<(&str, &str)> = options.iter().map(|(name, value)| (*name, value.as_str())).collect();
            config.outbox(outbox.table(), &options)
        };
        self.outboxes.iter().fold(config, add)
    }
}
