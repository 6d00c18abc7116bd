//! The exactly-once sink. It commits records and the checkpoint that follows them in one Kafka transaction.
//!
//! This module adds only the transaction handling to [`Producer`]. Each transaction begins as soon as the previous one
//! ends. Beginning is local to the client, and the brokers learn of the transaction with its first record.
//!
//! Only the relay that holds the slot may call [`open`](Transactional::open). It bumps the producer epoch of the
//! transactional id, which fences the previous producer, so two relays that both called it would fence each other
//! forever. For that reason [`reset`](Sink::reset) never opens the sink, and after a reset the sink rejects all records
//! until it is opened again.
//!
//! Dead letters are written in the same transaction as the events. They have no session ticket, so only the commit
//! checks their delivery reports.
//!
//! A commit that times out has an unknown outcome and counts as a failure. To learn the outcome, open the sink, which
//! waits for the transaction to end, and then read the checkpoint.
//!
//! A commit can also succeed while a [copy of its request](late_commit) is still on its way. The sink then closes, so
//! that the next transaction has a new epoch. It cannot reopen itself, because another relay may have taken over since.

mod call;
pub(crate) mod checkpoint_format;
mod late_commit;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use call::Call;
use late_commit::{CommitStart, Requests, RetryTimes};
use rdkafka::producer::Producer as _;
use tokio::time::Instant;
use tracing::{debug, info};
use walpost_core::codes;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::dlq::{Conclusion, DeadLetter, DeadLetterId};
use walpost_core::port::{Delivery, Refusal, Sink, Ticket, TransactionalSink, Window};
use walpost_core::position::{Checkpoint, Identity, Timeline};
use walpost_core::problem::Problem;
use walpost_core::problem::lasting::{Lifetime, raise};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::record::{Headers, Record};

use crate::dlq::{DlqTopic, TransactionalDlq};
use crate::internal_topic::{PARTITION, bootstrap_argument};
use crate::producer::Producer;
use crate::settings::{SettingError, Settings};

/// How long opening may take. The relay holds the slot during that time, so a standby has to wait too.
const OPEN_TIMEOUT: Duration = Duration::from_secs(15);

/// How long an abort may take. If it does not finish, the next `open` or the broker's timeout aborts the transaction.
const ABORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The ticket of the checkpoint record. No session reaches it.
const CHECKPOINT_TICKET: Ticket = Ticket(u64::MAX);

/// The ticket shared by all DLQ records.
const DLQ_TICKET: Ticket = Ticket(CHECKPOINT_TICKET.0 - 1);

/// A transactional producer that uses one relay's transactional id.
///
/// Call [`close`](Self::close) when done. An open transaction blocks `read_committed` consumers until the broker aborts
/// it.
#[derive(Debug)]
pub struct Transactional {
    producer: Producer,
    timeout: Duration,
    retry_times: RetryTimes,
    id: String,
    /// The bootstrap servers, for the commands that error messages suggest.
    servers: String,
    /// The topic and key (`relay`) of the checkpoint record.
    topic: Arc<str>,
    relay: Bytes,
    /// Whether a metadata request for that topic is safe, meaning that it cannot auto-create an uncompacted topic.
    may_fetch_metadata: bool,
    /// The DLQ, if one is configured.
    dlq: Option<TransactionalDlq>,
    state: State,
    is_fenced: bool,
    /// Whether the sink has closed after a successful commit, and has not been opened since.
    needs_new_epoch: bool,
}

/// The state of the current transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// The sink is not open and rejects all records.
    Closed,
    /// A transaction has begun. Once it `is_used` by a record, the brokers may know of it.
    Begun { is_used: bool },
    /// A commit is in progress, or its outcome is unknown.
    Committing,
}

impl Transactional {
    /// Creates a sink that stores the relay's checkpoint in `topic`. It changes nothing on the brokers until it is
    /// opened.
    ///
    /// # Errors
    /// Returns a `Configuration` failure if librdkafka rejects the settings.
    pub fn new(settings: &Settings, relay: &str, topic: &str) -> Result<Self, Failure> {
        let id = transactional_id(relay);
        let refused = |error: SettingError| {
            Failure::new(Class::Configuration, Problem::new(codes::KAFKA_SETTINGS_REFUSED, error.to_string()))
        };
        let settings = settings.in_transactions(&id).map_err(refused)?;
        Ok(Self {
            timeout: settings.transaction_timeout(),
            retry_times: RetryTimes::of(&settings),
            may_fetch_metadata: settings.get("allow.auto.create.topics") == "false",
            servers: bootstrap_argument(&settings),
            producer: Producer::new(settings)?,
            id,
            topic: Arc::from(topic),
            relay: Bytes::copy_from_slice(relay.as_bytes()),
            dlq: None,
            state: State::Closed,
            is_fenced: false,
            needs_new_epoch: false,
        })
    }

    /// Enables dead-lettering to `topic`.
    #[must_use]
    pub fn with_dlq(mut self, settings: &Settings, topic: &str) -> Self {
        self.dlq = Some(TransactionalDlq::new(settings, &String::from_utf8_lossy(&self.relay), topic));
        self
    }

    /// Returns the store that reads the dead letters written by this sink. Pass the sink's own `settings`.
    ///
    /// The store and the sink share an index, so the sink can conclude a dead letter by the id that the store returned.
    #[must_use]
    pub fn dlq_topic(&self, settings: &Settings, keep_ended: Duration) -> Option<DlqTopic> {
        let relay = String::from_utf8_lossy(&self.relay);
        self.dlq.as_ref().map(|dlq| dlq.store(settings.clone(), &relay, keep_ended))
    }

    /// Fences the previous producer with this relay name, ends its open transaction and begins a new one. Takes at most
    /// about 15 s.
    ///
    /// # Errors
    /// A `Sink` failure can be retried. A `Configuration` failure needs an operator.
    pub async fn open(&mut self) -> Result<(), Failure> {
        self.state = State::Closed;
        self.needs_new_epoch = false;
        // A client that has failed may be out of sync with the brokers. A new client has the same effect on them.
        self.producer.reset().await?;
        // These reports belong to an earlier session and would fail the first commit.
        self.producer.reports.clear();
        self.clear_dlq();
        if self.may_fetch_metadata {
            call::await_broker(self.producer.client().clone(), Arc::clone(&self.topic)).await;
        }
        self.call(Call::Open, OPEN_TIMEOUT).await?;
        self.is_fenced = false;
        self.state = State::Begun { is_used: false };
        debug!(id = self.id, "initialized the transactional producer");
        Ok(())
    }

    /// Returns whether the brokers have fenced this producer. Either another producer took over the transactional id,
    /// or the broker aborted a transaction that timed out. The caller can distinguish the two by checking the slot.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        let fatal = self.producer.client().client().fatal_error();
        self.is_fenced || fatal.is_some_and(|(code, _)| call::is_fence(code))
    }

    /// Returns `transaction.timeout.ms`, after which the broker aborts a transaction.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Aborts the open transaction within `limit` and closes the producer. Returns the remaining delivery reports.
    pub async fn close(mut self, limit: Duration) -> Vec<Delivery> {
        self.abort(limit).await;
        let mut deliveries = self.producer.close(Duration::ZERO).await;
        deliveries.retain(|delivery| delivery.ticket != DLQ_TICKET);
        deliveries
    }

    /// Commits a checkpoint for a caller that publishes no records. `None` deletes the checkpoint.
    ///
    /// The sink stays open in any case, because a late request cannot split a transaction of one record.
    pub(crate) async fn commit_with(&mut self, checkpoint: Option<&Checkpoint>) -> Result<(), Failure> {
        self.commit_record(self.relay.clone(), checkpoint.map(checkpoint_format::encode)).await.map(drop)
    }

    /// Commits the records published since the last commit, together with the progress of a backfill in place of the
    /// checkpoint. [`CheckpointTopic::load_backfill`](crate::CheckpointTopic::load_backfill) reads it.
    ///
    /// # Errors
    /// Fails like [`TransactionalSink::commit`].
    pub async fn commit_backfill(&mut self, progress: Vec<u8>) -> Result<(), Failure> {
        self.commit_events(backfill_key(&String::from_utf8_lossy(&self.relay)).into(), progress).await
    }

    /// Commits, and closes the sink if a late request could commit a part of the next transaction.
    async fn commit_events(&mut self, key: Bytes, progress: Vec<u8>) -> Result<(), Failure> {
        if self.commit_record(key, Some(progress)).await? == Requests::MaybeUnanswered {
            info!(
                code = "transaction_commit_repeated",
                "a commit succeeded, but its request may have been sent twice; reopening the Kafka producer, so that \
                 the brokers reject a late copy"
            );
            self.state = State::Closed;
            self.needs_new_epoch = true;
        }
        Ok(())
    }

    async fn commit_record(&mut self, key: Bytes, value: Option<Vec<u8>>) -> Result<Requests, Failure> {
        if !matches!(self.state, State::Begun { .. }) {
            return Err(self.closed_failure());
        }
        // Set this first, because the outcome is also unknown if this future is dropped.
        self.state = State::Committing;
        let deadline = Instant::now() + self.timeout;
        self.send_dlq_records(deadline).await?;
        self.send_checkpoint(self.checkpoint_record(key, value), deadline).await?;
        self.producer.collect_until(deadline).await;
        self.take_dlq_reports()?;
        let is_acknowledged = self.take_checkpoint_report()?;
        if let Some(loss) = self.producer.reports.iter().find_map(|report| report.outcome.as_ref().err()) {
            let context = self.producer.client().context();
            return Err(self.fence_or(context.failure(loss.code, &loss.record())));
        }
        if !is_acknowledged || self.producer.outstanding() > 0 {
            return Err(self.unacknowledged(is_acknowledged));
        }
        let start = CommitStart::now(self.producer.client());
        self.call(Call::Commit, self.timeout).await?;
        self.state = State::Begun { is_used: false };
        Ok(start.requests(self.producer.client(), self.retry_times))
    }

    /// Builds the timeout failure. It names the checkpoint topic if that record is unacknowledged, because the operator
    /// would find nothing wrong with the event topics.
    fn unacknowledged(&self, is_checkpoint_acknowledged: bool) -> Failure {
        let timeout = self.timeout.as_millis();
        let what = match is_checkpoint_acknowledged {
            true => "a transaction".to_owned(),
            false => format!("a transaction's checkpoint in topic \"{}\"", self.topic),
        };
        let reason = Problem::new(
            codes::TRANSACTION_TIMEOUT,
            format!("{what} was not acknowledged within transaction.timeout.ms = {timeout}"),
        )
        .hint("retrying");
        Failure::new(Class::Sink, reason)
    }

    /// Enqueues the DLQ records that did not fit in the producer queue earlier.
    async fn send_dlq_records(&mut self, deadline: Instant) -> Result<(), Failure> {
        self.enqueue_with_retry(deadline, Self::enqueue_dlq_records).await?;
        self.dlq_failure().map_or(Ok(()), Err)
    }

    /// Retries an enqueue until the producer queue has room or the deadline passes.
    async fn enqueue_with_retry(
        &mut self,
        deadline: Instant,
        mut enqueue: impl FnMut(&mut Self) -> Result<(), Refusal>,
    ) -> Result<(), Failure> {
        loop {
            match enqueue(self) {
                Ok(()) => return Ok(()),
                Err(Refusal::Full) if Instant::now() < deadline => self.producer.collect_until(deadline).await,
                Err(Refusal::Full) => {
                    return Err(Failure::new(
                        Class::Sink,
                        Problem::new(codes::KAFKA_TEMPORARY_ERROR, Refusal::Full.to_string()),
                    ));
                }
                Err(Refusal::Failed(failure)) => return Err(self.fence_or(failure)),
            }
        }
    }

    /// Enqueues as many pending DLQ records as fit in the producer queue.
    fn enqueue_dlq_records(&mut self) -> Result<(), Refusal> {
        let Some(dlq) = &mut self.dlq else { return Ok(()) };
        while let Some(record) = dlq.next() {
            match self.producer.enqueue(DLQ_TICKET, record) {
                Ok(()) => dlq.mark_enqueued(),
                Err(Refusal::Full) => return Err(Refusal::Full),
                Err(Refusal::Failed(failure)) => {
                    dlq.failed(failure.clone());
                    return Err(dlq.failure().cloned().unwrap_or(failure).into());
                }
            }
        }
        Ok(())
    }

    /// Consumes the delivery reports of DLQ records, and fails if any record was not written. They belong to no row, so
    /// the session never sees them.
    fn take_dlq_reports(&mut self) -> Result<(), Failure> {
        let Some(dlq) = &mut self.dlq else { return Ok(()) };
        let context = Arc::clone(self.producer.client().context());
        for report in self.producer.reports.extract_if(.., |report| report.ticket == DLQ_TICKET) {
            if let Err(loss) = report.outcome {
                dlq.failed(context.failure(loss.code, &loss.record()));
            }
        }
        match self.dlq_failure() {
            Some(failure) => Err(self.fence_or(failure)),
            None => Ok(()),
        }
    }

    /// Returns why a DLQ record in this transaction was not written. For a withdrawn record, uses the client's reason
    /// for aborting the transaction.
    fn dlq_failure(&self) -> Option<Failure> {
        let dlq = self.dlq.as_ref()?;
        let failure = dlq.failure()?.clone();
        match self.producer.client().context().abort_reason() {
            Some(why) if failure.class == Class::Withdrawn => Some(dlq.withdrawn(&why)),
            _ => Some(failure),
        }
    }

    fn clear_dlq(&mut self) {
        if let Some(dlq) = &mut self.dlq {
            dlq.clear();
        }
    }

    /// Returns the DLQ if a transaction is open and all earlier DLQ records have been enqueued.
    fn admit_dead_letter(&mut self) -> Result<&mut TransactionalDlq, Refusal> {
        let State::Begun { is_used } = &mut self.state else { return Err(self.closed_failure().into()) };
        *is_used = true;
        self.enqueue_dlq_records()?;
        self.dlq.as_mut().ok_or_else(|| dlq_not_configured().into())
    }

    /// Enqueues the records of a dead letter. It counts as accepted even if the queue is full, because the remaining
    /// records are enqueued as the queue drains.
    fn accept_dead_letter(&mut self) -> Result<(), Refusal> {
        match self.enqueue_dlq_records() {
            Ok(()) | Err(Refusal::Full) => Ok(()),
            refused => refused,
        }
    }

    async fn send_checkpoint(&mut self, record: Record, deadline: Instant) -> Result<(), Failure> {
        self.enqueue_with_retry(deadline, |sink| {
            sink.producer.enqueue(CHECKPOINT_TICKET, &record).map_err(|refusal| match refusal {
                Refusal::Full => Refusal::Full,
                Refusal::Failed(failure) => sink.checkpoint_failure(failure).into(),
            })
        })
        .await
    }

    fn checkpoint_record(&self, key: Bytes, value: Option<Vec<u8>>) -> Record {
        Record {
            // A placeholder: the record belongs to no row, and the producer does not read this field.
            identity: Identity { timeline: Timeline(0), commit_lsn: Lsn::new(0), ordinal: 0 },
            topic: Arc::clone(&self.topic),
            key: Some(key),
            value: value.map(Bytes::from),
            headers: Headers::new(),
            timestamp_ms: now_ms(),
            is_dated_by_row: false,
            partition: Some(PARTITION),
        }
    }

    /// Consumes the delivery report of the checkpoint record and returns whether it was acknowledged. It belongs to no
    /// row, so the session never sees it.
    fn take_checkpoint_report(&mut self) -> Result<bool, Failure> {
        let Some(position) = self.producer.reports.iter().position(|report| report.ticket == CHECKPOINT_TICKET) else {
            return Ok(false);
        };
        match self.producer.reports.remove(position).outcome {
            Ok(()) => Ok(true),
            Err(loss) => {
                let context = self.producer.client().context();
                let failure = context.failure(loss.code, &loss.record());
                Err(self.fence_or(self.checkpoint_failure(failure)))
            }
        }
    }

    /// Explains a failed checkpoint write. For a withdrawn record, uses the client's reason for aborting the
    /// transaction.
    fn checkpoint_failure(&self, failure: Failure) -> Failure {
        let context = self.producer.client().context();
        match context.abort_reason() {
            Some(why) if failure.class == Class::Withdrawn => {
                call::withdrawn_checkpoint(&self.servers, &self.topic, &why)
            }
            _ => call::checkpoint_failure(failure, &self.topic, context.has_delivered()),
        }
    }

    /// Tries to abort the open transaction within `limit`.
    async fn abort(&mut self, limit: Duration) {
        let is_used = match self.state {
            State::Closed => false,
            State::Begun { is_used } => is_used,
            // If the commit is still in progress, librdkafka rejects the abort with an error.
            State::Committing => true,
        };
        self.state = State::Closed;
        if is_used
            && !self.is_fenced()
            && let Err(failure) = self.call(Call::Abort, limit).await
        {
            debug!(%failure, "cannot abort the transaction; leaving it for the broker to abort");
        }
    }

    async fn call(&mut self, call: Call, limit: Duration) -> Result<(), Failure> {
        let outcome = self.producer.wait_for(call::make(self.producer.client().clone(), call, limit)).await;
        outcome.map_err(|failed| {
            self.is_fenced |= failed.is_fence();
            let was_allowed = self.producer.client().context().has_delivered();
            let failure = failed.into_failure(call, &self.id, &self.servers, self.timeout, was_allowed);
            match self.producer.outage() {
                Some(outage) if failure.class == Class::Sink => {
                    Failure::new(Class::Sink, Problem::from(failure).because(outage))
                }
                _ => failure,
            }
        })
    }

    /// Returns the fencing failure if the producer was fenced, since one record's `failure` is then only a symptom.
    fn fence_or(&self, failure: Failure) -> Failure {
        if self.is_fenced() { call::fenced(&self.id, self.timeout) } else { failure }
    }

    fn closed_failure(&self) -> Failure {
        if self.is_fenced() {
            return call::fenced(&self.id, self.timeout);
        }
        Failure::new(
            Class::Withdrawn,
            Problem::new(codes::RECORD_WITHDRAWN, "cannot accept the record")
                .cause("no Kafka transaction is open")
                .hint("retrying"),
        )
    }
}

impl Sink for Transactional {
    fn publish(&mut self, ticket: Ticket, record: &Record) -> Result<(), Refusal> {
        let State::Begun { is_used } = &mut self.state else { return Err(self.closed_failure().into()) };
        *is_used = true;
        self.producer.publish(ticket, record)
    }

    async fn next_deliveries(&mut self, into: &mut Vec<Delivery>) {
        let first = into.len();
        loop {
            self.producer.next_deliveries(into).await;
            // The commit reports DLQ failures. Events that failed with them have their own delivery reports.
            let _ = self.enqueue_dlq_records();
            let Some(dlq) = &mut self.dlq else { return };
            let count = into.len();
            for delivery in into.extract_if(first.., |delivery| delivery.ticket == DLQ_TICKET) {
                if let Err(failure) = delivery.outcome {
                    dlq.failed(failure);
                }
            }
            // Without any report, the producer wants the caller to check `verdict` and `window`.
            if count == first || into.len() > first {
                return;
            }
        }
    }

    /// A transaction takes all pending records at once, and the brokers must accept them before it times out.
    fn window(&self) -> Window {
        self.producer.window().within(self.producer.proven_window())
    }

    fn hurry(&mut self) {
        self.producer.hurry();
    }

    fn fatal_error(&self) -> Option<Failure> {
        self.producer.fatal_error()
    }

    fn outage(&self) -> Option<&Problem> {
        self.producer.outage()
    }

    /// Tries briefly to abort the transaction, and withdraws all records. The sink then rejects records until
    /// [`open`](Self::open) is called.
    async fn reset(&mut self) -> Result<(), Failure> {
        if self.producer.client().context().take_missed_transaction() {
            raise!(late_commit::ended_early(&self.id), Lifetime::HOUR);
        }
        self.clear_dlq();
        self.abort(ABORT_TIMEOUT).await;
        self.producer.reset().await
    }
}

impl TransactionalSink for Transactional {
    async fn commit(&mut self, checkpoint: &Checkpoint) -> Result<(), Failure> {
        self.commit_events(self.relay.clone(), checkpoint_format::encode(checkpoint)).await
    }

    fn needs_reopening(&self) -> bool {
        self.needs_new_epoch
    }

    fn write_dead_letter(&mut self, dead_letter: &DeadLetter) -> Result<bool, Refusal> {
        let is_new = self.admit_dead_letter()?.write_dead_letter(dead_letter);
        self.accept_dead_letter().map(|()| is_new)
    }

    fn conclude(&mut self, id: DeadLetterId, conclusion: &Conclusion) -> Result<(), Refusal> {
        self.admit_dead_letter()?.conclude(id, conclusion)?;
        self.accept_dead_letter()
    }
}

fn dlq_not_configured() -> Failure {
    Failure::new(Class::Configuration, Problem::new(codes::DLQ_NOT_SUPPORTED, "no DLQ topic is configured"))
}

/// Returns the relay's `transactional.id`. It is stable across restarts and unique among the relays of a cluster.
pub(crate) fn transactional_id(relay: &str) -> String {
    format!("walpost-{relay}")
}

/// Returns the key of the record with a backfill's progress. No relay has this name, because of the slash.
pub(crate) fn backfill_key(relay: &str) -> String {
    format!("{relay}/backfill")
}

/// Returns the timestamp for a checkpoint record. It is only informational.
fn now_ms() -> i64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
