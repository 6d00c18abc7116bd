//! Recognises a server that Patroni manages. Patroni drops inactive slots that its configuration does not list.

use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::sql::Session;

// Patroni keeps a session open as "Patroni" or "Patroni heartbeat". Every role can see application_name.
const IS_PATRONI: &str = "
SELECT EXISTS (SELECT FROM pg_stat_activity WHERE application_name IN ('Patroni', 'Patroni heartbeat', 'Patroni restapi'))";

/// Returns whether Patroni is connected to this server.
pub async fn is_present(session: &Session) -> Result<bool, Error> {
    session.query_value(IS_PATRONI, &[]).await
}

// A pgoutput slot cannot be read without a publication, so no other consumer can be using it.
const IS_UNUSED: &str = "
SELECT EXISTS (SELECT FROM pg_replication_slots
               WHERE slot_name = $1 AND database = current_database() AND plugin = 'pgoutput' AND NOT active)
       AND NOT EXISTS (SELECT FROM pg_publication)";

/// Whether the slot looks like one that Patroni created from its `slots` setting: Patroni is present, the slot is
/// inactive, and the database has no publication yet. The caller must also know that no relay has a checkpoint for it.
pub async fn has_created(session: &Session, slot: &SlotName) -> Result<bool, Error> {
    Ok(is_present(session).await? && session.query_value(IS_UNUSED, &[&slot.as_str()]).await?)
}
