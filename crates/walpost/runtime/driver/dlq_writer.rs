//! Runs the session's DLQ requests in order, in a background task that owns the store, so that a slow store blocks
//! nothing else.
//!
//! One batch runs at a time, and requests that arrive meanwhile form the next. A busy parked key therefore costs one
//! transaction per batch rather than one per row.
//!
//! If a batch fails, all outstanding requests are dropped. The session is notified once and resubmits them. A failed
//! poll for marked entries holds up nothing: queued requests still run, and the poll is repeated.
//!
//! If the sink writes dead letters in its own transactions, this task only polls for marked entries.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};
use walpost_core::dlq::deferral::Deferral;
use walpost_core::dlq::topic_queue::{Page, QueueStep};
use walpost_core::dlq::{Conclusion, DeadLetter, DeadLetterId, Inventory, Marked, ParkingKey, TableNames};
use walpost_core::port::{DeadLetters, Ticket};
use walpost_core::problem::Problem;

use crate::backends::dlq::AnyDlq;

/// How often to poll for marked entries while none are being processed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The initial delay after a poll that returned only known entries. A commit normally becomes visible quickly.
const STALE_POLL_DELAY: Duration = Duration::from_millis(20);

/// How long the task must be idle before it runs the store's cleanup.
const IDLE: Duration = Duration::from_secs(2);

/// The maximum number of marked entries per poll, so that one store transaction can record all their outcomes.
const POLL_LIMIT: usize = BATCH;

/// The maximum number of dead letters written in one transaction.
const BATCH: usize = 500;

/// A handle to the task that owns the DLQ store.
#[derive(Debug)]
pub(crate) struct DlqWriter {
    calls: mpsc::Sender<Call>,
    responses: mpsc::Receiver<Result<Response, Failed>>,
    /// Requests that have not been passed to the task yet.
    requests: VecDeque<Request>,
    is_busy: bool,
    is_overtaking: bool,
    /// When to poll for marked entries next.
    poll_at: Instant,
    poll_interval: Duration,
    /// The delay before the next poll if the store returns stale results.
    stale_delay: Duration,
    /// When outcomes were last stored. A row that is parked soon afterwards may be ready for automatic replay, so it
    /// triggers a poll.
    ended_at: Option<Instant>,
    /// When the poll in progress started.
    polling_since: Option<Instant>,
    unread: Option<UnreadableRequests>,
    /// Whether the task's exit has been reported.
    has_exited: bool,
    /// The table names of the dead letters that were open at the start.
    pub(super) table_names: TableNames,
    pub(super) deferral: Deferral,
}

/// A period in which the marked entries could not be read.
#[derive(Debug, Clone)]
pub(super) struct UnreadableRequests {
    pub(super) since: Instant,
    /// The last error, or `None` if the poll has not returned yet.
    pub(super) reason: Option<Arc<Problem>>,
}

/// A failure of the DLQ task.
#[derive(Debug)]
pub(super) enum Failed {
    /// A request from the session failed.
    Request(Problem),
    /// A poll failed. `is_new` is false if the previous poll failed too.
    Poll { reason: Arc<Problem>, is_new: bool },
    /// The task has exited.
    Exited,
}

/// A request from the session.
#[derive(Debug)]
pub(super) enum Request {
    DeadLetter(Ticket, Box<DeadLetter>),
    Separate(Ticket, DeadLetterId, Box<DeadLetter>),
    Step(QueueStep),
    Conclude(DeadLetterId, Conclusion),
    /// With keys, it is enough to find that those are no longer parked.
    TakeInventory(Option<Vec<ParkingKey>>),
}

/// One call to the store.
#[derive(Debug)]
enum Call {
    DeadLetter(Vec<Ticket>, Vec<DeadLetter>),
    Separate(Vec<Ticket>, Vec<(DeadLetterId, DeadLetter)>),
    Step(QueueStep),
    Conclude(Vec<(DeadLetterId, Conclusion)>),
    TakeInventory(Option<Vec<ParkingKey>>),
    Poll(bool),
}

/// The result of one call to the store.
#[derive(Debug)]
pub(super) enum Response {
    /// These rows are stored durably. Each flag says whether the entry is new.
    DeadLetter(Vec<(Ticket, bool)>),
    Stepped(Page),
    Concluded(Vec<DeadLetterId>),
    Inventory(Inventory),
    Unparked(Vec<ParkingKey>),
    Marked(Vec<Marked>),
}

impl DlqWriter {
    /// Starts the task for this store. `describe` formats the store's errors. `is_overtaking` is true if later rows of
    /// a key do not wait for its dead letters.
    ///
    /// Must be called within a `LocalSet`. When the writer is dropped, the task finishes its current call and ends.
    pub(crate) fn start<L: DeadLetters + 'static>(store: L, is_overtaking: bool) -> Self {
        Self::with_poll_interval(POLL_INTERVAL, store, is_overtaking)
    }

    /// Like [`start`](Self::start), for a store whose inventory has been taken.
    pub(crate) fn of(store: AnyDlq, is_overtaking: bool) -> Self {
        let table_names = store.table_names();
        let deferral = store.deferral();
        Self { table_names, deferral, ..Self::start(store, is_overtaking) }
    }

    pub(super) fn with_poll_interval<L: DeadLetters + 'static>(
        poll_interval: Duration,
        mut store: L,
        is_overtaking: bool,
    ) -> Self {
        let (calls, mut incoming) = mpsc::channel(1);
        let (outgoing, responses) = mpsc::channel(1);
        tokio::task::spawn_local(async move {
            while let Some(call) = tidy_while_idle(&mut store, &mut incoming).await {
                let is_poll = matches!(call, Call::Poll(_));
                let failed = |error: L::Error| match Into::<Problem>::into(error) {
                    reason if is_poll => Failed::Poll { reason: reason.into(), is_new: true },
                    reason => Failed::Request(reason),
                };
                let response = perform(&mut store, call).await.map_err(failed);
                if outgoing.send(response).await.is_err() {
                    break;
                }
            }
        });
        let requests = VecDeque::new();
        let poll_at = Instant::now();
        let stale_delay = STALE_POLL_DELAY.min(poll_interval);
        Self {
            calls,
            responses,
            requests,
            is_busy: false,
            is_overtaking,
            poll_at,
            poll_interval,
            stale_delay,
            ended_at: None,
            polling_since: None,
            unread: None,
            has_exited: false,
            table_names: TableNames::new(),
            deferral: Deferral::default(),
        }
    }

    /// Queues a request after all earlier ones.
    pub(super) fn request(&mut self, request: Request) {
        self.requests.push_back(request);
    }

    /// Delays the next poll, with exponential backoff, because the store returned only entries that were known.
    pub(super) fn on_stale_poll(&mut self) {
        self.poll_at = Instant::now() + self.stale_delay;
        self.stale_delay = (self.stale_delay * 2).min(self.poll_interval);
    }

    /// Resets that backoff, because the store returned a new entry.
    pub(super) fn on_fresh_poll(&mut self) {
        self.stale_delay = STALE_POLL_DELAY.min(self.poll_interval);
    }

    fn schedule_poll(&mut self) {
        self.poll_at = Instant::now() + self.poll_interval;
    }

    /// Waits for the result of a request, or for marked entries if `wants_marked`. Cancel-safe.
    pub(super) async fn response(&mut self, wants_marked: bool) -> Result<Response, Failed> {
        loop {
            self.dispatch(wants_marked);
            let poll_at = self.poll_at;
            tokio::select! {
                response = self.responses.recv(), if !self.has_exited => return self.on_response(response),
                () = sleep_until(poll_at), if wants_marked && !self.is_busy => {}
                else => std::future::pending().await,
            }
        }
    }

    /// Sends the next batch of a burst or the next step of a queue at once, so that the server works on it while the
    /// caller handles the last one. A due poll still goes first.
    pub(super) async fn start_next_write(&mut self, wants_marked: bool) {
        let is_write_next = matches!(self.requests.front(), Some(Request::DeadLetter(..) | Request::Step(_)));
        if is_write_next && !self.is_poll_due(wants_marked) {
            self.dispatch(false);
            // The task and its connection share this thread.
            tokio::task::yield_now().await;
        }
    }

    fn is_poll_due(&self, wants_marked: bool) -> bool {
        wants_marked && Instant::now() >= self.poll_at
    }

    /// Passes the next call to the task if it is idle.
    ///
    /// A due poll goes first. A busy parked key always has another row to write, and it takes a poll to learn that the
    /// key no longer needs to be parked.
    fn dispatch(&mut self, wants_marked: bool) {
        if self.is_busy || self.has_exited {
            return;
        }
        let call = if self.is_poll_due(wants_marked) { Some(Call::Poll(self.is_overtaking)) } else { self.next_call() };
        if let Some(call) = call {
            self.is_busy = true;
            self.polling_since = if matches!(call, Call::Poll(_)) { Some(Instant::now()) } else { None };
            // If the task has exited, the closed response channel reports that.
            let _ = self.calls.try_send(call);
        }
    }

    /// Takes the first request and batches it with the requests of the same kind that directly follow it.
    fn next_call(&mut self) -> Option<Call> {
        Some(match self.requests.pop_front()? {
            Request::DeadLetter(ticket, entry) => {
                let mut tickets = vec![ticket];
                let mut entries = vec![*entry];
                while entries.len() < BATCH
                    && let Some(Request::DeadLetter(..)) = self.requests.front()
                    && let Some(Request::DeadLetter(ticket, entry)) = self.requests.pop_front()
                {
                    tickets.push(ticket);
                    entries.push(*entry);
                }
                Call::DeadLetter(tickets, entries)
            }
            Request::Separate(ticket, id, entry) => {
                let mut tickets = vec![ticket];
                let mut rows = vec![(id, *entry)];
                while rows.len() < BATCH
                    && let Some(Request::Separate(..)) = self.requests.front()
                    && let Some(Request::Separate(ticket, id, entry)) = self.requests.pop_front()
                {
                    tickets.push(ticket);
                    rows.push((id, *entry));
                }
                Call::Separate(tickets, rows)
            }
            Request::Step(step) => Call::Step(step),
            Request::Conclude(id, conclusion) => {
                let mut conclusions = vec![(id, conclusion)];
                while let Some(Request::Conclude(..)) = self.requests.front()
                    && let Some(Request::Conclude(id, conclusion)) = self.requests.pop_front()
                {
                    conclusions.push((id, conclusion));
                }
                Call::Conclude(conclusions)
            }
            Request::TakeInventory(keys) => Call::TakeInventory(keys),
        })
    }

    fn on_response(&mut self, response: Option<Result<Response, Failed>>) -> Result<Response, Failed> {
        self.is_busy = false;
        let polled_since = self.polling_since.take();
        let mut response = response.unwrap_or(Err(Failed::Exited));
        match &mut response {
            Ok(Response::Marked(marked)) => {
                self.unread = None;
                // If any entries were marked, there may be more.
                if marked.is_empty() { self.schedule_poll() } else { self.poll_at = Instant::now() }
            }
            Ok(Response::Inventory(_) | Response::Unparked(_)) => self.unread = None,
            Ok(Response::Stepped(_)) => {}
            Ok(Response::Concluded(_)) => {
                self.ended_at = Some(Instant::now());
                // A probe may have succeeded after the last poll.
                self.poll_at = Instant::now();
            }
            Ok(Response::DeadLetter(_)) => {
                if self.ended_at.is_some_and(|ended_at| ended_at.elapsed() < self.poll_interval) {
                    self.poll_at = Instant::now();
                }
            }
            Err(Failed::Poll { reason, is_new }) => {
                let since = self.unread.as_ref().map(|unread| unread.since);
                *is_new = since.is_none();
                let since = since.or(polled_since).unwrap_or_else(Instant::now);
                self.unread = Some(UnreadableRequests { since, reason: Some(Arc::clone(reason)) });
                self.schedule_poll();
            }
            Err(Failed::Request(_)) => {
                self.requests.clear();
                self.schedule_poll();
            }
            Err(Failed::Exited) => {
                self.has_exited = true;
                self.requests.clear();
            }
        }
        response
    }

    /// Returns when the current run of failed polls began, or else when the poll in progress began. Returns `None` if
    /// the last poll succeeded and no other is running.
    pub(super) fn unread(&self) -> Option<UnreadableRequests> {
        self.unread.clone().or(self.polling_since.map(|since| UnreadableRequests { since, reason: None }))
    }
}

/// Waits for the next call, and runs the store's cleanup while idle. There are no calls while no entry is open, but
/// finished entries still expire.
async fn tidy_while_idle<L: DeadLetters>(store: &mut L, incoming: &mut mpsc::Receiver<Call>) -> Option<Call> {
    loop {
        match timeout(IDLE, incoming.recv()).await {
            Ok(call) => return call,
            Err(_) => store.tidy().await,
        }
    }
}

async fn perform<L: DeadLetters>(store: &mut L, call: Call) -> Result<Response, L::Error> {
    Ok(match call {
        Call::DeadLetter(tickets, entries) => {
            let new = store.write(&entries).await?;
            Response::DeadLetter(tickets.into_iter().zip(new).collect())
        }
        Call::Separate(tickets, rows) => {
            let were_queued = store.separate(&rows).await?;
            Response::DeadLetter(tickets.into_iter().zip(were_queued).collect())
        }
        Call::Step(step) => Response::Stepped(store.step(&step).await?),
        Call::Conclude(conclusions) => {
            store.conclude(&conclusions).await?;
            Response::Concluded(conclusions.into_iter().map(|(id, _)| id).collect())
        }
        Call::TakeInventory(Some(keys)) if store.are_unparked(&keys).await? => Response::Unparked(keys),
        Call::TakeInventory(_) => Response::Inventory(store.inventory().await?),
        Call::Poll(is_overtaking) => Response::Marked(store.marked(POLL_LIMIT, is_overtaking).await?),
    })
}
