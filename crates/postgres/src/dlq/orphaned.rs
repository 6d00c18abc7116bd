//! Finds dead letters that were orphaned by renaming a relay.
//!
//! Dead letters and checkpoints are stored under the relay's name. A renamed relay finds neither, starts at the slot's
//! position, and does not know which keys are parked, so its rows would overtake the orphaned entries. The checkpoint
//! under the old name reveals the rename.

use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::sql::{Session, field};
use crate::objects::RelayTable;

const NAMES: &str = "
SELECT relay FROM walpost.checkpoint WHERE relay <> $1 AND slot = $2 AND database = current_database()
AND system_identifier = (SELECT system_identifier::numeric + CASE WHEN system_identifier < 0 THEN 18446744073709551616 ELSE 0 END FROM pg_control_system())
ORDER BY updated_at DESC, relay";

const COUNT_OPEN: &str = "
SELECT count(*) AS entries FROM walpost.dead_letter WHERE relay = $1 AND state IN ('waiting', 'replay', 'drop')";

/// Returns the other relay names that have a checkpoint for this slot in the source database, the most recently updated
/// first. The list is empty if the checkpoint table does not exist.
pub async fn names(session: &Session, relay: &str, slot: &SlotName) -> Result<Vec<String>, Error> {
    // A failed query would be in the server's log.
    if !RelayTable::Checkpoint.exists(session).await? {
        return Ok(Vec::new());
    }
    let rows = or_empty(session.query(NAMES, &[&relay, &slot.as_str()]).await)?;
    rows.iter().map(|row| field(row, "relay")).collect()
}

/// Counts the open dead letters of the relay with this name.
pub async fn open_dead_letters(session: &Session, relay: &str) -> Result<u64, Error> {
    let rows = or_empty(session.query(COUNT_OPEN, &[&relay]).await)?;
    let counts: Vec<i64> = rows.iter().map(|row| field(row, "entries")).collect::<Result<_, _>>()?;
    Ok(counts.first().and_then(|count| u64::try_from(*count).ok()).unwrap_or_default())
}

/// Treats `undefined_table` (also returned for a missing schema) and `insufficient_privilege` as an empty result. A
/// role needs no privileges on a table that its relay does not use.
fn or_empty<T: Default>(result: Result<T, Error>) -> Result<T, Error> {
    match result {
        Err(error) if matches!(error.sqlstate(), Some("42P01" | "42501")) => Ok(T::default()),
        result => result,
    }
}
