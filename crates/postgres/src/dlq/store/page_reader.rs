//! A second connection, which reads a long queue's next page while the store's own deletes the sent rows.
//!
//! Each of the two keeps a server process busy for about as long. This one is only a shortcut: after any error, the store
//! reads the page itself.

use std::time::{Duration, Instant};

use tokio_postgres::Row;
use tokio_postgres::types::ToSql;
use walpost_core::problem::logged;

use super::{ConnectionSettings, Session, SqlError, connect};

/// The connection is closed after this long without a read.
const IDLE_LIMIT: Duration = Duration::from_secs(1);

/// The server may have no connection to spare, so it is not asked again for this long after an error.
const REST_AFTER_ERROR: Duration = Duration::from_mins(1);

/// The store's other work waits meanwhile, so a login or a page may take only this long.
const TIME_LIMIT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct PageReader {
    /// The connection, and the time of its last read.
    session: Option<(Session, Instant)>,
    failed_at: Option<Instant>,
}

impl PageReader {
    /// Returns the rows of a query, or `None` if it cannot run now.
    pub(super) async fn read(
        &mut self,
        connection: &ConnectionSettings,
        query: &str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Option<Vec<Row>> {
        if self.failed_at.is_some_and(|at| at.elapsed() < REST_AFTER_ERROR) {
            return None;
        }
        match tokio::time::timeout(TIME_LIMIT, self.query(connection, query, parameters)).await {
            Ok(Ok(rows)) => return Some(rows),
            Ok(Err(error)) => tracing::debug!(reason = logged::reason(&error), "the DLQ's second connection failed"),
            Err(_) => tracing::debug!("the DLQ's second connection did not answer in time"),
        }
        self.failed_at = Some(Instant::now());
        None
    }

    async fn query(
        &mut self,
        connection: &ConnectionSettings,
        query: &str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>, SqlError> {
        let session = match self.session.take() {
            Some((session, _)) => session,
            None => connect(connection).await?,
        };
        let rows = session.query(query, parameters).await?;
        self.session = Some((session, Instant::now()));
        Ok(rows)
    }

    pub(super) fn close_if_idle(&mut self) {
        self.session.take_if(|(_, read_at)| read_at.elapsed() >= IDLE_LIMIT);
    }
}
