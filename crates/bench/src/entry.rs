//! A contestant made ready for one turn: its slots, its topics, its configuration. None of this is measured.

use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use walpost_testkit::failure::succeed;
use walpost_testkit::relay::{Config, Walpost, toml_string};
use walpost_testkit::servers::{dependent, spawn_dependent, wait_until};

use crate::LIMIT;
use crate::contestant::Contestant;
use crate::outbox::{Outbox, PUBLICATION, SHARDS, TABLE};
use crate::peer::{self, Tuning};
use crate::running::Running;
use crate::stand::Stand;
use crate::topics::Topics;

/// Between two questions how far a contestant has come.
const QUESTION_INTERVAL: Duration = Duration::from_millis(100);

/// See the module's documentation. Dropped, it takes its slots and topics away.
pub(crate) struct Entry<'a> {
    pub(crate) stand: &'a Stand,
    pub(crate) outbox: &'a Outbox,
    pub(crate) contestant: Contestant,
    /// Of this turn alone: the broker remembers a relay by its name.
    name: String,
    topics: Option<Topics>,
    /// None, one, or one a shard.
    pub(crate) relays: Vec<Walpost>,
}

impl<'a> Entry<'a> {
    pub(crate) fn prepare(stand: &'a Stand, outbox: &'a Outbox, contestant: Contestant, topics: u32) -> Result<Self> {
        static TURNS: AtomicU32 = AtomicU32::new(0);
        let name = format!("turn{}", TURNS.fetch_add(1, Ordering::Relaxed));
        let topics =
            contestant.needs_broker().then(|| Topics::create(stand.kafka.endpoint(), &name, topics)).transpose()?;
        let mut entry = Self { stand, outbox, contestant, name, topics, relays: Vec::new() };
        let publications: &[&str] = match contestant {
            Contestant::Producer => &[],
            Contestant::TwoShards => &SHARDS,
            _ => &[PUBLICATION],
        };
        for publication in publications {
            outbox.create_slot(&entry.slot(publication))?;
            if contestant.is_walpost() {
                entry.relays.push(entry.prepare_relay(publication)?);
            }
        }
        stand.come_to_rest()?;
        Ok(entry)
    }

    pub(crate) fn topics(&self) -> Result<&Topics> {
        self.topics.as_ref().with_context(|| format!("{} publishes to no topic", self.contestant))
    }

    /// The router's `route.topic.replacement`.
    pub(crate) fn route(&self) -> String {
        format!("{}.${{routedByValue}}", self.name)
    }

    pub(crate) fn slot(&self, publication: &str) -> String {
        format!("{}_{publication}", self.name)
    }

    /// The rows of its slots, as the end of a query.
    pub(crate) fn slots(&self) -> String {
        format!("FROM pg_replication_slots WHERE starts_with(slot_name, '{}')", self.slot(""))
    }

    /// Starts it on a backlog. Whoever can do so ends by itself at `end`.
    pub(crate) fn drain(&self, end: &str) -> Result<Running> {
        match self.contestant {
            Contestant::PgRecvlogical => Ok(Running::Yardstick(spawn_dependent(self.pg_recvlogical(end))?.into())),
            _ => self.start(&["run", "--until", end], Tuning::Throughput),
        }
    }

    /// Starts it to run until it is ended.
    pub(crate) fn follow(&self) -> Result<Running> {
        self.start(&["run"], Tuning::Latency)
    }

    fn start(&self, arguments: &[&str], tuning: Tuning) -> Result<Running> {
        Ok(match self.contestant {
            Contestant::Debezium => Running::Peer(peer::start(self, Tuning::None)?.into()),
            Contestant::DebeziumTuned => Running::Peer(peer::start(self, tuning)?.into()),
            _ => Running::Relays(self.relays.iter().map(|relay| relay.begin(arguments)).collect::<Result<_, _>>()?),
        })
    }

    pub(crate) fn wait_until_streaming(&self) -> Result<()> {
        wait_until("a reader of the slot", LIMIT, || self.holds_of_slots("active").unwrap_or(false))?;
        Ok(())
    }

    /// Waits until the topics hold so many records, for as long as more come.
    pub(crate) fn wait_for_records(&self, running: &Running, records: u32) -> Result<()> {
        let (mut seen, mut moved_at) = (0, Instant::now());
        while let appended = self.topics()?.appended()?
            && appended < records.into()
        {
            if appended > seen {
                (seen, moved_at) = (appended, Instant::now());
            }
            ensure!(moved_at.elapsed() < LIMIT, "it stands still at {seen} of {records} records:\n{}", running.said());
            // No broker tells by itself how full a topic is, and each question takes from the contestant.
            thread::sleep(QUESTION_INTERVAL);
        }
        Ok(())
    }

    /// For whom counts nothing: it has told the server that it has everything.
    pub(crate) fn must_have_confirmed(&self, end: &str) -> Result<()> {
        ensure!(self.holds_of_slots(&format!("confirmed_flush_lsn >= '{end}'"))?, "the slot has not come to {end}");
        Ok(())
    }

    fn holds_of_slots(&self, condition: &str) -> Result<bool> {
        Ok(self.outbox.database.value(&format!("SELECT count(*) {} AND NOT ({condition})", self.slots()))? == "0")
    }

    fn prepare_relay(&self, publication: &str) -> Result<Walpost> {
        let walpost = Walpost::new(&self.stand.walpost, &self.config(publication))?;
        if self.contestant == Contestant::ExactlyOnce {
            // It takes no slot that it did not make, unless it is told to.
            succeed(&walpost, "checkpoint adopt-slot")?;
        }
        succeed(&walpost, "init")?;
        Ok(walpost)
    }

    /// It says nothing but what has to be said.
    fn config(&self, publication: &str) -> Config {
        let config = Config::new(&self.outbox.database.url(), &self.slot(publication))
            .set("source", "publication", &toml_string(publication))
            .set("log", "format", r#""json""#)
            .outbox(TABLE, &[("route.topic.replacement", &self.route())]);
        let Some(topics) = &self.topics else { return config.set("sink", "type", r#""null""#) };
        let config = config.kafka(self.stand.kafka.bootstrap());
        if self.contestant != Contestant::ExactlyOnce {
            return config;
        }
        config.set("checkpoint", "store", r#""kafka""#).set(
            "checkpoint",
            "topic",
            &toml_string(&topics.name("checkpoint")),
        )
    }

    fn pg_recvlogical(&self, end: &str) -> Command {
        // Some builds of the server come without their clients.
        let its_own = self.stand.postgres.programs().join("pg_recvlogical");
        let mut command = if its_own.is_file() { dependent(its_own) } else { dependent("pg_recvlogical") };
        command.args(["--start", "--file=/dev/null", "--no-loop", "--no-password", "--option=proto_version=1"]);
        command.arg(format!("--option=publication_names={PUBLICATION}"));
        command.args(["--slot", &self.slot(PUBLICATION), "--endpos", end, "--dbname", &self.outbox.database.url()]);
        command.stderr(Stdio::piped());
        command
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        // One that is still in use goes with the database.
        let _ = self.outbox.database.psql(&format!("SELECT pg_drop_replication_slot(slot_name) {}", self.slots()));
    }
}
