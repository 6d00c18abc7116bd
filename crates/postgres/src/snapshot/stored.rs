//! Reads the rows of a table or an archive, each with its delivery state and its place in the order of the events.

use futures_util::future::try_join_all;
use walpost_core::protocol::pgoutput::{Cell, Insert, Message, Tuple};
use walpost_core::rows::Reason;
use walpost_core::time::Timestamp;

use super::comparison::Comparison;
use super::local_time::{earliest_from, latest_until};
use super::reader;
use super::row_reader::{RowReader, StoredRows};
use super::writers::Writers;
use super::{Table, Time, encoded, micros};
use crate::bounds::Bounds;
use crate::client::error::{Error, Phase};
use crate::client::identifier::{quote_identifier, quote_literal, quote_table};
use crate::client::sql::{Session, field};
use crate::json_fields::ColumnPath;
use crate::json_fields::event_id;
use crate::row_state::StateSql;
use crate::xid;

/// Sorts the rows of a table, by its fields in this order. Equal keys have no known order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SortKey {
    /// The value of the query's first [`Order`], or 0. In poll mode, it is the row's ID.
    pub primary: i64,
    /// The value of the second one, or 0.
    pub secondary: i64,
    /// The number of the inserting statement within its transaction.
    pub statement: i64,
    /// The transaction that wrote the row.
    pub transaction: i64,
    /// The row's physical place in its table, or its line in an archive.
    pub place: i64,
}

impl From<[i64; 5]> for SortKey {
    fn from([primary, secondary, statement, transaction, place]: [i64; 5]) -> Self {
        Self { primary, secondary, statement, transaction, place }
    }
}

impl From<SortKey> for [i64; 5] {
    fn from(key: SortKey) -> Self {
        [key.primary, key.secondary, key.statement, key.transaction, key.place]
    }
}

/// A row that was read.
#[derive(Debug)]
pub struct StoredRow {
    /// What its table shows about it.
    pub in_table: Reason,
    /// Its commit time if the order uses that, or else the value of its time column.
    pub time: Option<Timestamp>,
    /// `None` if the column that gives the order is NULL.
    pub sort_key: Option<SortKey>,
    /// The transaction that inserted it, or that last updated or rewrote it. It is 0 for a row of an archive.
    pub transaction: i64,
    /// Its event ID, as a dead letter stores it.
    pub event_id: String,
    /// Its `Insert` message.
    pub insert: bytes::Bytes,
}

/// A value by which rows are sorted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Order {
    /// The commit time.
    Commit,
    /// The transaction ID, for a table that has nothing better. It is the order of the transactions' first writes.
    Transaction,
    /// An integer column.
    Integer(String),
    /// A timestamp column.
    Time(String),
    /// A header of the record. The server cannot know it, so the caller puts its value into the sort key.
    Header(String),
}

impl Order {
    /// Returns the name of its column.
    #[must_use]
    pub fn column(&self) -> Option<&str> {
        match self {
            Self::Commit | Self::Transaction | Self::Header(_) => None,
            Self::Integer(name) | Self::Time(name) => Some(name),
        }
    }

    fn number(&self) -> String {
        match self {
            Self::Commit => Time::Commit.sql(),
            Self::Transaction => xid::of_row(),
            Self::Header(_) => "0".to_owned(),
            Self::Integer(name) => column(name),
            Self::Time(name) => micros(&column(name)),
        }
    }
}

/// A selection of an outbox's rows.
#[derive(Debug, Clone)]
pub struct RowQuery {
    /// The table, with the columns to read.
    pub table: Table,
    /// Up to two values to sort by. A row's place in the table breaks the remaining ties.
    pub order: Vec<Order>,
    id_path: ColumnPath,
    zone: Option<String>,
    pub(crate) conditions: Vec<String>,
    /// What the table shows about each row.
    pub state: StateSql,
}

impl RowQuery {
    /// Selects all rows, and takes them to be settled. `zone` is that of the time column, if it has none itself.
    #[must_use]
    pub fn new(table: Table, id_path: ColumnPath, zone: Option<String>) -> Self {
        Self { table, order: Vec::new(), id_path, zone, conditions: Vec::new(), state: StateSql::all(Reason::Settled) }
    }

    /// Selects only the rows that may be from a period, and those that have no time.
    pub async fn restrict_to(
        &mut self,
        session: &Session,
        since: Timestamp,
        until: Option<Timestamp>,
    ) -> Result<(), Error> {
        let time @ Time::Column(name) = &self.table.time else { return Ok(()) };
        let zone = self.zone.as_deref();
        let mut is_within = time.compared(">=", earliest_from(session, since, zone).await?);
        if let Some(until) = until {
            is_within = format!("{is_within} AND {}", time.compared("<", latest_until(session, until, zone).await?));
        }
        self.conditions.push(format!("({is_within}) OR {} IS NULL", column(name)));
        Ok(())
    }

    /// Selects only the rows of transactions before this one.
    pub fn restrict_to_before(&mut self, transaction: i64) {
        self.conditions.push(format!("{} < {transaction}", xid::of_row()));
    }

    /// Returns the table's serial column, unless its sequence is cached and so has no order across sessions.
    pub async fn serial_column(&self, session: &Session) -> Result<Option<String>, Error> {
        reader::ordering_serial(session, &self.table.name).await
    }

    /// Describes the transactions that wrote the selected rows.
    pub async fn writers(&self, session: &Session) -> Result<Writers, Error> {
        Writers::of(session, &self.table, &self.table.source_where(self.conditions.clone())).await
    }

    /// Selects only the rows in which a column, or a path into one, has one of these texts. Returns whether an index
    /// finds them.
    pub async fn restrict_to_values(
        &mut self,
        session: &Session,
        path: &ColumnPath,
        values: &[&str],
    ) -> Result<bool, Error> {
        const COLUMN: &str = "
            SELECT format_type(atttypid, NULL) AS type_name, EXISTS (
                SELECT FROM pg_index WHERE indrelid = attrelid AND indkey[0] = attnum AND indisvalid AND indpred IS NULL
            ) AS is_indexed
            FROM pg_attribute WHERE attrelid = $1 AND attname::text = $2";
        let columns = match path.is_column() {
            true => session.query_prepared(COLUMN, &[&self.table.id, &path.column]).await?,
            false => Vec::new(),
        };
        let mut comparisons = vec![Comparison::AsText; values.len()];
        let mut is_indexed = false;
        if let Some(column) = columns.first() {
            let type_name = field(column, "type_name")?;
            comparisons =
                try_join_all(values.iter().map(|value| Comparison::choose(session, type_name, value))).await?;
            is_indexed = field(column, "is_indexed")?;
        }
        let mut conditions = Vec::new();
        for (comparison, value) in comparisons.iter().zip(values) {
            conditions.push(comparison.condition(path, value));
        }
        self.conditions.push(conditions.join(" OR "));
        Ok(!comparisons.iter().any(|comparison| comparison.needs_scan(is_indexed)))
    }

    /// Returns queries that together select the same rows. There are several if the proof of the rows' states would take
    /// too much of the server's memory in one statement.
    pub async fn split(&self, session: &Session) -> Result<Vec<Self>, Error> {
        let mut queries = Vec::new();
        for part in Bounds::read_and_split(session, &self.state.parts).await? {
            let mut query = self.clone();
            query.conditions.push(part);
            queries.push(query);
        }
        Ok(queries)
    }

    /// Starts to read the rows, in no particular order.
    ///
    /// # Errors
    /// The connection fails, or the role cannot read the table.
    pub async fn scan<'a>(&self, reader: &'a mut RowReader) -> Result<StoredRows<'a>, Error> {
        reader.start(&self.table, &self.select_once()).await
    }

    /// Starts to read the rows in their order.
    ///
    /// # Errors
    /// The connection fails, or the role cannot read the table.
    pub async fn oldest<'a>(&self, reader: &'a mut RowReader) -> Result<StoredRows<'a>, Error> {
        let mut keys: Vec<String> = self.order.iter().map(Order::number).collect();
        keys.extend(keys.is_empty().then(xid::of_row));
        keys.extend(place_in_table());
        // Sorting by expressions keeps the planner from walking another index through the whole table.
        let order = format!("ORDER BY ({}) + 0", keys.join(") + 0, ("));
        reader.start(&self.table, &format!("{} {order}", self.select_once())).await
    }

    /// Starts to read the rows, the newest first.
    ///
    /// # Errors
    /// The connection fails, or the role cannot read the table.
    pub async fn newest(mut self, reader: &mut RowReader, limit: Option<usize>) -> Result<StoredRows<'_>, Error> {
        let columns: Vec<String> = self.order.iter().filter_map(Order::column).map(column).collect();
        // NULLS LAST would keep an index from supplying the order.
        self.conditions.extend(columns.first().map(|first| format!("{first} IS NOT NULL")));
        // With all keys in the scan of the partitions, planning would need memory for each pair of partitions.
        let select = match (columns.first(), limit) {
            _ if !self.table.is_partitioned => self.select(),
            (None, _) => self.select_once(),
            (Some(first), None) => self.select_from_subquery(&format!("ORDER BY {first} DESC OFFSET 0")),
            (Some(first), Some(limit)) => {
                self.select_from_subquery(&format!("ORDER BY {first} DESC FETCH FIRST {limit} ROWS WITH TIES"))
            }
        };
        let columns = if columns.is_empty() { vec![xid::of_row()] } else { columns };
        let keys = [columns, place_in_table().to_vec()].concat().join(" DESC, ");
        let limit = limit.map_or("ALL".to_owned(), |limit| limit.to_string());
        reader.start(&self.table, &format!("{select} ORDER BY {keys} DESC LIMIT {limit}")).await
    }

    /// Reads a few rows in one round trip, in their order.
    pub(crate) async fn fetch(&self, session: &Session) -> Result<Vec<StoredRow>, Error> {
        let mut rows = Vec::new();
        for row in session.text_rows(&self.select_once()).await? {
            rows.push(parse(self.table.id, (0..row.len()).map(|index| row.text(index).map(str::as_bytes)))?);
        }
        rows.sort_by_key(|row| row.sort_key);
        Ok(rows)
    }

    /// Returns the selected rows among some lines of an archive. `first` is the number of lines before them.
    ///
    /// The server converts the JSON to the table's column types, so the values get the text that the WAL had.
    ///
    /// # Errors
    /// A value does not fit its column.
    pub async fn of_archive(&self, session: &Session, lines: &[String], first: i64) -> Result<Vec<StoredRow>, Error> {
        let text = |value: &String| format!("CASE WHEN num_nulls({value}) = 0 THEN format('%s', {value}) END");
        let place = ["0".to_owned(), "0".to_owned(), format!("{first} + walpost_number")];
        let leading = self.leading_fields(place).into_iter().map(|value| format!("({value})::text"));
        let fields: Vec<String> = leading.chain(self.columns().iter().map(text)).collect();
        let conditions: Vec<&str> = self.conditions.iter().chain(&self.table.filter).map(String::as_str).collect();
        let query = format!(
            "SELECT {fields} FROM unnest($1::text[]) WITH ORDINALITY AS walpost_lines (walpost_line, walpost_number),
                 json_populate_record(NULL::{table}, walpost_line::json) AS o
             WHERE ({conditions})",
            fields = fields.join(", "),
            table = quote_table(&self.table.name),
            conditions = [conditions, vec!["true"]].concat().join(") AND ("),
        );
        let mut rows = Vec::new();
        for row in session.query(&query, &[&lines]).await? {
            let texts = (0..row.len()).map(|index| field::<Option<&str>>(&row, index));
            let texts = texts.collect::<Result<Vec<_>, _>>()?;
            rows.push(parse(self.table.id, texts.iter().map(|text| text.map(str::as_bytes)))?);
        }
        Ok(rows)
    }

    fn select(&self) -> String {
        format!("SELECT {} {}", self.fields(), self.table.source_where(self.conditions.clone()))
    }

    /// Like [`select`](Self::select), but the server plans the fields once, and not for each partition. No index can then
    /// supply an order.
    fn select_once(&self) -> String {
        if !self.table.is_partitioned {
            return self.select();
        }
        self.select_from_subquery("OFFSET 0")
    }

    /// `clauses` end the subquery, and must keep the planner from merging it into the outer query.
    fn select_from_subquery(&self, clauses: &str) -> String {
        let source = self.table.source_where(self.conditions.clone());
        format!(
            "SELECT {} FROM (SELECT o.*, o.tableoid, o.xmin, o.cmin, o.ctid {source} {clauses}) AS o",
            self.fields()
        )
    }

    fn fields(&self) -> String {
        [self.leading_fields(place_in_table()), self.columns()].concat().join(", ")
    }

    /// Returns the expressions for what [`parse`] reads before the columns.
    fn leading_fields(&self, place: [String; 3]) -> Vec<String> {
        let time = match (&self.table.time, &self.zone) {
            (Time::Commit, _) => "NULL".to_owned(),
            (Time::Column(name), _) if self.order.contains(&Order::Commit) => {
                format!("CASE WHEN isfinite({}) THEN {} END", column(name), Time::Commit.sql())
            }
            (Time::Column(name), Some(zone)) => micros(&format!("timezone({}, {})", quote_literal(zone), column(name))),
            (time, None) => time.sql(),
        };
        let mut fields = vec![self.state.number(), time, event_id(&self.id_path)];
        fields.extend([0, 1].map(|index| self.order.get(index).map_or("0".to_owned(), Order::number)));
        fields.extend(place);
        fields
    }

    fn columns(&self) -> Vec<String> {
        self.table.columns.iter().map(|found| column(&found.name)).collect()
    }
}

fn column(name: &str) -> String {
    format!("o.{}", quote_identifier(name))
}

/// Returns the numbers of a row's statement, transaction and physical place. The statement comes first, because rows
/// with the same time usually share a transaction, whose subtransaction IDs are not in the order of its inserts.
fn place_in_table() -> [String; 3] {
    let physical = "('x' || encode(tidsend(o.ctid), 'hex'))::bit(48)::int8";
    ["o.cmin::text::int8".to_owned(), xid::of_row(), physical.to_owned()]
}

pub(super) fn parse<'a>(relation: u32, mut fields: impl Iterator<Item = Option<&'a [u8]>>) -> Result<StoredRow, Error> {
    let number = |text: Option<&[u8]>| str::from_utf8(text?).ok()?.parse::<i64>().ok();
    let mut next = || fields.next().flatten();
    let Some(in_table) = number(next()).and_then(Reason::of_number) else {
        return Err(Error::Protocol { phase: Phase::Query, reason: "a row has no state".to_owned() });
    };
    let time = number(next()).map(Timestamp::from_postgres_micros);
    let event_id = String::from_utf8_lossy(next().unwrap_or_default()).into_owned();
    let primary = number(next());
    let key = SortKey {
        primary: primary.unwrap_or(0),
        secondary: number(next()).unwrap_or(0),
        statement: number(next()).unwrap_or(0),
        transaction: number(next()).unwrap_or(0),
        place: number(next()).unwrap_or(0),
    };
    let sort_key = if primary.is_some() { Some(key) } else { None };
    let cells = fields.map(|text| text.map_or(Cell::Null, Cell::Text)).collect();
    let insert = encoded(&Message::Insert(Insert { relation, new: Tuple { cells } }));
    Ok(StoredRow { in_table, time, sort_key, transaction: key.transaction, event_id, insert })
}
