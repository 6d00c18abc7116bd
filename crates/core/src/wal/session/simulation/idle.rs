//! Simulates an outbox that is idle for days while other clients write WAL. The slot must keep advancing, and no timer
//! that runs from the last event, checkpoint or frame may end the session.
//!
//! The only faults are occasional changes of the server's clock. Time advances from one deadline to the next. The
//! server sends keepalives when a real one does: on request, and after half of `wal_sender_timeout`.

use std::collections::VecDeque;
use std::time::Duration;

use super::DAY;
use super::broker::Faults;
use super::scenario::Rates;
use super::server::{BadRates, Server};
use super::world::World;
use crate::time::Moment;
use crate::util::random::Random;
use crate::wal::session::Settings;

pub(super) const SEEDS: u64 = 3;
const DAYS: u32 = 4;
/// The interval between unrequested keepalives, which is half of the server's `wal_sender_timeout`.
const KEEPALIVE: Duration = Duration::from_secs(30);
/// The time within which other clients' WAL must be confirmed. It is several times the longest wait for a checkpoint
/// (`idle_age`), because a keepalive may report only half of the new WAL, and the rest is checkpointed after another
/// wait.
const MAX_CONFIRM_DELAY: Duration = Duration::from_secs(12 * 300);

/// Schedules other clients' writes and the server's unrequested keepalives.
#[derive(Debug)]
pub(super) struct Background {
    ends_at: Moment,
    keepalive_at: Moment,
    write_at: Moment,
    /// The time and end position of each write that is not confirmed yet.
    written: VecDeque<(Moment, u64)>,
    writes: u64,
}

impl Background {
    pub(super) fn new(now: Moment) -> Self {
        Self { ends_at: now.after(DAY * DAYS), keepalive_at: now, write_at: now, written: VecDeque::new(), writes: 0 }
    }

    /// Returns whether the idle period is over.
    pub(super) fn is_done(&self, now: Moment) -> bool {
        now >= self.ends_at
    }

    /// Returns the time of the next keepalive or write.
    pub(super) fn next_at(&self) -> Moment {
        self.keepalive_at.min(self.write_at)
    }

    /// Returns whether a keepalive is due, and if so schedules the next one.
    pub(super) fn is_keepalive_due(&mut self, now: Moment) -> bool {
        let is_due = now >= self.keepalive_at;
        if is_due {
            self.keepalive_at = now.after(KEEPALIVE);
        }
        is_due
    }

    /// Writes a random amount of WAL that is not decoded, if a write is due. Returns whether it wrote.
    pub(super) fn write(&mut self, now: Moment, server: &mut Server, random: &mut Random) -> bool {
        if now < self.write_at {
            return false;
        }
        self.write_at = now.after(Duration::from_secs(random.pick(&[1, 60, 600, 7_200])));
        let bytes = random.pick(&[8, 8_192, 4 << 20]);
        server.write_unrelated(bytes);
        self.written.push_back((now, server.insert));
        self.writes += 1;
        if random.one_in(40) {
            server.set_clock(random);
        }
        true
    }

    /// Checks that every write is confirmed within [`MAX_CONFIRM_DELAY`].
    pub(super) fn check(&mut self, now: Moment, server: &Server) {
        while self.written.pop_front_if(|(_, end)| *end <= server.confirmed).is_some() {}
        let late = self.written.front().filter(|(since, _)| now.since(*since) > MAX_CONFIRM_DELAY);
        assert_eq!(late, None, "the slot is stuck at {:X} while other clients write", server.confirmed);
    }

    /// Checks that the session wrote checkpoints regularly, but at most one per idle interval and one per write.
    pub(super) fn check_checkpoints(&self, checkpoints: u64, settings: &Settings) {
        let limit = (DAY * DAYS).as_secs() / settings.feedback.idle_interval.as_secs() + 1;
        assert!(self.writes > 50 && checkpoints > 50, "{checkpoints} checkpoints for {} writes", self.writes);
        assert!(checkpoints <= limit.min(self.writes + 1), "{checkpoints} checkpoints for {} writes", self.writes);
    }
}

/// Rates that produce no bad rows.
pub(super) const GOOD: BadRates = BadRates { record_in: 0, row_in: 0, has_unroutable: false };

impl World {
    fn idle(&mut self) {
        let mut background = Background::new(self.now);
        let mut checkpoints = 0;
        while !background.is_done(self.now) {
            if background.write(self.now, &mut self.server, &mut self.random) && self.random.one_in(3) {
                self.server.commit_unrelated(&mut self.random, &mut self.oracle);
            }
            self.rates.keepalive_rate = u64::from(background.is_keepalive_due(self.now));
            self.receive(1);
            self.rates.keepalive_rate = 0;
            // Updates, deletes and truncates of an outbox are not events, but they still cause describe requests.
            for _ in 0..4 {
                self.receive(100);
                self.perform();
                self.finish_describing();
            }
            checkpoints += u64::from(self.store.saving.is_some());
            self.finish_saving();
            self.perform();
            background.check(self.now, &self.server);
            self.now = self.session.deadline(self.now).min(background.next_at());
        }
        background.check_checkpoints(checkpoints, &self.settings);
    }

    fn deliver_some(&mut self) {
        for _ in 0..10 {
            self.server.commit(&mut self.random, &mut self.oracle, GOOD);
        }
        self.until("everything is delivered and confirmed", |world| {
            let end = world.server.log.last().map_or(0, |transaction| transaction.commit_end);
            world.session.pending().records == 0 && world.server.confirmed >= end
        });
        self.oracle.check_nothing_is_missing();
    }
}

#[test]
fn idle_relay_advances_slot_without_duplicates_or_reconnects() {
    for seed in 0..SEEDS {
        let rates = Rates { keepalive_rate: 4, describe: 1, ..Rates::default() };
        let mut world = World::of(Random::new(seed), Settings::default(), rates, None);
        world.stream.as_mut().unwrap().streaming.is_enabled = false;
        world.broker.faults = Faults::default();
        world.perform();
        world.deliver_some();
        world.idle();
        world.rates.keepalive_rate = 4;
        world.deliver_some();
        assert!(world.oracle.events.len() > 20, "{}", world.oracle.events.len());
        assert_eq!((world.oracle.duplicates, world.coverage.sessions, world.coverage.resets), (0, 0, 0), "seed {seed}");
        world.stop();
        world.until("the session ends", |world| world.coverage.sessions > 0);
        assert_eq!(world.server.confirmed, world.store.position.get(), "the last checkpoint was not confirmed");
    }
}
