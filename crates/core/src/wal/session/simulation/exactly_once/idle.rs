//! Simulates an outbox that is idle for days in exactly-once mode. The slot must advance through commits that contain
//! only a checkpoint.

use std::time::Duration;

use super::super::idle::{Background, GOOD, SEEDS};
use super::World;
use crate::util::random::Random;
use crate::wal::session::{Settings, TransactionLimits};

impl World {
    fn idle(&mut self) {
        let mut background = Background::new(self.now);
        let before = self.coverage.commits;
        while !background.is_done(self.now) {
            if background.write(self.now, &mut self.server, &mut self.random) && self.random.one_in(3) {
                self.server.commit_unrelated(&mut self.random, &mut self.oracle);
            }
            self.keepalive_rate = u64::from(background.is_keepalive_due(self.now));
            self.receive(1);
            self.keepalive_rate = 0;
            for _ in 0..4 {
                self.receive(100);
                self.perform();
                self.describe();
            }
            self.finish_commit();
            self.perform();
            background.check(self.now, &self.server);
            self.now = self.session.deadline(self.now).min(background.next_at());
        }
        background.check_checkpoints(self.coverage.commits - before, &self.settings);
    }

    fn deliver_some(&mut self) {
        for _ in 0..10 {
            self.server.commit(&mut self.random, &mut self.oracle, GOOD);
        }
        self.until("everything is committed and confirmed", |world| {
            world.server.confirmed >= world.server.log.last().map_or(0, |transaction| transaction.commit_end)
        });
        self.oracle.check_nothing_is_missing();
    }
}

#[test]
fn idle_relay_commits_checkpoints_without_duplicates_or_reconnects() {
    let transactions = TransactionLimits {
        interval: Duration::from_millis(100),
        max_records: 1_000,
        max_bytes: 1 << 20,
        timeout: Duration::from_secs(60),
    };
    for seed in 0..SEEDS {
        let settings = Settings { transactions: Some(transactions.clone()), ..Settings::default() };
        let mut world = World::of(Random::new(seed), settings, 0, None);
        world.perform();
        world.deliver_some();
        world.idle();
        world.keepalive_rate = 6;
        world.deliver_some();
        assert!(world.oracle.events.len() > 20, "{}", world.oracle.events.len());
        assert_eq!(
            (world.oracle.duplicates, world.sessions, world.coverage.aborted, world.coverage.age_warnings),
            (0, 1, 0, 0),
            "{seed}"
        );
    }
}
