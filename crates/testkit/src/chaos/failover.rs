//! The chaos test of failovers: two relays follow a Patroni cluster through switchovers and kills, with no operator.
//!
//! Writers record each event in a ledger, in the same transaction, while the relays prune the outbox. The ledger of the
//! last primary therefore lists the events that survived. Each must be in Kafka, in the order of its key.
//!
//! This run starts Patroni with three nodes, on PostgreSQL 15 without failover slots or commit times, and on 18 with
//! both. It needs `micromamba`. On each version, it makes 20 switchovers and kills of the primary, while four writers
//! commit and two relays publish and prune. Nothing restarts a relay. A killed node stays down until events flow again,
//! and rejoins before the next fault. Every fourth fault does not wait for the standbys to synchronize the slot.
//!
//! The run fails if a relay exits, if pruning stops, or if an event that survived the failovers is missing or out of
//! order for its key. Half of the kills first stall replication, so the failover rolls back published events; the run
//! only counts those. For each fault, it reports the time from the promotion until Kafka has the new primary's first
//! event. The suite `chaos` runs one switchover and one kill on each version.

mod outcome;

use std::path::Path;
use std::time::{Duration, SystemTime};

pub use outcome::Outcome;
use outcome::Recovery;

use super::fault::faults;
use super::poll::writers::Writers;
use super::{Error, Step};
use crate::checker::Truth;
use crate::clock::sleep_for;
use crate::consumer::{Consumer, Received};
use crate::failure::succeed;
use crate::relay::{Config, Relay, Says as _, Walpost, toml_string};
use crate::servers::{OwnedTopics, Patroni, shared_kafka, tail, wait_until};

faults! {
    Switchover = "switchover", "make Patroni switch over to a standby";
    Kill = "kill", "kill -9 the primary's Patroni and PostgreSQL, and start them again once events flow";
    LaggingKill = "lagging-kill", "stall replication before a kill, so that the failover rolls back published events";
}

/// The major versions of PostgreSQL that a full run tests.
pub const VERSIONS: [u32; 2] = [15, FAILOVER_SLOTS_VERSION];
const FAILOVER_SLOTS_VERSION: u32 = 18;

const SLOT: &str = "walpost";
const LIMIT: Duration = Duration::from_secs(180);
/// How long replication stalls before a [`Fault::LaggingKill`]. Patroni promotes no standby that lags by over 1 MB.
const LAG: Duration = Duration::from_millis(800);
/// The pause between a writer's transactions.
const PAUSE: Duration = Duration::from_millis(40);

/// A run in progress. The fields are declared in the order in which they must be dropped.
struct Run {
    writers: Option<Writers>,
    relays: Vec<Relay>,
    cluster: Patroni,
    has_failover_slots: bool,
    /// The current primary's timeline, as the start of an event's ID.
    timeline: String,
    topic: String,
    consumer: Consumer,
    _owned_topic: OwnedTopics,
}

/// Runs the steps in order on one of the [`VERSIONS`], and stops at the first one that the relays do not recover from.
///
/// # Errors
///
/// Fails if the run cannot start. The [`Outcome`] has any later failure.
pub fn run(
    program: &Path,
    major: u32,
    mut steps: impl Iterator<Item = Step<Fault>>,
    on_progress: impl Fn(&str),
) -> Result<Outcome, Error> {
    let mut run = Run::begin(program, major)?;
    let mut outcome = Outcome::default();
    let injected = steps.try_for_each(|step| {
        let recovery = run.inject(step)?;
        on_progress(&format!("{:>3} {:<12} {recovery}", step.number, step.fault));
        outcome.recoveries.push(recovery);
        Ok(run.cluster.heal()?)
    });
    outcome.error = injected.and_then(|()| run.finish(&mut outcome)).err();
    outcome.logs = run.relays.iter().map(|relay| format!("=== relay on PostgreSQL {major}\n{}", relay.log())).collect();
    outcome.logs.extend(run.cluster.logs());
    Ok(outcome)
}

impl Run {
    fn begin(program: &Path, major: u32) -> Result<Self, Error> {
        let kafka = shared_kafka();
        let aggregate_type = format!("failover_{major}_{}", std::process::id());
        let topic = format!("outbox.event.{aggregate_type}");
        // A record's timestamp is then the time of its arrival.
        kafka.create_topic_with(&topic, 3, &[("message.timestamp.type", "LogAppendTime")])?;
        let owned = topic.clone();
        let owned_topic = OwnedTopics::new(kafka, move |name| name == owned);

        let cluster = Patroni::start(major, SLOT)?;
        let schema = include_str!("failover/schema.sql").replace("$AGGREGATE_TYPE", &aggregate_type);
        cluster.primary()?.psql("postgres", &schema)?;
        let has_failover_slots = major == FAILOVER_SLOTS_VERSION;
        let config = Config::new(&cluster.url("postgres"), SLOT)
            .set("source", "failover", &has_failover_slots.to_string())
            .set("source", "on_slot_lost", r#""fill""#)
            .set("retention", "older_than", r#""5s""#)
            .set("retention", "interval_ms", "2000")
            .outbox("public.outbox", &[])
            .kafka(kafka.bootstrap());
        let walpost = Walpost::new(program, &config)?;
        succeed(&walpost, "init --grant-to walpost")?;
        walpost.configure(&config.set("source", "url", &toml_string(&cluster.url("walpost"))))?;

        Ok(Self {
            relays: vec![walpost.start()?, walpost.start()?],
            writers: Some(Writers::start(&cluster.url("postgres"), 1, PAUSE)),
            cluster,
            has_failover_slots,
            timeline: "00000001".to_owned(),
            consumer: Consumer::of_topics(kafka.bootstrap(), &[&topic])?,
            topic,
            _owned_topic: owned_topic,
        })
    }

    /// Injects a fault, and waits for the first event of the new primary. A killed node stays down until then.
    fn inject(&mut self, step: Step<Fault>) -> Result<Recovery, Error> {
        // One fault in four follows the previous one at once, so the slot may not be synchronized yet.
        if !step.number.is_multiple_of(4) {
            self.await_pruning()?;
            self.wait("the standbys to synchronize the slot", |run| {
                !run.has_failover_slots || run.cluster.are_slots_synchronized()
            })?;
        }
        sleep_for(step.pause);
        let fills = self.fills();
        match step.fault {
            Fault::Switchover => self.cluster.switch_over(step.dice as usize)?,
            Fault::Kill => self.cluster.kill_primary()?,
            Fault::LaggingKill => {
                self.cluster.stall_replication()?;
                sleep_for(LAG);
                self.cluster.kill_primary()?;
            }
        }
        let (timeline, promoted_at) = self.cluster.promotion()?;
        self.timeline = timeline.to_lowercase();
        self.wait("the first event of the new primary", |run| run.first_arrival().is_some())?;
        let arrived_at = self.first_arrival().unwrap_or(promoted_at);
        let delay = arrived_at.duration_since(promoted_at).unwrap_or_default();
        Ok(Recovery { delay, has_filled: self.fills() > fills })
    }

    /// Stops the writers, and compares the topic with the ledger.
    fn finish(&mut self, outcome: &mut Outcome) -> Result<(), Error> {
        let pruning = self.await_pruning();
        self.writers = None;
        let topic = &self.topic;
        let query = format!(
            "SELECT id::text, '{topic}' AS topic, key, convert_to(seq::text, 'UTF8') AS value, seq FROM ledger"
        );
        let ledger = Truth::read(&self.cluster.url("postgres"), &query)?;
        let ids = ledger.rows().map(|row| row.id.clone()).collect();
        // After a timeout, the comparison names the missing events.
        let _ = self.consumer.read_ids(&ids, LIMIT);
        outcome.compare(&ledger, self.consumer.read_to_end(LIMIT)?);
        outcome.pruned = self.pruned("")?;
        pruning.and_then(|()| self.ensure_relays_run())
    }

    /// Waits until the relays have pruned an event of the current primary.
    fn await_pruning(&mut self) -> Result<(), Error> {
        self.wait("an event of the current primary to be pruned", |run| {
            run.pruned(&run.timeline).is_ok_and(|rows| rows > 0)
        })
    }

    /// Returns the number of pruned events whose IDs start with `prefix`.
    fn pruned(&self, prefix: &str) -> Result<u64, Error> {
        let query = format!(
            "SELECT count(*) FROM ledger LEFT JOIN outbox USING (id) WHERE outbox.id IS NULL AND id::text ^@ '{prefix}'"
        );
        Ok(self.cluster.primary()?.value("postgres", &query)?.parse().unwrap_or(0))
    }

    /// Returns when Kafka received the first event of the current primary.
    fn first_arrival(&mut self) -> Option<SystemTime> {
        let records = self.consumer.read_to_end(LIMIT).ok()?;
        let is_new = |record: &&Received| record.id().is_some_and(|id| id.starts_with(&self.timeline));
        let first_ms = records.iter().filter(is_new).filter_map(|record| record.timestamp_ms).min()?;
        Some(SystemTime::UNIX_EPOCH + Duration::from_millis(first_ms.unsigned_abs()))
    }

    /// Returns the number of fills that the relays have started.
    fn fills(&self) -> usize {
        self.relays.iter().map(|relay| relay.log().count_lines("[fill_automatic]")).sum()
    }

    /// Waits for a condition, and fails as soon as a relay has exited.
    fn wait(&mut self, waiting_for: &str, condition: impl Fn(&mut Self) -> bool) -> Result<(), Error> {
        wait_until(waiting_for, LIMIT, || self.ensure_relays_run().is_err() || condition(self))?;
        self.ensure_relays_run()
    }

    fn ensure_relays_run(&self) -> Result<(), Error> {
        match self.relays.iter().find(|relay| !relay.is_running()) {
            Some(relay) => Err(Error::Undone(format!("a relay has exited; its log:\n{}", tail(&relay.log())))),
            None => Ok(()),
        }
    }
}
