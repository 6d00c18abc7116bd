//! Reads one table under a snapshot, and parses the text format of COPY.

use std::borrow::Cow;
use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use futures_core::Stream as _;
use tokio::time::{Instant, timeout_at};
use tokio_postgres::CopyOutStream;
use walpost_core::protocol::pgoutput::{Cell, Insert, Message, Tuple};
use walpost_core::time::Timestamp;

use super::held::HeldCursor;
use super::ordered::Grouping;
use super::{Table, Time, encoded};
use crate::catalog_sql::oid_of;
use crate::client::error::{Error, Phase};
use crate::client::identifier::{quote_literal, quote_table};
use crate::client::long_reads;
use crate::client::sql::{Session, field};
use walpost_core::table::TableName;

/// The timeout for locking the table.
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);

/// The timeout for each row after the first. By then the server has sorted the rows and has nothing to wait for. The
/// first row has no timeout, because only another session could distinguish a long sort from a hung server.
const ROW_TIMEOUT: Duration = Duration::from_secs(60);

/// A row, with its cells still in the text format of COPY.
pub(super) struct Row {
    pub(super) time: Timestamp,
    pub(super) statement: u32,
    pub(super) cells: Bytes,
}

/// Reads the rows of one table in order.
pub(super) struct TableReader {
    pub(super) id: u32,
    pub(super) relation: Bytes,
    pub(super) is_relation_sent: bool,
    pub(super) is_by_commit: bool,
    lines: Lines,
    pub(super) head: Option<Row>,
    /// Set if the rows are ordered by columns, and not by time.
    pub(super) grouping: Option<Grouping>,
    is_done: bool,
    has_begun: bool,
    /// When the wait for the next row began. Time in which the caller does not ask, such as a broker outage, is not
    /// counted.
    waits_since: Option<Instant>,
    row_timeout: Duration,
}

/// The source of a table's rows, in the text format of COPY.
enum Lines {
    Copy {
        rows: Pin<Box<CopyOutStream>>,
        /// Keeps the transaction open.
        _session: Box<Session>,
    },
    Cursor(HeldCursor),
}

impl TableReader {
    /// Starts a COPY in a transaction that has [begun](begin).
    pub(super) async fn start(mut session: Session, table: &Table, copy: &str) -> Result<Self, Error> {
        let rows = Box::pin(session.copy_out(copy).await?);
        Ok(Self::new(table, Lines::Copy { rows, _session: Box::new(session) }))
    }

    pub(super) fn of_cursor(table: &Table, cursor: HeldCursor) -> Self {
        Self::new(table, Lines::Cursor(cursor))
    }

    fn new(table: &Table, lines: Lines) -> Self {
        Self {
            id: table.id,
            relation: table.relation(),
            is_relation_sent: false,
            is_by_commit: table.time == Time::Commit,
            lines,
            head: None,
            grouping: None,
            is_done: false,
            has_begun: false,
            waits_since: None,
            row_timeout: ROW_TIMEOUT,
        }
    }

    /// Reads the next row into `head`, unless it already holds one. Cancel-safe.
    pub(super) async fn fill(&mut self) -> Result<(), Error> {
        while self.head.is_none() && !self.is_done {
            match (self.line().await?, &mut self.grouping) {
                (Some(line), Some(grouping)) => self.head = grouping.row(line)?,
                (Some(line), None) => self.head = Some(parse_row(line)?),
                (None, grouping) => {
                    grouping.iter_mut().for_each(Grouping::close);
                    self.is_done = true;
                }
            }
        }
        Ok(())
    }

    /// Returns the next line. Canceling the call does not reset the timeout.
    async fn line(&mut self) -> Result<Option<Bytes>, Error> {
        let next = self.lines.next();
        let line = if self.has_begun {
            let since = *self.waits_since.get_or_insert_with(Instant::now);
            let late = Error::Deadline { phase: Phase::Query, after: self.row_timeout };
            timeout_at(since + self.row_timeout, next).await.map_err(|_| late)?
        } else {
            next.await
        };
        (self.has_begun, self.waits_since) = (true, None);
        line
    }
}

impl Lines {
    /// Cancel-safe.
    async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        match self {
            Self::Copy { rows, .. } => {
                let line = poll_fn(|context| rows.as_mut().poll_next(context)).await;
                line.transpose().map_err(|error| Error::from_sql(error, Phase::Query))
            }
            Self::Cursor(cursor) => cursor.next().await,
        }
    }
}

/// Begins a read-only transaction for a [long read](long_reads) of a table, under an exported snapshot if one is given.
///
/// The lock comes before the transaction's own snapshot, to which a table that is rewritten later would look empty.
/// With `row_security` off, a policy causes an error instead of hiding rows. COPY has no statement timeout, because it
/// runs only as fast as the broker accepts records.
pub(super) async fn begin(session: &Session, table: &Table, snapshot: Option<&str>) -> Result<(), Error> {
    let snapshot =
        snapshot.map(|name| format!("SET TRANSACTION SNAPSHOT {};", quote_literal(name))).unwrap_or_default();
    let lock = lock_statements(session, table);
    session.execute_bare(&format!("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; {snapshot} {lock}")).await
}

pub(super) fn lock_statements(session: &Session, table: &Table) -> String {
    let only = if table.is_partitioned { "" } else { "ONLY " };
    format!(
        "SET LOCAL lock_timeout = {timeout};
         LOCK TABLE {only}{name} IN ACCESS SHARE MODE; {settings}; {mark};
         SET LOCAL statement_timeout = 0; SET LOCAL row_security = off; SET LOCAL tcp_user_timeout = 0",
        timeout = LOCK_TIMEOUT.as_millis(),
        name = quote_table(&table.name),
        settings = session.local_settings(),
        mark = long_reads::mark_transaction(),
    )
}

/// A serial or identity column that counts upwards.
pub(super) struct Serial {
    pub(super) name: String,
    /// Whether each session takes several values at once, so that they are not in order across sessions.
    pub(super) is_cached: bool,
}

/// Finds the table's serial column.
///
/// `now()` gives all rows of a transaction the same time, and an update changes a row's `cmin` and `ctid`. Only such a
/// column still shows the order of the inserts. Poll mode's own one goes first, because it has the order of the commits.
pub(super) async fn serial_column(session: &Session, table_id: u32) -> Result<Option<Serial>, Error> {
    // The column either owns its sequence, or its default uses one.
    const SERIAL: &str = "
SELECT a.attname::text AS name, s.seqcache > 1 AS is_cached
FROM (SELECT objid AS sequence, refobjsubid AS column_number FROM pg_depend
      WHERE classid = 'pg_class'::regclass AND refclassid = 'pg_class'::regclass AND refobjid = $1 AND deptype IN ('a', 'i')
      UNION
      SELECT d.refobjid, e.adnum FROM pg_attrdef e
      JOIN pg_depend d ON d.classid = 'pg_attrdef'::regclass AND d.objid = e.oid AND d.refclassid = 'pg_class'::regclass
      WHERE e.adrelid = $1 AND pg_get_expr(e.adbin, e.adrelid) LIKE 'nextval(%') AS used
JOIN pg_sequence s ON s.seqrelid = used.sequence
JOIN pg_attribute a ON a.attrelid = $1 AND a.attnum = used.column_number
WHERE s.seqincrement > 0 AND a.atttypid IN ('int2'::regtype, 'int4'::regtype, 'int8'::regtype)
ORDER BY a.attname <> 'walpost_id', a.attnum LIMIT 1";
    let rows = session.query_prepared(SERIAL, &[&table_id]).await?;
    let Some(row) = rows.first() else { return Ok(None) };
    Ok(Some(Serial { name: field(row, "name")?, is_cached: field(row, "is_cached")? }))
}

/// Returns a table's serial column, unless its sequence is cached and so has no order across sessions.
pub async fn ordering_serial(session: &Session, table: &TableName) -> Result<Option<String>, Error> {
    let id: Option<u32> = session.query_value(&format!("SELECT {}", oid_of(table)), &[]).await?;
    let serial = serial_column(session, id.unwrap_or_default()).await?;
    Ok(serial.filter(|serial| !serial.is_cached).map(|serial| serial.name))
}

/// Splits the time and the statement number off a line. Each COPY message is one line.
fn parse_row(mut line: Bytes) -> Result<Row, Error> {
    let broken = || Error::Protocol { phase: Phase::Query, reason: "COPY returned a malformed row".to_owned() };
    if line.last() == Some(&b'\n') {
        line.truncate(line.len() - 1);
    }
    let number = |line: &mut Bytes| {
        let end = line.iter().position(|byte| *byte == b'\t').unwrap_or(line.len());
        let field = line.split_to(end);
        // The tab before the next field stays, so that a row without columns differs from a row with one empty column.
        std::str::from_utf8(&field).ok().and_then(|text| text.parse::<i64>().ok())
    };
    let time = number(&mut line).ok_or_else(broken)?;
    if line.is_empty() {
        return Err(broken());
    }
    let mut line = line.split_off(1);
    let statement = number(&mut line).and_then(|number| u32::try_from(number).ok()).ok_or_else(broken)?;
    Ok(Row { time: Timestamp::from_postgres_micros(time), statement, cells: line })
}

/// Builds the `Insert` message from COPY fields, each of which is preceded by a tab.
pub(super) fn insert(relation: u32, fields: &[u8]) -> Bytes {
    let texts = texts(fields);
    let cells = texts.iter().map(|text| text.as_ref().map_or(Cell::Null, |text| Cell::Text(text))).collect();
    encoded(&Message::Insert(Insert { relation, new: Tuple { cells } }))
}

/// Splits and unescapes COPY fields, each of which is preceded by a tab.
pub(super) fn texts(fields: &[u8]) -> Vec<Option<Cow<'_, [u8]>>> {
    fields.split(|byte| *byte == b'\t').skip(1).map(unescaped).collect()
}

/// Unescapes a COPY field. Returns `None` for NULL. See "File Formats" under COPY in the PostgreSQL manual.
pub(super) fn unescaped(field: &[u8]) -> Option<Cow<'_, [u8]>> {
    if field == br"\N" {
        return None;
    }
    if !field.contains(&b'\\') {
        return Some(Cow::Borrowed(field));
    }
    let mut text = Vec::with_capacity(field.len());
    let mut bytes = field.iter();
    while let Some(byte) = bytes.next() {
        text.push(match byte {
            b'\\' => match bytes.next() {
                Some(b'b') => 0x08,
                Some(b'f') => 0x0C,
                Some(b'n') => b'\n',
                Some(b'r') => b'\r',
                Some(b't') => b'\t',
                Some(b'v') => 0x0B,
                Some(other) => *other,
                None => b'\\',
            },
            byte => *byte,
        });
    }
    Some(Cow::Owned(text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::sql::tests::{DONE, frozen_server, scripted};

    /// Encodes a backend message.
    fn message(tag: u8, body: &[u8]) -> Vec<u8> {
        let length = u32::try_from(body.len() + 4).unwrap().to_be_bytes();
        [&[tag], &length[..], body].concat()
    }

    /// Returns the server's responses up to the first row: to BEGIN, to preparing the COPY, and to executing it.
    fn up_to_a_row() -> Vec<Vec<u8>> {
        let prepared = [message(b'1', b""), message(b't', &[0, 0]), message(b'n', b""), message(b'Z', b"T")].concat();
        let copies = [message(b'2', b""), message(b'H', &[0, 0, 0]), message(b'd', b"17\t3\ta\n")].concat();
        vec![DONE.to_vec(), prepared, copies]
    }

    async fn open(responses: Vec<Vec<u8>>) -> Result<TableReader, Error> {
        let settings = frozen_server(responses).await;
        let table = Table {
            name: walpost_core::table::TableName { schema: "public".to_owned(), table: "outbox".to_owned() },
            id: 1,
            is_partitioned: false,
            columns: Vec::new(),
            filter: None,
            time: super::super::Time::Commit,
        };
        let session = Session::connect(&settings, LOCK_TIMEOUT).await?;
        begin(&session, &table, Some("1-1")).await?;
        TableReader::start(session, &table, "COPY outbox TO STDOUT").await
    }

    #[tokio::test]
    async fn times_out_before_copy_starts() {
        let mut session = scripted(Vec::new()).await;
        let error = session.copy_out("COPY t TO STDOUT").await.err().expect("the server does not answer");
        assert!(matches!(error, Error::Deadline { .. }), "{error}");
    }

    #[tokio::test]
    async fn row_timeout_survives_cancellation() {
        let mut reader = open(up_to_a_row()).await.unwrap();
        reader.row_timeout = Duration::from_millis(200);
        reader.fill().await.unwrap();
        assert_eq!(reader.head.take().map(|row| row.statement), Some(3));
        let error = loop {
            match tokio::time::timeout(Duration::from_millis(50), reader.fill()).await {
                Ok(filled) => break filled.expect_err("the server sends no more rows"),
                Err(_) => assert!(reader.head.is_none(), "the server sends no more rows"),
            }
        };
        assert!(matches!(error, Error::Deadline { .. }), "{error}");
    }

    #[tokio::test]
    async fn row_timeout_excludes_time_between_reads() {
        let mut reader = open(up_to_a_row()).await.unwrap();
        reader.row_timeout = Duration::from_millis(100);
        reader.fill().await.unwrap();
        reader.head = None;
        // Simulates a broker outage.
        tokio::time::sleep(2 * reader.row_timeout).await;
        let since = Instant::now();
        reader.fill().await.expect_err("the server sends no more rows");
        assert!(since.elapsed() >= reader.row_timeout);
    }

    #[test]
    fn unescapes_copy_fields() {
        for (field, text) in [
            ("", Some("")),
            ("plain", Some("plain")),
            (r"\N", None),
            (r"\\N", Some(r"\N")),
            (r"a\tb\nc\rd\\e", Some("a\tb\nc\rd\\e")),
            (r"\b\f\v", Some("\u{8}\u{c}\u{b}")),
            ("ü\u{0}", Some("ü\u{0}")),
        ] {
            assert_eq!(unescaped(field.as_bytes()).as_deref(), text.map(str::as_bytes), "{field}");
        }
    }

    #[test]
    fn parses_time_statement_and_cells() {
        let line = |text: &'static str| parse_row(Bytes::from_static(text.as_bytes()));
        let row = line("17\t3\ta\\tb\t\\N\t\n").unwrap();
        assert_eq!((row.time.postgres_micros(), row.statement), (17, 3));
        let message = insert(9, &row.cells);
        let Ok(Message::Insert(insert)) = Message::parse(&message) else { panic!("no insert") };
        assert_eq!(insert.relation, 9);
        assert_eq!(insert.new.cells[..], [Cell::Text(b"a\tb"), Cell::Null, Cell::Text(b"")]);
        assert_eq!(line("17\t3\n").unwrap().cells, "");
        for broken in ["", "\n", "x\t1\ta", "17", "17\tx", "17\t-1"] {
            assert!(line(broken).is_err(), "{broken}");
        }
    }
}
