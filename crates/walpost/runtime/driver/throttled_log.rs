//! Log events that can occur once per row, limited so that a burst does not flood the log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use walpost_core::codes;
use walpost_core::diagnostics::label::EventLabel;
use walpost_core::dlq::deferral::Deferred;
use walpost_core::dlq::{Cause, Conclusion, DeadLetter, DeadLetterId, Marked, ParkingKey};
use walpost_core::port::Ticket;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting::{Lifetime, raise};
use walpost_core::problem::subject::Subject;
use walpost_core::table::TableName;
use walpost_core::time::Moment;
use walpost_core::wal::session::LossyValues;

use crate::hint::command;
use crate::telemetry::event_log;

/// The shortest time between two warnings about the same column.
const LOSS_INTERVAL: Duration = Duration::from_secs(60);

/// How long replayed and dropped dead letters are counted before a summary is logged.
const SUMMARY_INTERVAL: Duration = Duration::from_secs(10);

/// How many dead letters get their own line in each [`SUMMARY_INTERVAL`].
const LINES_PER_INTERVAL: u64 = 10;

const MAX_LABELS: usize = 5000;

/// Warns about columns whose values the records do not preserve.
#[derive(Debug, Default)]
pub(crate) struct LossLog {
    /// The time of each column's last warning, and the values lost since.
    columns: BTreeMap<(TableName, Arc<str>), (Option<Moment>, u64)>,
}

impl LossLog {
    pub(crate) fn record(&mut self, values: LossyValues, now: Moment) {
        for (key, count) in values {
            let (warned_at, values) = self.columns.entry(key.clone()).or_default();
            *values += count;
            if warned_at.is_none_or(|at| now.since(at) >= LOSS_INTERVAL) {
                *warned_at = Some(now);
                let (table, column) = &key;
                let message = "Debezium's format cannot represent a value of this column, so the record has null, the \
                               column's DEFAULT or a different value";
                let hint = "choose another mode under [outbox.connect], or store it as text";
                let finding = Finding::warning(
                    codes::VALUE_LOST,
                    Subject::other(format!("column {table}.{column}")),
                    message,
                    hint,
                );
                let values = std::mem::take(values);
                raise!(finding, Lifetime::HOUR, %table, column = &**column, values);
            }
        }
    }
}

/// Logs a dead letter once the DLQ has stored it.
#[derive(Debug, Default)]
pub(super) struct DeadLetterLog {
    count: u64,
    /// The dead letters that get a line, each with its number and its failed deliveries.
    unstored: BTreeMap<Ticket, (DeadLetter, u64, u32)>,
    /// The keys whose last entry other than a parked one was deferred.
    /// The value is whether it waits for a paused topic.
    deferred_keys: BTreeMap<ParkingKey, bool>,
    /// The reason with which a row was last appended to each topic's queue.
    queue_reasons: BTreeMap<String, Arc<Deferred>>,
}

impl DeadLetterLog {
    /// Notes a write to the DLQ, which may be a retry.
    pub(super) fn expect(&mut self, ticket: Ticket, entry: &DeadLetter, failures: u32) {
        if self.unstored.contains_key(&ticket) {
            return;
        }
        // The rows of a topic's queue all have the same reason, so only the first is of interest.
        if let Cause::Queued(reason) = &entry.cause
            && (matches!(**reason, Deferred::Behind { .. }) || self.is_logged(reason))
        {
            return;
        }
        self.count += 1;
        self.follow_key(entry);
        if event_log::logs_dead_letter(self.count) {
            self.unstored.insert(ticket, (entry.clone(), self.count, failures));
        }
    }

    /// Returns whether a row has already been appended with this reason, and remembers it.
    fn is_logged(&mut self, reason: &Arc<Deferred>) -> bool {
        if self.queue_reasons.len() >= MAX_LABELS {
            self.queue_reasons.clear();
        }
        let last = self.queue_reasons.insert(reason.route().to_owned(), Arc::clone(reason));
        last.is_some_and(|last| Arc::ptr_eq(&last, reason))
    }

    fn follow_key(&mut self, entry: &DeadLetter) {
        /// Rows choose the keys, and only a few of their lines are logged.
        const MAX_KEYS: usize = 10_000;
        let Some(key) = &entry.parking_key else { return };
        match &entry.cause {
            Cause::Parked | Cause::Queued(_) => {}
            Cause::Deferred(deferred) if self.deferred_keys.len() < MAX_KEYS => {
                self.deferred_keys.insert(key.clone(), deferred.is_paused());
            }
            Cause::Row(_) | Cause::Route(_) | Cause::Deferred(_) => {
                self.deferred_keys.remove(key);
            }
        }
    }

    pub(super) fn stored(&mut self, ticket: Ticket) {
        if let Some((entry, count, failures)) = self.unstored.remove(&ticket) {
            let head = entry.parking_key.as_ref().and_then(|key| self.deferred_keys.get(key));
            // The log has the pause itself.
            let is_paused = match &entry.cause {
                Cause::Deferred(deferred) | Cause::Queued(deferred) => deferred.is_paused(),
                Cause::Parked => head == Some(&true),
                Cause::Row(_) | Cause::Route(_) => false,
            };
            if !is_paused {
                event_log::dead_lettered(&entry, count, failures, head.is_some());
            }
        }
    }

    /// Logs the dead letters of a Kafka transaction that has committed.
    pub(super) fn all_stored(&mut self) {
        while let Some(&ticket) = self.unstored.keys().next() {
            self.stored(ticket);
        }
    }
}

/// Logs the first dead letters of a replay or drop one by one, and the rest as a summary.
#[derive(Debug, Default)]
pub(super) struct ConclusionLog {
    started_at: Option<Moment>,
    sent: u64,
    dropped: u64,
    failed: u64,
    /// The labels of the marked dead letters that have no outcome yet.
    labels: BTreeMap<DeadLetterId, EventLabel>,
}

impl ConclusionLog {
    /// Keeps the labels of a poll's dead letters for their log lines.
    pub(super) fn expect(&mut self, marked: &[Marked]) {
        self.labels.extend(marked.iter().map(|marked| (marked.id, EventLabel::of_dead_letter(&marked.letter))));
        // A cancelled replay has no outcome, so its label would stay.
        while self.labels.len() > MAX_LABELS {
            self.labels.pop_last();
        }
    }

    pub(super) fn record(&mut self, id: DeadLetterId, conclusion: &Conclusion, now: Moment) {
        self.tick(now);
        self.started_at.get_or_insert(now);
        let label = self.labels.remove(&id).unwrap_or_default();
        match conclusion {
            Conclusion::Sent => self.sent += 1,
            Conclusion::Dropped => self.dropped += 1,
            Conclusion::Returned(Cause::Deferred(_)) => return,
            Conclusion::Returned(_) => self.failed += 1,
        }
        if self.total() <= LINES_PER_INTERVAL {
            event_log::concluded(id, conclusion, label);
        }
    }

    /// Logs the summary when its interval has passed.
    pub(super) fn tick(&mut self, now: Moment) {
        if self.started_at.is_some_and(|at| now.since(at) >= SUMMARY_INTERVAL) {
            self.flush();
        }
    }

    /// Logs the summary, unless every dead letter had its own line.
    pub(super) fn flush(&mut self) {
        if self.total() > LINES_PER_INTERVAL {
            tracing::info!(
                code = "dlq_summary",
                sent = self.sent,
                dropped = self.dropped,
                failed = self.failed,
                "processed rows of the DLQ; to see those that are still open, run: {}",
                command("dlq list")
            );
        }
        *self = Self { labels: std::mem::take(&mut self.labels), ..Self::default() };
    }

    fn total(&self) -> u64 {
        self.sent + self.dropped + self.failed
    }
}
