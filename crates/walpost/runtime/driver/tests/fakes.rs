//! Fake adapters that follow a script and record their calls.

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::rc::Rc;

use walpost_core::codes;
use walpost_core::dlq::ParkingKey;
use walpost_core::dlq::{Conclusion, DeadLetter, DeadLetterId, Inventory, Marked};
use walpost_core::port::{Checkpoints, DeadLetters, Delivery, Describe, Refusal, Sink, Ticket};
use walpost_core::position::{Checkpoint, Epoch};
use walpost_core::problem::Problem;
use walpost_core::protocol::frame::StatusUpdate;
use walpost_core::record::Record;
use walpost_core::table::description::Description;
use walpost_core::table::name_lookup::{NameLookup, NameRequest};

use super::*;

/// The calls that the fakes recorded.
#[derive(Debug, Default)]
pub(super) struct Seen {
    pub(super) confirmed: RefCell<Vec<u64>>,
    pub(super) published: RefCell<Vec<u64>>,
    /// The position of each commit, and how many records were published before it.
    pub(super) committed: RefCell<Vec<(u64, usize)>>,
    /// The rows that the transactional sink dead-lettered, in order.
    pub(super) failed: RefCell<Vec<u64>>,
    /// The outcomes that the transactional sink recorded, in order.
    pub(super) concluded: RefCell<Vec<(DeadLetterId, Conclusion)>>,
    pub(super) resets: Cell<u32>,
    pub(super) taken: Cell<usize>,
    pub(super) is_closed: Cell<bool>,
    pub(super) is_finished: Cell<bool>,
    pub(super) queries: Cell<u32>,
    pub(super) is_catalog_dropped: Cell<bool>,
}

/// A stream that yields its frames and then either blocks or ends.
pub(super) struct Stream {
    pub(super) seen: Rc<Seen>,
    pub(super) frames: VecDeque<Frame>,
    pub(super) ends: bool,
    /// Frames that are yielded only after a sink reset has started.
    pub(super) during_reset: VecDeque<Frame>,
}

#[derive(Debug, thiserror::Error)]
#[error("the stream has ended")]
pub(super) struct StreamEnded;

impl Source for Stream {
    type Error = StreamEnded;

    async fn next_frames(&mut self, into: &mut Vec<Frame>) -> Result<(), StreamEnded> {
        loop {
            let is_resetting = self.seen.resets.get() > 0;
            let next =
                self.frames.pop_front().or_else(|| is_resetting.then(|| self.during_reset.pop_front()).flatten());
            match next {
                Some(frame) => {
                    self.seen.taken.set(self.seen.taken.get() + 1);
                    into.push(frame);
                    return Ok(());
                }
                None if self.ends => return Err(StreamEnded),
                None => pending().await,
            }
        }
    }

    fn confirm(&mut self, status: StatusUpdate) -> Result<(), StreamEnded> {
        self.seen.confirmed.borrow_mut().push(status.confirmed.get());
        Ok(())
    }

    async fn finish(self) {
        self.seen.is_finished.set(true);
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.seen.is_closed.set(true);
    }
}

/// A sink that reports the same outcome for every record, and whose reset or commit can hang.
pub(super) struct Broker {
    pub(super) seen: Rc<Seen>,
    pub(super) outcome: Result<(), Failure>,
    pub(super) reports: Vec<Delivery>,
    pub(super) reset_ends: bool,
    pub(super) commit_ends: bool,
    pub(super) commit_failure: Option<Failure>,
    /// The number of DLQ writes to refuse with a full queue.
    pub(super) full_for: u32,
    pub(super) dlq_failure: Option<Failure>,
    pub(super) verdict: Option<Failure>,
}

impl Sink for Broker {
    fn publish(&mut self, ticket: Ticket, _: &Record) -> Result<(), Refusal> {
        self.seen.published.borrow_mut().push(ticket.0);
        self.reports.push(Delivery { ticket, outcome: self.outcome.clone() });
        Ok(())
    }

    async fn next_deliveries(&mut self, into: &mut Vec<Delivery>) {
        if self.reports.is_empty() && self.verdict.is_none() {
            pending::<()>().await;
        }
        into.append(&mut self.reports);
    }

    fn fatal_error(&self) -> Option<Failure> {
        self.verdict.clone()
    }

    async fn reset(&mut self) -> Result<(), Failure> {
        self.seen.resets.set(self.seen.resets.get() + 1);
        if !self.reset_ends {
            pending::<()>().await;
        }
        self.outcome = Ok(());
        Ok(())
    }
}

impl TransactionalSink for Broker {
    fn needs_reopening(&self) -> bool {
        false
    }

    async fn commit(&mut self, checkpoint: &Checkpoint) -> Result<(), Failure> {
        self.seen.committed.borrow_mut().push((checkpoint.position.get(), self.seen.published.borrow().len()));
        if !self.commit_ends {
            pending::<()>().await;
        }
        self.commit_failure.clone().map_or(Ok(()), Err)
    }

    fn write_dead_letter(&mut self, entry: &DeadLetter) -> Result<bool, Refusal> {
        self.accept_dlq_write()?;
        self.seen.failed.borrow_mut().push(entry.identity.ordinal);
        Ok(true)
    }

    fn conclude(&mut self, id: DeadLetterId, conclusion: &Conclusion) -> Result<(), Refusal> {
        self.accept_dlq_write()?;
        self.seen.concluded.borrow_mut().push((id, conclusion.clone()));
        Ok(())
    }
}

impl Broker {
    fn accept_dlq_write(&mut self) -> Result<(), Refusal> {
        if self.full_for > 0 {
            self.full_for -= 1;
            return Err(Refusal::Full);
        }
        self.dlq_failure.clone().map_or(Ok(()), |failure| Err(failure.into()))
    }
}

/// A checkpoint store that returns the same result for every write.
pub(super) struct Store(pub(super) Result<(), StoreError>);

#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(super) enum StoreError {
    #[error("another relay claimed the checkpoint")]
    Fenced,
}

impl Checkpoints for Store {
    type Error = StoreError;

    async fn load(&mut self) -> Result<Option<Checkpoint>, StoreError> {
        Ok(None)
    }

    async fn claim(&mut self, _: &Checkpoint) -> Result<Epoch, StoreError> {
        Ok(Epoch(1))
    }

    async fn save(&mut self, _: &Checkpoint) -> Result<(), StoreError> {
        self.0
    }
}

/// A catalog that fails `failures` times before it responds, or never responds.
pub(super) struct FakeCatalog {
    pub(super) seen: Rc<Seen>,
    pub(super) failures: u32,
    pub(super) answers: bool,
    /// Whether its errors count as silence from the server.
    pub(super) is_silent: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("the catalog is unreachable")]
pub(super) struct CatalogError {
    pub(super) is_silent: bool,
}

impl Describe for FakeCatalog {
    type Error = CatalogError;

    async fn look_up_name(&mut self, _: &NameRequest) -> Result<NameLookup, CatalogError> {
        Ok(NameLookup::default())
    }

    async fn describe(&mut self, relation: u32) -> Result<Description, CatalogError> {
        assert_eq!(relation, RELATION);
        self.seen.queries.set(self.seen.queries.get() + 1);
        if !self.answers {
            pending::<()>().await;
        }
        let is_failing = self.seen.queries.get() <= self.failures;
        if is_failing { Err(CatalogError { is_silent: self.is_silent }) } else { Ok(Description::default()) }
    }
}

impl Drop for FakeCatalog {
    fn drop(&mut self) {
        self.seen.is_catalog_dropped.set(true);
    }
}

/// An in-memory DLQ store that fails `failures` times before it works.
#[derive(Clone, Default)]
pub(super) struct FakeDlq {
    pub(super) kept: Rc<RefCell<Vec<DeadLetter>>>,
    pub(super) batches: Rc<Cell<u32>>,
    pub(super) marked: Rc<RefCell<Vec<Marked>>>,
    /// Whether every poll returns the same marked entries.
    pub(super) is_stale: bool,
    pub(super) polls: Rc<Cell<u32>>,
    pub(super) ended: Rc<RefCell<Vec<(DeadLetterId, Conclusion)>>>,
    pub(super) failures: Rc<Cell<u32>>,
    /// The number of polls that fail.
    pub(super) failing_polls: Rc<Cell<u32>>,
}

#[derive(Debug, thiserror::Error)]
#[error("the DLQ store is unreachable")]
pub(super) struct DlqError;

impl FakeDlq {
    fn attempt(failures: &Cell<u32>) -> Result<(), DlqError> {
        match failures.get() {
            0 => Ok(()),
            count => {
                failures.set(count - 1);
                Err(DlqError)
            }
        }
    }
}

impl DeadLetters for FakeDlq {
    type Error = DlqError;

    async fn are_unparked(&mut self, _: &[ParkingKey]) -> Result<bool, DlqError> {
        Ok(false)
    }

    async fn inventory(&mut self) -> Result<Inventory, DlqError> {
        Self::attempt(&self.failures).map(|()| Inventory::default())
    }

    async fn write(&mut self, entries: &[DeadLetter]) -> Result<Vec<bool>, DlqError> {
        Self::attempt(&self.failures)?;
        self.batches.set(self.batches.get() + 1);
        self.kept.borrow_mut().extend_from_slice(entries);
        Ok(vec![true; entries.len()])
    }

    async fn marked(&mut self, _: usize, _: bool) -> Result<Vec<Marked>, DlqError> {
        self.polls.set(self.polls.get() + 1);
        let marked = || if self.is_stale { self.marked.borrow().clone() } else { self.marked.take() };
        Self::attempt(&self.failing_polls).map(|()| marked())
    }

    async fn tidy(&mut self) {}

    async fn conclude(&mut self, ends: &[(DeadLetterId, Conclusion)]) -> Result<(), DlqError> {
        Self::attempt(&self.failures).map(|()| self.ended.borrow_mut().extend_from_slice(ends))
    }
}

impl From<StoreError> for Problem {
    fn from(error: StoreError) -> Self {
        Self::new(codes::UNEXPECTED, error.to_string())
    }
}

impl From<CatalogError> for Problem {
    fn from(error: CatalogError) -> Self {
        Self::new(codes::UNEXPECTED, error.to_string())
    }
}

impl From<DlqError> for Problem {
    fn from(error: DlqError) -> Self {
        Self::new(codes::UNEXPECTED, error.to_string()).hint("restart it")
    }
}
