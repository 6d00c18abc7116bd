//! The simulated PostgreSQL server: a WAL of random transactions, a replication slot and a walsender.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;

use super::oracle::{Defect, Event, Oracle};
use super::streaming::Streaming;
use crate::position::{Identity, Timeline};
use crate::protocol::frame::{Frame, Keepalive, StatusUpdate, XLogData};
use crate::protocol::lsn::Lsn;
use crate::protocol::pgoutput::{
    Begin, Cell, Column, Commit, Delete, Insert, LogicalMessage, Message, OldTuple, Origin, Relation, Truncate, Tuple,
    Type, Update,
};
use crate::table::description::{ColumnDescription, Description, TypeDescription, TypeKind};
use crate::time::Timestamp;
use crate::util::random::Random;

/// The tables of the publication. The first two are outboxes.
pub(in crate::wal) const TABLES: [(u32, &str, &str); 4] = [
    (16_401, "public", "outbox"),
    (16_402, "Shop", "Order.Outbox"),
    (16_403, "public", "orders"),
    (16_404, "other", "outbox"),
];
pub(super) const OUTBOXES: usize = 2;
pub(super) const TOPICS: [&str; 2] = ["order", "customer"];

/// A second route for each topic. The second outbox has a table of topics, which merges the two.
pub(super) const OTHER_ROUTES: [&str; 2] = ["purchase", "client"];
const KEYS: [&str; 5] = ["1", "2", "3", "4", "5"];
const UUID: u32 = 2950;
const TEXT: u32 = 25;
const BYTEA: u32 = 17;
/// A domain over `bytea`. Only the table's description reveals its base type.
const BYTES: u32 = 20_001;
/// The column layouts to pick from. Shape 0 is the documented outbox table, shape 1 has an extra first column, and
/// shape 2 has a payload of type [`BYTES`].
const SHAPES: [u8; 8] = [0, 0, 0, 0, 1, 1, 2, 2];
/// A shape without the column `type`.
const NARROW: u8 = 3;

/// A server with one replication slot.
#[derive(Debug)]
pub(super) struct Server {
    pub(super) log: Vec<Transaction>,
    /// The WAL insert position.
    pub(super) insert: u64,
    pub(super) timeline: u32,
    /// The slot's `confirmed_flush_lsn`.
    pub(super) confirmed: u64,
    /// The value of `confirmed` that survives a server crash.
    confirmed_on_disk: u64,
    /// The number of transactions whose events have been checked to be settled.
    checked: usize,
    /// The commit LSN of a transaction lost in a failover, which the next transaction reuses.
    replaces: Option<u64>,
    /// The offset of the server's clock in microseconds. It changes without notice to the relay.
    clock: i64,
    spread: Spread,
}

/// The number of tables, topics and keys that rows are spread over. With fewer, rows share a key more often.
#[derive(Debug, Clone, Copy)]
struct Spread {
    tables: usize,
    topics: usize,
    keys: usize,
}

/// A committed transaction.
#[derive(Debug)]
pub(super) struct Transaction {
    pub(super) commit_lsn: u64,
    pub(super) commit_end: u64,
    commit_time: Timestamp,
    changes: Vec<Change>,
}

#[derive(Debug, Clone, Copy)]
enum Change {
    Event { event: usize, shape: u8 },
    Insert { table: usize, shape: u8 },
    Update { table: usize, shape: u8 },
    Delete { table: usize, shape: u8 },
    Truncate { table: usize, shape: u8 },
    Logical,
    Origin,
    Type,
    Unknown,
}

/// The rates of bad rows. A value of `n` means one row in `n`, and 0 means never.
#[derive(Debug, Clone, Copy)]
pub(super) struct BadRates {
    /// Rows whose records the broker rejects.
    pub(super) record_in: u64,
    /// Rows that cannot be converted to a record.
    pub(super) row_in: u64,
    /// Whether to include unroutable rows, which cannot be fixed.
    pub(super) has_unroutable: bool,
}

impl BadRates {
    pub(super) const NONE: Self = Self { record_in: 0, row_in: 0, has_unroutable: false };
}

/// The walsender of one connection.
#[derive(Debug)]
pub(super) struct Stream {
    transaction: usize,
    /// The number of messages sent of the current transaction, including its BEGIN, or 0 between transactions.
    sent: usize,
    /// The shape of each table in its last `Relation` message on this connection.
    shapes: [Option<u8>; TABLES.len()],
    /// The position up to which the walsender has read the WAL. Valid only between transactions.
    read: u64,
    replies: VecDeque<()>,
    /// Whether the connection has stopped delivering frames without closing.
    pub(super) is_silent: bool,
    pub(super) streaming: Streaming,
    /// The shape of each table in the last `Relation` message that has reached the session.
    received_shapes: [u8; TABLES.len()],
}

impl Server {
    pub(super) fn new(random: &mut Random) -> Self {
        let insert = 0x0100_0000 + random.below(4096) * 8;
        Self {
            log: Vec::new(),
            insert,
            timeline: 1,
            confirmed: insert,
            confirmed_on_disk: insert,
            checked: 0,
            replaces: None,
            clock: 0,
            spread: Spread::new(random),
        }
    }

    /// Commits a transaction.
    pub(super) fn commit(&mut self, random: &mut Random, oracle: &mut Oracle, bad: BadRates) {
        let is_unrelated = random.one_in(4);
        self.commit_to(random, oracle, bad, is_unrelated);
    }

    /// Commits a transaction that writes to no outbox.
    pub(super) fn commit_unrelated(&mut self, random: &mut Random, oracle: &mut Oracle) {
        self.commit_to(random, oracle, BadRates { record_in: 0, row_in: 0, has_unroutable: false }, true);
    }

    fn commit_to(&mut self, random: &mut Random, oracle: &mut Oracle, bad: BadRates, is_unrelated: bool) {
        let length: u64 = random.pick(&[0, 0, 1, 1, 1, 2, 3, 5, 8, 30]);
        // A commit record may directly follow the previous one. A COMMIT and the next BEGIN then share an LSN.
        let gap = random.pick(&[0, 0, 8, 64, 4096]) + 8 * length * u64::from(random.one_in(2));
        let replaced = self.replaces.take().filter(|first| *first >= self.insert);
        let commit_lsn = replaced.unwrap_or(self.insert + gap);
        let commit_end = commit_lsn + random.pick(&[40, 48, 1000]);
        let shape = random.pick(&SHAPES);
        let identity =
            |ordinal| Identity { timeline: Timeline(self.timeline), commit_lsn: Lsn::new(commit_lsn), ordinal };
        let mut ordinal = 0;
        let changes = (0..length)
            .map(|_| match random.below(16) {
                0..10 if !is_unrelated => {
                    ordinal += 1;
                    let mut event = self.spread.event(random, oracle.events.len(), identity(ordinal - 1), bad);
                    if oracle.has_templates {
                        // A template makes a bad row of a NULL key.
                        event.key.get_or_insert(KEYS[0]);
                    }
                    let shape = if event.defect == Some(Defect::Column) { NARROW } else { shape };
                    Change::Event { event: oracle.commit(event), shape }
                }
                0..11 => {
                    ordinal += 1;
                    Change::Insert { table: random.index(TABLES.len() - OUTBOXES) + OUTBOXES, shape }
                }
                11 => Change::Update { table: random.index(TABLES.len()), shape },
                12 => Change::Delete { table: random.index(TABLES.len()), shape },
                13 => Change::Truncate { table: random.index(TABLES.len()), shape },
                14 => random.pick(&[Change::Origin, Change::Type, Change::Unknown]),
                _ => Change::Logical,
            })
            .collect();
        let commit_time = self.time_at(commit_lsn);
        self.log.push(Transaction { commit_lsn, commit_end, commit_time, changes });
        self.insert = commit_end;
    }

    /// Sets the server's clock forward or back. Returns whether it was set back.
    pub(super) fn set_clock(&mut self, random: &mut Random) -> bool {
        let (span, is_back) = (i64::try_from(random.jump().as_micros()).unwrap(), random.one_in(2));
        self.clock += if is_back { -span } else { span };
        is_back
    }

    /// Returns the server's time at a WAL position.
    fn time_at(&self, wal: u64) -> Timestamp {
        Timestamp::from_postgres_micros(i64::try_from(wal).unwrap() * 10 + self.clock)
    }

    /// Writes WAL that is not decoded.
    pub(super) fn write_unrelated(&mut self, bytes: u64) {
        self.insert += bytes;
    }

    /// Starts streaming to a relay that requests `start`.
    pub(super) fn stream(&self, start: Lsn, random: &mut Random) -> Stream {
        let start = start.get().max(self.confirmed);
        Stream {
            transaction: self.log.partition_point(|transaction| transaction.commit_lsn < start),
            sent: 0,
            shapes: [None; TABLES.len()],
            // The walsender reads from the slot's restart position, so its first keepalives may be before `start`.
            read: start - random.pick(&[0, 0, 8, 100_000]),
            replies: VecDeque::new(),
            is_silent: false,
            streaming: Streaming::new(start ^ self.insert.rotate_left(32)),
            received_shapes: [0; TABLES.len()],
        }
    }

    /// Returns the next frame of a connection, if there is one.
    pub(super) fn next_frame(
        &self,
        stream: &mut Stream,
        oracle: &Oracle,
        random: &mut Random,
        keepalive_rate: u64,
    ) -> Option<Frame> {
        if stream.is_silent {
            return None;
        }
        loop {
            if let Some(frame) = stream.streaming.output.pop_front() {
                stream.note_shape(&frame);
                return Some(frame);
            }
            let frame = self.next_unstreamed_frame(stream, oracle, random, keepalive_rate)?;
            if stream.streaming.send(frame) {
                stream.shapes = [None; TABLES.len()];
            }
        }
    }

    fn next_unstreamed_frame(
        &self,
        stream: &mut Stream,
        oracle: &Oracle,
        random: &mut Random,
        keepalive_rate: u64,
    ) -> Option<Frame> {
        let has_more = stream.transaction < self.log.len();
        let is_reply = !stream.replies.is_empty() && (!has_more || random.one_in(2));
        if is_reply || random.one_in(keepalive_rate) {
            if is_reply {
                stream.replies.pop_front();
            }
            return Some(self.keepalive(stream, !is_reply && random.one_in(3), random));
        }
        has_more.then(|| self.next_message(stream, oracle, random))
    }

    /// Checks and applies a status update from the relay.
    pub(super) fn confirm(
        &mut self,
        status: StatusUpdate,
        stream: Option<&mut Stream>,
        oracle: &Oracle,
        random: &mut Random,
    ) {
        let confirmed = status.confirmed.get();
        assert!(confirmed >= self.confirmed, "the confirmed position went backwards");
        assert!(confirmed <= self.insert, "the confirmed position is past the end of the WAL");
        self.check_durable(Lsn::new(confirmed), oracle);
        let Some(stream) = stream else { return };
        self.confirmed = confirmed;
        if random.one_in(3) {
            self.confirmed_on_disk = confirmed;
        }
        if status.reply_requested {
            stream.replies.push_back(());
        }
    }

    /// Checks that all events before this position are settled, because the server would not send them again.
    pub(super) fn check_durable(&mut self, position: Lsn, oracle: &Oracle) {
        while let Some(transaction) = self.log.get(self.checked).filter(|next| next.commit_lsn < position.get()) {
            for change in &transaction.changes {
                if let Change::Event { event, .. } = change {
                    assert!(oracle.is_settled(*event), "position {position} skips unsettled event {event}");
                }
            }
            self.checked += 1;
        }
    }

    /// Simulates crash recovery. The WAL survives, but the slot may lose its latest confirmations.
    pub(super) fn crash(&mut self) {
        self.confirmed = self.confirmed_on_disk;
    }

    /// Moves the slot back by a few transactions.
    pub(super) fn fall_behind(&mut self, random: &mut Random) {
        let ends = self.log.iter().map(|transaction| transaction.commit_end);
        let confirmed = ends.rev().skip_while(|end| *end > self.confirmed).nth(random.index(5));
        self.confirmed = confirmed.unwrap_or(self.confirmed);
        self.confirmed_on_disk = self.confirmed;
    }

    /// Fails over to a standby. It may lack the newest transactions, but has all up to `safe`, the relay's position.
    pub(super) fn promote(&mut self, safe: Lsn, oracle: &mut Oracle, random: &mut Random) {
        self.timeline += 1;
        self.confirmed_on_disk = self.confirmed;
        let reached = self.log.partition_point(|transaction| transaction.commit_end <= safe.get());
        let kept = if random.one_in(2) { reached } else { reached + random.index(self.log.len() - reached + 1) };
        if let Some(first_lost) = self.log.get(kept).map(|transaction| transaction.commit_lsn) {
            oracle.lose_from(Lsn::new(first_lost));
            self.log.truncate(kept);
            self.insert = self.log.last().map_or(0, |transaction| transaction.commit_end).max(safe.get());
            // On the new timeline, a different transaction can commit at the same LSN.
            self.replaces = random.one_in(2).then_some(first_lost);
        }
    }

    /// Returns a keepalive. Between transactions, everything before its WAL end has been sent. Inside a transaction,
    /// there is no such guarantee.
    fn keepalive(&self, stream: &mut Stream, reply_requested: bool, random: &mut Random) -> Frame {
        let next = self.log.get(stream.transaction).map_or(self.insert, |transaction| transaction.commit_lsn);
        let wal_end = if stream.sent > 0 {
            random.pick(&[stream.read, next, self.insert])
        } else {
            stream.read =
                random.pick(&[stream.read, next.max(stream.read), stream.read + next.saturating_sub(stream.read) / 2]);
            stream.read
        };
        let server_time = self.time_at(self.insert);
        Frame::Keepalive(Keepalive { wal_end: Lsn::new(wal_end), server_time, reply_requested })
    }

    fn next_message(&self, stream: &mut Stream, oracle: &Oracle, random: &mut Random) -> Frame {
        let transaction = &self.log[stream.transaction];
        let at = stream.sent;
        if at == 0 {
            stream.sent = 1;
            let (final_lsn, commit_time) = (Lsn::new(transaction.commit_lsn), transaction.commit_time);
            return frame(transaction.commit_lsn, &Message::Begin(Begin { final_lsn, commit_time, xid: 7 }));
        }
        let Some(change) = transaction.changes.get(at - 1) else {
            stream.transaction += 1;
            stream.sent = 0;
            stream.read = transaction.commit_end;
            return frame(
                transaction.commit_end,
                &Message::Commit(Commit {
                    flags: 0,
                    commit_lsn: Lsn::new(transaction.commit_lsn),
                    end_lsn: Lsn::new(transaction.commit_end),
                    commit_time: transaction.commit_time,
                }),
            );
        };
        if let Some((table, shape)) = change.table(oracle)
            && (stream.shapes[table] != Some(shape) || random.one_in(12))
        {
            // After a cache invalidation, the server repeats a `Relation` message even if the table is unchanged.
            stream.shapes[table] = Some(shape);
            return frame(0, &relation(table, shape));
        }
        stream.sent += 1;
        // The rows of a COPY share an LSN.
        change.frame(transaction.commit_lsn, oracle)
    }
}

impl Stream {
    /// Returns the catalog's description of a table, with the shape of its last `Relation` message, or shape 0.
    pub(super) fn description(&self, relation: u32) -> Description {
        let table = TABLES.iter().position(|table| table.0 == relation).expect("a table of the publication");
        description(table, self.received_shapes[table])
    }

    fn note_shape(&mut self, received: &Frame) {
        if let Frame::XLogData(XLogData { data, .. }) = received
            && data.starts_with(b"R")
        {
            let table = TABLES.iter().position(|table| data[1..5] == table.0.to_be_bytes()).unwrap();
            let is_received = |shape: &u8| frame(0, &relation(table, *shape)) == *received;
            self.received_shapes[table] = (0..=NARROW).find(is_received).unwrap();
        }
    }

    /// Returns whether the stream has no more changes and no requested keepalives to send.
    pub(super) fn has_read_all(&self, server: &Server) -> bool {
        self.transaction >= server.log.len() && self.replies.is_empty() && self.streaming.output.is_empty()
    }
}

impl Change {
    fn table(self, oracle: &Oracle) -> Option<(usize, u8)> {
        match self {
            Self::Event { event, shape } => Some((oracle.events[event].table, shape)),
            Self::Insert { table, shape }
            | Self::Update { table, shape }
            | Self::Delete { table, shape }
            | Self::Truncate { table, shape } => Some((table, shape)),
            Self::Logical | Self::Origin | Self::Type | Self::Unknown => None,
        }
    }

    fn frame(self, wal: u64, oracle: &Oracle) -> Frame {
        let message = match self {
            Self::Event { event, shape } => {
                let id = format!("00000000-0000-4000-8000-{event:012x}");
                let event = &oracle.events[event];
                let payload = if shape == 2 { hexadecimal(&event.payload) } else { event.payload.clone() };
                let mut new =
                    row(shape, &id, event.route().unwrap_or_default(), event.key.unwrap_or_default(), &payload);
                let first = usize::from(shape == 1);
                let nulls = [(event.route().is_none(), first + 1), (event.key.is_none(), first + 2)];
                for (_, index) in nulls.iter().filter(|(is_null, _)| *is_null) {
                    new.cells[*index] = Cell::Null;
                }
                return frame(wal, &Message::Insert(Insert { relation: TABLES[event.table].0, new }));
            }
            Self::Insert { table, shape } => {
                Message::Insert(Insert { relation: TABLES[table].0, new: foreign_row(shape) })
            }
            Self::Update { table, shape } => {
                Message::Update(Update { relation: TABLES[table].0, old: None, new: foreign_row(shape) })
            }
            Self::Delete { table, shape } => {
                Message::Delete(Delete { relation: TABLES[table].0, old: OldTuple::Key(foreign_row(shape)) })
            }
            Self::Truncate { table, .. } => {
                Message::Truncate(Truncate { options: 0, relations: SmallVec::from([TABLES[table].0]) })
            }
            Self::Logical => {
                Message::Logical(LogicalMessage { flags: 1, lsn: Lsn::new(wal), prefix: b"heartbeat", content: b"" })
            }
            Self::Origin => Message::Origin(Origin { commit_lsn: Lsn::new(1), name: b"elsewhere" }),
            Self::Type => Message::Type(Type { id: 20_000, namespace: "public", name: "mood" }),
            Self::Unknown => {
                let data = Bytes::from_static(b"~what a later version might send");
                return Frame::XLogData(XLogData {
                    wal_start: Lsn::new(wal),
                    wal_end: Lsn::new(wal),
                    server_time: Timestamp::default(),
                    data,
                });
            }
        };
        frame(wal, &message)
    }
}

pub(in crate::wal) fn frame(wal: u64, message: &Message<'_>) -> Frame {
    let mut data = BytesMut::with_capacity(128);
    message.encode(&mut data);
    let wal = Lsn::new(wal);
    Frame::XLogData(XLogData { wal_start: wal, wal_end: wal, server_time: Timestamp::default(), data: data.freeze() })
}

/// Returns the `Relation` message of a table with one of the [`SHAPES`]. A change of shape simulates ALTER TABLE.
pub(in crate::wal) fn relation(table: usize, shape: u8) -> Message<'static> {
    let (id, namespace, name) = TABLES[table];
    let column = |name, type_id| Column { flags: 0, name, type_id, type_modifier: -1 };
    let mut columns = SmallVec::new();
    if shape == 1 {
        columns.push(column("note", TEXT));
    }
    columns.extend([column("id", UUID), column("aggregatetype", TEXT), column("aggregateid", TEXT)]);
    if shape != NARROW {
        columns.push(column("type", TEXT));
    }
    columns.push(column("payload", if shape == 2 { BYTES } else { TEXT }));
    Message::Relation(Relation { id, namespace, name, replica_identity: b'd', columns })
}

/// Returns the catalog's description of a table with this shape.
pub(in crate::wal) fn description(table: usize, shape: u8) -> Description {
    let Message::Relation(message) = relation(table, shape) else { unreachable!("always a Relation message") };
    let column = |column: &Column<'_>| ColumnDescription {
        name: column.name.to_owned(),
        type_id: column.type_id,
        type_modifier: column.type_modifier,
        not_null: true,
        default: None,
    };
    let kind = TypeKind::Domain { base: BYTEA, type_modifier: -1, not_null: false, default: None };
    let domain = TypeDescription { id: BYTES, schema: "public".to_owned(), name: "bytes".to_owned(), kind };
    let types = if shape == 2 { vec![domain] } else { Vec::new() };
    Description { columns: message.columns.iter().map(column).collect(), types, read_at: None }
}

/// Encodes bytes as `byteaout` does.
fn hexadecimal(bytes: &[u8]) -> Bytes {
    let digits =
        bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]).map(|digit| b"0123456789abcdef"[usize::from(digit)]);
    b"\\x".iter().copied().chain(digits).collect()
}

pub(in crate::wal) fn row<'a>(shape: u8, id: &'a str, topic: &'a str, key: &'a str, payload: &'a Bytes) -> Tuple<'a> {
    let mut cells = SmallVec::new();
    if shape == 1 {
        cells.push(Cell::Text(b"a note"));
    }
    cells.extend([id.as_bytes(), topic.as_bytes(), key.as_bytes()].map(Cell::Text));
    if shape != NARROW {
        cells.push(Cell::Text(b"Created"));
    }
    cells.push(Cell::Text(payload));
    Tuple { cells }
}

pub(in crate::wal) fn foreign_row(shape: u8) -> Tuple<'static> {
    static PAYLOAD: Bytes = Bytes::from_static(b"999999 is no event");
    row(shape, "00000000-0000-4000-8000-ffffffffffff", TOPICS[0], KEYS[0], &PAYLOAD)
}

impl Spread {
    /// Picks a spread. One run in three uses all tables, topics and keys, and the others mostly use few.
    fn new(random: &mut Random) -> Self {
        if random.one_in(3) {
            return Self { tables: OUTBOXES, topics: TOPICS.len(), keys: KEYS.len() };
        }
        Self {
            tables: random.pick(&[1, 1, OUTBOXES]),
            topics: random.pick(&[1, 1, TOPICS.len()]),
            keys: random.pick(&[1, 1, 2, 3]),
        }
    }

    fn event(self, random: &mut Random, number: usize, identity: Identity, bad: BadRates) -> Event {
        // Some events are larger than the session's whole byte limit.
        let padding = random.pick(&[0, 0, 0, 0, 10, 10, 200, 3000]);
        let payload = Bytes::from(format!("event {number} {}", "x".repeat(padding)));
        let (topic, table) = (random.index(self.topics), random.index(self.tables));
        let key = (!random.one_in(12)).then(|| KEYS[random.index(self.keys)]);
        let is_bad = random.one_in(bad.record_in);
        let defect = random.one_in(bad.row_in).then(|| if random.one_in(3) { Defect::Route } else { Defect::Column });
        let defect = defect.filter(|defect| bad.has_unroutable || *defect == Defect::Column);
        let mut event = Event::new(identity, topic, key, payload, table);
        (event.is_bad, event.was_bad, event.defect) = (is_bad, is_bad, defect);
        event
    }
}
