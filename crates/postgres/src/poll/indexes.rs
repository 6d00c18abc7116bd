//! Finds the indexes of a polled table that were built for other settings.

use sha2::{Digest as _, Sha256};

use super::join::records_settings;
use super::sql::Sql;
use crate::client::error::Error;
use crate::client::planner::NO_SORT;
use crate::client::sql::Session;
use crate::objects::outboxes::{BLOCKING_INDEX, READY_INDEX, TIMED_INDEX};

/// How the names of the indexes that depend on the settings end.
pub(crate) const SUFFIXES: [&str; 3] = [READY_INDEX, TIMED_INDEX, BLOCKING_INDEX];

/// Returns those of the [`SUFFIXES`] for which the table has no fitting index. It asks the planner, for which each
/// index is the only way to avoid a sort.
pub(crate) async fn unfit(session: &Session, sql: &Sql) -> Result<Vec<&'static str>, Error> {
    let Sql { table, bucket, key, is_ready, is_timed, may_block, columns, .. } = sql;
    let id = &columns.id;
    let next = &columns.next_attempt_at;
    let explain = format!(
        "{NO_SORT};
         EXPLAIN SELECT FROM {table} WHERE {is_ready} ORDER BY {bucket}, {id} LIMIT 1;
         EXPLAIN SELECT FROM {table} WHERE {is_timed} ORDER BY {bucket}, {next} LIMIT 1;
         EXPLAIN SELECT FROM {table} WHERE {may_block} ORDER BY {key}, {id} LIMIT 1"
    );
    let mut suffixes = SUFFIXES.into_iter();
    let mut current = None;
    let mut unfit = Vec::new();
    for row in session.text_rows(&explain).await? {
        let line = row.text(0).unwrap_or_default();
        if line.starts_with("Limit") {
            current = suffixes.next();
        }
        // The line for the order of several partitions starts with "Sort Key".
        if line.contains("->  Sort ") {
            unfit.extend(current.take());
        }
    }
    Ok(unfit)
}

/// Returns a text that two instances share if they need the same indexes. It is part of a stored format.
pub(super) fn fingerprint(sql: &Sql) -> String {
    let Sql { bucket, key, is_ready, is_timed, may_block, .. } = sql;
    let hash = Sha256::digest(format!("{bucket} {key} {is_ready} {is_timed} {may_block}"));
    format!("{:016x}", u64::from_be_bytes(hash.first_chunk().copied().unwrap_or_default()))
}

/// Returns whether an instance that may need other indexes is running.
pub(crate) async fn has_instance_with_others(session: &Session, sql: &Sql) -> Result<bool, Error> {
    let mut query =
        format!("SELECT FROM walpost.poller WHERE outbox = {} AND expires_at > clock_timestamp()", sql.name);
    if records_settings(session).await? {
        query += &format!(" AND settings ->> 'indexes' IS DISTINCT FROM '{}'", fingerprint(sql));
    }
    Ok(session.text_row(&format!("SELECT EXISTS ({query})")).await?.is_true(0))
}
