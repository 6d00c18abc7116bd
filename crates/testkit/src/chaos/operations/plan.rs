//! Derives a round's settings and steps from its seed.
//!
//! Uniformly random actions would rarely meet: a fill needs a lost slot, and a replay needs a bad row. A plan therefore
//! interleaves a few short sequences of related actions.

mod routine;

use std::fmt;
use std::time::Duration;

use super::Action;
use super::Action::{
    AttachPartition, Backfill, BadRow, ChangePublication, ChangeSink, CopyBeside, Crash, DlqDrop, DlqErase, DlqReplay,
    DlqUnmark, DropSlot, Failover, Fill, Init, KillRelay, LogicalMove, LongTransaction, Migrate, NewTenant, Prune,
    Reconcile, RenameSchema, RenameTenant, Replay, Restore, RestoreTenant, SecondInstance, SecondRelay, SwitchMode,
    Tail, Upgrade, VacuumFull,
};
pub(super) use crate::ordinary::Mode;
use crate::workload::random::Random;

/// The number of sequences that a plan interleaves.
const SEQUENCES_PER_ROUND: usize = 4;

/// The last digits of the seeds whose rounds make routine changes.
const ROUTINE_DIGITS: [u64; 3] = [0, 4, 7];

const IN_BOTH_MODES: &[&[Action]] = &[
    &[BadRow, Prune, DlqReplay],
    &[BadRow, DlqDrop, Prune],
    &[BadRow, DlqErase, Reconcile],
    &[Prune, Prune],
    &[Migrate, Prune],
    &[VacuumFull, Reconcile],
    &[AttachPartition, Prune],
    &[RenameSchema, Prune],
    &[LongTransaction, KillRelay, Prune],
    &[SecondInstance, KillRelay],
    &[ChangeSink, Prune],
];

const IN_WAL_MODE: &[&[Action]] = &[
    &[DropSlot, Fill],
    &[LongTransaction, DropSlot, Fill],
    &[DropSlot, Prune, Fill, Prune],
    &[DropSlot, NewTenant, Fill],
    &[DropSlot, Fill, Migrate],
    &[Failover, Prune, Fill],
    &[LongTransaction, Failover, Fill],
    &[Backfill, Migrate, Prune],
    &[Backfill, DropSlot, Fill],
    &[Backfill, KillRelay, VacuumFull],
    &[ChangePublication, Prune, Reconcile],
    &[NewTenant, BadRow, RenameTenant],
    &[RestoreTenant, RenameTenant],
    &[SecondRelay, BadRow, DlqDrop, Prune],
    &[BadRow, DlqUnmark, Init],
    &[BadRow, DlqErase, DropSlot, Fill],
];

const IN_POLL_MODE: &[&[Action]] = &[&[Failover], &[Failover, Prune], &[SecondInstance, Failover, Reconcile], &[Init]];

/// A plan has at most one of these, without other steps in between.
const MOVES: &[&[Action]] = &[
    &[BadRow, DlqReplay, Crash, Replay, Prune],
    &[Restore, Prune, Reconcile],
    &[Upgrade, Prune, Reconcile],
    &[LogicalMove, BadRow, Prune, Prune],
    &[CopyBeside, Prune],
    &[SwitchMode, Prune],
];

/// The tables and the settings of a round.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Shape {
    pub(super) mode: Mode,
    /// Whether the main outbox has a partition for each day.
    pub(super) is_partitioned: bool,
    /// The server's time zone, if the time columns are `timestamp` without a zone.
    pub(super) local_time: Option<&'static str>,
    pub(super) has_tenants: bool,
    pub(super) tracks_commit_times: bool,
    pub(super) has_checkpoint_file: bool,
    /// Whether dead letters store a reference in place of the row.
    pub(super) keeps_references: bool,
    /// Whether the running relay prunes too.
    pub(super) has_retention: bool,
    /// Whether every prune writes an archive.
    pub(super) has_archive: bool,
    /// Whether the first relay excludes one route, and a second relay includes only that route.
    pub(super) has_filters: bool,
}

/// How the operator runs a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Manner {
    /// The next step waits for it.
    Foreground,
    /// The next steps run meanwhile.
    Background,
    /// It gets SIGKILL after this time.
    Killed(Duration),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) action: Action,
    pub(super) manner: Manner,
    /// The time before the step.
    pub(super) pause: Duration,
    /// The seed for the action's own choices.
    pub(super) seed: u64,
}

/// Everything that a seed determines. The timing of a round also depends on the machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub(super) seed: u64,
    pub(super) shape: Shape,
    pub(super) steps: Vec<Step>,
}

impl Plan {
    /// Returns the plan of a seed. Multiples of three use poll mode.
    #[must_use]
    pub fn of_seed(seed: u64) -> Self {
        let mut random = Random::for_writer(seed, u32::MAX);
        let mode = if seed.is_multiple_of(3) { Mode::Poll } else { Mode::Wal };
        if is_routine(seed) {
            let actions = routine::choose_actions(mode, &mut random);
            let steps = actions.into_iter().map(|action| choose_step(action, &mut random)).collect();
            return Self { seed, shape: Shape { mode, ..Shape::default() }, steps };
        }
        let actions = choose_actions(mode, &mut random);
        let mut shape = choose_shape(mode, &actions, &mut random);
        let mut steps: Vec<Step> = actions.into_iter().map(|action| choose_step(action, &mut random)).collect();
        shape.has_filters = random.percent(40) && mode == Mode::Wal;
        // These need no other action, so they can come at any point.
        for action in [Tail, Replay] {
            steps.insert(random.index(steps.len() + 1), choose_step(action, &mut random));
        }
        let mut plan = Self { seed, shape, steps };
        if seed % 5 < 3 {
            plan.add_move(&mut random);
        }
        plan
    }

    /// Returns whether the round makes routine changes to the ordinary set-up.
    #[must_use]
    pub fn is_routine(&self) -> bool {
        is_routine(self.seed)
    }

    fn add_move(&mut self, random: &mut Random) {
        let is_possible = |action: &Action| match action {
            // The standby would not follow the new server.
            Restore | Upgrade => !self.has(Failover),
            // Logical replication copies no new table.
            LogicalMove => !self.has(Failover) && !self.shape.has_tenants,
            CopyBeside => self.shape.mode == Mode::Wal,
            SwitchMode => self.shape.mode == Mode::Poll,
            _ => true,
        };
        let possible: Vec<&[Action]> =
            MOVES.iter().copied().filter(|actions| actions.iter().all(is_possible)).collect();
        let actions = *random.pick(&possible);
        let start = random.index(self.steps.len() + 1);
        self.steps.splice(start..start, actions.iter().map(|action| choose_step(*action, random)));
    }

    pub(super) fn has(&self, action: Action) -> bool {
        self.steps.iter().any(|step| step.action == action)
    }
}

fn is_routine(seed: u64) -> bool {
    ROUTINE_DIGITS.contains(&(seed % 10))
}

fn choose_actions(mode: Mode, random: &mut Random) -> Vec<Action> {
    let of_mode = if mode == Mode::Wal { IN_WAL_MODE } else { IN_POLL_MODE };
    let all = [IN_BOTH_MODES, of_mode].concat();
    let mut sequences: Vec<&[Action]> = (0..SEQUENCES_PER_ROUND).map(|_| *random.pick(&all)).collect();
    let mut actions = Vec::new();
    let mut current = 0;
    while !sequences.is_empty() {
        if current >= sequences.len() || random.percent(30) {
            current = random.index(sequences.len());
        }
        let action = sequences[current][0];
        sequences[current] = &sequences[current][1..];
        sequences.retain(|sequence| !sequence.is_empty());
        if !(action.is_once() && actions.contains(&action)) {
            actions.push(action);
        }
    }
    actions
}

fn choose_shape(mode: Mode, actions: &[Action], random: &mut Random) -> Shape {
    let is_wal = mode == Mode::Wal;
    let is_partitioned = random.percent(25) || actions.contains(&AttachPartition);
    // The partitions that walpost maintains are UTC days of a `timestamptz` column.
    let has_local_time = random.percent(35) && !is_partitioned;
    let zone = *random.pick(&["Asia/Kolkata", "America/New_York"]);
    Shape {
        mode,
        is_partitioned,
        local_time: has_local_time.then_some(zone),
        has_tenants: actions.iter().any(|action| matches!(action, NewTenant | RestoreTenant)),
        tracks_commit_times: random.percent(50),
        has_checkpoint_file: random.percent(20) && is_wal,
        keeps_references: random.percent(25) && is_wal,
        has_retention: random.percent(20),
        has_archive: random.percent(60),
        has_filters: false,
    }
}

fn choose_step(action: Action, random: &mut Random) -> Step {
    let manner = match random.below(10) {
        0..3 if action.is_command() => Manner::Background,
        3..5 if action.is_command() => Manner::Killed(random.millis(30, 500)),
        _ => Manner::Foreground,
    };
    let pause = if random.percent(25) { Duration::ZERO } else { random.millis(100, 700) };
    Step { action, manner, pause, seed: random.below(u32::MAX).into() }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shape = self.shape;
        let mode = if shape.mode == Mode::Wal { "WAL mode" } else { "poll mode" };
        write!(f, "seed {} ({mode}", self.seed)?;
        let features = [
            (self.is_routine(), "routine changes"),
            (shape.is_partitioned, "partitioned"),
            (shape.local_time.is_some(), shape.local_time.unwrap_or_default()),
            (shape.has_tenants, "tenants"),
            (shape.tracks_commit_times, "commit times"),
            (shape.has_checkpoint_file, "checkpoint file"),
            (shape.keeps_references, "DLQ references"),
            (shape.has_retention, "retention"),
            (shape.has_archive, "archive"),
            (shape.has_filters, "filters"),
        ];
        for (is_used, feature) in features {
            if is_used {
                write!(f, ", {feature}")?;
            }
        }
        write!(f, "):")?;
        for step in &self.steps {
            let suffix = match step.manner {
                Manner::Foreground => "",
                Manner::Background => "&",
                Manner::Killed(_) => "!",
            };
            write!(f, " {}{suffix}", step.action)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_determines_its_plan() {
        assert_eq!(Plan::of_seed(7), Plan::of_seed(7));
        assert_ne!(Plan::of_seed(7).steps, Plan::of_seed(8).steps);
    }

    #[test]
    fn a_hundred_seeds_have_every_action() {
        let plans: Vec<Plan> = (1..=100).map(Plan::of_seed).collect();
        for action in Action::ALL {
            assert!(plans.iter().any(|plan| plan.has(*action)), "{action}");
        }
    }
}
