//! Whether the server has taken a confirmation, asked beside the stream.

use std::time::Duration;

use walpost_core::protocol::lsn::Lsn;

use super::{FINISH_TIMEOUT, StreamSettings};
use crate::admin::inspect;
use crate::client::connection::{ConnectionSettings, Endpoint};
use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::sql::Session;

/// How long to wait between two looks at the slot.
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// The slot, and how to look at it.
pub(super) struct Target {
    connection: ConnectionSettings,
    endpoint: Endpoint,
    slot: SlotName,
}

impl Target {
    pub(super) fn new(connection: &ConnectionSettings, endpoint: &Endpoint, settings: &StreamSettings) -> Self {
        Self { connection: connection.clone(), endpoint: endpoint.clone(), slot: settings.slot.clone() }
    }

    pub(super) async fn wait_until_confirmed(&self, wanted: Lsn) -> Result<(), Error> {
        let session = Session::connect_to(&self.connection, &self.endpoint, FINISH_TIMEOUT).await?;
        loop {
            let slot = inspect::slot_state(&session, &self.slot).await?;
            if slot.and_then(|slot| slot.confirmed).is_none_or(|confirmed| confirmed >= wanted) {
                return Ok(());
            }
            // The server tells nobody when a slot has moved.
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }
}
