//! Checks that the role may call the system functions that walpost uses. A hardened server revokes some of them.
//!
//! The server checks the privilege for each function that a statement names, even in a branch that it does not take.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::severity::Severity;

use crate::client::error::Error;
use crate::client::sql::{Session, field};

/// The functions without which a relay cannot publish: in both modes, in WAL mode, and in poll mode.
const RELAY: &str = "pg_current_xact_id pg_get_expr pg_is_in_recovery pg_last_wal_replay_lsn pg_partition_ancestors";
const WAL_RELAY: &str = "pg_current_snapshot pg_current_wal_flush_lsn pg_current_wal_insert_lsn \
    pg_size_bytes pg_snapshot_xmax pg_snapshot_xmin \
    pg_stat_get_bgwriter_stat_reset_time pg_stat_get_db_stat_reset_time pg_stat_get_wal_senders pg_visible_in_snapshot";
const POLL_RELAY: &str = "pg_advisory_xact_lock pg_postmaster_start_time pg_relation_filenode";

/// The functions that only commands or background work call: in both modes, and in WAL mode.
const OTHER: &str = "pg_advisory_lock_shared pg_advisory_unlock pg_advisory_unlock_shared pg_backend_pid \
    pg_blocking_pids pg_cancel_backend pg_column_size pg_current_snapshot pg_get_partition_constraintdef \
    pg_get_serial_sequence pg_get_userbyid pg_has_role pg_index_column_has_property pg_partition_root \
    pg_partition_tree pg_relation_size pg_sequence_last_value pg_snapshot_xip pg_snapshot_xmax pg_snapshot_xmin \
    pg_stat_get_dead_tuples pg_stat_get_tuples_updated pg_stat_get_xact_tuples_deleted \
    pg_stat_get_xact_tuples_updated pg_terminate_backend pg_try_advisory_lock pg_xact_commit_timestamp pg_xact_status \
    pg_advisory_xact_lock_shared pg_stat_get_live_tuples pg_stat_get_tuples_deleted pg_total_relation_size \
    pg_describe_object pg_get_functiondef pg_identify_object pg_sleep_for pg_trigger_depth pg_typeof";
const WAL_OTHER: &str = "pg_advisory_xact_lock pg_control_checkpoint pg_copy_logical_replication_slot \
                         pg_create_logical_replication_slot pg_drop_replication_slot \
                         pg_logical_slot_get_binary_changes pg_logical_slot_peek_binary_changes pg_relation_filenode \
                         pg_stat_get_tuples_inserted pg_postmaster_start_time pg_try_advisory_lock_shared \
                         pg_get_publication_tables";

const DENIED: &str = "
SELECT proname::text AS name, oid::regprocedure::text AS signature, quote_ident(current_user) AS role FROM pg_proc
WHERE pronamespace = 'pg_catalog'::regnamespace AND proname = ANY ((SELECT string_to_array($1, ' ')::name[])::name[])
  AND NOT has_function_privilege(oid, 'EXECUTE')
ORDER BY 2";

/// Returns an error if the relay could not publish, and a warning if only other work would fail.
pub async fn denied_functions(
    session: &Session,
    is_polling: bool,
    has_dlq_table: bool,
) -> Result<Option<Finding>, Error> {
    let (of_mode, other_of_mode) = if is_polling { (POLL_RELAY, "") } else { (WAL_RELAY, WAL_OTHER) };
    let of_dlq = if has_dlq_table && !is_polling { "pg_control_system" } else { "" };
    let needed = format!("{RELAY} {of_mode} {of_dlq}");
    let rows = session.query(DENIED, &[&format!("{needed} {OTHER} {other_of_mode}")]).await?;
    let Some(first) = rows.first() else { return Ok(None) };
    let mut signatures: Vec<&str> = Vec::new();
    let mut stops_relay = false;
    for row in &rows {
        let name: &str = field(row, "name")?;
        stops_relay |= needed.split(' ').any(|function| function == name);
        signatures.push(field(row, "signature")?);
    }
    let (severity, effect) = match stops_relay {
        true => (Severity::Error, "the relay cannot publish, or stops at its first dead letter"),
        false => (Severity::Warning, "some commands and background tasks fail"),
    };
    let signatures = signatures.join(", ");
    let message = format!("the role cannot call {signatures}, so {effect}");
    let remedy = Hint::new("as a superuser, run: ")
        .sql(format!("GRANT EXECUTE ON FUNCTION {signatures} TO {}", field::<&str>(first, "role")?));
    Ok(Some(Finding::new(severity, codes::FUNCTION_DENIED, "source.url", message, remedy)))
}
