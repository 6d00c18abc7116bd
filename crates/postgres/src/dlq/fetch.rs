//! Reads the outbox row that a dead letter references.
//!
//! The row is encoded as pgoutput would send it: the same columns in the same order, each formatted by its type's
//! output function. ([`crate::snapshot`] explains why this needs COPY.) An unchanged row therefore has exactly its
//! original bytes. This module checks only that the row exists. The stored hash shows whether it has changed.
//!
//! A missing table, column or privilege is returned as the reason why this entry cannot be replayed. It is not an
//! [`Error`], because entries of other tables can still be replayed.

pub mod ahead;

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_core::Stream as _;
use tokio_postgres::CopyOutStream;
use walpost_core::codes;
use walpost_core::dlq::DeadLetter;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::protocol::pgoutput::{Cell, Insert, Message, Relation};
use walpost_core::table::TableName;

use super::{Error, LARGE_ROW};
use crate::client::connection::ConnectionSettings;
use crate::client::error::{Error as SqlError, Phase};
use crate::client::identifier::{quote_identifier, quote_literal, quote_table};
use crate::client::sql::Session;
use crate::snapshot;

/// The timeout for reading a row.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(60);

/// The SQLSTATE classes that a retry cannot fix: data exception, and syntax error or access rule violation.
const REFUSALS: [&str; 2] = ["22", "42"];

/// `insufficient_privilege`.
const INSUFFICIENT_PRIVILEGE: &str = "42501";

/// Reads the outbox rows of dead letters from their tables. Connects on first use.
#[derive(Debug)]
pub struct RowReader {
    connection: ConnectionSettings,
    /// The idle session. A query takes ownership of it, so that a broken connection or a cancelled call closes it.
    session: Option<Session>,
    /// The results that were [read ahead](ahead), by their statements.
    ahead: HashMap<String, Vec<Bytes>>,
}

/// The `Insert` message of a dead letter's row, or the reason why the row cannot be replayed.
pub type Fetched = Result<Bytes, Problem>;

impl RowReader {
    /// Creates a reader for this database.
    #[must_use]
    pub fn new(connection: ConnectionSettings) -> Self {
        Self { connection, session: None, ahead: HashMap::new() }
    }

    /// Returns the `Insert` message of the row that a dead letter references.
    ///
    /// # Errors
    /// The database cannot be reached or did not answer in time.
    pub async fn fetch(&mut self, entry: &DeadLetter) -> Result<Fetched, Error> {
        let Some(query) = RowQuery::referenced(entry) else {
            let what = "cannot read the row key that is stored in the dead letter";
            return Ok(Err(Problem::new(codes::DLQ_KEY_DAMAGED, what)));
        };
        let result = self.rows_with_retry(&query.statement).await;
        query.interpret(result, entry)
    }

    /// Reads the current version of a row whose dead letter stores a full copy. `None` means that the row was deleted.
    ///
    /// The row is found by its replica identity key, or by `id_column` if the table has no such key or uses
    /// `REPLICA IDENTITY FULL`.
    ///
    /// # Errors
    /// The database cannot be reached or did not answer in time.
    pub async fn fetch_current(&mut self, entry: &DeadLetter, id_column: &str) -> Result<Option<Fetched>, Error> {
        let table = &entry.table;
        let Some(query) = RowQuery::current(entry, id_column) else {
            let what = format!("{table} has no primary key, and the row has no value in \"{id_column}\"");
            return Ok(Some(Err(Problem::new(codes::DLQ_SOURCE_ROW_AMBIGUOUS, what))));
        };
        match self.rows_with_retry(&query.statement).await {
            Ok(lines) => Ok(match lines.as_slice() {
                [] => None,
                [line] => Some(Ok(snapshot::insert_of_line(query.relation, line))),
                _ => {
                    let what = format!("{table} has several rows with this \"{id_column}\"");
                    Some(Err(Problem::new(codes::DLQ_SOURCE_ROW_AMBIGUOUS, what)))
                }
            }),
            Err(error) if error.sqlstate() == Some(INSUFFICIENT_PRIVILEGE) => {
                let role = quote_identifier(self.connection.with_current_login().user());
                // `init --grant-to` would not help with a table of a pattern, or one that the file no longer lists.
                let grant = format!("GRANT SELECT ON {} TO {role}", quote_table(table));
                Ok(Some(Err(error.problem().hint(Hint::new("run: ").sql(grant)))))
            }
            Err(error) if is_refusal(&error) => Ok(Some(Err(refusal(&error)))),
            Err(source) => Err(Error::Rows { source }),
        }
    }

    /// Retries once if an idle connection turns out to be closed.
    pub(super) async fn rows_with_retry(&mut self, statement: &str) -> Result<Vec<Bytes>, SqlError> {
        if let Some(lines) = self.ahead.get(statement) {
            return Ok(lines.clone());
        }
        let was_open = self.session.is_some();
        match self.rows(statement).await {
            Err(error) if was_open && error.is_end_of_session() => self.rows(statement).await,
            result => result,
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
        // Keep the session unless a large row has enlarged its buffers, or the error did not come from the server.
        let is_reusable = match &rows {
            Ok(rows) => rows.iter().all(|row| row.len() < LARGE_ROW),
            Err(error) => error.sqlstate().is_some() && !error.is_end_of_session(),
        };
        if is_reusable {
            self.session = Some(session);
        }
        rows
    }

    /// Connects with `row_security` off, so that a row-level security policy causes an error instead of hiding rows.
    async fn open(&self) -> Result<Session, SqlError> {
        let session = Session::connect(&self.connection, STATEMENT_TIMEOUT).await?;
        session.set(&[("row_security", "off"), ("default_transaction_read_only", "on")]).await?;
        Ok(session)
    }
}

async fn read(session: &mut Session, statement: &str) -> Result<Vec<Bytes>, SqlError> {
    if !session.is_stateless() {
        return copy_lines(session, statement).await;
    }
    // A COPY takes several requests, and a pooler keeps its server connection only within a transaction.
    session.begin().await?;
    let lines = copy_lines(session, statement).await;
    let committed = session.commit().await;
    let lines = lines?;
    committed.map(|()| lines)
}

async fn copy_lines(session: &mut Session, statement: &str) -> Result<Vec<Bytes>, SqlError> {
    let failed = |error| SqlError::from_sql(error, Phase::Query);
    lines_of(session.client_mut().copy_out(statement).await.map_err(failed)?).await.map_err(failed)
}

async fn lines_of(stream: CopyOutStream) -> Result<Vec<Bytes>, tokio_postgres::Error> {
    let mut stream = pin!(stream);
    let mut lines = Vec::new();
    while let Some(line) = poll_fn(|context| stream.as_mut().poll_next(context)).await {
        lines.push(line?);
    }
    Ok(lines)
}

fn is_refusal(error: &SqlError) -> bool {
    error.sqlstate().is_some_and(|state| REFUSALS.iter().any(|class| state.starts_with(class)))
}

/// Leaves out the error's general hint, which is about walpost's own tables.
fn refusal(error: &SqlError) -> Problem {
    error.problem().without_hint()
}

/// The query that reads the outbox row of a dead letter.
struct RowQuery {
    relation: u32,
    statement: String,
}

impl RowQuery {
    /// Returns the query for a row of which the dead letter stores only the key.
    fn referenced(entry: &DeadLetter) -> Option<Self> {
        let (relation, insert) = (Message::parse(&entry.row.relation), Message::parse(&entry.row.insert));
        let (Ok(Message::Relation(relation)), Ok(Message::Insert(insert))) = (relation, insert) else { return None };
        let statement = statement(&entry.table, &relation, &insert)?;
        Some(Self { relation: relation.id, statement })
    }

    /// Returns the query for a row of which the dead letter stores every column.
    fn current(entry: &DeadLetter, id_column: &str) -> Option<Self> {
        let (relation, insert) = (Message::parse(&entry.row.relation), Message::parse(&entry.row.insert));
        let (Ok(Message::Relation(relation)), Ok(Message::Insert(mut insert))) = (relation, insert) else {
            return None;
        };
        // REPLICA IDENTITY FULL flags every column as part of the key. That key would not find a row that an operator
        // has corrected since it was dead-lettered.
        let has_key = relation.replica_identity != b'f' && relation.columns.iter().any(|column| column.flags & 1 == 1);
        for (column, cell) in relation.columns.iter().zip(&mut insert.new.cells) {
            let identifies = if has_key { column.flags & 1 == 1 } else { column.name == id_column };
            if !identifies {
                // `statement` leaves `Unchanged` cells out of the WHERE clause.
                *cell = Cell::Unchanged;
            }
        }
        Some(Self { relation: relation.id, statement: statement(&entry.table, &relation, &insert)? })
    }

    fn interpret(&self, result: Result<Vec<Bytes>, SqlError>, entry: &DeadLetter) -> Result<Fetched, Error> {
        let table = &entry.table;
        let or_drop = |step: &str| Hint::new(format!("{step}, or drop the dead letter with: ")).walpost("dlq drop");
        Ok(match result {
            Err(error) if is_refusal(&error) => {
                let what = format!("cannot read the referenced row from {table}");
                Err(Problem::new(codes::DLQ_SOURCE_ROW_UNREADABLE, what).because(refusal(&error)))
            }
            Err(error) => return Err(Error::Rows { source: error }),
            Ok(lines) => match lines.as_slice() {
                [line] => Ok(snapshot::insert_of_line(self.relation, line)),
                [] => {
                    let what = format!("the referenced row is no longer in {table}");
                    Err(Problem::new(codes::DLQ_SOURCE_ROW_MISSING, what)
                        .hint(or_drop("insert the original row again")))
                }
                _ => {
                    let what = format!("{table} has more than one row with the referenced key");
                    Err(Problem::new(codes::DLQ_SOURCE_ROW_AMBIGUOUS, what).hint(or_drop("delete all but one")))
                }
            },
        })
    }
}

/// Builds the COPY statement that selects the row by its text cells. Returns `None` if they do not form a usable key.
///
/// The statement selects an empty first field, so that a row without columns differs from a row with one empty column.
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
    fn selects_by_quoted_key_and_requires_one() {
        let columns = ["id", "O'x", "a\"b"].map(|name| Column { flags: 0, name, type_id: 25, type_modifier: -1 });
        let relation = Relation {
            id: 7,
            namespace: "public",
            name: "outbox",
            replica_identity: b'd',
            columns: columns.into_iter().collect(),
        };
        let table = TableName { schema: "My Schema".to_owned(), table: "t".to_owned() };
        let query_for = |cells: [Cell<'_>; 3]| {
            let insert = Insert { relation: 7, new: Tuple { cells: cells.into_iter().collect() } };
            statement(&table, &relation, &insert)
        };
        assert_eq!(
            query_for([Cell::Text(b"it's"), Cell::Text(br"a\b"), Cell::Unchanged]).as_deref(),
            Some(
                r#"COPY (SELECT '', o."id", o."O'x", o."a""b" FROM "My Schema"."t" AS o WHERE o."id" = 'it''s' AND o."O'x" =  E'a\\b' LIMIT 2) TO STDOUT"#
            )
        );
        assert_eq!(query_for([Cell::Unchanged; 3]), None);
        assert_eq!(query_for([Cell::Text(b"\xff"), Cell::Unchanged, Cell::Unchanged]), None);
        assert_eq!(query_for([Cell::Null, Cell::Unchanged, Cell::Unchanged]), None);
    }
}
