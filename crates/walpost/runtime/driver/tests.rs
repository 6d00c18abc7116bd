//! Tests of the driver against fake adapters.

mod catalogue;
mod edges;
mod ending;
mod groups;
mod letters;

use std::future::{Future, pending};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use edges::{Away, Broker, Catalogue, Dry, Letters, Seen, Store, Stream};
use tokio::task::LocalSet;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::position::{Checkpoint, Epoch, SystemIdentifier, Timeline};
use walpost_core::protocol::frame::XLogData;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::protocol::pgoutput;
use walpost_core::protocol::pgoutput::{Begin, Column, Commit, Insert, Message, Relation, Tuple};
use walpost_core::router::outbox::{Outbox, Outboxes};
use walpost_core::router::{Options, Router};
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_core::util::backoff::Backoff;
use walpost_core::wal::session::{Settings, Start, TransactionLimits};

use super::*;
use crate::telemetry::status::SharedStatus;

const START: u64 = 0x1000;
const RELATION: u32 = 16_401;
const DRAIN: Duration = Duration::from_millis(200);

/// The fake adapters and settings of one test.
struct Stage {
    seen: Rc<Seen>,
    stream: Stream,
    broker: Broker,
    catalogue: Catalogue,
    letters: Option<Letters>,
    look_interval: Duration,
    board: SharedStatus,
    settings: Settings,
}

impl Stage {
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
                letter_failure: None,
                verdict: None,
            },
            catalogue: Catalogue { seen: Rc::clone(&seen), failures: 0, answers: true, is_silent: false },
            letters: None,
            look_interval: Duration::from_millis(1),
            board: SharedStatus::new(Clock::start()),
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
        self.broker.outcome = Err(Failure::new(class, "it failed"));
        self
    }

    fn with_a_reset_that_never_ends(mut self) -> Self {
        self.broker.reset_ends = false;
        self
    }

    fn with_a_catalogue_that_never_answers(mut self) -> Self {
        self.catalogue.answers = false;
        self
    }

    /// Runs a session to its end, with a timeout.
    async fn play(
        self,
        checkpointer: impl FnOnce() -> Checkpointer,
        stop: impl Future<Output = ()>,
        server_gone: impl Future<Output = ()>,
    ) -> Driven<Dry> {
        self.play_with(checkpointer, patient, stop, server_gone).await
    }

    /// Like `run`, with a custom describer.
    async fn play_with(
        self,
        checkpointer: impl FnOnce() -> Checkpointer,
        describer: impl FnOnce(Catalogue) -> Describer,
        stop: impl Future<Output = ()>,
        server_gone: impl Future<Output = ()>,
    ) -> Driven<Dry> {
        let Self { seen, stream, mut broker, catalogue, letters, look_interval, board, settings } = self;
        let clock = board.clock();
        let mut session = Session::new(settings, outboxes(), start(), clock.now());
        let run = async {
            let mut recorder = Recorder::new(board);
            let signals = Signals { stop, server_gone, recorder: &mut recorder };
            let describer = describer(catalogue);
            let letters = letters.map(|store| DlqWriter::looking_every(look_interval, store, false, described));
            let staff = Workers { checkpointer: checkpointer(), describer, letters };
            let driven = drive(&mut session, stream, &mut broker, staff, signals, clock).await;
            until(|| seen.is_catalogue_dropped.get()).await;
            driven
        };
        let limit = tokio::time::timeout(Duration::from_secs(20), LocalSet::new().run_until(run)).await;
        limit.expect("the session ends")
    }
}

/// Formats a DLQ error with a remedy.
fn described(error: &edges::LettersAway) -> String {
    format!("{error}; restart it")
}

fn start() -> Start {
    Start::at(Lsn::new(START), Timeline(1), 1)
}

fn outboxes() -> Outboxes {
    let table = TableName { schema: "public".to_owned(), table: "outbox".to_owned() };
    Arc::from([Outbox { table, router: Router::new(Options::default()).unwrap() }])
}

fn pattern() -> Checkpoint {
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

fn sound_store() -> Checkpointer {
    Checkpointer::start(Store(Ok(())), pattern(), |_| true)
}

/// Returns a describer that retries almost immediately and never gives up.
fn patient(catalogue: Catalogue) -> Describer {
    asking(catalogue, Duration::from_millis(1), Duration::MAX)
}

/// Returns a describer that retries after `wait` and gives up after `silence`.
fn asking(catalogue: Catalogue, wait: Duration, silence: Duration) -> Describer {
    let is_silence = |Away { is_silent }: &Away| *is_silent;
    Describer::start(catalogue, DescribeTimeouts { backoff: Backoff::new(wait, wait, 0), silence, is_silence })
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
fn one_event_with_its_shape() -> Vec<Frame> {
    let [begin, insert, commit] = transaction(0x2000);
    vec![begin, relation(), insert, commit]
}

/// Returns a fixture whose sink commits the records and the checkpoint in one transaction.
fn grouping() -> Stage {
    let mut stage = Stage::new(one_event());
    let (interval, timeout) = (Duration::from_secs(60), Duration::from_secs(60));
    stage.settings.grouping = Some(TransactionLimits { interval, max_records: 1000, max_bytes: 1 << 20, timeout });
    stage
}

/// Completes once the condition holds.
async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}
