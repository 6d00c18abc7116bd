//! Reads the WAL through a temporary slot, which disturbs no relay and disappears with its session.

pub mod follower;
pub mod older_rows;
pub mod scan;
pub mod unreadable;

use bytes::Bytes;

use crate::client::connection::{ConnectionSettings, Endpoint};
use crate::client::error::Error;
use crate::client::identifier::{SlotName, quote_identifier};
use crate::client::sql::{BULK_TIMEOUT, Results, Session, field};

const NAME: &str = "'walpost_temporary_' || pg_backend_pid()";

// An asynchronous commit is visible before it is flushed, and decoding stops at the flushed position. The WAL writer
// flushes it within three of its cycles ("Asynchronous Commit" in the PostgreSQL manual).
const AWAIT_FLUSH: &str = "
SELECT pg_sleep_for(3 * current_setting('wal_writer_delay')::interval)
WHERE pg_current_wal_flush_lsn() < pg_current_wal_insert_lsn()";

/// A temporary `pgoutput` slot. It counts toward `max_replication_slots`.
#[derive(Debug)]
pub struct TemporarySlot {
    session: Session,
    publications: String,
    wants_messages: bool,
}

/// The pgoutput messages of one read.
pub struct Changes(Results);

impl TemporarySlot {
    /// Creates a slot at the confirmed position of `original`. Without one, it waits for the running transactions and
    /// starts after them.
    ///
    /// # Errors
    /// The role cannot replicate, no slot is free, or `original` is missing or invalidated.
    pub async fn create(
        connection: &ConnectionSettings,
        endpoint: &Endpoint,
        publications: &[String],
        original: Option<&SlotName>,
    ) -> Result<Self, Error> {
        let session = Session::connect_to(connection, endpoint, BULK_TIMEOUT).await?;
        session.require_own_backend("reading the WAL")?;
        // The caller may pause between the messages of a read.
        session.set(&[("tcp_user_timeout", "0")]).await?;
        let create = match original {
            Some(slot) => format!("SELECT pg_copy_logical_replication_slot('{slot}', {NAME}, true)::text"),
            None => format!("SELECT pg_create_logical_replication_slot({NAME}, 'pgoutput', true)::text"),
        };
        session.query(&create, &[]).await?;
        let publications = publications.iter().map(|name| quote_identifier(name)).collect::<Vec<_>>().join(",");
        Ok(Self { session, publications, wants_messages: true })
    }

    /// Sets whether reads return logical messages, which any role can emit in any size.
    #[must_use]
    pub fn with_messages(self, wants_messages: bool) -> Self {
        Self { wants_messages, ..self }
    }

    /// Returns the last arguments of a read. `$1` is the list of publications.
    fn plugin_options(&self) -> String {
        format!("'proto_version', '1', 'messages', '{}', 'publication_names', $1::text", self.wants_messages)
    }

    /// Returns the messages of all transactions that have committed so far, and advances the slot past them.
    ///
    /// # Errors
    /// The server cannot decode the WAL.
    pub async fn read(&mut self) -> Result<Changes, Error> {
        self.session.query(AWAIT_FLUSH, &[]).await?;
        let options = self.plugin_options();
        let read = format!("SELECT data FROM pg_logical_slot_get_binary_changes({NAME}, NULL, NULL, {options})");
        self.session.stream(&read, &[&self.publications]).await.map(Changes)
    }

    /// Returns the oldest of `limit` and the transactions that are waiting in the slot.
    ///
    /// # Errors
    /// The server cannot decode the WAL.
    pub async fn oldest_waiting_xid(&self, limit: i64) -> Result<u32, Error> {
        let limit = limit % crate::xid::EPOCH;
        self.session.query(AWAIT_FLUSH, &[]).await?;
        let options = self.plugin_options();
        // A Begin message ('B') has the ID of the top-level transaction, which is older than its subtransactions.
        let oldest = format!(
            "SELECT xid::text::int8 FROM (SELECT xid FROM pg_logical_slot_peek_binary_changes({NAME}, NULL, NULL, \
             {options}) WHERE get_byte(data, 0) = 66 UNION ALL SELECT '{limit}'::xid) AS pending ORDER BY age(xid) \
             DESC LIMIT 1"
        );
        crate::xid::read(&self.session.query_one(&oldest, &[&self.publications]).await?, 0)
    }

    /// Drops the slot now. Otherwise the server drops it shortly after the session has ended.
    pub async fn close(self) -> Result<(), Error> {
        self.session.query(&format!("SELECT pg_drop_replication_slot({NAME})"), &[]).await.map(drop)
    }
}

impl Changes {
    /// Returns the next message.
    ///
    /// # Errors
    /// The server cannot decode the WAL, or the connection fails.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        self.0.next().await?.map(|row| field::<Vec<u8>>(&row, 0).map(Bytes::from)).transpose()
    }
}

impl std::fmt::Debug for Changes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Changes").finish_non_exhaustive()
    }
}
