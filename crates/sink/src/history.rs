//! Remembers the failed attempts of each record, and distinguishes a bad record from an outage.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use walpost_core::position::Identity;
use walpost_core::record::Record;
use walpost_core::time::Moment;
use walpost_core::util::backoff::Backoff;

/// There is an outage once this many different records have failed without a success in between.
const OUTAGE_RECORDS: u32 = 32;

/// A record is at fault once its topic has accepted another record between two of its failures this many times.
const CONFIRMATIONS: u32 = 2;

/// The sink never learns that a record was dead-lettered, so it forgets one that has not come back for this long.
const FORGET_AFTER: Duration = Duration::from_mins(10);

#[derive(Debug)]
pub(crate) struct History {
    new_backoff: Backoff,
    /// By identity, because a polled row gets a new ticket with each read.
    failed: BTreeMap<Identity, Failed>,
    /// The start of each topic's latest successful attempt. It is kept only while a record is failing.
    succeeded: HashMap<Arc<str>, Moment>,
    failed_in_a_row: u32,
}

#[derive(Debug)]
struct Failed {
    backoff: Backoff,
    failed_at: Moment,
    retry_at: Moment,
    /// The ambiguous failures while no newer record had failed since the last success, and those of them that followed
    /// such a success directly.
    ambiguous: u32,
    confirmed: u32,
}

impl History {
    pub(crate) fn new(new_backoff: Backoff) -> Self {
        Self { new_backoff, failed: BTreeMap::new(), succeeded: HashMap::new(), failed_in_a_row: 0 }
    }

    pub(crate) fn is_outage(&self) -> bool {
        self.failed_in_a_row >= OUTAGE_RECORDS
    }

    /// Returns the time of a record's next attempt, if it has failed before.
    pub(crate) fn retry_at(&self, record: &Record) -> Option<Moment> {
        self.failed.get(&record.identity).map(|failed| failed.retry_at)
    }

    pub(crate) fn succeeded(&mut self, record: &Record, started_at: Moment) {
        self.failed_in_a_row = 0;
        self.failed.remove(&record.identity);
        if !self.failed.is_empty() {
            let latest = self.succeeded.entry(Arc::clone(&record.topic)).or_insert(started_at);
            *latest = started_at.max(*latest);
        }
    }

    /// Records a failure that is no sign of an outage.
    pub(crate) fn rejected(&mut self, record: &Record, now: Moment) {
        self.delay(record, now);
    }

    /// Records a failure that is not the record's fault.
    pub(crate) fn failed(&mut self, record: &Record, now: Moment) {
        self.count_toward_outage(record);
        self.delay(record, now);
    }

    /// Records an ambiguous failure. Returns the number of such failures if the record is known to be at fault.
    pub(crate) fn failed_ambiguously(&mut self, record: &Record, now: Moment) -> Option<u32> {
        let previous = self.failed.get(&record.identity).map(|failed| failed.failed_at);
        let succeeded = self.succeeded.get(&record.topic);
        let is_confirmed = previous.zip(succeeded).is_some_and(|(previous, succeeded)| *succeeded > previous);
        self.count_toward_outage(record);
        let may_be_outage = previous.is_some() && self.failed_in_a_row > 0;
        let failed = self.delay(record, now);
        if may_be_outage {
            return None;
        }
        failed.ambiguous += 1;
        failed.confirmed += u32::from(is_confirmed);
        (failed.confirmed >= CONFIRMATIONS).then_some(failed.ambiguous)
    }

    pub(crate) fn expire(&mut self, now: Moment) {
        self.failed.retain(|_, failed| now.since(failed.retry_at) < FORGET_AFTER);
        self.succeeded.retain(|_, started_at| now.since(*started_at) < FORGET_AFTER);
    }

    fn count_toward_outage(&mut self, record: &Record) {
        if !self.failed.contains_key(&record.identity) {
            self.failed_in_a_row = self.failed_in_a_row.saturating_add(1);
        }
    }

    fn delay(&mut self, record: &Record, now: Moment) -> &mut Failed {
        let failed = self.failed.entry(record.identity).or_insert_with(|| {
            // Drawing a wait gives the next record another jitter.
            self.new_backoff.next_wait();
            self.new_backoff.reset();
            Failed { backoff: self.new_backoff.clone(), failed_at: now, retry_at: now, ambiguous: 0, confirmed: 0 }
        });
        failed.failed_at = now;
        failed.retry_at = now.after(failed.backoff.next_wait());
        failed
    }
}
