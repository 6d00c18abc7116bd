//! The sink for every [`Destination`]. It sends what [`Queues`] chooses, and keeps a connection open.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::port::{Delivery, Refusal, Sink, Ticket, Window};
use walpost_core::problem::Problem;
use walpost_core::record::Record;
use walpost_core::time::Moment;
use walpost_core::util::backoff::Backoff;

use crate::audit::Audit;
use crate::queues::{Queues, Retries, Run, Shedding};
use crate::subscriptions::Subscriptions;
use crate::{Connection, Destination, ErrorKind, Message, Pending, RecordLoss, SendError};

/// How often to look for changed credentials.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(2);

/// A connection is probed after this long without an answer.
const PROBE_AFTER: Duration = Duration::from_secs(10);

/// How long a reset waits for answers. Each record that it gives up on may become a duplicate.
const RESET_GRACE: Duration = Duration::from_secs(5);

/// How long a closing sink waits for the check of its topics.
const AUDIT_GRACE: Duration = Duration::from_secs(1);

const FIRST_RECONNECT_WAIT: Duration = Duration::from_millis(50);
const MAX_RECONNECT_WAIT: Duration = Duration::from_secs(3);

/// Returns a new destination if its secrets or TLS files have changed since the last call.
pub type Reload = Box<dyn FnMut() -> Option<Arc<dyn Destination>> + Send + Sync>;

/// A sink that keeps each key in order, and isolates the keys from each other.
///
/// After a failed delivery, the caller may publish again without a reset, once it has handled the whole batch of
/// reports.
pub struct KeyOrdered {
    destination: Arc<dyn Destination>,
    reload: Reload,
    relay: Arc<str>,
    queues: Queues,
    audit: Audit,
    subscriptions: Subscriptions,
    sends: JoinSet<Answer>,
    connection: Option<Arc<dyn Connection>>,
    /// Counts the lost connections, so that a late error cannot close a newer one.
    generation: u64,
    /// At most one task, which connects or probes.
    connecting: JoinSet<Result<Arc<dyn Connection>, SendError>>,
    reconnects: Backoff,
    outage: Option<Problem>,
    /// A denial before the first delivery. It is fatal unless one of the other open records succeeds.
    denial: Option<SendError>,
    fatal_error: Option<Failure>,
    has_connected: bool,
    has_delivered: bool,
    origin: Instant,
    upkeep_at: Moment,
    answered_at: Moment,
}

struct Answer {
    ticket: Ticket,
    generation: u64,
    topic: Arc<str>,
    /// The number of later records that were delivered with it.
    outcome: Result<usize, SendError>,
}

impl KeyOrdered {
    /// Creates the sink of the relay with this name. It connects when the caller first waits for reports.
    pub fn new(
        destination: Arc<dyn Destination>,
        reload: Reload,
        relay: &str,
        retries: Retries,
        record_loss: RecordLoss,
    ) -> Self {
        let start = Moment::since_origin(Duration::ZERO);
        let mut queues = Queues::new(destination.concurrency(), destination.requests(), retries);
        queues.batches_keyless_records = destination.batches_keyless_records();
        queues.pauses_by_topic = destination.has_address_per_topic();
        Self {
            queues,
            destination,
            reload,
            relay: relay.into(),
            audit: Audit::default(),
            subscriptions: Subscriptions::new(record_loss),
            sends: JoinSet::new(),
            connection: None,
            generation: 0,
            connecting: JoinSet::new(),
            reconnects: Backoff::new(FIRST_RECONNECT_WAIT, MAX_RECONNECT_WAIT, 0),
            outage: None,
            denial: None,
            fatal_error: None,
            has_connected: false,
            has_delivered: false,
            origin: Instant::now(),
            upkeep_at: start,
            answered_at: start,
        }
    }

    /// Sets whether the records of a key keep their order even if their topics differ.
    pub fn order_across_topics(&mut self, is_on: bool) {
        self.queues.orders_across_topics = is_on;
    }

    /// Leaves room for the other topics beside each one, because the records can have several.
    pub fn share_between_topics(&mut self) {
        self.queues.has_several_topics = true;
    }

    /// Gives the records of a stuck topic back, because the caller can let them wait elsewhere.
    pub fn shed_stuck_topics(&mut self, shedding: Shedding) {
        self.queues.shedding = (!self.queues.orders_across_topics).then_some(shedding);
    }

    /// Leaves the pace of the attempts at a closed route to the caller, which defers its rows.
    pub fn defer_closed_routes(&mut self) {
        self.queues.defers_closed_routes = true;
    }

    /// Waits at most `limit` for the open records, and returns the remaining reports.
    pub async fn close(mut self, limit: Duration) -> Vec<Delivery> {
        self.withdraw_all(limit).await;
        let _ = timeout(limit, self.subscriptions.finish(self.connection.as_ref())).await;
        if let Some(connection) = &self.connection {
            let _ = timeout(limit.min(AUDIT_GRACE), self.audit.finish(connection)).await;
        }
        self.queues.reports
    }

    fn now(&self) -> Moment {
        Moment::since_origin(self.origin.elapsed())
    }

    /// Starts everything that is due, and returns when more will be.
    fn advance(&mut self) -> Moment {
        let now = self.now();
        if now >= self.upkeep_at {
            self.upkeep(now);
        }
        let Some(connection) = &self.connection else {
            self.connect();
            return self.upkeep_at;
        };
        if self.denial.is_some() {
            return self.upkeep_at;
        }
        self.audit.start(connection);
        let generation = self.generation;
        let message = |record| Message { record, relay: Arc::clone(&self.relay) };
        while let Some(Run { ticket, first, later }) = self.queues.start(now, |topic| connection.max_run(topic)) {
            let topic = Arc::clone(&first.topic);
            let first = message(first);
            let later = later.into_iter().map(message).collect();
            let connection = Arc::clone(connection);
            let address = connection.subscriber_address(&first).map(|address| self.subscriptions.address(address));
            let send = move |first, later| -> Pending<usize> {
                let connection = Arc::clone(&connection);
                match &address {
                    Some(address) => Box::pin(Arc::clone(address).send(connection, first, later)),
                    None => connection.send_run(first, later),
                }
            };
            let destination = Arc::clone(&self.destination);
            let sent = send(first.clone(), later);
            self.sends.spawn(async move {
                let mut outcome = sent.await;
                // An unfit message has not reached the server.
                if outcome.as_ref().is_err_and(|error| error.kind == ErrorKind::Unfit)
                    && let Some(Ok(smaller)) = first.with_less_trace_context().map(|less| destination.fit(less))
                {
                    outcome = send(smaller, Vec::new()).await;
                }
                Answer { ticket, generation, topic, outcome }
            });
        }
        let shed_at = self.queues.shed(now);
        self.queues.next_start(now).into_iter().chain(shed_at).fold(self.upkeep_at, Moment::min)
    }

    fn upkeep(&mut self, now: Moment) {
        self.upkeep_at = now.after(UPKEEP_INTERVAL);
        self.queues.expire(now);
        self.audit.renew(now);
        self.subscriptions.upkeep(self.connection.as_ref());
        if let Some(destination) = (self.reload)() {
            self.destination = destination;
            self.denial = None;
            self.disconnect();
        }
        let is_idle = self.sends.is_empty() && self.connecting.is_empty() && now.since(self.answered_at) >= PROBE_AFTER;
        if is_idle && let Some(connection) = self.connection.clone() {
            self.connecting.spawn(async move { Arc::clone(&connection).probe().await.map(|()| connection) });
        }
    }

    fn connect(&mut self) {
        if !self.connecting.is_empty() || self.fatal_error.is_some() {
            return;
        }
        let wait = if self.outage.is_some() { self.reconnects.next_wait() } else { Duration::ZERO };
        let destination = Arc::clone(&self.destination);
        self.connecting.spawn(async move {
            sleep(wait).await;
            destination.connect().await
        });
    }

    fn connected(&mut self, outcome: Result<Arc<dyn Connection>, SendError>) {
        match outcome {
            Ok(connection) => {
                self.connection = Some(connection);
                self.has_connected = true;
                self.answered_at = self.now();
                self.outage = None;
            }
            Err(error) if error.kind == ErrorKind::Denied && !self.has_connected => self.give_up(&error),
            Err(error) => self.lose_connection(&error),
        }
    }

    fn answered(&mut self, answer: Answer, now: Moment) {
        let is_current = answer.generation == self.generation;
        match answer.outcome.as_ref().map_err(|error| (error.kind, error)) {
            Ok(_) => {
                self.audit.add(&answer.topic, now);
                self.has_delivered = true;
                self.denial = None;
                self.reconnects.reset();
            }
            Err((ErrorKind::Unreachable, error)) if is_current => self.lose_connection(error),
            Err((ErrorKind::Denied, error)) if is_current && !self.has_delivered => self.denial = Some(error.clone()),
            Err(_) => {}
        }
        self.answered_at = now;
        self.queues.finish(answer.ticket, answer.outcome, now);
        if self.sends.is_empty()
            && let Some(denial) = self.denial.take()
        {
            self.give_up(&denial);
        }
    }

    fn disconnect(&mut self) {
        self.connection = None;
        self.connecting = JoinSet::new();
        self.generation += 1;
    }

    fn lose_connection(&mut self, error: &SendError) {
        self.disconnect();
        self.outage = Some(Problem::clone(&error.message));
    }

    fn give_up(&mut self, error: &SendError) {
        self.disconnect();
        self.fatal_error = Some(Failure::new(Class::Configuration, error.message.clone()));
        self.queues.withdraw_waiting();
    }

    async fn withdraw_all(&mut self, limit: Duration) {
        self.queues.withdraw_waiting();
        let answers = async {
            while let Some(answer) = self.sends.join_next().await {
                self.answered(result_of(answer), self.now());
            }
        };
        // After a timeout, the remaining records are withdrawn.
        let _ = timeout(limit, answers).await;
        self.sends = JoinSet::new();
        self.denial = None;
        self.queues.withdraw_open();
    }
}

impl Sink for KeyOrdered {
    fn publish(&mut self, ticket: Ticket, record: &Record) -> Result<(), Refusal> {
        if let Some(failure) = self.fatal_error() {
            return Err(failure.into());
        }
        self.queues.push(ticket, Arc::new(record.clone()), self.now());
        Ok(())
    }

    async fn next_deliveries(&mut self, into: &mut Vec<Delivery>) {
        // No await may separate a failure from its report, or the caller could publish a record that overtakes it.
        while self.queues.reports.is_empty() {
            let wake_at = self.origin + self.advance().elapsed();
            if !self.queues.reports.is_empty() {
                break;
            }
            tokio::select! {
                Some(first) = self.sends.join_next() => {
                    let now = self.now();
                    self.answered(result_of(first), now);
                    while let Some(answer) = self.sends.try_join_next() {
                        self.answered(result_of(answer), now);
                    }
                }
                Some(outcome) = self.connecting.join_next() => {
                    self.connected(result_of(outcome));
                    break;
                }
                () = sleep_until(wake_at) => {}
            }
        }
        into.append(&mut self.queues.reports);
    }

    fn window(&self) -> Window {
        self.queues.window(self.now())
    }

    fn fatal_error(&self) -> Option<Failure> {
        self.fatal_error.clone()
    }

    fn outage(&self) -> Option<&Problem> {
        self.outage.as_ref()
    }

    async fn reset(&mut self) -> Result<(), Failure> {
        self.withdraw_all(RESET_GRACE).await;
        Ok(())
    }
}

impl fmt::Debug for KeyOrdered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyOrdered").field("outage", &self.outage).finish_non_exhaustive()
    }
}

/// A task is canceled only together with its set, so an error is a panic.
fn result_of<T>(joined: Result<T, JoinError>) -> T {
    joined.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}
