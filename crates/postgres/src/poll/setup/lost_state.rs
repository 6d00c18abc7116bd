//! Reports the columns that a migration has taken from a polled table, because adding them does not restore their values.

use walpost_core::diagnostics::finding::Finding;
use walpost_core::internal::codes;
use walpost_core::router::outbox::Outbox;

use super::super::sql::oid_of;
use super::super::{Columns, Options};
use crate::admin::inspect::Table;
use crate::client::error::Error;
use crate::client::identifier::{quote_identifier, quote_literal, quote_table};
use crate::client::sql::Session;
use crate::erased::may_read;

const KEEP_COLUMNS: &str = "add poll mode's columns and indexes to your ORM's model";

/// Returns an error if the sent rows would be published again, and a note if only their schedule is lost.
pub(super) async fn finding(
    session: &Session,
    outbox: &Outbox,
    options: &Options,
    shape: &Table,
    has_rows: bool,
) -> Result<Option<Finding>, Error> {
    let Columns { status, next_attempt_at, .. } = &options.columns;
    let needs_status = has_rows && !options.deletes && options.sent_flag.is_none();
    let finding = if needs_status && shape.kind_of(status).is_none() {
        lost_status(outbox, options)
    } else if shape.kind_of(next_attempt_at).is_none() {
        let message = format!(
            "{} the table has lost column \"{next_attempt_at}\", so any scheduled rows become due at once",
            codes::POLL_STATE_LOST
        );
        Finding::note(format!("outbox {}", outbox.table), message, KEEP_COLUMNS)
    } else {
        return Ok(None);
    };
    Ok(was_polled(session, outbox).await?.then_some(finding))
}

fn lost_status(outbox: &Outbox, options: &Options) -> Finding {
    let table = quote_table(&outbox.table);
    let status = quote_identifier(&options.columns.status);
    let pending = quote_literal(&options.statuses.pending);
    let sent = quote_literal(&options.statuses.sent);
    let message = format!(
        "{} the table was polled before and now has no column {status}, so nothing shows which rows are published. \
         Adding the column, or reverting the migration, would send them all again",
        codes::POLL_STATE_LOST
    );
    let remedy = format!(
        "if it was renamed, set status under [poll.columns]. Otherwise {KEEP_COLUMNS}, and run this with a condition for \
         the published rows, followed by `walpost init`: BEGIN; ALTER TABLE {table} ADD {status} text NOT NULL DEFAULT \
         {pending}; UPDATE {table} SET {status} = {sent} WHERE …; COMMIT"
    );
    Finding::error(format!("outbox {}", outbox.table), message, remedy)
}

async fn was_polled(session: &Session, outbox: &Outbox) -> Result<bool, Error> {
    let evidence = match may_read(session, "lease").await? {
        None => return Ok(false),
        Some(true) => format!("walpost.lease WHERE outbox = {}", quote_literal(&outbox.table.to_string())),
        // The outbox's owner may not own the leases.
        Some(false) => format!("pg_attribute WHERE attrelid = {} AND attisdropped", oid_of(&outbox.table)),
    };
    session.query_value(&format!("SELECT EXISTS (SELECT FROM {evidence})"), &[]).await
}
