//! Tests of specific session behaviours, and the driver that they share. The simulation searches for the cases that
//! these tests miss.

mod bisection;
mod dead_letters;
mod delivery;
mod descriptions;
mod divergence;
mod exactly_once;
mod progress;
mod protocol;
mod shutdown;

use crate::codes;
use crate::dlq::Request;
use crate::problem::Problem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::simulation::server::{TABLES, description, foreign_row, frame, relation, row};
use super::simulation::world::outboxes;
use super::*;
use crate::diagnostics::failure::{Class, Failure};
use crate::dlq;
use crate::dlq::{Conclusion, DeadLetter, OnBadRow, Parked, ParkingKey, Policy, WalRow};
use crate::position::{Identity, Place, SettledRows, Timeline};
use crate::protocol::frame::{Keepalive, StatusUpdate};
use crate::protocol::lsn::Lsn;
use crate::protocol::pgoutput::{Begin, Cell, Commit, Insert, Message};
use crate::record::{Headers, Record};
use crate::time::Timestamp;
use crate::wal::feedback;

const OUTBOX: usize = 0;
const FOREIGN: usize = 2;
const START: u64 = 0x1000;
const DEAD_LETTER: DeadLetterId = DeadLetterId(7);

/// A session and a manual clock. Its methods pass inputs to the session and poll it.
struct Driver {
    session: Session,
    now: Moment,
}

/// A summary of an [`Action`] that tests can compare.
#[derive(Debug, PartialEq, Eq)]
enum Polled {
    Publish(u64),
    Describe(u32),
    DeadLetter(u64, dlq::Cause),
    Conclude(i64, Conclusion),
    TakeInventory,
    Reset,
    Checkpoint(u64),
    Commit(u64),
    Confirm(u64),
    /// A status update that requests a reply from the server.
    RequestReply(u64),
    Notice(Notice),
    End(End),
}

impl Driver {
    fn new() -> Self {
        Self::with(Settings { dlq_policy: stopping(), ..Settings::default() })
    }

    fn with(settings: Settings) -> Self {
        Self::at(start(), settings)
    }

    /// Creates a session that has already received its relations and the description, and sent its first status update.
    fn at(start: Start, settings: Settings) -> Self {
        let now = Moment::since_origin(Duration::from_secs(100));
        let confirmed = start.retraces_from.unwrap_or(start.checkpointed).get();
        let mut driver = Self { session: Session::new(settings, outboxes(), start, now), now };
        driver.send_shape(0).receive(&relation(FOREIGN, 0));
        assert!(driver.poll_all().contains(&Polled::Confirm(confirmed)));
        driver
    }

    /// Returns the next session of the same process, as after a reconnect.
    fn next(&self, end: &End, timeline: u32) -> Self {
        Self::at(self.start_of_next(end, timeline), self.session.settings.clone())
    }

    /// Like [`next`](Self::next), but starts with this DLQ inventory.
    fn next_with(&self, end: &End, inventory: Inventory) -> Self {
        Self::at(Start { inventory, ..self.start_of_next(end, 1) }, self.session.settings.clone())
    }

    fn start_of_next(&self, end: &End, timeline: u32) -> Start {
        Start {
            checkpointed: self.session.checkpointed_position(),
            commit_time: end.commit_time,
            first_pending: end.first_pending,
            settled_ahead: Arc::clone(&end.settled_ahead),
            bisection: (*end.bisection).clone(),
            first_ticket: end.next_ticket,
            ..Start::at(end.position, Timeline(timeline), 2)
        }
    }

    fn receive(&mut self, message: &Message<'_>) -> &mut Self {
        self.session.receive(&frame(0, message), self.now);
        self
    }

    /// Sends a `Relation` message with this shape for the outbox, followed by its description.
    fn send_shape(&mut self, shape: u8) -> &mut Self {
        self.receive(&relation(OUTBOX, shape)).describe(shape)
    }

    fn describe(&mut self, shape: u8) -> &mut Self {
        self.session.described(TABLES[OUTBOX].0, &description(OUTBOX, shape));
        self
    }

    fn begin(&mut self, commit_lsn: u64) -> &mut Self {
        let final_lsn = Lsn::new(commit_lsn);
        self.receive(&Message::Begin(Begin { final_lsn, commit_time: Timestamp::default(), xid: 1 }))
    }

    fn rows(&mut self, count: usize) -> &mut Self {
        for _ in 0..count {
            self.row_of(10);
        }
        self
    }

    /// Sends a row with a payload of `length` bytes.
    fn row_of(&mut self, length: usize) -> &mut Self {
        let payload = Bytes::from(vec![b'x'; length]);
        let new = row(0, "00000000-0000-4000-8000-000000000001", "order", "1", &payload);
        self.receive(&Message::Insert(Insert { relation: TABLES[OUTBOX].0, new }))
    }

    /// Sends a row with this key, or with a NULL key.
    fn row_of_key(&mut self, key: Option<&str>) -> &mut Self {
        let payload = Bytes::from_static(b"x");
        let mut new = row(0, "00000000-0000-4000-8000-000000000001", "order", key.unwrap_or_default(), &payload);
        if key.is_none() {
            new.cells[2] = Cell::Null;
        }
        self.receive(&Message::Insert(Insert { relation: TABLES[OUTBOX].0, new }))
    }

    /// Sends a row that routes to no topic, and so cannot be converted to a record.
    fn bad_row(&mut self, key: &str) -> &mut Self {
        let payload = Bytes::from_static(b"x");
        let mut new = row(0, "00000000-0000-4000-8000-000000000001", "order", key, &payload);
        new.cells[1] = Cell::Null;
        self.receive(&Message::Insert(Insert { relation: TABLES[OUTBOX].0, new }))
    }

    /// Sends a row at this WAL position.
    fn row_at(&mut self, wal: u64) -> &mut Self {
        let payload = Bytes::from_static(b"x");
        let new = row(0, "00000000-0000-4000-8000-000000000001", "order", "1", &payload);
        let insert = Message::Insert(Insert { relation: TABLES[OUTBOX].0, new });
        self.session.receive(&frame(wal, &insert), self.now);
        self
    }

    fn foreign_row(&mut self) -> &mut Self {
        self.receive(&Message::Insert(Insert { relation: TABLES[FOREIGN].0, new: foreign_row(0) }))
    }

    fn commit(&mut self, commit_lsn: u64, commit_end: u64) -> &mut Self {
        let (commit_lsn, end_lsn) = (Lsn::new(commit_lsn), Lsn::new(commit_end));
        self.receive(&Message::Commit(Commit { flags: 0, commit_lsn, end_lsn, commit_time: Timestamp::default() }))
    }

    /// Sends a transaction with `count` outbox rows. Its commit record is 0x30 bytes long.
    fn transaction(&mut self, commit_lsn: u64, count: usize) -> &mut Self {
        self.begin(commit_lsn).rows(count).commit(commit_lsn, commit_lsn + 0x30)
    }

    fn keepalive(&mut self, wal_end: u64, reply_requested: bool) -> &mut Self {
        let keepalive = Keepalive { wal_end: Lsn::new(wal_end), server_time: Timestamp::default(), reply_requested };
        self.session.receive(&Frame::Keepalive(keepalive), self.now);
        self
    }

    /// Polls the session once.
    fn poll(&mut self) -> Option<Polled> {
        Some(match self.session.poll(self.now)? {
            Action::Publish(ticket, _) => Polled::Publish(ticket.0),
            Action::Describe(relation, table) => {
                // The tests' dead letters have an empty row, so their OID is 0.
                assert!([TABLES[OUTBOX].0, 0].contains(&relation), "{relation}");
                assert_eq!(table, &outboxes()[OUTBOX].table);
                Polled::Describe(relation)
            }
            Action::DeadLetter(ticket, dead_letter) => Polled::DeadLetter(ticket.0, dead_letter.cause),
            Action::Conclude(id, conclusion) => Polled::Conclude(id.0, conclusion),
            Action::TakeInventory => Polled::TakeInventory,
            Action::ResetSink => Polled::Reset,
            Action::Checkpoint(progress) => Polled::Checkpoint(progress.position.get()),
            Action::Commit(progress) => Polled::Commit(progress.position.get()),
            Action::Confirm(StatusUpdate { confirmed, reply_requested: false }) => Polled::Confirm(confirmed.get()),
            Action::Confirm(StatusUpdate { confirmed, reply_requested: true }) => Polled::RequestReply(confirmed.get()),
            Action::LookUpName(_) | Action::ReportRename(_) => unreachable!("these sessions follow no renames"),
            Action::Separate(..) | Action::Step(_) => unreachable!("these sessions have no topic queues"),
            Action::Notice(notice) => Polled::Notice(notice),
            Action::End(end) => Polled::End(end),
        })
    }

    /// Polls the session until it has no more actions.
    fn poll_all(&mut self) -> Vec<Polled> {
        std::iter::from_fn(|| self.poll()).collect()
    }

    /// Like [`poll_all`](Self::poll_all), but omits plain status updates that confirm `confirmed`.
    fn poll_all_except(&mut self, confirmed: u64) -> Vec<Polled> {
        self.poll_all().into_iter().filter(|polled| *polled != Polled::Confirm(confirmed)).collect()
    }

    fn end(&mut self) -> End {
        match self.poll_all().pop() {
            Some(Polled::End(end)) => end,
            other => panic!("the session has not ended: {other:?}"),
        }
    }

    fn deliver(&mut self, ticket: u64) -> &mut Self {
        self.session.delivery_reported(Delivery { ticket: Ticket(ticket), outcome: Ok(()) }, self.now);
        self
    }

    fn fail(&mut self, ticket: u64, class: Class) -> &mut Self {
        let outcome = Err(Failure::new(class, Problem::new(codes::UNEXPECTED, "it failed")));
        self.session.delivery_reported(Delivery { ticket: Ticket(ticket), outcome }, self.now);
        self
    }

    fn refuse(&mut self, ticket: u64, refusal: Refusal) -> &mut Self {
        self.session.refused(Ticket(ticket), refusal, self.now);
        self
    }

    fn reset_succeeds(&mut self) -> &mut Self {
        self.session.sink_reset(Ok(()), self.now);
        self
    }

    fn checkpoint_succeeds(&mut self) -> &mut Self {
        self.session.checkpointed();
        self
    }

    fn lose_source(&mut self) -> &mut Self {
        self.session.source_lost(self.now);
        self
    }

    fn stop(&mut self) -> &mut Self {
        self.session.stop(self.now);
        self
    }

    fn wait(&mut self, time: Duration) -> &mut Self {
        self.now = self.now.after(time);
        self
    }

    /// Advances the clock to the session's deadline, and returns the time waited.
    fn wait_for_deadline(&mut self) -> Duration {
        let wait = self.session.deadline(self.now).since(self.now);
        assert!(wait > Duration::ZERO, "the deadline has passed, so the driver would spin");
        self.now = self.now.after(wait);
        wait
    }

    fn watermark(&self) -> u64 {
        self.session.watermark().get()
    }
}

/// Returns a start with one open dead letter, which parks the default key of the tests' rows.
fn start_with_dead_letter() -> Start {
    let first = Place {
        commit_lsn: Lsn::new(0x800),
        ordinal: 0,
        commit_time: Timestamp::from_postgres_micros(0),
        is_filled: false,
    };
    let parked = vec![Parked { key: parking_key(), entries: 1, first, has_failed: true }];
    Start { inventory: Inventory { entries: 1, parked, roots: 1, parked_bytes: 0 }, ..start() }
}

fn parking_key() -> ParkingKey {
    let (route, key) = (Some(Bytes::from_static(b"order")), Bytes::from_static(b"1"));
    ParkingKey { table: outboxes()[OUTBOX].table.clone(), route, key }
}

fn marked(request: Request) -> Vec<Marked> {
    let identity = Identity { timeline: Timeline(1), commit_lsn: Lsn::new(0x800), ordinal: 0 };
    let (topic, headers) = (std::sync::Arc::from("order"), Headers::new());
    let (key, value, timestamp_ms, is_dated_by_row, partition) = (None, None, 0, false, None);
    let record = Record { identity, topic, key, value, headers, timestamp_ms, is_dated_by_row, partition };
    let dead_letter = WalRow::default().to_dead_letter(identity, row_cause("it was bad"), Some(record));
    vec![Marked {
        id: DEAD_LETTER,
        request,
        letter: DeadLetter { parking_key: Some(parking_key()), ..dead_letter },
        fetched: None,
    }]
}

/// Returns replay requests for dead letters that are parked behind [`DEAD_LETTER`].
fn parked_replays(ids: &[i64]) -> Vec<Marked> {
    let parked = |id: &i64| {
        let [Marked { letter: dead_letter, .. }] = <[_; 1]>::try_from(marked(Request::Replay)).unwrap();
        let dead_letter = DeadLetter { cause: dlq::Cause::Parked, ..dead_letter };
        Marked { id: DeadLetterId(*id), request: Request::Replay, letter: dead_letter, fetched: None }
    };
    ids.iter().map(parked).collect()
}

fn row_cause(reason: &str) -> dlq::Cause {
    dlq::Cause::Row(Problem::new(codes::UNEXPECTED, reason).into())
}

/// Returns a policy that stops on a bad row instead of dead-lettering it.
fn stopping() -> Policy {
    Policy { on_bad_row: OnBadRow::Stop, ..Policy::default() }
}

fn start() -> Start {
    Start::at(Lsn::new(START), Timeline(1), 1)
}

fn publications(tickets: impl IntoIterator<Item = u64>) -> Vec<Polled> {
    tickets.into_iter().map(Polled::Publish).collect()
}

fn refused(class: Class) -> Refusal {
    Refusal::Failed(Failure::new(class, Problem::new(codes::UNEXPECTED, "refused")))
}
