//! Keeps a slow key from delaying the other keys of its bucket, if the sink isolates keys.
//!
//! A batch that still awaits answers after a second is *detached*: its outcomes so far are stored, and its bucket is
//! read again. Those reads leave out the keys that the batch has not finished, so each key is in only one batch. A
//! detached batch hands over its new outcomes once a second, which releases the keys that it has finished meanwhile.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Outcomes;
use super::batch::{Batch, OrderKey};
use crate::time::Moment;

const DETACH_INTERVAL: Duration = Duration::from_secs(1);

/// The most detached batches of one bucket. Each keeps the memory for all its rows.
const MAX_DETACHED: usize = 4;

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
