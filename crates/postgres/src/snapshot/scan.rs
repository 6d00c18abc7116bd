//! Reads the rows of a table in no particular order, for a comparison with the topics.

use bytes::Bytes;
use walpost_core::time::Timestamp;

use super::reader::{TableReader, begin, insert};
use super::{Selection, Table, Time};
use crate::client::connection::{ConnectionSettings, Endpoint};
use crate::client::error::Error;
use crate::client::sql::{BULK_TIMEOUT, Session};

/// A running read of one table.
pub struct Scan(TableReader);

impl Scan {
    /// Starts to read the published rows, or only those whose time is `since` or later.
    ///
    /// # Errors
    /// The connection fails, or the role cannot read the table.
    pub async fn open(
        connection: &ConnectionSettings,
        endpoint: &Endpoint,
        table: &Table,
        since: Option<Timestamp>,
    ) -> Result<Self, Error> {
        let session = Session::connect_to(connection, endpoint, BULK_TIMEOUT).await?;
        begin(&session, table, None).await?;
        let from = table.source_where(since.map(|since| table.time.compared(">=", since)));
        let copy =
            format!("COPY (SELECT coalesce({}, 0), 0{} {from}) TO STDOUT", table.time.sql(), table.column_list());
        TableReader::start(session, table, &copy).await.map(Self)
    }

    /// Returns the time and the `Insert` message of the next row.
    pub async fn next(&mut self) -> Result<Option<(Timestamp, Bytes)>, Error> {
        self.0.fill().await?;
        Ok(self.0.head.take().map(|row| (row.time, insert(self.0.id, &row.cells))))
    }
}

impl Selection {
    /// Selects the rows whose time `column` is `since` or later, in its order.
    #[must_use]
    pub fn since(column: &str, since: Timestamp) -> Self {
        Self::new(vec![column.to_owned()], Some(Time::Column(column.to_owned()).compared(">=", since)))
    }
}

impl std::fmt::Debug for Scan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Scan").finish_non_exhaustive()
    }
}
