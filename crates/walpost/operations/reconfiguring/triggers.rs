//! Drops the triggers of a table that is no longer polled. They would go on refusing deletes, because nothing else
//! marks a row as sent.

use std::time::Duration;

use tokio::time::sleep;
use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::{destination, publisher};
use walpost_postgres::retention::other_relays::has_live_pollers;
use walpost_postgres::set_up::triggers::TableWithTriggers;

use crate::config::Settings;

/// How often to try for the table's lock, and how long the application writes undisturbed in between.
const ATTEMPTS: u32 = 10;
const PAUSE: Duration = Duration::from_secs(1);

/// Returns the relay's outboxes that have the triggers, unless a poller is running or another relay polls them.
pub(crate) async fn unused(sql: &sql::Session, settings: &Settings) -> Result<Vec<TableWithTriggers>, PostgresError> {
    let mut unused = Vec::new();
    for table in TableWithTriggers::all(sql).await? {
        let is_own = settings.outboxes().iter().any(|outbox| outbox.table == table.name);
        if !is_own || has_live_pollers(sql, &table.name).await? {
            continue;
        }
        let source = format!("table {}", table.name);
        let is_retired = destination::load(sql, &source).await?.is_none();
        if is_retired || publisher::relay_of(sql, &source).await?.is_none_or(|relay| relay == settings.name()) {
            unused.push(table);
        }
    }
    Ok(unused)
}

/// Drops the triggers, or returns a warning with the SQL that does.
pub(crate) async fn drop(sql: &sql::Session, table: &TableWithTriggers) -> Result<Option<Finding>, PostgresError> {
    if !table.is_owned {
        return Ok(Some(left_behind(table, "only the table's owner can drop them")));
    }
    for _ in 0..ATTEMPTS {
        match table.drop_triggers(sql).await {
            Err(error) if error.is_lock_timeout() => sleep(PAUSE).await,
            result => return result.map(|()| None),
        }
    }
    Ok(Some(left_behind(table, "an open transaction is using the table")))
}

fn left_behind(table: &TableWithTriggers, cause: &str) -> Finding {
    let message =
        format!("the triggers of poll mode remain, and can refuse the application's deletes, because {cause}");
    let hint = Hint::new("as the table's owner, run: ").sql(table.drop_sql());
    Finding::warning(codes::POLL_TRIGGERS_UNUSED, Subject::outbox(&table.name), message, hint)
}
