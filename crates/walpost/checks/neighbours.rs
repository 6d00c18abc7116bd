//! Checks what the database's other users do to the relay: their locks, their limits and their relays.

use std::time::Duration;

use tokio::time::sleep;
use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::severity::Severity;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::blockers::{self, Blocked, Blocker};
use walpost_postgres::admin::inspect::describe_processes;
use walpost_postgres::admin::sessions;

use super::{Checked, Context};
use crate::config::settings::Store;
use crate::telemetry::lock_wait;

/// A lock that ends sooner is an ordinary part of a deployment, or of a vacuum.
const BRIEF_LOCK: Duration = Duration::from_secs(1);

/// The connections that an instance holds in WAL mode and in poll mode.
const WAL_CONNECTIONS: i32 = 6;
const POLL_CONNECTIONS: i32 = 4;

/// Those of WAL mode without which nothing is published, apart from the stores: the stream, its watch and the catalog.
const STREAM_CONNECTIONS: i32 = 3;

/// The further ones for the relay's periodic work, and for a command beside it.
const SPARE_CONNECTIONS: i32 = 4;

/// Reports a lasting lock on an outbox. It does not stop the stream, but it stops a poller.
pub(super) async fn locks(context: &Context) -> Checked {
    let first = match blockers(context).await {
        // The check of the functions warns about this.
        Err(error) if error.is_denied() => return Ok(Vec::new()),
        found => found?,
    };
    if first.is_empty() {
        return Ok(Vec::new());
    }
    sleep(BRIEF_LOCK).await;
    let severity = if context.configured.is_polling() { Severity::Error } else { Severity::Warning };
    let lasting = blockers(context).await?.into_iter().find(|blocker| first.contains(blocker));
    Ok(Vec::from_iter(lasting.map(|blocker| lock_finding(severity, &blocker, "no event can be written there"))))
}

/// Names the lock that has kept some checks from finishing.
pub(crate) async fn unfinished(context: &Context, severity: Severity) -> Finding {
    const EFFECT: &str = "some checks could not finish";
    if let Some(blocker) = blockers(context).await.unwrap_or_default().first() {
        return lock_finding(severity, blocker, EFFECT);
    }
    let message = format!("another session had locked a table, so {EFFECT}");
    Finding::new(severity, codes::WAITING_FOR_LOCK, "source.url", message, "try again")
}

async fn blockers(context: &Context) -> Result<Vec<Blocker>, PostgresError> {
    let tables = Vec::from_iter(context.expanded().await?.outboxes().iter().map(|outbox| &outbox.table));
    let blocked = if context.configured.is_polling() { Blocked::Writes } else { Blocked::Reads };
    blockers::blockers(context.sql().await?, &tables, blocked).await
}

fn lock_finding(severity: Severity, blocker: &Blocker, effect: &str) -> Finding {
    let process = describe_processes(&[blocker.pid]);
    let message = match blocker.waits_for.as_slice() {
        [] => format!("the table is locked by {process}, so {effect}"),
        holders => {
            format!("{process} is waiting to lock the table behind {}, so {effect}", describe_processes(holders))
        }
    };
    let hint = lock_wait::hint(blocker.pid);
    Finding::new(severity, codes::WAITING_FOR_LOCK, Subject::other(&blocker.table), message, hint)
}

/// Reports a `CONNECTION LIMIT` that is too low for one instance.
pub(super) async fn connection_limit(context: &Context) -> Checked {
    let settings = &context.configured;
    let Some(limit) = sessions::connection_limit(context.sql().await?).await? else { return Ok(Vec::new()) };
    let held = if settings.is_polling() { POLL_CONNECTIONS } else { WAL_CONNECTIONS };
    let needed = held + SPARE_CONNECTIONS;
    if limit.connections >= needed {
        return Ok(Vec::new());
    }
    let stores = i32::from(settings.checkpoint().store() == &Store::Postgres)
        + i32::from(settings.dead_letter().is_used_table());
    // A pooler can serve a poller with fewer connections.
    let cannot_publish = !settings.is_polling() && limit.connections < STREAM_CONNECTIONS + stores;
    let severity = if cannot_publish { Severity::Error } else { Severity::Warning };
    let message = format!(
        "the connection limit is {}, but an instance holds {held} connections, and needs up to {needed} with its \
         periodic work and a command",
        limit.connections
    );
    let hint = Hint::new("to allow for two instances, run: ").sql(format!(
        "ALTER {} CONNECTION LIMIT {}",
        limit.object,
        2 * needed
    ));
    Ok(vec![Finding::new(severity, codes::CONNECTION_LIMIT_LOW, "source.url", message, hint)])
}

/// Warns about a standby that would publish differently, such as a developer's relay on a shared database.
pub(super) async fn different_standbys(context: &Context) -> Checked {
    let standbys = sessions::different_standbys(context.sql().await?, context.configured.slot()).await?;
    if standbys.is_empty() {
        return Ok(Vec::new());
    }
    let message = format!(
        "a standby has another name, destination, topic, outbox or filter, and takes the events as soon as the active \
         instance stops: {}",
        standbys.join(", ")
    );
    let hint = "unless this is a rolling update, stop that standby, or give it a slot of its own";
    Ok(vec![Finding::warning(codes::INSTANCE_DIFFERS, "name", message, hint)])
}
