//! The row that a letter keeps a reference to, as it stands in its table.
//!
//! It is told as the log told it: the same columns in the same order, each as its type writes it (see [`crate::snapshot`] for why that takes COPY),
//! so that a row which nobody changed has the very bytes that it had. Nothing is judged here but whether there is such a row: whether it
//! is the same is for its hash to say.
//!
//! What the server refuses for this row, a table that is gone, a column, a privilege, is a reason why it cannot be sent, and no failure: other letters
//! of other tables can.

use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_core::Stream as _;
use walpost_core::dlq::DeadLetter;
use walpost_core::protocol::pgoutput::{Cell, Insert, Message, Relation};
use walpost_core::table::TableName;

use super::{Error, LARGE_ROW};
use crate::client::connection::ConnectionSettings;
use crate::client::error::{Error as SqlError, Phase};
use crate::client::identifier::{quote_identifier, quote_literal, quote_table};
use crate::client::sql::Session;
use crate::snapshot;

/// How long a row may take to come.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(60);

/// The classes of what PostgreSQL says of a statement that will never be right for this row: data exceptions, and syntax, names and access.
const REFUSALS: [&str; 2] = ["22", "42"];

/// `insufficient_privilege`.
const INSUFFICIENT_PRIVILEGE: &str = "42501";

/// See the module's documentation. Connects when it is first used.
#[derive(Debug)]
pub struct RowReader {
    connection: ConnectionSettings,
    /// Away while it works: where the work fails or is given up, it is closed.
    session: Option<Session>,
}

/// The row of a letter, or why there is none that could be sent.
pub type Fetched = Result<Bytes, String>;

impl RowReader {
    /// A reader of this database.
    #[must_use]
    pub fn new(connection: ConnectionSettings) -> Self {
        Self { connection, session: None }
    }

    /// The `Insert` message of the row that a letter keeps a reference to.
    ///
    /// # Errors
    /// The database cannot be reached or did not answer in time.
    pub async fn fetch(&mut self, letter: &DeadLetter) -> Result<Fetched, Error> {
        let Some(wanted) = Wanted::of(letter) else {
            return Ok(Err("[dlq_key_damaged] the key that its letter keeps cannot be read".to_owned()));
        };
        let answer = self.rows_with_retry(&wanted.statement).await;
        wanted.judge(answer, letter)
    }

    /// Reads the current version of a row whose dead letter stores a full copy. `None` means that the row was deleted.
    ///
    /// The row is found by its replica identity, or by `id_column` if the table has none.
    ///
    /// # Errors
    /// The database cannot be reached or did not answer in time.
    pub async fn fetch_current(&mut self, letter: &DeadLetter, id_column: &str) -> Result<Option<Fetched>, Error> {
        let table = &letter.table;
        let Some(wanted) = Wanted::current(letter, id_column) else {
            return Ok(Some(Err(format!(
                "[dlq_source_row_ambiguous] {table} has no primary key, and the row has no value in \"{id_column}\""
            ))));
        };
        match self.rows_with_retry(&wanted.statement).await {
            Ok(lines) => Ok(match lines.as_slice() {
                [] => None,
                [line] => Some(Ok(snapshot::insert_of_line(wanted.relation, line))),
                _ => {
                    Some(Err(format!("[dlq_source_row_ambiguous] {table} has several rows with this \"{id_column}\"")))
                }
            }),
            Err(error) if error.sqlstate() == Some(INSUFFICIENT_PRIVILEGE) => {
                let role = quote_identifier(self.connection.user());
                Ok(Some(Err(format!("{error}; run: GRANT SELECT ON {table} TO {role}"))))
            }
            Err(error) if is_refusal(&error) => Ok(Some(Err(error.to_string()))),
            Err(source) => Err(Error::Rows { source }),
        }
    }

    /// Retries once if an idle connection turns out to be closed.
    async fn rows_with_retry(&mut self, statement: &str) -> Result<Vec<Bytes>, SqlError> {
        let was_open = self.session.is_some();
        match self.rows(statement).await {
            Err(SqlError::Connection { .. } | SqlError::Ended) if was_open => self.rows(statement).await,
            answer => answer,
        }
    }

    async fn rows(&mut self, statement: &str) -> Result<Vec<Bytes>, SqlError> {
        let mut session = match self.session.take().filter(|session| !session.is_closed()) {
            Some(session) => session,
            None => self.open().await?,
        };
        let after = STATEMENT_TIMEOUT;
        let read = tokio::time::timeout(after, read(&mut session, statement)).await;
        let rows = read.unwrap_or(Err(SqlError::Deadline { phase: Phase::Query, after }));
        let is_reusable = match &rows {
            Ok(rows) => rows.iter().all(|row| row.len() < LARGE_ROW),
            Err(error) => error.sqlstate().is_some(),
        };
        if is_reusable {
            self.session = Some(session);
        }
        rows
    }

    /// Rows that row-level security would hide are an error and no silence.
    async fn open(&self) -> Result<Session, SqlError> {
        let session = Session::connect(&self.connection, STATEMENT_TIMEOUT).await?;
        session.execute_batch("SET row_security = off; SET default_transaction_read_only = on").await?;
        Ok(session)
    }
}

async fn read(session: &mut Session, statement: &str) -> Result<Vec<Bytes>, SqlError> {
    let failed = |error| SqlError::from_sql(error, Phase::Query);
    let mut stream = pin!(session.client_mut().copy_out(statement).await.map_err(failed)?);
    let mut lines = Vec::new();
    while let Some(line) = poll_fn(|context| stream.as_mut().poll_next(context)).await {
        lines.push(line.map_err(failed)?);
    }
    Ok(lines)
}

fn is_refusal(error: &SqlError) -> bool {
    error.sqlstate().is_some_and(|state| REFUSALS.iter().any(|class| state.starts_with(class)))
}

/// What is asked for.
struct Wanted {
    relation: u32,
    statement: String,
}

impl Wanted {
    fn of(letter: &DeadLetter) -> Option<Self> {
        let (relation, insert) = (Message::parse(&letter.row.relation), Message::parse(&letter.row.insert));
        let (Ok(Message::Relation(relation)), Ok(Message::Insert(insert))) = (relation, insert) else { return None };
        let statement = statement(&letter.table, &relation, &insert)?;
        Some(Self { relation: relation.id, statement })
    }

    /// The query for a row of which the dead letter stores every column.
    fn current(letter: &DeadLetter, id_column: &str) -> Option<Self> {
        let (relation, insert) = (Message::parse(&letter.row.relation), Message::parse(&letter.row.insert));
        let (Ok(Message::Relation(relation)), Ok(Message::Insert(mut insert))) = (relation, insert) else {
            return None;
        };
        // REPLICA IDENTITY FULL flags every column as part of the key, including the corrected one.
        let has_key = relation.replica_identity != b'f' && relation.columns.iter().any(|column| column.flags & 1 == 1);
        for (column, cell) in relation.columns.iter().zip(&mut insert.new.cells) {
            let identifies = if has_key { column.flags & 1 == 1 } else { column.name == id_column };
            if !identifies {
                *cell = Cell::Unchanged;
            }
        }
        Some(Self { relation: relation.id, statement: statement(&letter.table, &relation, &insert)? })
    }

    fn judge(&self, answer: Result<Vec<Bytes>, SqlError>, letter: &DeadLetter) -> Result<Fetched, Error> {
        let table = &letter.table;
        Ok(match answer {
            Err(error) if is_refusal(&error) => Err(format!(
                "[dlq_source_row_unreadable] its letter keeps a reference to its row, which cannot be read from {table}: {}",
                walpost_core::diagnostics::failure::chain(&error)
            )),
            Err(error) => return Err(Error::Rows { source: error }),
            Ok(lines) => match lines.as_slice() {
                [line] => Ok(snapshot::insert_of_line(self.relation, line)),
                [] => Err(format!(
                    "[dlq_source_row_missing] its letter keeps a reference to its row, which is not in {table} any more; write it there again as it was, or give the letter up with: walpost dlq drop"
                )),
                _ => Err(format!(
                    "[dlq_source_row_ambiguous] its letter keeps a reference to its row, and {table} has more than one row of its key; leave one of them, or give the letter up with: walpost dlq drop"
                )),
            },
        })
    }
}

/// The first column is empty, so that a line without columns differs from one with an empty one.
fn statement(table: &TableName, relation: &Relation<'_>, insert: &Insert<'_>) -> Option<String> {
    let mut columns = String::from("''");
    let mut conditions = Vec::new();
    for (column, cell) in relation.columns.iter().zip(&insert.new.cells) {
        let name = quote_identifier(column.name);
        columns.push_str(&format!(", o.{name}"));
        match cell {
            Cell::Unchanged => {}
            Cell::Text(text) => {
                conditions.push(format!("o.{name} = {}", quote_literal(std::str::from_utf8(text).ok()?)));
            }
            Cell::Null | Cell::Binary(_) => return None,
        }
    }
    let from = quote_table(table);
    (!conditions.is_empty()).then(|| {
        format!("COPY (SELECT {columns} FROM {from} AS o WHERE {} LIMIT 2) TO STDOUT", conditions.join(" AND "))
    })
}

#[cfg(test)]
mod tests {
    use walpost_core::protocol::pgoutput::{Column, Tuple};

    use super::*;

    #[test]
    fn a_row_is_asked_for_by_its_key_whatever_the_names_and_nothing_without_one() {
        let columns = ["id", "O'x", "a\"b"].map(|name| Column { flags: 0, name, type_id: 25, type_modifier: -1 });
        let relation = Relation {
            id: 7,
            namespace: "public",
            name: "outbox",
            replica_identity: b'd',
            columns: columns.into_iter().collect(),
        };
        let table = TableName { schema: "My Schema".to_owned(), table: "t".to_owned() };
        let asked = |cells: [Cell<'_>; 3]| {
            let insert = Insert { relation: 7, new: Tuple { cells: cells.into_iter().collect() } };
            statement(&table, &relation, &insert)
        };
        assert_eq!(
            asked([Cell::Text(b"it's"), Cell::Text(br"a\b"), Cell::Unchanged]).as_deref(),
            Some(
                r#"COPY (SELECT '', o."id", o."O'x", o."a""b" FROM "My Schema"."t" AS o WHERE o."id" = 'it''s' AND o."O'x" =  E'a\\b' LIMIT 2) TO STDOUT"#
            )
        );
        assert_eq!(asked([Cell::Unchanged; 3]), None);
        assert_eq!(asked([Cell::Text(b"\xff"), Cell::Unchanged, Cell::Unchanged]), None);
        assert_eq!(asked([Cell::Null, Cell::Unchanged, Cell::Unchanged]), None);
    }
}
