//! Keeps a slow key from delaying the other keys of its bucket, if the sink isolates keys.
//!
//! A batch that still awaits answers after a second is *detached*: its outcomes so far are stored, and its bucket is
//! read again. Those reads leave out the keys that the batch has not finished, so each key is in only one batch. A
//! detached batch hands over its new outcomes once a second, which releases the keys that it has finished meanwhile.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Outcomes;
use super::batch::{Batch, OrderKey};
use super::work_time::WorkTime;
use crate::time::Moment;

const DETACH_INTERVAL: Duration = Duration::from_secs(1);

/// The most detached batches of one bucket. Each keeps the memory for all its rows.
const MAX_DETACHED: usize = 4;

/// The pause after a read that skips keys is this many times its duration, because the server visits all their rows.
const SKIP_PAUSE_FACTOR: u32 = 10;

/// Decides when the server must skip the rows of slow keys, because they fill a whole read.
#[derive(Debug, Default)]
pub(super) struct Skipping {
    /// The buckets in which those rows may hide others.
    pub(super) hidden_buckets: BTreeSet<u8>,
    is_running: bool,
    not_before: Option<Moment>,
    read_time: WorkTime,
}

impl Skipping {
    /// Returns the keys that a read of these buckets skips.
    pub(super) fn keys_for(&mut self, buckets: &[u8], batches: &[Batch], now: Moment) -> Vec<i64> {
        let mut skipped = Vec::new();
        for bucket in buckets {
            if self.not_before.is_some_and(|at| now < at) || !self.hidden_buckets.remove(bucket) {
                continue;
            }
            for key in keys(batches, *bucket) {
                if let OrderKey::Key(key) = key {
                    skipped.push(key);
                }
            }
        }
        self.is_running = !skipped.is_empty();
        skipped
    }

    pub(super) fn read_ended(&mut self, requested_at: Moment, now: Moment) {
        if self.is_running {
            self.not_before = Some(now.after(self.read_time.after_run(now.since(requested_at)) * SKIP_PAUSE_FACTOR));
        }
    }
}

/// Returns when a batch is next detached.
pub(super) fn detach_at(batch: &Batch) -> Option<Moment> {
    let since = batch.detached.as_ref().map(|detached| detached.at).or(batch.started_at)?;
    Some(since.after(DETACH_INTERVAL))
}

/// Detaches the batches that are due, and returns their outcomes.
pub(super) fn detach_due(batches: &mut [Batch], now: Moment) -> Vec<Outcomes> {
    let mut outcomes = Vec::new();
    for index in 0..batches.len() {
        let batch = &batches[index];
        if detach_at(batch).is_none_or(|at| now < at) {
            continue;
        }
        let has_room = batch.detached.is_some() || detached(batches, batch.outcomes.bucket).count() < MAX_DETACHED;
        // Rows that wait for the rate limit or for a reset are no sign of a slow key.
        if has_room && batches[index].next_waiting().is_none() {
            outcomes.push(batches[index].detach(now));
        }
    }
    outcomes
}

/// Returns the detached batches of a bucket.
pub(super) fn detached(batches: &[Batch], bucket: u8) -> impl Iterator<Item = &Batch> {
    batches.iter().filter(move |batch| batch.outcomes.bucket == bucket && batch.detached.is_some())
}

/// Returns the keys that a read of this bucket must leave out, if it starts now.
pub(super) fn keys(batches: &[Batch], bucket: u8) -> BTreeSet<OrderKey> {
    let detached = detached(batches, bucket).filter_map(|batch| batch.detached.as_ref());
    detached.flat_map(|detached| &detached.keys).copied().collect()
}
