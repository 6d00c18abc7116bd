//! Refuses a prune while a backfill or a relay in the other mode may still need any row of the table.

use walpost_core::problem::hint::Hint;
use walpost_core::table::TableName;
use walpost_postgres::admin::repair;
use walpost_postgres::backfill;
use walpost_postgres::client::identifier::quote_literal;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::destination;
use walpost_postgres::retention::other_relays::{self, OtherRelay};

use crate::config::Settings;
use crate::operations::error::SetupError;
use crate::operations::reconfiguring::publisher::polled_source;
use crate::operations::recovering::backfill::is_configured;
use crate::operations::rows::proof::unproven;

/// Checks a prune in WAL mode. `other` is any other relay that streams the table.
pub(super) async fn in_wal_mode(
    sql: &sql::Session,
    settings: &Settings,
    table: &TableName,
    other: Option<&OtherRelay>,
) -> Result<(), SetupError> {
    require_no_poller(sql, table).await?;
    let backfilling = match (other_relays::backfilling_relays(sql, table).await?, other) {
        (Some(relays), _) => relays,
        (None, None) => Vec::new(),
        (None, Some(OtherRelay { name, .. })) => {
            let cause = format!("the role cannot read the backfills of the relay {name:?}");
            return Err(unproven(table, &cause, "grant it all privileges on walpost.backfill"));
        }
    };
    if let Some(relay) = backfilling.iter().find(|relay| *relay != settings.name()) {
        return Err(unfinished_backfill(table, relay));
    }
    if is_configured(settings, table)
        && backfill::load(sql, settings.name(), table).await?.is_none_or(|stored| !stored.is_finished)
    {
        return Err(unproven(table, "its backfill has not finished", "let it finish, or remove [outbox.backfill]"));
    }
    Ok(())
}

/// Checks a prune in poll mode.
pub(super) async fn in_poll_mode(sql: &sql::Session, table: &TableName) -> Result<(), SetupError> {
    let Some(access) = repair::outbox(sql, table).await? else { return Ok(()) };
    let backfilling = other_relays::backfilling_relays(sql, table).await?;
    let dead_letters = other_relays::open_event_ids(sql, table, access.id).await?;
    if let Some(relay) = backfilling.iter().flatten().next() {
        return Err(unfinished_backfill(table, relay));
    }
    if dead_letters.as_ref().is_some_and(|ids| !ids.is_empty()) {
        let cause = "a relay in WAL mode has open dead letters of the table";
        return Err(unproven(table, cause, "replay or drop them with that relay's configuration"));
    }
    let hidden = match (backfilling, dead_letters) {
        (None, _) => "walpost.backfill",
        (_, None) => "walpost.dead_letter",
        _ => return Ok(()),
    };
    if other_relays::is_in_a_publication(sql, table).await? {
        let cause = format!("a relay in WAL mode may need its rows, but the role cannot use {hidden} to find out");
        return Err(unproven(table, &cause, format!("grant it all privileges on {hidden}")));
    }
    Ok(())
}

async fn require_no_poller(sql: &sql::Session, table: &TableName) -> Result<(), SetupError> {
    const REMEDY: &str = "prune with that relay's configuration";
    if other_relays::has_live_pollers(sql, table).await? {
        return Err(unproven(table, "a relay in poll mode also publishes the table", format!("{REMEDY}, or stop it")));
    }
    let source = polled_source(table);
    if destination::load(sql, &source).await?.is_none() {
        return Ok(());
    }
    let source = quote_literal(&source);
    let remedy = Hint::new(format!("{REMEDY}. If it is retired, run: "))
        .sql(format!("DELETE FROM walpost.destination WHERE source = {source}"));
    Err(unproven(table, "a relay in poll mode is set up for the table, and may only be stopped", remedy))
}

fn unfinished_backfill(table: &TableName, relay: &str) -> SetupError {
    let name = quote_literal(relay);
    let remedy = Hint::new("let it finish. If it is abandoned, run: ")
        .sql(format!("DELETE FROM walpost.backfill WHERE relay = {name} AND finished_at IS NULL"));
    unproven(table, &format!("the relay {relay:?} has not finished its backfill"), remedy)
}
