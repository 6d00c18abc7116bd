//! The part of `walpost status` for poll mode: the unsent rows, and the instances that share them.

use std::collections::BTreeMap;

use serde::Serialize;
use walpost_postgres::poll::Summary;

use crate::commands::dlq::{age, printable};
use crate::config::Settings;

/// The field names are a stable interface.
#[derive(Serialize)]
pub(super) struct Table<'a> {
    pending: u64,
    scheduled: u64,
    retrying: u64,
    parked: u64,
    dead: u64,
    /// The rows that wait for a paused topic.
    paused: u64,
    oldest_pending_seconds: Option<f64>,
    /// The number of buckets that each running instance holds.
    instances: BTreeMap<&'a str, u64>,
}

impl<'a> Table<'a> {
    pub(super) fn new(summary: &'a Summary) -> Self {
        Self {
            pending: summary.pending,
            scheduled: summary.scheduled,
            retrying: summary.retrying,
            parked: summary.parked,
            dead: summary.dead,
            paused: summary.parked_rows.paused,
            oldest_pending_seconds: summary.oldest_ready.map(|age| age.as_secs_f64()),
            instances: summary.instances.iter().map(|(name, leases)| (name.as_str(), *leases)).collect(),
        }
    }
}

pub(super) fn print(settings: &Settings, summary: &Summary) {
    let Summary { pending, scheduled, retrying, parked, dead, oldest_ready, instances, .. } = summary;
    let oldest = oldest_ready.map(|oldest| format!(" (the oldest for {})", age(oldest))).unwrap_or_default();
    let mut counts = vec![format!("{pending} pending{oldest}")];
    for (count, state) in [(scheduled, "scheduled"), (retrying, "retrying"), (dead, "failed"), (parked, "parked")] {
        if *count > 0 {
            counts.push(format!("{count} {state}"));
        }
    }
    report!("rows:       {}", counts.join(", "));
    for (name, leases) in instances {
        let is_ordered = settings.poll().settings.is_ordered;
        let share = if is_ordered { format!(", holds {leases} of 16 buckets") } else { String::new() };
        report!("instance:   {}{share}", printable(name));
    }
}
