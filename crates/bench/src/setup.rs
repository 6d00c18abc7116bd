//! Prepares a contestant's slots, topics and configuration for one turn. The preparation is not measured.

use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use walpost_testkit::failure::succeed;
use walpost_testkit::relay::{Config, Walpost, toml_string};
use walpost_testkit::servers::{dependent, spawn_dependent, wait_until};

use crate::TIMEOUT;
use crate::contestant::Contestant;
use crate::network::Network;
use crate::outbox::{Outbox, PUBLICATION, SHARDS, TABLE};
use crate::peer::{self, Tuning};
use crate::poll::{self, Poller};
use crate::running::Running;
use crate::testbed::Testbed;
use crate::topics::Topics;

/// The interval between checks of a contestant's progress.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// With up to this many topics, each has three partitions. With more, each has one. The network grid has its own rule.
const MAX_MULTI_PARTITION_TOPICS: u32 = 100;

/// A contestant that is ready for one turn. Dropping it removes its slots and topics.
pub(crate) struct Setup<'a> {
    pub(crate) testbed: &'a Testbed,
    pub(crate) outbox: &'a Outbox,
    pub(crate) contestant: Contestant,
    /// The cell of the network grid, if any.
    pub(crate) network: Option<Network>,
    /// Unique to this turn, because Kafka keeps state under a relay's name.
    name: String,
    topics: Option<Topics>,
    /// One relay per shard. Empty for contestants other than walpost.
    pub(crate) relays: Vec<Walpost>,
}

impl<'a> Setup<'a> {
    pub(crate) fn prepare(
        testbed: &'a Testbed,
        outbox: &'a Outbox,
        contestant: Contestant,
        topics: u32,
        network: Option<Network>,
    ) -> Result<Self> {
        static TURNS: AtomicU32 = AtomicU32::new(0);
        let name = format!("turn{}", TURNS.fetch_add(1, Ordering::Relaxed));
        let partitions = match network {
            Some(network) => network.partitions_per_topic(),
            None if topics <= MAX_MULTI_PARTITION_TOPICS => 3,
            None => 1,
        };
        let create = || Topics::create(testbed.kafka.endpoint(), &name, topics, partitions.cast_signed());
        let topics = contestant.needs_broker().then(create).transpose()?;
        testbed.kafka.set_round_trip(network.map_or(Duration::ZERO, Network::round_trip));
        let mut setup = Self { testbed, outbox, contestant, network, name, topics, relays: Vec::new() };
        let publications: &[&str] = match contestant {
            Contestant::Producer => &[],
            _ if contestant.polls() => &[],
            Contestant::TwoShards => &SHARDS,
            _ => &[PUBLICATION],
        };
        for publication in publications {
            outbox.create_slot(&setup.slot(publication))?;
            if contestant.is_walpost() {
                setup.relays.push(setup.prepare_relay(publication)?);
            }
        }
        if contestant.polls() && contestant.is_walpost() {
            let config = poll::config(&outbox.database, &[("route.topic.replacement", &setup.route())]);
            setup.relays.push(Walpost::new(testbed.program(contestant), &setup.kafka(config))?);
        }
        testbed.wait_until_idle()?;
        Ok(setup)
    }

    /// Limits the rate of a route's topic.
    pub(crate) fn limit_topic(&mut self, route: &str, per_second: u32) -> Result<()> {
        let limits = format!("{{ {} = {per_second} }}", toml_string(&self.topics()?.name(route)));
        let config = self.config(PUBLICATION).set("limits", "topics", &limits);
        self.relays = vec![Walpost::new(self.testbed.program(self.contestant), &config)?];
        Ok(())
    }

    pub(crate) fn topics(&self) -> Result<&Topics> {
        self.topics.as_ref().with_context(|| format!("{} does not publish to Kafka", self.contestant))
    }

    /// Returns the broker's address for contestants, which in the network workloads is that of the delaying proxy.
    pub(crate) fn bootstrap(&self) -> String {
        match self.network {
            Some(_) => self.testbed.kafka.delayed_bootstrap(),
            None => self.testbed.kafka.endpoint().bootstrap().to_owned(),
        }
    }

    /// Returns the value of the router's `route.topic.replacement`.
    pub(crate) fn route(&self) -> String {
        format!("{}.${{routedByValue}}", self.name)
    }

    pub(crate) fn slot(&self, publication: &str) -> String {
        format!("{}_{publication}", self.name)
    }

    /// Returns the `FROM` and `WHERE` clauses that select this turn's slots.
    pub(crate) fn slots(&self) -> String {
        format!("FROM pg_replication_slots WHERE starts_with(slot_name, '{}')", self.slot(""))
    }

    /// Starts draining a backlog. Every contestant except Debezium exits at the LSN `end`.
    pub(crate) fn drain(&self, end: &str) -> Result<Running> {
        match self.contestant {
            Contestant::PgRecvlogical => {
                let command = self.pg_recvlogical(&["--file=/dev/null", "--option=proto_version=1", "--endpos", end]);
                Ok(Running::Baseline(spawn_dependent(command)?.into()))
            }
            // It exits with an error unless the topics match the table.
            Contestant::Reconcile => self.start(&["reconcile", "--since", "1d"], Tuning::None),
            Contestant::Replay => self.start(&["replay", "--since", "1d", "--include-unproven", "--yes"], Tuning::None),
            _ => self.start(&["run", "--until", end], Tuning::for_drain(self.network)),
        }
    }

    /// Starts the contestant, which runs until it is killed.
    pub(crate) fn follow(&self) -> Result<Running> {
        self.start(&["run"], Tuning::Latency)
    }

    fn start(&self, arguments: &[&str], tuning: Tuning) -> Result<Running> {
        Ok(match self.contestant {
            Contestant::Debezium => peer::start(self, Tuning::None)?,
            Contestant::DebeziumTuned | Contestant::DebeziumExactlyOnce => peer::start(self, tuning)?,
            poller if poller.polls() => Running::Poller(Poller::start(self)?.into()),
            _ => Running::Relays(self.relays.iter().map(|relay| relay.begin(arguments)).collect::<Result<_, _>>()?),
        })
    }

    pub(crate) fn wait_until_streaming(&self) -> Result<()> {
        wait_until("the slot to become active", TIMEOUT, || self.all_slots_match("active").unwrap_or(false))?;
        Ok(())
    }

    /// Waits until the topics hold `records` records. Fails if progress stalls.
    pub(crate) fn wait_for_records(&self, running: &Running, records: u32) -> Result<()> {
        let (mut seen, mut progress_at) = (0, Instant::now());
        while let appended = self.topics()?.appended()?
            && appended < records.into()
        {
            if appended > seen {
                (seen, progress_at) = (appended, Instant::now());
            }
            ensure!(
                progress_at.elapsed() < TIMEOUT,
                "delivery stalled at {seen} of {records} records:\n{}",
                running.log()
            );
            // Kafka has to be polled for end offsets, and each poll takes CPU time from the contestant.
            thread::sleep(if self.network.is_some() { 5 * POLL_INTERVAL } else { POLL_INTERVAL });
        }
        Ok(())
    }

    /// Checks that the slot is confirmed up to `end`. This verifies contestants that do not count events.
    pub(crate) fn ensure_confirmed(&self, end: &str) -> Result<()> {
        ensure!(
            self.all_slots_match(&format!("confirmed_flush_lsn >= '{end}'"))?,
            "the slot's confirmed_flush_lsn has not reached {end}"
        );
        Ok(())
    }

    fn all_slots_match(&self, condition: &str) -> Result<bool> {
        Ok(self.outbox.database.value(&format!("SELECT count(*) {} AND NOT ({condition})", self.slots()))? == "0")
    }

    fn prepare_relay(&self, publication: &str) -> Result<Walpost> {
        let walpost = Walpost::new(self.testbed.program(self.contestant), &self.config(publication))?;
        if self.contestant.is_exactly_once() {
            // In exactly-once mode, walpost uses a slot that it did not create only after it has adopted it.
            succeed(&walpost, "repair --adopt-slot --yes")?;
        }
        let end = self.outbox.database.value("SELECT pg_current_wal_flush_lsn()")?;
        if matches!(self.contestant, Contestant::Backfill | Contestant::Replay) {
            self.outbox
                .database
                .psql(&format!("SELECT pg_replication_slot_advance(slot_name, '{end}') {}", self.slots()))?;
        }
        succeed(&walpost, "init")?;
        if self.contestant == Contestant::Replay {
            // The rows are older than this proof, but the replay still evaluates it for each of them.
            succeed(&walpost, "init --with-prune")?;
        }
        if matches!(self.contestant, Contestant::Reconcile | Contestant::Replay) {
            let relay = walpost.begin(&["run", "--until", &end])?;
            ensure!(relay.wait(10 * TIMEOUT)?.status.success(), "the drain before the command failed");
        }
        Ok(walpost)
    }

    fn kafka(&self, config: Config) -> Config {
        let config = config.kafka(&self.bootstrap());
        if self.contestant == Contestant::Compressed {
            return config.set("sink.kafka", "compression.type", r#""lz4""#);
        }
        config
    }

    /// Returns a minimal configuration, so that the benchmark measures the defaults.
    fn config(&self, publication: &str) -> Config {
        let config = Config::new(&self.outbox.database.url(), &self.slot(publication))
            .set("source", "publication", &toml_string(publication))
            .set("log", "format", r#""json""#)
            .outbox(TABLE, &[("route.topic.replacement", &self.route())]);
        let Some(topics) = &self.topics else { return config.set("sink", "type", r#""null""#) };
        let config = self.testbed.contracts.configure(self.kafka(config), self.contestant);
        if self.contestant == Contestant::Backfill {
            return config.outbox_key("backfill", r#"{ order_by = "created_at" }"#);
        }
        if self.contestant == Contestant::Unstreamed {
            return config.set("source", "streaming", "false");
        }
        if self.contestant == Contestant::Deferring {
            return config.set("dead_letter", "on_closed_route", r#""defer""#);
        }
        if !self.contestant.is_exactly_once() {
            return config;
        }
        config.set("checkpoint", "store", r#""kafka""#).set(
            "checkpoint",
            "topic",
            &toml_string(&topics.name("checkpoint")),
        )
    }

    pub(crate) fn pg_recvlogical(&self, options: &[&str]) -> Command {
        // Some PostgreSQL builds do not include the client programs.
        let bundled = self.testbed.postgres.programs().join("pg_recvlogical");
        let mut command = if bundled.is_file() { dependent(bundled) } else { dependent("pg_recvlogical") };
        command.args(["--start", "--no-loop", "--no-password"]).args(options);
        command.arg(format!("--option=publication_names={PUBLICATION}"));
        command.args(["--slot", &self.slot(PUBLICATION), "--dbname", &self.outbox.database.url()]);
        command.stderr(Stdio::piped());
        command
    }
}

impl Drop for Setup<'_> {
    fn drop(&mut self) {
        // A slot that is still active is dropped later, with the database.
        let _ = self.outbox.database.psql(&format!("SELECT pg_drop_replication_slot(slot_name) {}", self.slots()));
    }
}
