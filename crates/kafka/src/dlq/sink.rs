//! Builds and buffers the DLQ records of the open Kafka transaction.
//!
//! Records stay in the buffer only while the producer queue is full, and it never holds more than one dead letter.

use std::collections::VecDeque;

use walpost_core::codes;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::dlq::{Conclusion, DeadLetter, DeadLetterId};
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::record::Record;

use super::index::PriorState;
use super::key::RowId;
use super::records::RecordBuilder;
use super::{DlqTopic, SharedIndex, now};
use crate::settings::Settings;

/// The DLQ records and the first DLQ failure of the open Kafka transaction.
#[derive(Debug)]
pub(crate) struct TransactionalDlq {
    index: SharedIndex,
    records: RecordBuilder,
    /// The records that have not been enqueued in the producer yet, in order.
    pending: VecDeque<Record>,
    /// Why a DLQ record in this transaction was not written.
    failure: Option<Failure>,
}

/// Classifies a failed DLQ write. No row caused it, so another dead letter cannot help, and the transaction cannot
/// commit without it.
///
/// The relay aborts and retries the transaction until an operator fixes the topic. In the meantime it loses nothing and
/// publishes no later events.
fn transaction_failure(failure: Failure, topic: &str) -> Failure {
    let class = failure.class;
    let problem = Problem::new(codes::DLQ_WRITE_FAILED, "cannot write a dead letter").because(failure);
    match class {
        Class::Row | Class::Route => {
            let check = Hint::new(format!("retrying the whole transaction. To check topic \"{topic}\", run: "))
                .walpost("check");
            Failure::new(Class::Sink, problem.also(check))
        }
        Class::Sink | Class::Withdrawn | Class::Configuration => Failure::new(class, problem),
    }
}

impl TransactionalDlq {
    pub(crate) fn new(settings: &Settings, relay: &str, topic: &str) -> Self {
        Self {
            index: SharedIndex::new(relay, false),
            records: RecordBuilder::new(relay, topic, settings.message_max_bytes()),
            pending: VecDeque::new(),
            failure: None,
        }
    }

    pub(crate) fn topic(&self) -> &str {
        self.records.topic()
    }

    /// Returns a store that shares this index and reads what this sink writes.
    pub(crate) fn store(&self, settings: Settings, relay: &str, keep_ended: std::time::Duration) -> DlqTopic {
        DlqTopic::with_index(settings, relay, self.topic(), keep_ended, self.index.clone())
    }

    /// Buffers a dead letter and returns whether it is new. If the index already has it, an open one gets another
    /// attempt counted and an ended one stays ended.
    pub(crate) fn write_dead_letter(&mut self, dead_letter: &DeadLetter) -> bool {
        let row = RowId::of(dead_letter);
        let now = now();
        let prior = self.index.lock().prior_state(&row, now);
        let is_new = prior == PriorState::Unknown;
        match prior {
            PriorState::Unknown => self.pending.extend(self.records.document(dead_letter, now)),
            PriorState::Open(state) => self.pending.push_back(self.records.state_record(&row, &state, now)),
            PriorState::Ended => {}
        }
        is_new
    }

    /// Buffers the conclusion of a dead letter, which must be in the index.
    pub(crate) fn conclude(&mut self, id: DeadLetterId, conclusion: &Conclusion) -> Result<(), Failure> {
        let now = now();
        let index = self.index.lock();
        if index.get(id).is_none() {
            let reason =
                Problem::new(codes::DLQ_WRITE_FAILED, format!("dead letter {} is no longer in the index", id.0))
                    .hint("retrying the transaction");
            return Err(Failure::new(Class::Sink, reason));
        }
        if let Some((row, state_record)) = index.concluded(id, conclusion, now) {
            self.pending.push_back(self.records.state_record(&row, &state_record, now));
        }
        Ok(())
    }

    /// Returns the next record to enqueue.
    pub(crate) fn next(&self) -> Option<&Record> {
        self.pending.front()
    }

    /// Removes the next record after the producer has accepted it.
    pub(crate) fn mark_enqueued(&mut self) {
        self.pending.pop_front();
    }

    /// Records a write failure. Keeps the first one, unless that was only a withdrawal caused by another failure.
    pub(crate) fn failed(&mut self, failure: Failure) {
        let is_better = |old: &Failure| old.class == Class::Withdrawn && failure.class != Class::Withdrawn;
        if self.failure.as_ref().is_none_or(is_better) {
            self.failure = Some(transaction_failure(failure, self.records.topic()));
        }
    }

    pub(crate) fn failure(&self) -> Option<&Failure> {
        self.failure.as_ref()
    }

    /// Builds the failure for DLQ records that were withdrawn when their transaction failed.
    pub(crate) fn withdrawn(&self, why: &str) -> Failure {
        let topic = self.topic();
        Failure::new(
            Class::Withdrawn,
            Problem::new(
                codes::DLQ_WRITE_FAILED,
                format!("cannot write a dead letter to topic \"{topic}\" because its transaction failed"),
            )
            .cause(why)
            .hint(Hint::new("retrying the whole transaction. To check the topics, run: ").walpost("check")),
        )
    }

    /// Discards the state of a transaction that is over.
    pub(crate) fn clear(&mut self) {
        self.pending.clear();
        self.failure = None;
    }
}
