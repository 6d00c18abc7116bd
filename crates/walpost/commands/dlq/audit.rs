//! Describes a change of dead letters for the audit trail.

use walpost_core::dlq::admin::{Filter, Mark, TimeBound};

use super::age;
use crate::operations::history::{Audit, Entry, HIDDEN_KEY};

/// The most IDs that an entry lists.
const MAX_IDS: u16 = 100;

/// Returns the filter for the dead letters whose IDs are recorded, and one more.
pub(super) fn first_of(filter: &Filter) -> Filter {
    let limit = filter.limit.unwrap_or(u32::MAX).min(u32::from(MAX_IDS) + 1);
    Filter { limit: Some(limit), ..filter.clone() }
}

pub(super) async fn begin(audit: &Audit<'_>, mark: Mark, filter: &Filter, ids: &[i64]) -> Entry {
    let operation = match mark {
        Mark::Replay | Mark::ReplayChanged => "dlq replay",
        Mark::Drop => "dlq drop",
        Mark::Nothing => "dlq unmark",
    };
    let changed = if mark == Mark::ReplayChanged { ", with their current values" } else { "" };
    audit.begin(operation, &(subject(filter, ids) + changed)).await
}

/// Leaves out the text of `--reason`, which may contain a key too.
pub(super) fn subject(filter: &Filter, ids: &[i64]) -> String {
    let listed: Vec<String> = ids.iter().take(MAX_IDS.into()).map(i64::to_string).collect();
    let more = if listed.len() < ids.len() { " and more" } else { "" };
    let mut parts = vec![match ids {
        [] => "no dead letter".to_owned(),
        _ => format!("dead letters {}{more}", listed.join(" ")),
    }];
    parts.extend(filter.outbox.as_ref().map(|outbox| format!("outbox {outbox}")));
    parts.extend(filter.topic.as_ref().map(|topic| format!("topic {topic}")));
    parts.extend(filter.key.as_ref().map(|_| format!("key {HIDDEN_KEY}")));
    parts.extend(filter.committed_before.map(|bound| match bound {
        TimeBound::At(time) => format!("committed before {}", time.to_rfc3339()),
        TimeBound::Ago(time) => format!("committed more than {} ago", age(time)),
    }));
    parts.join(", ")
}
