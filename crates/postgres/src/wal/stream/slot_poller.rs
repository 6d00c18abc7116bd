//! Checks over a separate SQL session whether the server has processed a confirmation.

use std::time::Duration;

use walpost_core::protocol::lsn::Lsn;

use super::{FINISH_TIMEOUT, StreamSettings};
use crate::client::connection::{ConnectionSettings, Endpoint};
use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::sql::Session;
use crate::wal::slot::slot_state;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Polls a slot's confirmed position.
pub(super) struct SlotPoller {
    connection: ConnectionSettings,
    endpoint: Endpoint,
    slot: SlotName,
}

impl SlotPoller {
    pub(super) fn new(connection: &ConnectionSettings, endpoint: &Endpoint, settings: &StreamSettings) -> Self {
        Self { connection: connection.clone(), endpoint: endpoint.clone(), slot: settings.slot.clone() }
    }

    pub(super) async fn wait_until_confirmed(&self, position: Lsn) -> Result<(), Error> {
        let session = Session::connect_to(&self.connection, &self.endpoint, FINISH_TIMEOUT).await?;
        loop {
            let slot = slot_state(&session, &self.slot).await?;
            if slot.and_then(|slot| slot.confirmed).is_none_or(|confirmed| confirmed >= position) {
                return Ok(());
            }
            // PostgreSQL sends no notification when a slot advances.
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
