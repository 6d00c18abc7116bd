//! Reads the settings of the roles that write to an outbox.

use std::time::Duration;

use walpost_core::table::TableName;

use super::usage::Usage;
use crate::client::error::Error;
use crate::client::identifier::{quote_literal, quote_table};
use crate::client::sql::{Session, field};

/// Returns the roles that may insert into a table, and have `synchronous_commit = off` as their own default in this
/// database.
pub async fn roles_with_asynchronous_commits(session: &Session, table: &TableName) -> Result<Vec<String>, Error> {
    let query = format!(
        "SELECT pg_get_userbyid(setrole)::text FROM (
             SELECT DISTINCT ON (setrole) setrole, lower(split_part(setting, '=', 2)) AS value
             FROM pg_db_role_setting, unnest(setconfig) AS setting
             WHERE setting ILIKE 'synchronous_commit=%' AND setrole <> 0
                 AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
             ORDER BY setrole, setdatabase DESC) AS defaults
         WHERE value IN ('off', 'false', 'no', '0') AND has_any_column_privilege(setrole, {}, 'INSERT')
         ORDER BY 1",
        format_args!("to_regclass({})", quote_literal(&quote_table(table)))
    );
    session.query_values(&query, &[]).await
}

/// A transaction that has written, and has not ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Writer {
    /// Its process, unless it is prepared.
    pub pid: Option<i32>,
    /// Its age, if the role may see that.
    pub age: Option<Duration>,
}

/// Returns the oldest writer, if it is old enough to hold the slot's `restart_lsn` back.
///
/// The server hides another role's start time, but not its transaction ID. If the slot waits for that transaction, the
/// ID is close to the slot's `catalog_xmin`, and otherwise to the newest one.
pub async fn writer_holding_slot(session: &Session, usage: &Usage) -> Result<Option<Writer>, Error> {
    const OLDEST: &str = "
        SELECT pid, extract(epoch FROM clock_timestamp() - began)::float8 AS seconds FROM (
            SELECT pid, xact_start AS began, age(backend_xid) AS xids
            FROM pg_stat_activity WHERE backend_xid IS NOT NULL
            UNION ALL SELECT NULL, prepared, age(transaction) FROM pg_prepared_xacts) AS writers
        WHERE coalesce(began < clock_timestamp() - interval '10 seconds', 2 * xids::int8 >= $1::int8)
        ORDER BY xids DESC LIMIT 1";
    let catalog_age = usage.slot.as_ref().and_then(|slot| slot.catalog_age);
    let Some(row) = session.query(OLDEST, &[&catalog_age]).await?.pop() else { return Ok(None) };
    let seconds: Option<f64> = field(&row, "seconds")?;
    let age = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    Ok(Some(Writer { pid: field(&row, "pid")?, age }))
}
