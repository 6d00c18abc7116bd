//! Runs the [long reads](long_reads) of a command on one session, however many tables it reads.
//!
//! A pager or Ctrl-Z can stop a command at any moment, so the session is marked and watched before it locks a table.
//! Between two reads, its transaction holds only that mark, and no snapshot.

use std::future::poll_fn;
use std::pin::Pin;

use futures_core::Stream as _;
use tokio_postgres::CopyOutStream;

use super::Table;
use super::reader::{lock_statements, unescaped};
use super::stored::{StoredRow, parse};
use crate::client::connection::{ConnectionSettings, Endpoint};
use crate::client::error::{Error, Phase};
use crate::client::long_reads;
use crate::client::sql::{BULK_TIMEOUT, Session};

/// Passing more unwanted rows than this costs more than a new connection.
const MAX_SKIPPED_ROWS: usize = 1000;

/// A session that is opened for the first read, and again after one that did not reach its end.
#[derive(Debug)]
pub struct RowReader {
    connection: ConnectionSettings,
    endpoint: Endpoint,
    idle: Option<Session>,
}

impl RowReader {
    /// Creates a reader for one server.
    #[must_use]
    pub fn new(connection: &ConnectionSettings, endpoint: &Endpoint) -> Self {
        Self { connection: connection.clone(), endpoint: endpoint.clone(), idle: None }
    }

    /// Connects now, and not only for the first read.
    pub async fn open(&mut self) -> Result<(), Error> {
        self.idle = Some(self.connect().await?);
        Ok(())
    }

    /// Ends the transaction, because the server logs a client that exits within one.
    pub async fn close(self) {
        if let Some(session) = self.idle {
            // A failure ends the transaction too.
            let _ = session.execute_bare("ROLLBACK").await;
        }
    }

    pub(super) async fn start(&mut self, table: &Table, select: &str) -> Result<StoredRows<'_>, Error> {
        let mut session = match self.idle.take() {
            Some(session) => session,
            None => self.connect().await?,
        };
        session.execute_bare(&lock_statements(&session, table)).await?;
        let lines = Box::pin(session.copy_out(&format!("COPY ({select}) TO STDOUT")).await?);
        Ok(StoredRows { reader: self, session: Some(session), lines, relation: table.id })
    }

    async fn connect(&self) -> Result<Session, Error> {
        let session = Session::connect_to(&self.connection, &self.endpoint, BULK_TIMEOUT).await?;
        let mark = long_reads::mark_transaction();
        session
            .execute_bare(&format!(
                "BEGIN ISOLATION LEVEL READ COMMITTED READ ONLY; {mark}; {}; SAVEPOINT idle",
                session.local_settings()
            ))
            .await?;
        long_reads::await_watcher(&session).await?;
        // This undoes the planner's settings of that query.
        session.execute_bare("ROLLBACK TO idle").await?;
        Ok(session)
    }
}

/// A running read of a table.
pub struct StoredRows<'a> {
    reader: &'a mut RowReader,
    /// `None` after the last row.
    session: Option<Session>,
    lines: Pin<Box<CopyOutStream>>,
    relation: u32,
}

impl StoredRows<'_> {
    /// Returns the next row. There is no timeout, because a scan may pass many rows that it does not select.
    pub async fn next(&mut self) -> Result<Option<StoredRow>, Error> {
        let Some(session) = &self.session else { return Ok(None) };
        let Some(line) = poll_fn(|context| self.lines.as_mut().poll_next(context)).await else {
            session.execute_bare("ROLLBACK TO idle").await?;
            self.reader.idle = self.session.take();
            return Ok(None);
        };
        let line = line.map_err(|error| Error::from_sql(error, Phase::Query))?;
        let line = line.strip_suffix(b"\n").unwrap_or(&line);
        let texts: Vec<_> = line.split(|byte| *byte == b'\t').map(unescaped).collect();
        parse(self.relation, texts.iter().map(Option::as_deref)).map(Some)
    }

    /// Ends the read early, and keeps the session if few rows are left.
    pub async fn close(mut self) -> Result<(), Error> {
        for _ in 0..MAX_SKIPPED_ROWS {
            if self.next().await?.is_none() {
                break;
            }
        }
        Ok(())
    }
}

impl std::fmt::Debug for StoredRows<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StoredRows").finish_non_exhaustive()
    }
}
