//! Tests of the driver against fake adapters.

mod catalog;
mod dlq;
mod ending;
mod fakes;
mod transactions;

use std::future::{Future, pending};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use fakes::{Broker, CatalogError, FakeCatalog, FakeDlq, Seen, Store, Stream, StreamEnded};
use tokio::task::LocalSet;
use walpost_core::codes;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::position::{Checkpoint, Epoch, SystemIdentifier, Timeline};
use walpost_core::problem::Problem;
use walpost_core::protocol::frame::XLogData;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::protocol::pgoutput;
use walpost_core::protocol::pgoutput::{Begin, Column, Commit, Insert, Message, Relation, Tuple};
use walpost_core::router::outbox::{Outbox, Outboxes};
use walpost_core::router::{Mapping, Router};
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_core::util::backoff::Backoff;
use walpost_core::wal::session::{Settings, Start, TransactionLimits};

use super::describer::DescribeTimeouts;
use super::*;
use crate::telemetry::status::SharedStatus;

/// Returns a problem whose code does not matter.
fn problem(what: &str) -> Problem {
    Problem::new(codes::UNEXPECTED, what)
}

const START: u64 = 0x1000;
const RELATION: u32 = 16_401;
const DRAIN: Duration = Duration::from_millis(200);

/// The fake adapters and settings of one test.
struct Fixture {
    seen: Rc<Seen>,
    stream: Stream,
    broker: Broker,
    catalog: FakeCatalog,
    dlq_store: Option<FakeDlq>,
    poll_interval: Duration,
    status: SharedStatus,
    settings: Settings,
}

impl Fixture {
    fn new(frames: impl IntoIterator<Item = Frame>) -> Self {
        let seen = Rc::<Seen>::default();
        Self {
            stream: Stream {
                seen: Rc::clone(&seen),
                frames: frames.into_iter().collect(),
                ends: false,
                during_reset: VecDeque::new(),
            },
            broker: Broker {
                seen: Rc::clone(&seen),
                outcome: Ok(()),
                reports: Vec::new(),
                reset_ends: true,
                commit_ends: true,
                commit_failure: None,
                full_for: 0,
                dlq_failure: None,
                verdict: None,
            },
            catalog: FakeCatalog { seen: Rc::clone(&seen), failures: 0, answers: true, is_silent: false },
            dlq_store: None,
            poll_interval: Duration::from_millis(1),
            status: SharedStatus::new(Clock::start()),
            settings: Settings {
                drain_timeout: DRAIN,
                retry_initial: Duration::from_millis(1),
                retry_ceiling: Duration::from_millis(1),
                ..Settings::default()
            },
            seen,
        }
    }

    fn failing(mut self, class: Class) -> Self {
        self.broker.outcome = Err(Failure::new(class, problem("it failed")));
        self
    }

    fn with_hanging_reset(mut self) -> Self {
        self.broker.reset_ends = false;
        self
    }

    fn with_hanging_catalog(mut self) -> Self {
        self.catalog.answers = false;
        self
    }

    /// Runs a session to its end, with a timeout.
    async fn run(
        self,
        checkpointer: impl FnOnce() -> Checkpointer,
        stop: impl Future<Output = ()>,
        server_gone: impl Future<Output = ()>,
    ) -> Driven<StreamEnded> {
        self.run_with(checkpointer, patient_describer, stop, server_gone).await
    }

    /// Like `run`, with a custom describer.
    async fn run_with(
        self,
        checkpointer: impl FnOnce() -> Checkpointer,
        describer: impl FnOnce(FakeCatalog) -> Describer,
        stop: impl Future<Output = ()>,
        server_gone: impl Future<Output = ()>,
    ) -> Driven<StreamEnded> {
        let Self { seen, stream, mut broker, catalog, dlq_store, poll_interval, status, settings } = self;
        let clock = status.clock();
        let mut session = Session::new(settings, outboxes(), start(), clock.now());
        let task = async {
            let mut recorder = Recorder::new(status);
            let signals = Signals { stop, server_gone, recorder: &mut recorder };
            let describer = describer(catalog);
            let dlq_store = dlq_store.map(|store| DlqWriter::with_poll_interval(poll_interval, store, false));
            let workers = Workers { checkpointer: checkpointer(), describer, dlq_writer: dlq_store };
            let limits =
                super::SinkLimits { room: || walpost_core::port::Window::UNLIMITED, stop: None, may_drain: |_| false };
            let driven = drive(&mut session, stream, &mut broker, workers, signals, clock, limits).await;
            until(|| seen.is_catalog_dropped.get()).await;
            driven
        };
        let limit = tokio::time::timeout(Duration::from_secs(20), LocalSet::new().run_until(task)).await;
        limit.expect("the session ends")
    }
}

/// Formats a DLQ error with a remedy.
fn start() -> Start {
    Start::at(Lsn::new(START), Timeline(1), 1)
}

fn outboxes() -> Outboxes {
    let table = TableName { schema: "public".to_owned(), table: "outbox".to_owned() };
    Arc::from([Outbox { table, router: Router::new(Mapping::default()).unwrap() }])
}

fn template() -> Checkpoint {
    Checkpoint {
        relay: "relay".to_owned(),
        system: SystemIdentifier(1),
        timeline: Timeline(1),
        database: "app".to_owned(),
        slot: "slot".to_owned(),
        position: Lsn::new(START),
        commit_time: None,
        settled_rows: None,
        epoch: Epoch(1),
    }
}

fn healthy_store() -> Checkpointer {
    Checkpointer::start(Store(Ok(())), template(), |_| true)
}

/// Returns a describer that retries almost immediately and never gives up.
fn patient_describer(catalog: FakeCatalog) -> Describer {
    retrying_describer(catalog, Duration::from_millis(1), Duration::MAX)
}

/// Returns a describer that retries after `wait`, and gives up once the server has been silent for `silence`.
fn retrying_describer(catalog: FakeCatalog, wait: Duration, silence: Duration) -> Describer {
    let is_silence = |CatalogError { is_silent }: &CatalogError| *is_silent;
    let timeouts = DescribeTimeouts { backoff: Backoff::new(wait, wait, 0), silence, is_silence };
    Describer::start(catalog, timeouts, async |_, incoming| incoming.recv().await)
}

fn frame(message: &Message<'_>) -> Frame {
    let mut data = BytesMut::new();
    message.encode(&mut data);
    let (wal, server_time) = (Lsn::new(0), Timestamp::default());
    Frame::XLogData(XLogData { wal_start: wal, wal_end: wal, server_time, data: data.freeze() })
}

fn relation() -> Frame {
    let column = |name, type_id| Column { flags: 0, name, type_id, type_modifier: -1 };
    let columns = ["id", "aggregatetype", "aggregateid", "type", "payload"].map(|name| column(name, 25));
    let (namespace, name) = ("public", "outbox");
    let columns = columns.into_iter().collect();
    frame(&Message::Relation(Relation { id: RELATION, namespace, name, replica_identity: b'd', columns }))
}

/// Returns a transaction with one row.
fn transaction(commit_lsn: u64) -> [Frame; 3] {
    let (final_lsn, commit_time) = (Lsn::new(commit_lsn), Timestamp::default());
    let cells = [b"1".as_slice(), b"order", b"7", b"Created", b"{}"].map(pgoutput::Cell::Text).into_iter().collect();
    let commit = Commit { flags: 0, commit_lsn: final_lsn, end_lsn: Lsn::new(commit_lsn + 0x30), commit_time };
    [
        frame(&Message::Begin(Begin { final_lsn, commit_time, xid: 1 })),
        frame(&Message::Insert(Insert { relation: RELATION, new: Tuple { cells } })),
        frame(&Message::Commit(commit)),
    ]
}

fn one_event() -> Vec<Frame> {
    std::iter::once(relation()).chain(transaction(0x2000)).collect()
}

/// Like `one_event`, with the Relation message inside the transaction.
fn one_event_with_inner_relation() -> Vec<Frame> {
    let [begin, insert, commit] = transaction(0x2000);
    vec![begin, relation(), insert, commit]
}

/// Returns a fixture whose sink commits the records and the checkpoint in one transaction.
fn transactional() -> Fixture {
    let mut fixture = Fixture::new(one_event());
    let (interval, timeout) = (Duration::from_secs(60), Duration::from_secs(60));
    fixture.settings.transactions =
        Some(TransactionLimits { interval, max_records: 1000, max_bytes: 1 << 20, timeout });
    fixture
}

/// Completes once the condition holds.
async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}
