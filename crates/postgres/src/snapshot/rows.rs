//! Merges the sorted rows of several tables into one [`Source`].

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use tokio::sync::oneshot;
use walpost_core::dlq::{DeadLetteredRows, Parked};
use walpost_core::port::Source;
use walpost_core::position::{Identity, NO_TIMELINE, Place};
use walpost_core::protocol::frame::{Frame, StatusUpdate, XLogData};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::protocol::pgoutput::{Begin, Commit, Message, Relation};
use walpost_core::time::Timestamp;

use super::fill_scan::FillTable;
use super::held::HeldRows;
use super::reader::{Row, TableReader, insert};
use super::{Table, encoded, place_of};
use crate::client::connection::{ConnectionSettings, Endpoint};
use crate::client::error::Error;

/// The size at which a batch of frames is returned.
const MAX_BATCH_BYTES: usize = 256 << 10;

/// The rows that a fill skips because they already have dead letters. It records matches across all reads of a
/// snapshot.
#[derive(Debug, Default)]
pub struct SkippedRows {
    rows: DeadLetteredRows,
    /// The position of each matched row in the fill and in the WAL. `None` if an update has moved the row in the fill's
    /// order.
    matched: Mutex<BTreeMap<Identity, Option<(Place, Place)>>>,
}

impl SkippedRows {
    /// Creates the set for these dead-lettered rows, with no matches yet.
    #[must_use]
    pub fn new(rows: DeadLetteredRows) -> Self {
        Self { rows, matched: Mutex::default() }
    }

    /// Returns the number of rows skipped so far.
    #[must_use]
    pub fn count(&self) -> usize {
        self.matched.lock().unwrap_or_else(PoisonError::into_inner).len()
    }

    /// Translates the position of each parked key's first dead letter from the WAL to the fill, if its row was matched.
    ///
    /// WAL positions mean nothing in a fill. Rows before that position were already published, and must not be parked
    /// behind the dead letters and published again.
    pub fn place(&self, parked: &mut [Parked]) {
        let matched = self.matched.lock().unwrap_or_else(PoisonError::into_inner);
        let wal_position = |place: &Place| (place.commit_lsn, place.ordinal);
        let places: BTreeMap<_, _> =
            matched.values().flatten().rev().map(|(read, logged)| (wal_position(logged), *read)).collect();
        for Parked { key, first, .. } in parked {
            let Some(logged) = self.rows.first_of(key) else { continue };
            // No filled row precedes a WAL position, so all rows are parked behind a dead letter that was not matched.
            *first = places.get(&wal_position(&logged)).copied().unwrap_or(Place { is_filled: false, ..logged });
        }
    }

    /// Returns whether this row has a dead letter, and records the match.
    fn record_match(&self, identity: Identity, time: Timestamp, reader: &TableReader, insert: &[u8]) -> bool {
        if self.rows.is_empty() {
            return false;
        }
        let logged = match (Message::parse(&reader.relation), Message::parse(insert)) {
            (Ok(Message::Relation(relation)), Ok(Message::Insert(insert))) => {
                self.rows.place_of(&relation, &insert.new)
            }
            _ => None,
        };
        let Some(logged) = logged else { return false };
        // Only a commit timestamp reveals an update. A time column can hold any value, and still defines the order.
        let has_moved = reader.is_by_commit && time > logged.commit_time;
        let places = (!has_moved).then_some((Place::of(identity, time), logged));
        self.matched.lock().unwrap_or_else(PoisonError::into_inner).insert(identity, places);
        true
    }
}

/// A [`Source`] that yields the rows of several tables since a given time, merged in time and statement order.
pub struct Rows {
    readers: Vec<TableReader>,
    /// The time of the open transaction, and the ordinal of its next row.
    open: Option<(Timestamp, u64)>,
    /// The identities of rows to skip.
    skipped: BTreeSet<Identity>,
    /// The rows to skip because they have dead letters.
    dead_lettered: Arc<SkippedRows>,
    is_placeholder_relation_sent: bool,
    /// The size of the frames that were appended since a batch was last returned.
    batch_bytes: usize,
    /// The end LSN of the last transaction that was returned.
    end: Lsn,
    /// Receives `end` when there are no more rows.
    exhausted: Option<oneshot::Sender<Lsn>>,
}

impl Rows {
    /// Opens the tables under a snapshot, in one session. Rows in `skipped` and `dead_lettered` are
    /// skipped, but still use up their ordinals.
    ///
    /// The receiver gets the end LSN of the last transaction, once that transaction has been returned. It fails if the
    /// `Rows` is dropped before then.
    ///
    /// # Errors
    /// A connection fails, the role cannot read a table, or the snapshot no longer exists.
    pub async fn open(
        connection: &ConnectionSettings,
        endpoint: &Endpoint,
        snapshot: &str,
        tables: &[Table],
        since: Timestamp,
        skipped: BTreeSet<Identity>,
        dead_lettered: Arc<SkippedRows>,
    ) -> Result<(Self, oneshot::Receiver<Lsn>), Error> {
        let gaps: Vec<FillTable> = tables.iter().map(|table| FillTable::new(table.clone(), since)).collect();
        match HeldRows::read(connection, endpoint, snapshot, &gaps).await? {
            Ok(held) => Ok(held.rows(since, skipped, dead_lettered)),
            Err(table) => {
                Err(Error::Unexpected { what: "a table that changed after the snapshot", value: table.to_string() })
            }
        }
    }

    pub(super) fn of_readers(
        readers: Vec<TableReader>,
        skipped: BTreeSet<Identity>,
        dead_lettered: Arc<SkippedRows>,
    ) -> (Self, oneshot::Receiver<Lsn>) {
        let (exhausted, is_exhausted) = oneshot::channel();
        let rows = Self {
            readers,
            open: None,
            skipped,
            dead_lettered,
            is_placeholder_relation_sent: false,
            batch_bytes: 0,
            end: Lsn::INVALID,
            exhausted: Some(exhausted),
        };
        (rows, is_exhausted)
    }

    /// Reads all rows only to match them with dead letters.
    ///
    /// # Errors
    /// A table cannot be read.
    pub async fn match_dead_letters(mut self) -> Result<(), Error> {
        let mut frames = Vec::new();
        while let Some(index) = self.next_reader().await? {
            self.push_row(index, &mut frames);
            frames.clear();
        }
        Ok(())
    }

    /// Waits until every table has a row or is exhausted, and returns the index of the reader with the earliest row.
    async fn next_reader(&mut self) -> Result<Option<usize>, Error> {
        for reader in &mut self.readers {
            reader.fill().await?;
        }
        self.readers.retain(|reader| reader.head.is_some());
        let heads = self.readers.iter().enumerate().filter_map(|(index, reader)| Some((reader.head.as_ref()?, index)));
        Ok(heads.min_by_key(|(head, index)| (head.time, head.statement, *index)).map(|(_, index)| index))
    }

    /// Appends a reader's next row, after any `Commit`, `Begin` and `Relation` messages that it needs. Returns its
    /// size.
    fn push_row(&mut self, index: usize, into: &mut Vec<Frame>) -> usize {
        let Some(reader) = self.readers.get_mut(index) else { return 0 };
        let Some(Row { time, cells, .. }) = reader.head.take() else { return 0 };
        let ordinal = match self.open {
            Some((open, ordinal)) if open == time => ordinal,
            _ => {
                self.close(into);
                into.push(begin(time));
                0
            }
        };
        let mut identity = Identity { timeline: NO_TIMELINE, commit_lsn: place_of(time), ordinal };
        while self.dead_lettered.rows.is_reserved(identity) {
            self.push_placeholder(time, into);
            identity.ordinal += 1;
        }
        self.open = Some((time, identity.ordinal + 1));
        if self.skipped.contains(&identity) {
            self.push_placeholder(time, into);
            return 0;
        }
        let Some(reader) = self.readers.get_mut(index) else { return 0 };
        let insert = insert(reader.id, &cells);
        if self.dead_lettered.record_match(identity, time, reader, &insert) {
            self.push_placeholder(time, into);
            return 0;
        }
        if !std::mem::replace(&mut reader.is_relation_sent, true) {
            into.push(frame(time, reader.relation.clone()));
        }
        let bytes = insert.len();
        into.push(frame(time, insert));
        bytes
    }

    /// Replaces a skipped row with an insert into an unconfigured table, so that later rows keep their ordinals.
    fn push_placeholder(&mut self, time: Timestamp, into: &mut Vec<Frame>) {
        if !std::mem::replace(&mut self.is_placeholder_relation_sent, true) {
            let relation =
                Relation { id: 0, namespace: "", name: "", replica_identity: b'd', columns: [].into_iter().collect() };
            into.push(frame(time, encoded(&Message::Relation(relation))));
        }
        into.push(frame(time, insert(0, b"")));
    }

    fn close(&mut self, into: &mut Vec<Frame>) {
        if let Some((time, _)) = self.open.take() {
            into.push(commit(time));
            self.end = end_of(time);
        }
    }
}

impl Source for Rows {
    type Error = Error;

    /// Cancel-safe: a row that was read from a table stays in its reader until it is appended.
    async fn next_frames(&mut self, into: &mut Vec<Frame>) -> Result<(), Error> {
        while self.batch_bytes < MAX_BATCH_BYTES {
            match self.next_reader().await? {
                Some(index) => {
                    let bytes = self.push_row(index, into);
                    self.batch_bytes += bytes + size_of::<Frame>();
                }
                None => {
                    self.close(into);
                    break;
                }
            }
        }
        self.batch_bytes = 0;
        if into.is_empty() {
            if let Some(exhausted) = self.exhausted.take() {
                // The receiver may have been dropped.
                let _ = exhausted.send(self.end);
            }
            pending::<()>().await;
        }
        Ok(())
    }

    /// Does nothing, because a snapshot has no WAL to release.
    fn confirm(&mut self, _: StatusUpdate) -> Result<(), Error> {
        Ok(())
    }

    async fn finish(self) {}
}

impl std::fmt::Debug for Rows {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Rows").field("open", &self.open).finish_non_exhaustive()
    }
}

fn begin(time: Timestamp) -> Frame {
    frame(time, encoded(&Message::Begin(Begin { final_lsn: place_of(time), commit_time: time, xid: 0 })))
}

fn commit(time: Timestamp) -> Frame {
    let (commit_lsn, end_lsn) = (place_of(time), end_of(time));
    frame(time, encoded(&Message::Commit(Commit { flags: 0, commit_lsn, end_lsn, commit_time: time })))
}

pub(super) fn end_of(time: Timestamp) -> Lsn {
    Lsn::new(place_of(time).get() + 1)
}

fn frame(time: Timestamp, data: Bytes) -> Frame {
    let place = place_of(time);
    Frame::XLogData(XLogData { wal_start: place, wal_end: place, server_time: time, data })
}
