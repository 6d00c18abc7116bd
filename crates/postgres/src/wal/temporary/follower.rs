//! Follows a temporary slot for as long as someone reads the output.
//!
//! A client that is suspended, or blocked by a pager, would make its slot retain WAL without limit. So it fetches small
//! batches from a cursor, which leaves the session idle whenever the client stalls, and the server ends an idle session.

use bytes::Bytes;
use walpost_core::protocol::lsn::Lsn;

use super::{NAME, TemporarySlot};
use crate::client::error::Error;
use crate::client::sql::{field, lsn};
use crate::xid;

const TIMEOUTS: &str = "SET idle_session_timeout = '1min'; SET idle_in_transaction_session_timeout = '1min'; SET \
                        tcp_user_timeout = '1min'";

const BATCH_MESSAGES: usize = 100;

/// A temporary slot that the server drops if it is not read for a minute.
#[derive(Debug)]
pub struct Follower {
    slot: TemporarySlot,
    flushed: Option<Lsn>,
    has_cursor: bool,
}

impl Follower {
    /// Starts to follow a new slot. Also returns a transaction ID from which on the slot has every transaction.
    pub async fn start(slot: TemporarySlot) -> Result<(Self, i64), Error> {
        slot.session.execute_batch(TIMEOUTS).await?;
        let next_xid = slot.session.query_value(&format!("SELECT {}", xid::NEXT), &[]).await?;
        Ok((Self { slot, flushed: None, has_cursor: false }, next_xid))
    }

    /// Returns the next pgoutput messages, or none once it has caught up.
    ///
    /// # Errors
    /// The server cannot decode the WAL, or has ended the session.
    pub async fn next(&mut self) -> Result<Vec<Bytes>, Error> {
        let TemporarySlot { session, publications, .. } = &self.slot;
        if !self.has_cursor {
            let flushed = lsn(&session.query_one("SELECT pg_current_wal_flush_lsn() AS lsn", &[]).await?, "lsn")?;
            if std::mem::replace(&mut self.flushed, flushed) == flushed {
                return Ok(Vec::new());
            }
            let options = self.slot.plugin_options();
            let read = format!("SELECT data FROM pg_logical_slot_get_binary_changes({NAME}, NULL, NULL, {options})");
            session.execute_batch("BEGIN").await?;
            session.query(&format!("DECLARE changes NO SCROLL CURSOR FOR {read}"), &[publications]).await?;
        }
        let rows = session.query(&format!("FETCH {BATCH_MESSAGES} FROM changes"), &[]).await?;
        self.has_cursor = !rows.is_empty();
        if rows.is_empty() {
            session.execute_batch("COMMIT").await?;
        }
        rows.iter().map(|row| field::<Vec<u8>>(row, 0).map(Bytes::from)).collect()
    }

    /// Keeps the session from counting as idle.
    pub async fn keep_alive(&self) -> Result<(), Error> {
        self.slot.session.execute_batch("SELECT").await
    }
}
