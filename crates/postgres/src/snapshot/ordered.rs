//! Reads a table in the order of some of its columns, from a position at which an earlier read stopped.
//!
//! The rows form synthetic transactions of a few hundred rows. One ends only where the column values change, so those
//! values are enough to resume after it. The transactions get consecutive microseconds as their commit times and LSNs.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use tokio::sync::oneshot;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::protocol::pgoutput::Cell;
use walpost_core::time::Timestamp;
use walpost_core::wal::inserts::{RowKey, RowSet};

use super::reader::{Row, TableReader, begin, serial_column, texts, unescaped};
use super::rows::end_of;
use super::{Rows, Table};
use crate::client::connection::{ConnectionSettings, Endpoint};
use crate::client::error::Error;
use crate::client::identifier::{quote_identifier, quote_literal};
use crate::client::sql::{BULK_TIMEOUT, Session, field};

/// A synthetic transaction ends at the first opportunity after this many rows or bytes.
const GROUP_ROWS: usize = 500;
const GROUP_BYTES: usize = 256 << 10;

/// The rows to read, and their order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection {
    /// The columns to sort by. Two values of their types must be equal only if their texts are.
    pub order_by: Vec<String>,
    /// An SQL condition.
    pub condition: Option<String>,
}

impl Selection {
    /// Creates a selection.
    #[must_use]
    pub fn new(order_by: Vec<String>, condition: Option<String>) -> Self {
        Self { order_by, condition }
    }

    fn columns(&self) -> Vec<String> {
        self.order_by.iter().map(|name| format!("o.{}", quote_identifier(name))).collect()
    }

    fn copy(&self, table: &Table, after: &[String], serial: Option<&str>) -> String {
        let key = self.columns().join(", ");
        let values: Vec<String> = after.iter().map(|value| quote_literal(value)).collect();
        let resumed = (!after.is_empty()).then(|| format!("({key}) > ({})", values.join(", ")));
        let from = table.source_where(self.condition.clone().into_iter().chain(resumed));
        let serial = serial.map(|name| format!("o.{}, ", quote_identifier(name))).unwrap_or_default();
        let columns = table.column_list();
        let ties = "o.cmin::text::int8, o.tableoid, o.ctid";
        format!("COPY (SELECT {key}{columns} {from} ORDER BY {key}, {serial}{ties}) TO STDOUT")
    }
}

/// Checks the condition of a selection, without reading any row.
///
/// # Errors
/// The server rejects the condition, or the role cannot read the table.
pub async fn validate(session: &Session, table: &Table, selection: &Selection) -> Result<(), Error> {
    session.query(&format!("SELECT {} LIMIT 0", table.source_where(selection.condition.clone())), &[]).await.map(drop)
}

/// Returns whether a selected row has NULL in this column.
pub async fn has_nulls(session: &Session, table: &Table, selection: &Selection, column: &str) -> Result<bool, Error> {
    let is_null = format!("o.{} IS NULL", quote_identifier(column));
    let from = table.source_where(selection.condition.clone().into_iter().chain([is_null]));
    field(&session.query_one_within(BULK_TIMEOUT, &format!("SELECT EXISTS (SELECT {from})"), &[]).await?, 0)
}

/// Returns whether two rows have the same text, or both NULL, in this column.
pub async fn has_duplicates(session: &Session, table: &Table, column: &str) -> Result<bool, Error> {
    let (from, column) = (table.source_clause(), quote_identifier(column));
    let query = format!("SELECT EXISTS (SELECT {from} GROUP BY o.{column}::text HAVING count(*) > 1)");
    field(&session.query_one_within(BULK_TIMEOUT, &query, &[]).await?, 0)
}

/// Returns whether this column's collation lets different texts be equal.
pub async fn is_nondeterministic(session: &Session, table: &Table, column: &str) -> Result<bool, Error> {
    let query = "SELECT EXISTS (SELECT FROM pg_attribute JOIN pg_collation c ON c.oid = attcollation \
                 WHERE attrelid = $1 AND attname::text = $2 AND NOT collisdeterministic)";
    session.query_value(query, &[&table.id, &column]).await
}

/// A position between two synthetic transactions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cursor {
    /// The synthetic LSN, which is also the commit time of the next transaction.
    pub position: Lsn,
    /// The ordering values of the last row before it. Empty at the start of the table.
    pub last_key: Vec<String>,
    /// The number of rows before it.
    pub rows: u64,
}

impl Cursor {
    /// Creates a cursor.
    #[must_use]
    pub fn new(position: Lsn, last_key: Vec<String>, rows: u64) -> Self {
        Self { position, last_key, rows }
    }
}

/// The cursors that a read has passed. Clones share them.
#[derive(Debug, Clone)]
pub struct Cursors(Arc<Mutex<(Cursor, VecDeque<Cursor>)>>);

impl Cursors {
    /// Returns the last cursor at or before `position`, and forgets the earlier ones.
    #[must_use]
    pub fn advance_to(&self, position: Lsn) -> Cursor {
        let (current, ahead) = &mut *self.lock();
        while let Some(next) = ahead.pop_front_if(|next| next.position <= position) {
            *current = next;
        }
        current.clone()
    }

    fn lock(&self) -> MutexGuard<'_, (Cursor, VecDeque<Cursor>)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Leaves out rows by their identifying columns.
#[derive(Debug, Clone, Default)]
pub struct RowFilter {
    columns: Vec<usize>,
    rows: RowSet,
}

impl RowFilter {
    /// Selects all rows except these. `columns` are the indexes of the identifying columns.
    #[must_use]
    pub fn except(rows: RowSet, columns: Vec<usize>) -> Self {
        Self { columns, rows }
    }

    fn selects(&self, cells: &[u8]) -> bool {
        if self.rows.is_empty() {
            return true;
        }
        let texts = texts(cells);
        let cell = |index: &usize| texts.get(*index).and_then(Option::as_deref).map_or(Cell::Null, Cell::Text);
        !self.rows.contains(RowKey::of(self.columns.iter().map(cell)))
    }
}

/// A read that has taken its snapshot, and has not returned any row yet.
pub struct Ordered {
    reader: TableReader,
    key_fields: usize,
    after: Cursor,
}

impl Ordered {
    /// Takes a snapshot and starts to read the selected rows after the cursor. This can take as long as sorting them.
    ///
    /// # Errors
    /// The connection fails, or the role cannot read the table.
    pub async fn open(
        connection: &ConnectionSettings,
        endpoint: &Endpoint,
        table: &Table,
        selection: &Selection,
        after: Cursor,
    ) -> Result<Self, Error> {
        let session = Session::connect_to(connection, endpoint, BULK_TIMEOUT).await?;
        let serial;
        if !session.is_stateless() {
            begin(&session, table, None).await?;
            serial = serial_column(&session, table.id).await?;
        } else {
            // A stateless session runs each query in a transaction of its own.
            serial = serial_column(&session, table.id).await?;
            begin(&session, table, None).await?;
        }
        let serial = serial.map(|serial| serial.name);
        let copy = selection.copy(table, &after.last_key, serial.as_deref());
        let reader = TableReader::start(session, table, &copy).await?;
        Ok(Self { reader, key_fields: selection.order_by.len(), after })
    }

    /// Returns the rows that pass the filter, with the receiver that [`Rows::open`] describes, and their cursors.
    #[must_use]
    pub fn into_rows(self, filter: RowFilter) -> (Rows, oneshot::Receiver<Lsn>, Cursors) {
        let Self { mut reader, key_fields, after } = self;
        let time = Timestamp::from_postgres_micros(after.position.get().cast_signed());
        let (rows, cursors) = (after.rows, Cursors(Arc::new(Mutex::new((after, VecDeque::new())))));
        let last_key = Bytes::new();
        reader.grouping =
            Some(Grouping { key_fields, filter, cursors: cursors.clone(), time, last_key, rows, size: (0, 0) });
        let (rows, exhausted) = Rows::of_readers(vec![reader], BTreeSet::new(), Arc::default());
        (rows, exhausted, cursors)
    }
}

impl std::fmt::Debug for Ordered {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Ordered").field("position", &self.after.position).finish_non_exhaustive()
    }
}

/// Assigns rows to synthetic transactions, and records the cursor after each.
pub(super) struct Grouping {
    key_fields: usize,
    filter: RowFilter,
    cursors: Cursors,
    /// The commit time of the open transaction.
    time: Timestamp,
    /// The ordering values of the last row, as COPY sent them.
    last_key: Bytes,
    rows: u64,
    /// The rows and bytes of the open transaction.
    size: (usize, usize),
}

impl Grouping {
    /// Converts a line, which starts with the ordering values. Returns `None` if the filter rejects it.
    pub(super) fn row(&mut self, mut line: Bytes) -> Result<Option<Row>, Error> {
        line.truncate(line.strip_suffix(b"\n").map_or(line.len(), <[u8]>::len));
        let fields = line.split(|byte| *byte == b'\t').take(self.key_fields);
        let key = line.split_to(fields.map(|field| field.len() + 1).sum::<usize>().saturating_sub(1));
        if !self.filter.selects(&line) {
            return Ok(None);
        }
        if key.split(|byte| *byte == b'\t').any(|field| field == br"\N") {
            return Err(Error::Unexpected { what: "an order_by column", value: "NULL".to_owned() });
        }
        if key != self.last_key && (self.size.0 >= GROUP_ROWS || self.size.1 >= GROUP_BYTES) {
            self.close();
        }
        (self.last_key, self.rows, self.size) = (key, self.rows + 1, (self.size.0 + 1, self.size.1 + line.len()));
        Ok(Some(Row { time: self.time, statement: 0, cells: line }))
    }

    /// Ends the open transaction, if it has rows.
    pub(super) fn close(&mut self) {
        if std::mem::take(&mut self.size).0 == 0 {
            return;
        }
        let text = |field| String::from_utf8_lossy(&unescaped(field).unwrap_or_default()).into_owned();
        let last_key = self.last_key.split(|byte| *byte == b'\t').map(text).collect();
        self.cursors.lock().1.push_back(Cursor::new(end_of(self.time), last_key, self.rows));
        self.time = Timestamp::from_postgres_micros(self.time.postgres_micros() + 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transactions_end_only_where_the_key_changes() {
        let start = Cursor::new(Lsn::new(10), Vec::new(), 5);
        let cursors = Cursors(Arc::new(Mutex::new((start.clone(), VecDeque::new()))));
        let skipped = RowSet::from(vec![RowKey::of([Cell::Text(b"skip\t")].into_iter())]);
        let mut grouping = Grouping {
            key_fields: 2,
            filter: RowFilter::except(skipped, vec![0]),
            cursors: cursors.clone(),
            time: Timestamp::from_postgres_micros(10),
            last_key: Bytes::new(),
            rows: 5,
            size: (0, 0),
        };
        let mut time = |line: &'static str| grouping.row(line.into()).unwrap().map(|row| row.time.postgres_micros());
        for _ in 0..2 * GROUP_ROWS {
            assert_eq!(time("a\\tb\t1\tx\n"), Some(10));
        }
        assert_eq!(time("a\\tb\t2\tskip\\t\n"), None);
        assert_eq!(time("a\\tb\t3\tx\n"), Some(11));
        assert!(grouping.row("\\N\t4\tx\n".into()).is_err());
        grouping.close();
        let cursor =
            |position, last: &str, rows| Cursor::new(Lsn::new(position), vec!["a\tb".into(), last.into()], rows);
        assert_eq!(cursors.advance_to(Lsn::new(10)), start);
        assert_eq!(cursors.advance_to(Lsn::new(11)), cursor(11, "1", 1005));
        assert_eq!(cursors.advance_to(Lsn::new(99)), cursor(12, "3", 1006));
    }
}
