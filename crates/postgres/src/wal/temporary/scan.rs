//! Reads the start of a slot's backlog through a copy, and decodes as little of it as it can.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use walpost_core::protocol::lsn::Lsn;

use super::{NAME, TemporarySlot};
use crate::client::error::Error;
use crate::client::sql::{Session, field, lsn};

/// The server stops after the transaction that reaches this many messages. Each further read asks for `GROWTH` times
/// more, because it decodes the WAL from the slot's restart position again.
const FIRST_MESSAGES: i32 = 32;
const GROWTH: i32 = 16;

const FETCHED_MESSAGES: usize = 128;

const POSITIONS: &str = "
SELECT pg_current_wal_insert_lsn() AS inserted,
       extract(epoch FROM current_setting('wal_writer_delay')::interval)::float8 AS writer_delay";

/// Returns a WAL position before which all transactions that are visible now have committed, and the time by which
/// their commits are flushed.
///
/// An asynchronous commit is visible before it is flushed. The WAL writer flushes it within three of its cycles.
///
/// # Errors
/// The session has ended, or the server is a standby.
pub async fn end_of_commits(session: &Session) -> Result<(Lsn, Instant), Error> {
    let row = session.query_one(POSITIONS, &[]).await?;
    let flushed_by = Instant::now() + 3 * Duration::from_secs_f64(field(&row, "writer_delay")?);
    Ok((lsn(&row, "inserted")?.unwrap_or(Lsn::INVALID), flushed_by))
}

/// Lets a stream reach a flushed position that may lie within a record.
///
/// While nothing commits, the WAL writer flushes only whole pages. An empty commit makes it flush the rest.
///
/// # Errors
/// The session has ended, or the server is a standby.
pub async fn complete_record(session: &Session, flushed: Lsn) -> Result<(), Error> {
    let commit = "SELECT pg_current_xact_id() WHERE $1 % current_setting('wal_block_size')::int8 = 0";
    session.query(commit, &[&flushed.get().cast_signed()]).await.map(drop)
}

/// A read of the transactions in a temporary slot that commit before a position.
#[derive(Debug)]
pub struct Scan {
    slot: TemporarySlot,
    end: Lsn,
    deadline: Instant,
    /// The number of messages that the open cursor was asked for, and that it has returned.
    requested: i32,
    received: usize,
}

impl Scan {
    /// Starts the read. The server cancels it after `limit`.
    pub async fn start(slot: TemporarySlot, end: Lsn, limit: Duration) -> Result<Self, Error> {
        let scan = Self { slot, end, deadline: Instant::now() + limit, requested: FIRST_MESSAGES, received: 0 };
        // A suspended client must not keep the slot.
        scan.slot.session.execute_batch("SET idle_in_transaction_session_timeout = '1min'; BEGIN").await?;
        scan.declare().await?;
        Ok(scan)
    }

    /// Returns the next pgoutput messages, or none at the end.
    ///
    /// # Errors
    /// The time is up, or the server cannot decode the WAL.
    pub async fn next(&mut self) -> Result<Vec<Bytes>, Error> {
        loop {
            let rows = self.slot.session.query(&format!("FETCH {FETCHED_MESSAGES} FROM changes"), &[]).await?;
            self.received += rows.len();
            let is_complete = i32::try_from(self.received).is_ok_and(|received| received < self.requested);
            if !rows.is_empty() || is_complete {
                return rows.iter().map(|row| field::<Vec<u8>>(row, 0).map(Bytes::from)).collect();
            }
            self.slot.session.execute_batch("CLOSE changes").await?;
            self.requested = self.requested.saturating_mul(GROWTH);
            self.received = 0;
            self.declare().await?;
        }
    }

    /// Drops the slot.
    pub async fn close(self) -> Result<(), Error> {
        self.slot.session.execute_batch("ROLLBACK").await?;
        self.slot.close().await
    }

    async fn declare(&self) -> Result<(), Error> {
        let Self { slot: TemporarySlot { session, publications, .. }, end, requested, .. } = self;
        let time_left = self.deadline.saturating_duration_since(Instant::now()).as_millis().max(100);
        session.execute_batch(&format!("SET LOCAL statement_timeout = {time_left}")).await?;
        let options = self.slot.plugin_options();
        let declare = format!(
            "DECLARE changes NO SCROLL CURSOR FOR
             SELECT data FROM pg_logical_slot_get_binary_changes({NAME}, '{end}', {requested}, {options})"
        );
        session.query(&declare, &[publications]).await.map(drop)
    }
}
