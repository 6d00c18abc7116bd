//! Chooses the routine changes of a round, and the order of their steps.

use crate::chaos::operations::Action::{
    self, AddColumn, AlterPassword, CreateOutboxTopic, CreateTopic, DeleteTopic, Deploy, DeployHeader, DeployOutbox,
    EndSessions, InitOutbox, LeaseUser, MigrateOutbox, RecreateTopic, RevokeUser, RollBack, RollOut, WriteOutbox,
    WritePassword, WriteRoute,
};
use crate::ordinary::Mode;
use crate::workload::random::Random;

/// The chance that a round has each change.
const CHANGE_PERCENT: u32 = 60;

/// Only the steps within one sequence keep their order.
pub(super) fn choose_actions(mode: Mode, random: &mut Random) -> Vec<Action> {
    let mut sequences = vec![vec![Deploy, RollOut, RollBack]];
    // A polling relay has one outbox.
    if random.percent(CHANGE_PERCENT) && mode == Mode::Wal {
        let creation = *random.pick(&[MigrateOutbox, InitOutbox]);
        sequences.extend([vec![creation, WriteOutbox], vec![CreateOutboxTopic], vec![DeployOutbox, RollOut]]);
    }
    if random.percent(CHANGE_PERCENT) {
        sequences.extend([vec![WriteRoute], vec![CreateTopic]]);
    }
    if random.percent(CHANGE_PERCENT) {
        sequences.push(vec![DeleteTopic, RecreateTopic]);
    }
    if random.percent(CHANGE_PERCENT) {
        sequences.extend([vec![AddColumn], vec![DeployHeader]]);
    }
    if random.percent(CHANGE_PERCENT) {
        sequences.extend([vec![Action::RewriteOutbox], vec![Action::LockOutbox]]);
        if mode == Mode::Wal {
            sequences.push(vec![Action::TouchPublication]);
        }
    }
    let mut actions = interleave(sequences, random);
    if random.percent(CHANGE_PERCENT) {
        // These stay together, because nothing can be required of a relay that cannot log in.
        let rotation = *random.pick(&[[AlterPassword, WritePassword], [LeaseUser, RevokeUser]]);
        let steps = interleave(vec![vec![rotation[0]], vec![rotation[1]], vec![EndSessions]], random);
        let start = random.index(actions.len() + 1);
        actions.splice(start..start, steps);
    }
    actions.push(RollOut);
    actions
}

/// Every order that keeps each sequence's own is equally likely.
fn interleave(mut sequences: Vec<Vec<Action>>, random: &mut Random) -> Vec<Action> {
    let mut turns = Vec::new();
    for (index, sequence) in sequences.iter().enumerate() {
        for _ in sequence {
            turns.insert(random.index(turns.len() + 1), index);
        }
    }
    let mut actions = Vec::new();
    for index in turns {
        actions.push(sequences[index].remove(0));
    }
    actions
}
