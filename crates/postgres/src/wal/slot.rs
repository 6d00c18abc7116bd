//! Creates a replication slot, and reads its state.

use std::time::Duration;

use tokio_postgres::Row;
use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::wal::startup::{SlotKind, SlotState};

use crate::client::error::Error;
use crate::client::identifier::{SlotName, quote_literal};
use crate::client::sql::{Session, field, lsn};

const SLOT: &str = "
SELECT slot_name::text AS name, slot_type AS kind, temporary, plugin::text AS plugin, database::text AS database,
       CASE WHEN active THEN coalesce(active_pid, 0) END AS active_pid, restart_lsn AS restart,
       confirmed_flush_lsn AS confirmed,
       coalesce(to_jsonb(s) ->> 'invalidation_reason',
                CASE WHEN (to_jsonb(s) ->> 'conflicting')::bool THEN 'conflict with recovery' END,
                CASE WHEN wal_status = 'lost' THEN 'wal_status is lost' END) AS lost
FROM pg_replication_slots s WHERE slot_name = $1";

/// The timeout for creating the slot. The server first waits for all running transactions.
const SLOT_TIMEOUT: Duration = Duration::from_secs(300);

/// Makes the server stop waiting once the client is gone. It would otherwise create the slot of an interrupted command,
/// and retain WAL for it. Servers on some platforms reject the setting.
const WATCH_CLIENT: &str = "
DO $$ BEGIN
    SET LOCAL client_connection_check_interval = 100;
EXCEPTION WHEN invalid_parameter_value THEN NULL;
END $$";

/// Returns the statement that creates the slot, optionally as a failover slot.
pub(crate) fn creation_sql(slot: &SlotName, failover: bool) -> String {
    let arguments = if failover { ", false, false, true" } else { "" };
    format!(
        "SELECT pg_catalog.pg_create_logical_replication_slot({}, 'pgoutput'{arguments})",
        quote_literal(slot.as_str())
    )
}

/// Runs a statement that creates a slot, with the longer [`SLOT_TIMEOUT`].
pub(crate) async fn create(session: &mut Session, sql: &str) -> Result<(), Error> {
    create_within(session, sql, SLOT_TIMEOUT).await
}

async fn create_within(session: &mut Session, sql: &str, limit: Duration) -> Result<(), Error> {
    let timeout = format!("SET LOCAL statement_timeout = {}; {WATCH_CLIENT}", limit.as_millis());
    session.transact([(timeout.as_str(), None), (sql, Some(limit))]).await
}

/// Reads the state of the slot. Returns `None` if it does not exist.
pub async fn slot_state(session: &Session, slot: &SlotName) -> Result<Option<SlotState>, Error> {
    let rows = session.query_prepared(SLOT, &[&slot.as_str()]).await?;
    rows.first().map(slot_from).transpose()
}

fn slot_from(row: &Row) -> Result<SlotState, Error> {
    let kind: String = field(row, "kind")?;
    let active_pid: Option<i32> = field(row, "active_pid")?;
    Ok(SlotState {
        name: field(row, "name")?,
        kind: if kind == "physical" { SlotKind::Physical } else { SlotKind::Logical },
        temporary: field(row, "temporary")?,
        plugin: field(row, "plugin")?,
        database: field(row, "database")?,
        active_pid: active_pid.map(i32::cast_unsigned),
        restart: lsn(row, "restart")?,
        confirmed: lsn(row, "confirmed")?,
        lost: field(row, "lost")?,
    })
}

/// Reports a slot that sends prepared transactions before they commit, if the server allows any.
pub async fn two_phase_finding(session: &Session, slot: &SlotName) -> Result<Option<Finding>, Error> {
    const TWO_PHASE: &str = "
        SELECT FROM pg_replication_slots s
        WHERE slot_name = $1 AND (to_jsonb(s) ->> 'two_phase')::bool AND current_setting('max_prepared_transactions') <> '0'";
    let message =
        format!("the slot \"{slot}\" has two-phase decoding, so the relay cannot get past a prepared transaction");
    let remedy = Hint::new("stop the relay and replace the slot, with a TIME before its oldest unpublished event: ")
        .walpost("repair --fill --since TIME");
    let is_two_phase = !session.query(TWO_PHASE, &[&slot.as_str()]).await?.is_empty();
    Ok(is_two_phase.then(|| Finding::error(codes::SLOT_TWO_PHASE, "source.slot", message, remedy)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::sql::tests::{DONE, scripted};

    #[tokio::test]
    async fn slot_creation_has_its_own_timeout() {
        let limit = Duration::from_millis(100);
        let mut session = scripted(vec![DONE.to_vec(); 2]).await;
        let error = create_within(&mut session, "SELECT 1", limit).await.expect_err("the server does not answer");
        // The normal statement timeout is shorter.
        assert!(matches!(error, Error::Deadline { after, .. } if after > limit), "{error}");
    }
}
