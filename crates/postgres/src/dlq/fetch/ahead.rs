//! Reads the rows of many dead letters in a few round trips, so that the reader then has them at hand.
//!
//! This only saves time. After any error, the reader reads the remaining rows one by one, and reports the error then.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesOrdered;
use walpost_core::dlq::DeadLetter;

use super::{LARGE_ROW, RowQuery, RowReader, STATEMENT_TIMEOUT, lines_of};
use crate::dlq::columns::{self, with_current_columns};

/// A dead letter whose row will be fetched.
#[derive(Debug, Clone, Copy)]
pub struct WantedRow<'a> {
    /// The dead letter.
    pub entry: &'a DeadLetter,
    /// Whether the row is wanted with the table's current columns.
    pub is_changed: bool,
    /// The column that finds the row in a table without a key.
    pub id_column: &'a str,
}

/// Reads the first of these rows, up to about `max_bytes`.
pub async fn read_ahead(reader: &mut RowReader, rows: &[WantedRow<'_>], max_bytes: usize) {
    forget_read_ahead(reader);
    if rows.len() > 1 {
        let _ = tokio::time::timeout(STATEMENT_TIMEOUT, read_rows(reader, rows, max_bytes)).await;
    }
}

/// Makes the reader read each row afresh.
pub fn forget_read_ahead(reader: &mut RowReader) {
    reader.ahead.clear();
}

async fn read_rows(reader: &mut RowReader, rows: &[WantedRow<'_>], max_bytes: usize) -> Option<()> {
    let changed = rows.iter().filter(|row| row.is_changed);
    let of_columns: BTreeSet<String> = changed.map(|row| columns::statement(&row.entry.table)).collect();
    run_together(reader, Vec::from_iter(of_columns), max_bytes).await?;
    let mut statements = Vec::new();
    for row in rows {
        let entry = match row.is_changed {
            true => &with_current_columns(reader, row.entry).await.ok()?,
            false => row.entry,
        };
        let query = match entry.row.reference {
            Some(_) => RowQuery::referenced(entry),
            None => RowQuery::current(entry, row.id_column),
        };
        statements.extend(query.map(|query| query.statement));
    }
    run_together(reader, statements, max_bytes).await
}

/// Keeps the session only if it has read every result, and no large row has enlarged its buffers.
async fn run_together(reader: &mut RowReader, statements: Vec<String>, max_bytes: usize) -> Option<()> {
    let mut session = match reader.session.take().filter(|session| !session.is_closed()) {
        Some(session) => session,
        None => reader.open().await.ok()?,
    };
    // The prepared statements would stay on a pooler's server connections.
    if session.is_stateless() {
        reader.session = Some(session);
        return None;
    }
    let client = &*session.client_mut();
    let prepared = try_join_all(statements.iter().map(|statement| client.prepare(statement))).await.ok()?;
    let mut results: FuturesOrdered<_> = prepared.iter().map(|statement| client.copy_out(statement)).collect();
    let mut bytes = 0;
    for statement in statements {
        let lines = lines_of(results.next().await?.ok()?).await.ok()?;
        bytes += lines.iter().map(Bytes::len).sum::<usize>();
        reader.ahead.insert(statement, lines);
        if bytes >= max_bytes {
            return None;
        }
    }
    drop(results);
    if reader.ahead.values().flatten().all(|line| line.len() < LARGE_ROW) {
        reader.session = Some(session);
    }
    Some(())
}
