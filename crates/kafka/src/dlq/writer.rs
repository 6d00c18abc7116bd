//! Writes to the DLQ topic outside transactions: dead letters of a non-transactional relay, tombstones, and operators'
//! marks.
//!
//! The writer has its own idempotent producer without a transactional id, so it neither fences nor can be fenced.
//! Records are durable on all in-sync replicas once [`flush`](DlqWriter::flush) returns.

use std::time::Duration;

use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::port::{Delivery, Refusal, Sink as _, Ticket};
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::record::Record;

use crate::client::run_in_background;
use crate::producer::Producer;
use crate::settings::Settings;

/// How long an operator command waits for outstanding records when it closes the producer.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A non-transactional producer for the DLQ topic.
#[derive(Debug)]
pub(super) struct DlqWriter {
    settings: Settings,
    producer: Option<Producer>,
    /// The next ticket.
    next: u64,
    /// The first ticket of the current batch.
    first: u64,
    /// How many records of the current batch have a delivery report.
    reported: u64,
    deliveries: Vec<Delivery>,
}

impl DlqWriter {
    /// Creates a writer that connects on first use.
    pub(super) fn new(settings: Settings) -> Self {
        Self { settings, producer: None, next: 0, first: 0, reported: 0, deliveries: Vec::new() }
    }

    /// Enqueues a record, waiting for room in the producer queue if necessary.
    ///
    /// # Errors
    /// Fails if this record or an earlier one cannot be written. The outcome of the other records in the batch is then
    /// unknown.
    pub(super) async fn write(&mut self, record: &Record) -> Result<(), Failure> {
        let ticket = Ticket(self.next);
        loop {
            match self.producer()?.enqueue(ticket, record) {
                Ok(()) => {
                    self.next += 1;
                    return Ok(());
                }
                Err(Refusal::Full) => self.take_reports().await?,
                Err(Refusal::Failed(failure)) => return Err(self.reset_after(failure).await),
            }
        }
    }

    /// Waits until the brokers have acknowledged every record in the batch.
    ///
    /// # Errors
    /// Fails in the same cases as [`write`](Self::write).
    pub(super) async fn flush(&mut self) -> Result<(), Failure> {
        while self.reported < self.next - self.first {
            self.take_reports().await?;
        }
        (self.first, self.reported) = (self.next, 0);
        Ok(())
    }

    /// Starts a new batch, ignoring any records that a cancelled call left behind.
    pub(super) fn begin(&mut self) {
        (self.first, self.reported) = (self.next, 0);
    }

    /// Closes the producer. Call [`flush`](Self::flush) first.
    pub(super) async fn close(mut self) {
        if let Some(producer) = self.producer.take() {
            producer.close(CLOSE_TIMEOUT).await;
        }
    }

    async fn take_reports(&mut self) -> Result<(), Failure> {
        let mut deliveries = std::mem::take(&mut self.deliveries);
        let producer = self.producer()?;
        producer.next_deliveries(&mut deliveries).await;
        let fatal = producer.fatal_error();
        let first = self.first;
        let mut failed = None;
        for Delivery { outcome, .. } in deliveries.drain(..).filter(|delivery| delivery.ticket.0 >= first) {
            self.reported += 1;
            // The first failure is the cause. Later records were only withdrawn.
            failed = failed.or(outcome.err());
        }
        self.deliveries = deliveries;
        match failed.or(fatal) {
            Some(failure) => Err(self.reset_after(failure).await),
            None => Ok(()),
        }
    }

    /// Resets the producer, which accepts no more records after a failure.
    async fn reset_after(&mut self, failure: Failure) -> Failure {
        let reset = match &mut self.producer {
            Some(producer) => producer.reset().await,
            None => Ok(()),
        };
        if reset.is_err() {
            self.drop_producer();
        }
        self.begin();
        failure
    }

    fn producer(&mut self) -> Result<&mut Producer, Failure> {
        Ok(match &mut self.producer {
            Some(producer) => producer,
            none => none.insert(Producer::new(self.settings.with_one_client())?),
        })
    }

    fn drop_producer(&mut self) {
        if let Some(producer) = self.producer.take() {
            run_in_background(move || drop(producer));
        }
    }
}

impl Drop for DlqWriter {
    fn drop(&mut self) {
        self.drop_producer();
    }
}

/// Classifies a failed DLQ write. No row caused it, so dead-lettering cannot help.
pub(crate) fn write_failure(failure: Failure, topic: &str) -> Failure {
    match failure.class {
        Class::Row | Class::Route => Failure::new(
            Class::Configuration,
            Problem::from(failure).also(Hint::new(format!("to check topic \"{topic}\", run: ")).walpost("check")),
        ),
        Class::Sink | Class::Withdrawn | Class::Configuration => failure,
    }
}
