//! Lets set-ups that start together run one after the other, so that each plans from what the one before has left.

use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::sql::{Session, field};

/// All relays of a database share the schema `walpost`.
const OF_DATABASE: &str = "hashtextextended('walpost init', 0)";
const OF_SLOT: &str = "hashtextextended('walpost setup of ' || $1::text, 0)";

/// Returns whether it is this session's turn to run `init`. The turn lasts until the session ends, and the session must
/// run nothing else.
///
/// It does not wait, because a waiting statement has a snapshot, which would keep the other set-up from building an
/// index concurrently.
pub async fn take(session: &Session, slot: &SlotName) -> Result<bool, Error> {
    let query =
        |try_lock: &str| format!("SELECT CASE WHEN {try_lock}({OF_DATABASE}) THEN {try_lock}({OF_SLOT}) END IS TRUE");
    if !session.is_pooled() {
        return session.query_value(&query("pg_try_advisory_lock"), &[&slot.as_str()]).await;
    }
    // Behind a pooler, only an open transaction keeps its backend.
    session.begin().await?;
    let rows = session.query_bare(&query("pg_try_advisory_xact_lock"), &[&slot.as_str()]).await?;
    let has_turn = match rows.first() {
        Some(row) => field(row, 0)?,
        None => false,
    };
    // A simple query closes the portal of the last statement, and so releases its snapshot.
    session.execute_bare(if has_turn { "SELECT" } else { "ROLLBACK" }).await?;
    Ok(has_turn)
}

/// Returns whether another session is setting up this slot. If not, it now counts as that session until it ends.
pub async fn is_under_way(session: &Session, slot: &SlotName) -> Result<bool, Error> {
    // Behind a pooler, the lock would outlast the session.
    if session.is_pooled() {
        return Ok(false);
    }
    session.query_value(&format!("SELECT NOT pg_try_advisory_lock({OF_SLOT})"), &[&slot.as_str()]).await
}
