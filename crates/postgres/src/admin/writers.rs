//! Unstable: only walpost's own crates may use this path.
//!
//! Reads the settings of the roles that write to an outbox.

use walpost_core::table::TableName;

use crate::client::error::Error;
use crate::client::identifier::{quote_literal, quote_table};
use crate::client::sql::Session;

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
