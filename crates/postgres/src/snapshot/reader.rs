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

use super::ordered::Grouping;
use super::{Table, Time, encoded};
use crate::client::connection::{ConnectionSettings, Endpoint};
use crate::client::error::{Error, Phase};
use crate::client::identifier::quote_literal;
use crate::client::sql::{Session, field};

/// The timeout for statements other than COPY, and for COPY to lock its table.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(60);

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
    rows: Pin<Box<CopyOutStream>>,
    pub(super) head: Option<Row>,
    /// Set if the rows are ordered by columns, and not by time.
    pub(super) grouping: Option<Grouping>,
    is_done: bool,
    has_begun: bool,
    /// When the wait for the next row began. Time in which the caller does not ask, such as a broker outage, is not
    /// counted.
    waits_since: Option<Instant>,
    row_timeout: Duration,
    /// Keeps the transaction open.
    _session: Session,
}

impl TableReader {
    pub(super) async fn open(
        connection: &ConnectionSettings,
        endpoint: &Endpoint,
        snapshot: &str,
        table: &Table,
        since: Timestamp,
    ) -> Result<Self, Error> {
        let session = Session::connect_to(connection, endpoint, STATEMENT_TIMEOUT).await?;
        begin(&session, Some(snapshot)).await?;
        let serial = match table.time {
            Time::Column(_) => serial_column(&session, table).await?,
            Time::Commit => None,
        };
        Self::start(session, table, &table.copy(since, serial.as_deref())).await
    }

    /// Starts a COPY in a transaction that has [begun](begin).
    pub(super) async fn start(mut session: Session, table: &Table, copy: &str) -> Result<Self, Error> {
        let rows = session.copy_out(copy).await?;
        Ok(Self {
            id: table.id,
            relation: table.relation(),
            is_relation_sent: false,
            is_by_commit: table.time == Time::Commit,
            rows: Box::pin(rows),
            head: None,
            grouping: None,
            is_done: false,
            has_begun: false,
            waits_since: None,
            row_timeout: ROW_TIMEOUT,
            _session: session,
        })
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
        let next = poll_fn(|context| self.rows.as_mut().poll_next(context));
        let line = if self.has_begun {
            let since = *self.waits_since.get_or_insert_with(Instant::now);
            let late = Error::Deadline { phase: Phase::Query, after: self.row_timeout };
            timeout_at(since + self.row_timeout, next).await.map_err(|_| late)?
        } else {
            next.await
        };
        (self.has_begun, self.waits_since) = (true, None);
        line.transpose().map_err(|error| Error::from_sql(error, Phase::Query))
    }
}

/// Begins a read-only transaction, under an exported snapshot if one is given.
///
/// With `row_security` off, a policy causes an error instead of hiding rows. COPY has no statement timeout, because it
/// runs only as fast as the broker accepts records.
pub(super) async fn begin(session: &Session, snapshot: Option<&str>) -> Result<(), Error> {
    let snapshot =
        snapshot.map(|name| format!("SET TRANSACTION SNAPSHOT {};", quote_literal(name))).unwrap_or_default();
    let statements = format!(
        "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; {snapshot} {}; SET LOCAL statement_timeout = 0; \
         SET LOCAL lock_timeout = {}; SET LOCAL row_security = off; SET LOCAL tcp_user_timeout = 0",
        session.local_settings(),
        STATEMENT_TIMEOUT.as_millis()
    );
    session.execute_batch(&statements).await
}

/// Finds a serial or identity column that counts upwards.
///
/// `now()` gives all rows of a transaction the same time, and an update changes a row's `cmin` and `ctid`. Only such a
/// column still shows the order of the inserts.
pub(super) async fn serial_column(session: &Session, table: &Table) -> Result<Option<String>, Error> {
    const SERIAL: &str = "
SELECT a.attname::text FROM pg_depend d JOIN pg_sequence s ON s.seqrelid = d.objid
JOIN pg_attribute a ON a.attrelid = d.refobjid AND a.attnum = d.refobjsubid
WHERE d.classid = 'pg_class'::regclass AND d.refclassid = 'pg_class'::regclass AND d.refobjid = $1
  AND d.deptype IN ('a', 'i') AND s.seqincrement > 0 AND a.atttypid IN ('int2'::regtype, 'int4'::regtype, 'int8'::regtype)
ORDER BY a.attnum LIMIT 1";
    session.query(SERIAL, &[&table.id]).await?.first().map(|row| field(row, 0)).transpose()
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
        TableReader::open(&settings, &settings.endpoints()[0], "1-1", &table, Timestamp::from_postgres_micros(0)).await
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
