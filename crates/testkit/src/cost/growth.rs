//! Measures what each part of walpost's work costs the server, in a database of one [`Shape`].

use std::fmt;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::backend_memory::peak_during;
use super::shapes::{EXPIRED_ROWS, SOUGHT_KEY, SOUGHT_ROWS, Shape};
use super::{LIMIT, Metered};
use crate::failure::Error;
use crate::ordinary::Mode;
use crate::relay::Relay;
use crate::servers::{Identity, KafkaEndpoint};

/// A start includes this long after the relay has inspected all tables.
const END_OF_START: Duration = Duration::from_secs(2);

/// After its first checks, a relay no longer updates the ranges of tables without new rows.
const SETTLING: Duration = Duration::from_secs(9);

/// An idle relay checks the catalog three times in this period.
const IDLE: Duration = Duration::from_secs(15);

/// The events that are waiting when [`Work::Drain`] begins.
const BACKLOG_ROWS: u32 = 5000;

/// A running session reports its buffers late, so those of the relay are its statements' own.
const OF_STATEMENTS: &str = "
SELECT coalesce(sum(calls), 0), coalesce(sum(shared_blks_hit + shared_blks_read), 0)
FROM pg_stat_statements WHERE userid = 'walpost'::regrole";

/// What is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Work {
    /// The relay's start, with its first checks.
    Start,
    /// Fifteen seconds of a relay without events.
    Idle,
    /// `walpost status`, without a running relay.
    Status,
    /// `walpost check`.
    Check,
    /// `walpost explain` for a key with three events.
    Explain,
    /// The preview of a replay of the last hour.
    Replay,
    /// `walpost tail --last` for a key with three events.
    Tail,
    /// `walpost run --drain` with a backlog of 5,000 events.
    Drain,
    /// A prune of the rows from before the last week.
    Prune,
    /// `walpost dlq drop --all`.
    Drop,
}

impl Work {
    /// Returns all that applies to a shape. The work that changes the database comes last.
    #[must_use]
    pub fn all_of(shape: Shape) -> Vec<Self> {
        let mut all = vec![Self::Start, Self::Idle, Self::Status, Self::Check, Self::Explain, Self::Replay];
        if shape.has_partitions() {
            all.extend([Self::Tail, Self::Drain]);
        }
        // The tables of a pattern cannot be pruned.
        if shape != Shape::Tenants {
            all.push(Self::Prune);
        }
        if shape.has_dlq_entries() {
            all.push(Self::Drop);
        }
        all
    }
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Start => "start",
            Self::Idle => "idle for 15 s",
            Self::Status => "`status`",
            Self::Check => "`check`",
            Self::Explain => "`explain`",
            Self::Replay => "preview of `replay`",
            Self::Tail => "`tail --last`",
            Self::Drain => "`run --drain`",
            Self::Prune => "`prune`",
            Self::Drop => "`dlq drop --all`",
        })
    }
}

/// What some work has cost the server.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Cost {
    /// The statements of the relay's role.
    pub statements: u64,
    /// The pages that were read, also from the cache.
    pub buffers: u64,
    /// The most private memory that any one backend had.
    pub backend_bytes: u64,
}

/// A set-up that has one shape and size. No instance runs between the measurements.
#[derive(Debug)]
pub struct Grown {
    /// The set-up.
    pub metered: Metered,
    shape: Shape,
    size: u32,
}

impl Grown {
    /// Starts a server, and builds the shape on it. Its size is at least [`Shape::MIN_SIZE`].
    ///
    /// # Errors
    ///
    /// Fails if a server or a command fails.
    pub fn build(program: impl AsRef<Path>, kafka: &KafkaEndpoint, shape: Shape, size: u32) -> Result<Self, Error> {
        let mut metered = Metered::prepare(program, Mode::Wal, kafka)?;
        metered.build(shape, size)?;
        Ok(Self { metered, shape, size })
    }

    /// Does some work, and checks its result.
    ///
    /// # Errors
    ///
    /// Fails if a server or a command fails, or if the result is wrong.
    pub fn cost_of(&self, work: Work) -> Result<Cost, Error> {
        match work {
            Work::Start => self.start().and_then(|(relay, cost)| Ok(relay.stop(LIMIT).map(|_| cost)?)),
            Work::Idle => self.idle(),
            Work::Status if self.shape.is_polled() => self.command("status", "[poll_no_instance]"),
            Work::Status => self.command("status", "[slot_inactive]"),
            Work::Check if self.shape.is_polled() => self.command("check", "check passed"),
            Work::Check => self.command("check", "[wal_retention_unlimited]"),
            Work::Explain => self.explain(),
            Work::Replay => self.command("replay --since 1h --include-unproven", "dry run"),
            Work::Tail => self.command(&format!("tail --key {SOUGHT_KEY} --last 10 --no-follow"), SOUGHT_KEY),
            Work::Drain => self.drain(),
            Work::Prune => self.prune(),
            Work::Drop => self.command("dlq drop --all --yes", &self.size.to_string()),
        }
    }

    /// Runs a command, whose output must have the `expected` text, and returns its cost.
    ///
    /// # Errors
    ///
    /// Fails if a server fails, or if the output lacks that text.
    pub fn command(&self, line: &str, expected: &str) -> Result<Cost, Error> {
        let (output, cost) = self.run(line)?;
        if !output.contains(expected) {
            return Err(Error::Undone(format!("`walpost {line}` did not print {expected:?}:\n{output}")));
        }
        Ok(cost)
    }

    fn explain(&self) -> Result<Cost, Error> {
        let (output, cost) = self.run(&format!("explain --key {SOUGHT_KEY} --json"))?;
        // The relay keeps no proof for the tables of a pattern.
        let state = if self.shape == Shape::Tenants { "unproven" } else { "published" };
        if output.matches(&format!(r#""state":"{state}""#)).count() != SOUGHT_ROWS as usize {
            return Err(Error::Undone(format!("explain did not find the events:\n{output}")));
        }
        Ok(cost)
    }

    fn drain(&self) -> Result<Cost, Error> {
        self.metered.insert_new_rows(BACKLOG_ROWS)?;
        let (_, cost) = self.run("run --drain")?;
        self.command(&format!("explain --key new-{BACKLOG_ROWS} --json"), r#""state":"published""#)?;
        Ok(cost)
    }

    fn prune(&self) -> Result<Cost, Error> {
        let count = format!("SELECT count(*) FROM {} WHERE aggregateid ~ '^key-[0-9]'", self.shape.outbox());
        let before = self.metered.shop.value(&count)?;
        let cost = self.command("prune --older-than 7d --yes", "removed")?;
        let after = self.metered.shop.value(&count)?;
        if before != EXPIRED_ROWS.to_string() || after != "0" {
            return Err(Error::Undone(format!("the prune left {after} of {before} expired rows")));
        }
        Ok(cost)
    }

    /// Returns all that a command has printed, and its cost.
    fn run(&self, line: &str) -> Result<(String, Cost), Error> {
        let before = self.metered.final_counts()?;
        let arguments = Vec::from_iter(line.split(' '));
        let (ended, backend_bytes) =
            peak_during(self.postmaster()?, || self.metered.shop.walpost.begin(&arguments)?.wait(LIMIT));
        let ended = ended?;
        let counts = self.metered.final_counts()? - before;
        let cost = Cost { statements: counts.statements, buffers: counts.buffers, backend_bytes };
        Ok((format!("{}{}", ended.output, ended.log), cost))
    }

    fn start(&self) -> Result<(Relay, Cost), Error> {
        self.of_relay(|| {
            let relay = self.metered.shop.start_instance()?;
            // The relay logs these after it has inspected all tables.
            let logged = if self.shape.is_polled() { "[polling]" } else { "[wal_retention_unlimited]" };
            relay.wait_for_log(logged, LIMIT)?;
            sleep(END_OF_START);
            Ok(relay)
        })
    }

    fn idle(&self) -> Result<Cost, Error> {
        let (relay, _) = self.start()?;
        sleep(SETTLING);
        let ((), cost) = self.of_relay(|| {
            sleep(IDLE);
            Ok(())
        })?;
        relay.stop(LIMIT)?;
        Ok(cost)
    }

    fn of_relay<T>(&self, work: impl FnOnce() -> Result<T, Error>) -> Result<(T, Cost), Error> {
        let [statements_before, buffers_before] = self.metered.numbers(OF_STATEMENTS)?;
        let (result, backend_bytes) = peak_during(self.postmaster()?, work);
        let [statements, buffers] = self.metered.numbers(OF_STATEMENTS)?;
        let cost =
            Cost { statements: statements - statements_before, buffers: buffers - buffers_before, backend_bytes };
        Ok((result?, cost))
    }

    fn postmaster(&self) -> Result<Identity, Error> {
        self.metered.shop.postgres.identity().ok_or_else(|| Error::Undone("PostgreSQL is not running".to_owned()))
    }
}
