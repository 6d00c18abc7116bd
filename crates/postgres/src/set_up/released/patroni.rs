//! The released function of `admin::patroni` that changes a plan.

use super::wal::{Plan, StepKind};
use crate::client::identifier::SlotName;
use crate::set_up::plan::replacement_of;

/// Changes a plan that creates the slot into one that replaces Patroni's.
pub fn replace_slot(plan: &mut Plan, slot: &SlotName) {
    for step in plan.steps.iter_mut().filter(|step| step.kind == StepKind::Slot) {
        let replacement = replacement_of(slot, &step.sql);
        step.reason = replacement.reason();
        step.sql = replacement.sql;
    }
}
