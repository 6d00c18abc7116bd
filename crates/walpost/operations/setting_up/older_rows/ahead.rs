//! Asks about the rows that a set-up can see, before it creates the slot or adds their table to the publication.
//!
//! A refusal thus leaves no slot, which would retain WAL with no relay to report it.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::subject::Subject;
use walpost_core::table::TableName;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect;
use walpost_postgres::client::sql;
use walpost_postgres::objects::RelayTable;

use super::{choices, has_decision, has_started, requests_with};
use crate::config::Settings;
use crate::exit::CommandError;
use crate::operations::error::{SetupError, refuse_errors};
use crate::operations::reconfiguring::{added_outboxes, confirmation};
use crate::operations::recovering::backfill;
use crate::operations::rows::{coverage, tables};
use crate::operations::setting_up::patterns;
use crate::operations::setting_up::wanted::{Choice, Extras};

/// Which outboxes a set-up adds to the stream.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Joining<'a> {
    /// All, because it creates the slot.
    All,
    /// These, to an existing slot.
    Tables(&'a [TableName]),
}

/// Fails unless the options decide about the rows that the stream will lack, in a way that can be carried out. It
/// changes nothing, and returns the tables with such rows.
pub(crate) async fn ask(
    sql: &sql::Session,
    settings: &Settings,
    joining: Joining<'_>,
    extras: &Extras,
) -> Result<Vec<TableName>, SetupError> {
    let undecided = undecided(sql, settings, joining).await?;
    let Some(summary) = tables::summary(&undecided) else { return Ok(undecided) };
    match extras.older_rows {
        None => {
            let message =
                "the table has rows that the stream will lack, so nothing is set up until you decide about them";
            let hint = choices(sql, settings, &undecided, extras).await?;
            let finding =
                Finding::error(codes::ROWS_BEFORE_SLOT, Subject::other(format!("outbox {summary}")), message, hint);
            return Err(CommandError::refusal(&finding).into());
        }
        Some(Choice::Send) => {
            let requests = requests_with(sql, settings, &undecided).await?;
            refuse_errors(&backfill::obstacles(sql, settings, &requests).await?)?;
        }
        Some(Choice::Leave) => {}
    }
    Ok(undecided)
}

/// Requests the backfills of tables that are about to join an existing slot's publication. A running relay publishes
/// their new rows from then on.
pub(crate) async fn request(sql: &sql::Session, settings: &Settings, tables: &[TableName]) -> Result<(), SetupError> {
    if tables.is_empty()
        || backfill::store_requests(sql, settings, &requests_with(sql, settings, tables).await?).await?
    {
        return Ok(());
    }
    Err(confirmation::cannot_store(sql).await?.into())
}

/// Announces the question of `init`, while there is no slot.
pub(crate) async fn announce(sql: &sql::Session, settings: &Settings) -> Result<Option<Finding>, PostgresError> {
    // A lost slot has its own remedy.
    if has_started(sql, settings).await? {
        return Ok(None);
    }
    let Some(summary) = tables::summary(&undecided(sql, settings, Joining::All).await?) else { return Ok(None) };
    let message = "the table has rows, which a new slot will lack. `init` asks whether to send them";
    Ok(Some(Finding::note(codes::ROWS_BEFORE_SLOT, Subject::other(format!("outbox {summary}")), message, "")))
}

async fn undecided(
    sql: &sql::Session,
    settings: &Settings,
    joining: Joining<'_>,
) -> Result<Vec<TableName>, PostgresError> {
    let mut undecided = Vec::new();
    let candidates = match joining {
        Joining::All => without_decision(sql, settings).await?,
        Joining::Tables(added) => new_to_relay(sql, settings, added).await?,
    };
    for table in candidates {
        // Row-level security, or a missing privilege, hides whether a written table still has rows.
        if !added_outboxes::records(sql, settings).was_written(&table).await? {
            continue;
        }
        match inspect::has_rows(sql, &table).await {
            Ok(false) => {}
            Ok(true) | Err(PostgresError::Server { .. }) => undecided.push(table),
            Err(error) => return Err(error),
        }
    }
    Ok(undecided)
}

async fn without_decision(sql: &sql::Session, settings: &Settings) -> Result<Vec<TableName>, PostgresError> {
    let mut tables = Vec::new();
    // As after the set-up, a role that can store no answer is asked only if its relay keeps other records there.
    let can_store = RelayTable::Destination.is_usable(sql).await? || inspect::may_add_own_table(sql).await?;
    if !can_store && !settings.checkpoint().is_beside_the_slot() {
        return Ok(tables);
    }
    let expanded = settings.with_matching(&patterns::matching_tables(sql, settings).await?);
    for outbox in expanded.outboxes().iter() {
        if !has_decision(sql, settings, outbox).await? {
            tables.push(outbox.table.clone());
        }
    }
    Ok(tables)
}

async fn new_to_relay(
    sql: &sql::Session,
    settings: &Settings,
    added: &[TableName],
) -> Result<Vec<TableName>, PostgresError> {
    let mut tables = Vec::new();
    if added.is_empty() || !has_started(sql, settings).await? {
        return Ok(tables);
    }
    let records = added_outboxes::records(sql, settings).load().await?;
    let periods = coverage::periods(sql, settings).await?;
    for table in added {
        // An outbox that returns to its publication has a gap, which any delay would only widen.
        let was_outbox = records.iter().any(|record| record.columns.table == *table)
            || periods.iter().any(|period| period.table == *table);
        if !was_outbox && !backfill::is_configured(settings, table) {
            tables.push(table.clone());
        }
    }
    Ok(tables)
}
