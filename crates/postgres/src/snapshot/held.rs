//! Keeps the rows of a gap on the server, in one held cursor for each table.
//!
//! The server stores a cursor's rows when its transaction commits. So a fill needs one connection however many tables
//! it has, and holds no lock and no snapshot while it waits for the broker.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use walpost_core::position::Identity;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;

use super::fill_scan::{FillScan, FillTable};
use super::reader::{TableReader, begin};
use super::{Rows, SkippedRows, Table};
use crate::client::connection::{ConnectionSettings, Endpoint};
use crate::client::error::Error;
use crate::client::identifier::quote_table;
use crate::client::sql::{BULK_TIMEOUT, Session, TextRow};

/// The memory that the batches of all tables share, and the least and most that one table gets.
const TOTAL_BYTES: usize = 8 << 20;
const BATCH_BYTES: (usize, usize) = (4 << 10, 1 << 20);

/// The number of rows in a table's first batch. Each later one asks for twice as many as fitted into the last.
const FIRST_BATCH_ROWS: usize = 16;

/// Each cursor may keep `work_mem` in the server's memory, so more tables than this share that amount.
const TABLES_WITH_FULL_WORK_MEM: usize = 16;

// A rewritten or truncated table looks empty to an older snapshot ("Caveats" under "Concurrency Control" in the
// manual). The catalog tables show the snapshot's state, and the functions show the current one.
const HAS_CHANGED: &str = "
WITH RECURSIVE tree(oid) AS (
    SELECT $1::oid
    UNION ALL
    SELECT i.inhrelid FROM tree JOIN pg_inherits i ON i.inhparent = tree.oid
)
SELECT $1::oid <> $2::text::regclass OR EXISTS (
    SELECT FROM tree JOIN pg_class c USING (oid)
    WHERE c.relkind = 'r' AND (c.oid = $1 OR c.relispartition)
      AND (c.relfilenode IS DISTINCT FROM pg_relation_filenode(c.oid)
           OR c.oid <> $1 AND c.oid NOT IN (SELECT relid FROM pg_partition_tree($1::oid::regclass))))";

/// The rows of a gap, which can be read any number of times.
#[derive(Debug)]
pub struct HeldRows {
    session: Arc<Session>,
    tables: Vec<Table>,
    /// The counts of each table, which are the first row of its cursor.
    pub scans: Vec<FillScan>,
}

impl HeldRows {
    /// Reads the tables under an exported snapshot, which is no longer needed afterwards. The inner error names a table
    /// that was rewritten, truncated or replaced, or has lost a partition, since that snapshot.
    ///
    /// # Errors
    /// The connection fails, the role cannot read a table, or the snapshot no longer exists.
    pub async fn read(
        connection: &ConnectionSettings,
        endpoint: &Endpoint,
        snapshot: &str,
        gaps: &[FillTable],
    ) -> Result<Result<Self, TableName>, Error> {
        let session = Session::connect_to(connection, endpoint, BULK_TIMEOUT).await?;
        session.require_own_backend("a fill")?;
        let shares = gaps.len().div_ceil(TABLES_WITH_FULL_WORK_MEM).max(1);
        let share_work_mem = format!(
            "SELECT set_config('work_mem', greatest(setting::int / {shares}, 64)::text, false)
             FROM pg_settings WHERE name = 'work_mem'"
        );
        session.execute_batch(&share_work_mem).await?;
        let mut scans = Vec::new();
        for (index, gap) in gaps.iter().enumerate() {
            let Table { id, name, .. } = &gap.table;
            begin(&session, &gap.table, Some(snapshot)).await?;
            if session.query_value(HAS_CHANGED, &[id, &quote_table(name)]).await? {
                return Ok(Err(name.clone()));
            }
            session
                .execute_batch(&format!("DECLARE gap_{index} SCROLL CURSOR WITH HOLD FOR {}; COMMIT", gap.query()))
                .await?;
            scans.push(FillScan::read(&session, &format!("FETCH FIRST FROM gap_{index}")).await?);
        }
        Ok(Ok(Self { session: Arc::new(session), scans, tables: gaps.iter().map(|gap| gap.table.clone()).collect() }))
    }

    /// Returns the rows whose time is `since` or later, as [`Rows::open`] describes.
    #[must_use]
    pub fn rows(
        &self,
        since: Timestamp,
        skipped: BTreeSet<Identity>,
        dead_lettered: Arc<SkippedRows>,
    ) -> (Rows, oneshot::Receiver<Lsn>) {
        let max_bytes = (TOTAL_BYTES / self.tables.len().max(1)).clamp(BATCH_BYTES.0, BATCH_BYTES.1);
        let reader = |(index, table): (usize, &Table)| {
            let session = Arc::clone(&self.session);
            let next = Fetch { session, index, since, max_bytes, after: 1, rows: FIRST_BATCH_ROWS };
            TableReader::of_cursor(table, HeldCursor { next: Some(next), fetching: None, lines: VecDeque::new() })
        };
        Rows::of_readers(self.tables.iter().enumerate().map(reader).collect(), skipped, dead_lettered)
    }
}

/// One pass over a cursor.
pub(super) struct HeldCursor {
    /// `None` once the end is reached, and during a fetch.
    next: Option<Fetch>,
    fetching: Option<JoinHandle<Result<Batch, Error>>>,
    lines: VecDeque<Bytes>,
}

/// A request for some rows.
struct Fetch {
    session: Arc<Session>,
    index: usize,
    since: Timestamp,
    max_bytes: usize,
    /// The number of rows before them.
    after: usize,
    rows: usize,
}

struct Batch {
    lines: VecDeque<Bytes>,
    next: Option<Fetch>,
}

impl HeldCursor {
    /// Returns the next row in the text format of COPY. Cancel-safe.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        while self.lines.is_empty() {
            if let Some(fetch) = self.next.take() {
                self.fetching = Some(tokio::spawn(fetch.run()));
            }
            let Some(fetching) = &mut self.fetching else { return Ok(None) };
            let batch = fetching.await.unwrap_or(Err(Error::Ended));
            self.fetching = None;
            let batch = batch?;
            self.lines = batch.lines;
            self.next = batch.next;
        }
        Ok(self.lines.pop_front())
    }
}

impl Fetch {
    /// Each request positions the cursor, because an abandoned pass may still move it. Rows that do not fit into the
    /// batch are fetched again.
    async fn run(self) -> Result<Batch, Error> {
        let Self { index, after, rows, .. } = self;
        let mut lines = VecDeque::new();
        let mut bytes = 0;
        let mut taken = 0;
        let take = |row: TextRow| {
            if bytes >= self.max_bytes {
                return;
            }
            taken += 1;
            let line = line(&row);
            bytes += line.len();
            if row.number::<i64>(0).is_ok_and(|time| time < self.since.postgres_micros()) {
                return;
            }
            lines.push_back(line);
        };
        self.session
            .visit(&format!("MOVE ABSOLUTE {after} IN gap_{index}; FETCH {rows} FROM gap_{index}"), take)
            .await?;
        let is_full = bytes >= self.max_bytes;
        let has_more = is_full || taken == rows;
        let rows = if is_full { taken } else { 2 * taken };
        Ok(Batch { lines, next: has_more.then_some(Self { after: after + taken, rows, ..self }) })
    }
}

/// Formats a row as COPY would. The values have the same text, because both call each type's output function.
fn line(row: &TextRow) -> Bytes {
    let mut line = Vec::new();
    for index in 0..row.len() {
        if index > 0 {
            line.push(b'\t');
        }
        let Some(text) = row.text(index) else {
            line.extend_from_slice(br"\N");
            continue;
        };
        for byte in text.bytes() {
            match byte {
                b'\\' => line.extend_from_slice(br"\\"),
                b'\t' => line.extend_from_slice(br"\t"),
                byte => line.push(byte),
            }
        }
    }
    line.push(b'\n');
    line.into()
}
