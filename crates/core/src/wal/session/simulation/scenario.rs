//! The random parameters of a run (settings and fault rates), and counters of what the run covered.

use std::time::Duration;

use crate::delivery::attempts::{RetryLimit, RetryLimits};
use crate::dlq::{OnBadRow, OnClosedRoute, Policy};
use crate::util::random::Random;
use crate::wal::feedback;
use crate::wal::session::{Settings, Start};

/// How often each fault or event occurs. A value of `n` means once in `n` opportunities, and 0 means never.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Rates {
    pub(super) kill: u64,
    pub(super) source_lost: u64,
    pub(super) server_silent: u64,
    pub(super) server_crash: u64,
    pub(super) promotion: u64,
    pub(super) stop: u64,
    pub(super) sink_down: u64,
    pub(super) partition_hangs: u64,
    pub(super) route_closed: u64,
    pub(super) store_fails: u64,
    pub(super) store_down: u64,
    pub(super) catalog_down: u64,
    /// How often the catalog answers a describe request. This is not a fault.
    pub(super) describe: u64,
    pub(super) jump: u64,
    /// How often the server's clock changes.
    pub(super) clock: u64,
    pub(super) bad_record: u64,
    pub(super) bad_row: u64,
    pub(super) dlq_fails: u64,
    pub(super) dlq_down: u64,
    /// How often an operator acts on a dead letter. This is not a fault.
    pub(super) operator: u64,
    /// How often the server sends an unrequested keepalive. This is not a fault.
    pub(super) keepalive_rate: u64,
}

/// Counts the cases that a run covered, so that the test fails if the simulation stops reaching one.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct Coverage {
    pub(super) events: u64,
    pub(super) duplicates: u64,
    pub(super) sessions: u64,
    pub(super) kills: u64,
    pub(super) resets: u64,
    pub(super) stale_reports: u64,
    pub(super) skipped_transactions: u64,
    pub(super) skipped_rows: u64,
    pub(super) stopped: u64,
    pub(super) source_lost: u64,
    pub(super) silent: u64,
    pub(super) bad_rows: u64,
    pub(super) undrained: u64,
    pub(super) promotions: u64,
    pub(super) failed_checkpoints: u64,
    pub(super) descriptions: u64,
    pub(super) unrequested_descriptions: u64,
    pub(super) unanswered_describes: u64,
    pub(super) dead_lettered: u64,
    pub(super) parked: u64,
    pub(super) replayed: u64,
    pub(super) returned: u64,
    pub(super) dropped: u64,
    pub(super) inventories: u64,
    pub(super) held: u64,
    pub(super) dlq_failures: u64,
    /// Suspensions of the relay. The next field counts those that lasted at least a day.
    pub(super) jumps: u64,
    pub(super) day_long_jumps: u64,
    /// Times that the server's clock was set forward. The next field counts the times that it was set back.
    pub(super) clock_forward: u64,
    pub(super) clock_back: u64,
}

impl Rates {
    /// Picks random rates. Each fault is off in half of the runs, so that the faults also occur without each other.
    pub(super) fn new(random: &mut Random) -> Self {
        let mut rate = |from: u64| if random.one_in(2) { from * random.between(1, 4) } else { 0 };
        Self {
            kill: rate(150),
            source_lost: rate(40),
            server_silent: rate(200),
            server_crash: rate(150),
            promotion: rate(2),
            stop: rate(150),
            sink_down: rate(80),
            partition_hangs: rate(50),
            route_closed: rate(40),
            store_fails: rate(3),
            store_down: rate(100),
            catalog_down: rate(60),
            jump: rate(200),
            clock: rate(100),
            bad_record: rate(4),
            bad_row: rate(4),
            dlq_fails: rate(2),
            dlq_down: rate(100),
            operator: 2 + rate(3),
            keepalive_rate: 2 + rate(4),
            describe: random.pick(&[1, 2, 8]),
        }
    }
}

pub(super) fn random_settings(random: &mut Random) -> Settings {
    let mut millis = |from: &[u64]| Duration::from_millis(random.pick(from));
    Settings {
        feedback: feedback::Settings {
            checkpoint_interval: millis(&[10, 200, 1000]),
            checkpoint_events: 5,
            idle_interval: millis(&[50, 2000]),
            idle_bytes: 1 << 20,
            idle_age: millis(&[1000, 3000]),
            status_interval: millis(&[200, 1000, 10_000]),
            retry_initial: millis(&[10, 100]),
            retry_ceiling: millis(&[100, 30_000]),
        },
        retry_initial: millis(&[10, 100]),
        retry_ceiling: millis(&[100, 30_000]),
        silence_timeout: millis(&[5000, 60_000]),
        drain_timeout: millis(&[500, 10_000]),
        stop_at: None,
        paused: crate::pause::Paused::default(),
        transactions: None,
        max_records: random.index(12) + 1,
        max_bytes: random.pick(&[600, 1500, 5000]),
        dlq_policy: Policy {
            keep: crate::dlq::Keep::Row,
            on_bad_row: random.pick(&[OnBadRow::Park, OnBadRow::Park, OnBadRow::DeadLetter, OnBadRow::Stop]),
            on_closed_route: random.pick(&[OnClosedRoute::Hold, OnClosedRoute::DeadLetter]),
            flood_limit: random.pick(&[1, 1, 2, 5, 100]),
            parked_bytes: random.pick(&[150, 1000, 1 << 20]),
            queue_bytes: None,
        },
        ..Settings::default()
    }
}

impl Coverage {
    pub(super) fn is_complete(&self) -> bool {
        let Self { events, duplicates, sessions, kills, resets, stale_reports, .. } = *self;
        let Self { skipped_transactions, skipped_rows, stopped, source_lost, silent, .. } = *self;
        let Self { bad_rows, undrained, promotions, failed_checkpoints, .. } = *self;
        let Self { descriptions, unrequested_descriptions, unanswered_describes, .. } = *self;
        let Self { dead_lettered, parked, replayed, returned, dropped, inventories, held, dlq_failures, .. } = *self;
        let Self { jumps, day_long_jumps, clock_forward, clock_back, .. } = *self;
        let seen = [
            [events, duplicates, sessions, kills, resets],
            [stale_reports, skipped_transactions, skipped_rows, stopped, source_lost],
            [silent, bad_rows, undrained, promotions, failed_checkpoints],
        ];
        let described = [descriptions, unrequested_descriptions, unanswered_describes];
        let dlq = [dead_lettered, parked, replayed, returned, dropped, inventories, held, dlq_failures];
        let clocks = [jumps, day_long_jumps, clock_forward, clock_back];
        seen.as_flattened().iter().chain(&described).chain(&dlq).chain(&clocks).all(|count| *count > 0)
    }

    pub(super) fn add(&mut self, other: Self) {
        let Self {
            events,
            duplicates,
            sessions,
            kills,
            resets,
            stale_reports,
            skipped_transactions,
            skipped_rows,
            stopped,
            source_lost,
            silent,
            bad_rows,
            undrained,
            promotions,
            failed_checkpoints,
            descriptions,
            unrequested_descriptions,
            unanswered_describes,
            dead_lettered,
            parked,
            replayed,
            returned,
            dropped,
            inventories,
            held,
            dlq_failures,
            jumps,
            day_long_jumps,
            clock_forward,
            clock_back,
        } = other;
        self.events += events;
        self.duplicates += duplicates;
        self.sessions += sessions;
        self.kills += kills;
        self.resets += resets;
        self.stale_reports += stale_reports;
        self.skipped_transactions += skipped_transactions;
        self.skipped_rows += skipped_rows;
        self.stopped += stopped;
        self.source_lost += source_lost;
        self.silent += silent;
        self.bad_rows += bad_rows;
        self.undrained += undrained;
        self.promotions += promotions;
        self.failed_checkpoints += failed_checkpoints;
        self.descriptions += descriptions;
        self.unrequested_descriptions += unrequested_descriptions;
        self.unanswered_describes += unanswered_describes;
        self.dead_lettered += dead_lettered;
        self.parked += parked;
        self.replayed += replayed;
        self.returned += returned;
        self.dropped += dropped;
        self.inventories += inventories;
        self.held += held;
        self.dlq_failures += dlq_failures;
        self.jumps += jumps;
        self.day_long_jumps += day_long_jumps;
        self.clock_forward += clock_forward;
        self.clock_back += clock_back;
    }
}

/// Returns the retry limits of a session. A quarter of the sessions retry a rejected record once.
pub(super) fn retry_limits(start: &Start) -> RetryLimits {
    let limit = RetryLimit { attempts: (start.first_ticket.0 % 4 == 1).then_some(2), time: None };
    RetryLimits { row: limit, route: limit }
}
