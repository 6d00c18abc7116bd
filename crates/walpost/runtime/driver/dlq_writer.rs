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
use walpost_core::dlq::{Conclusion, DeadLetter, DeadLetterId, Inventory, Marked};
use walpost_core::port::{DeadLetters, Ticket};

/// How often to poll for marked entries while none are being processed.
const LOOK_FOR_MARKED: Duration = Duration::from_secs(1);

/// The initial delay after a poll that returned only known entries. A commit normally becomes visible quickly.
const LOOK_BEHIND: Duration = Duration::from_millis(20);

/// How long the task must be idle before it runs the store's cleanup.
const IDLE: Duration = Duration::from_secs(2);

/// The maximum number of marked entries per poll, so that one store transaction can record all their outcomes.
const MARKED_AT_ONCE: usize = BATCH;

/// The maximum number of dead letters written in one transaction.
const BATCH: usize = 500;

/// A handle to the task that owns the DLQ store.
#[derive(Debug)]
pub struct DlqWriter {
    works: mpsc::Sender<Work>,
    answers: mpsc::Receiver<Result<Answer, Failed>>,
    /// Requests that have not been passed to the task yet.
    orders: VecDeque<Order>,
    is_busy: bool,
    is_overtaking: bool,
    /// When to poll for marked entries next.
    look_at: Instant,
    look_interval: Duration,
    /// The delay before the next poll if the store returns stale results.
    behind_wait: Duration,
    /// When outcomes were last recorded. Rows that are parked soon afterwards may be ready to follow those entries.
    ended_at: Option<Instant>,
    /// When the poll in progress started.
    looking_since: Option<Instant>,
    unread: Option<Unread>,
    /// Whether the task's exit has been reported.
    is_gone: bool,
}

/// A period in which the marked entries could not be read.
#[derive(Debug, Clone)]
pub(super) struct Unread {
    pub(super) since: Instant,
    /// The last error, or `None` if the poll has not returned yet.
    pub(super) reason: Option<Arc<str>>,
}

/// A failure of the DLQ task.
#[derive(Debug)]
pub(super) enum Failed {
    /// A request from the session failed.
    Order(String),
    /// A poll failed. `is_new` is false if the previous poll failed too.
    Look { reason: Arc<str>, is_new: bool },
    /// The task has exited.
    Gone,
}

/// A request from the session.
#[derive(Debug)]
pub(super) enum Order {
    SetAside(Ticket, Box<DeadLetter>),
    Conclude(DeadLetterId, Conclusion),
    TakeInventory,
}

/// One call to the store.
#[derive(Debug)]
enum Work {
    SetAside(Vec<Ticket>, Vec<DeadLetter>),
    Conclude(Vec<(DeadLetterId, Conclusion)>),
    TakeInventory,
    Look(bool),
}

/// The result of one call to the store.
#[derive(Debug)]
pub(super) enum Answer {
    /// These rows are stored durably. Each flag says whether the entry is new.
    SetAside(Vec<(Ticket, bool)>),
    Concluded(Vec<DeadLetterId>),
    Inventory(Inventory),
    Marked(Vec<Marked>),
}

impl DlqWriter {
    /// Starts the task for this store. `describe` formats the store's errors. `is_overtaking` is true if later rows of
    /// a key do not wait for its dead letters.
    ///
    /// Must be called within a `LocalSet`. When the writer is dropped, the task finishes its current call and ends.
    pub fn start<L: DeadLetters + 'static>(
        store: L,
        is_overtaking: bool,
        describe: impl Fn(&L::Error) -> String + 'static,
    ) -> Self {
        Self::looking_every(LOOK_FOR_MARKED, store, is_overtaking, describe)
    }

    pub(super) fn looking_every<L: DeadLetters + 'static>(
        look_interval: Duration,
        mut store: L,
        is_overtaking: bool,
        describe: impl Fn(&L::Error) -> String + 'static,
    ) -> Self {
        let (works, mut incoming) = mpsc::channel(1);
        let (outgoing, answers) = mpsc::channel(1);
        tokio::task::spawn_local(async move {
            while let Some(work) = tidy_until_asked(&mut store, &mut incoming).await {
                let is_look = matches!(work, Work::Look(_));
                let failed = |error| match describe(&error) {
                    reason if is_look => Failed::Look { reason: reason.into(), is_new: true },
                    reason => Failed::Order(reason),
                };
                let answer = perform(&mut store, work).await.map_err(failed);
                if outgoing.send(answer).await.is_err() {
                    break;
                }
            }
        });
        let (orders, look_at) = (VecDeque::new(), Instant::now());
        let behind_wait = LOOK_BEHIND.min(look_interval);
        Self {
            works,
            answers,
            orders,
            is_busy: false,
            is_overtaking,
            look_at,
            look_interval,
            behind_wait,
            ended_at: None,
            looking_since: None,
            unread: None,
            is_gone: false,
        }
    }

    /// Queues a request after all earlier ones.
    pub(super) fn order(&mut self, order: Order) {
        self.orders.push_back(order);
    }

    /// Delays the next poll, with exponential backoff, because the store returned only entries that were known.
    pub(super) fn is_behind(&mut self) {
        self.look_at = Instant::now() + self.behind_wait;
        self.behind_wait = (self.behind_wait * 2).min(self.look_interval);
    }

    /// Resets that backoff, because the store returned a new entry.
    pub(super) fn is_up_to_date(&mut self) {
        self.behind_wait = LOOK_BEHIND.min(self.look_interval);
    }

    fn look_later(&mut self) {
        self.look_at = Instant::now() + self.look_interval;
    }

    /// Waits for the result of a request, or for marked entries if `wants_marked`. Cancel-safe.
    pub(super) async fn answer(&mut self, wants_marked: bool) -> Result<Answer, Failed> {
        loop {
            self.begin(wants_marked);
            let look_at = self.look_at;
            tokio::select! {
                answer = self.answers.recv(), if !self.is_gone => return self.on_answer(answer),
                () = sleep_until(look_at), if wants_marked && !self.is_busy => {}
                else => std::future::pending().await,
            }
        }
    }

    /// Passes the next call to the task if it is idle.
    ///
    /// A due poll goes first. A busy parked key always has another row to write, and it takes a poll to learn that the
    /// key no longer needs to be parked.
    fn begin(&mut self, wants_marked: bool) {
        if self.is_busy || self.is_gone {
            return;
        }
        let look = (wants_marked && Instant::now() >= self.look_at).then_some(Work::Look(self.is_overtaking));
        if let Some(work) = look.or_else(|| self.next_work()) {
            self.is_busy = true;
            self.looking_since = matches!(work, Work::Look(_)).then(Instant::now);
            // If the task has exited, the closed response channel reports that.
            let _ = self.works.try_send(work);
        }
    }

    /// Takes the first request and batches it with the requests of the same kind that directly follow it.
    fn next_work(&mut self) -> Option<Work> {
        Some(match self.orders.pop_front()? {
            Order::SetAside(ticket, letter) => {
                let (mut tickets, mut letters) = (vec![ticket], vec![*letter]);
                while letters.len() < BATCH
                    && let Some(Order::SetAside(..)) = self.orders.front()
                    && let Some(Order::SetAside(ticket, letter)) = self.orders.pop_front()
                {
                    tickets.push(ticket);
                    letters.push(*letter);
                }
                Work::SetAside(tickets, letters)
            }
            Order::Conclude(letter, conclusion) => {
                let mut ends = vec![(letter, conclusion)];
                while let Some(Order::Conclude(..)) = self.orders.front()
                    && let Some(Order::Conclude(letter, conclusion)) = self.orders.pop_front()
                {
                    ends.push((letter, conclusion));
                }
                Work::Conclude(ends)
            }
            Order::TakeInventory => Work::TakeInventory,
        })
    }

    fn on_answer(&mut self, answer: Option<Result<Answer, Failed>>) -> Result<Answer, Failed> {
        self.is_busy = false;
        let looked_since = self.looking_since.take();
        let mut answer = answer.unwrap_or(Err(Failed::Gone));
        match &mut answer {
            Ok(Answer::Marked(marked)) => {
                self.unread = None;
                // If any entries were marked, there may be more.
                if marked.is_empty() { self.look_later() } else { self.look_at = Instant::now() }
            }
            Ok(Answer::Inventory(_)) => self.unread = None,
            Ok(Answer::Concluded(_)) => self.ended_at = Some(Instant::now()),
            Ok(Answer::SetAside(_)) => {
                if self.ended_at.is_some_and(|ended_at| ended_at.elapsed() < self.look_interval) {
                    self.look_at = Instant::now();
                }
            }
            Err(Failed::Look { reason, is_new }) => {
                let since = self.unread.as_ref().map(|unread| unread.since);
                *is_new = since.is_none();
                let since = since.or(looked_since).unwrap_or_else(Instant::now);
                self.unread = Some(Unread { since, reason: Some(Arc::clone(reason)) });
                self.look_later();
            }
            Err(Failed::Order(_)) => {
                self.orders.clear();
                self.look_later();
            }
            Err(Failed::Gone) => {
                self.is_gone = true;
                self.orders.clear();
            }
        }
        answer
    }

    /// Returns since when the marked entries have been unknown, if the last poll failed or a poll is in progress.
    pub(super) fn unread(&self) -> Option<Unread> {
        self.unread.clone().or(self.looking_since.map(|since| Unread { since, reason: None }))
    }
}

/// Waits for the next call, and runs the store's cleanup while idle. There are no calls while no entry is open, but
/// finished entries still expire.
async fn tidy_until_asked<L: DeadLetters>(store: &mut L, incoming: &mut mpsc::Receiver<Work>) -> Option<Work> {
    loop {
        match timeout(IDLE, incoming.recv()).await {
            Ok(work) => return work,
            Err(_) => store.tidy().await,
        }
    }
}

async fn perform<L: DeadLetters>(store: &mut L, work: Work) -> Result<Answer, L::Error> {
    Ok(match work {
        Work::SetAside(tickets, letters) => {
            let new = store.set_aside(&letters).await?;
            Answer::SetAside(tickets.into_iter().zip(new).collect())
        }
        Work::Conclude(ends) => {
            store.conclude(&ends).await?;
            Answer::Concluded(ends.into_iter().map(|(letter, _)| letter).collect())
        }
        Work::TakeInventory => Answer::Inventory(store.inventory().await?),
        Work::Look(is_overtaking) => Answer::Marked(store.marked(MARKED_AT_ONCE, is_overtaking).await?),
    })
}
