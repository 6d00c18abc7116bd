//! Compares the locks that the instances take on a partitioned table with the size of the server's lock table.
//!
//! An unsent row can be in any partition, so a statement locks all of them and their indexes. A full lock table fails
//! the application's statements too.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;

use super::PolledTable;
use super::sql::with_partitions;
use crate::client::error::Error;
use crate::client::sql::Session;
use crate::objects::RelayTable;

/// An instance reads and writes at the same time.
const BUSY_SESSIONS: u64 = 2;

/// Returns a warning if the running instances, or a first one, could fill the lock table.
pub(super) async fn finding(
    session: &Session,
    table: &PolledTable,
    subject: &Subject,
) -> Result<Option<Finding>, Error> {
    let mut running = "0".to_owned();
    if RelayTable::Leases.is_readable(session).await? {
        running =
            format!("SELECT count(*) FROM walpost.poller WHERE outbox = {} AND expires_at > now()", table.sql.name);
    }
    let query = format!(
        "SELECT count(*) + sum((SELECT count(*) FROM pg_index WHERE indrelid = tables.oid)) AS relations,
             greatest(({running}), 1) AS instances, current_setting('max_locks_per_transaction') AS locks,
             current_setting('max_connections')::int + current_setting('max_prepared_transactions')::int AS sessions
         FROM ({}) AS tables",
        with_partitions(&table.outbox.table)
    );
    let row = session.text_row(&query).await?;
    let relations: u64 = row.parse("relations")?;
    let instances: u64 = row.parse("instances")?;
    let sessions: u64 = row.parse("sessions")?;
    let capacity = sessions * row.parse::<u64>("locks")?;
    let needed = relations * BUSY_SESSIONS * instances;
    if needed <= capacity {
        return Ok(None);
    }
    let message = format!(
        "polling its partitions takes up to {needed} locks, but the server has room for about {capacity}, so the \
         application's statements can fail with \"out of shared memory\""
    );
    // A rolling update and the application need room too.
    let enough = (2 * needed).div_ceil(sessions).next_power_of_two();
    let hint = Hint::new("drop the empty partitions, or restart the server after: ")
        .sql(format!("ALTER SYSTEM SET max_locks_per_transaction = {enough}"));
    Ok(Some(Finding::warning(codes::POLL_LOCKS_SCARCE, subject, message, hint)))
}
