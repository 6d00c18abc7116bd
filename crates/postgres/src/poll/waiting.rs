//! Counts the dead, retrying and parked rows of a polled table in one read, for the relay and for `status`.

use walpost_core::dlq::OnBadRow;

use super::PolledTable;
use super::sql::Sql;
use super::time::TimeColumn;
use crate::client::error::Error;
use crate::client::sql::TextRow;

/// The parked rows, by what they wait for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ParkedRows {
    /// A dead row has their key, so they wait for an operator.
    pub behind_dead: u64,
    /// They go out by themselves.
    pub behind_retries: u64,
    /// The rows of paused topics, and those behind them. No other count includes them.
    pub paused: u64,
}

/// Why some rows wait for a retry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetryReason {
    /// The value that selects their topic, if the table has one.
    pub route: Option<String>,
    /// The last error of one of them.
    pub reason: String,
}

impl ParkedRows {
    pub(super) fn read(row: &TextRow) -> Result<Self, Error> {
        Ok(Self {
            behind_dead: row.parse("behind_dead")?,
            behind_retries: row.parse("behind_retries")?,
            paused: row.parse("paused")?,
        })
    }
}

impl PolledTable {
    /// Returns the query for the counts, and for the age of the oldest retrying row. It reads no row unless
    /// `is_wanted`.
    pub(super) fn blocking_counts(&self, is_wanted: &str) -> String {
        let Sql { table, key, may_block, is_parked, is_timed, is_dead, due_column, .. } = &self.sql;
        let mut time = self.time.as_ref().map_or("NULL::timestamptz".to_owned(), TimeColumn::instant);
        // A scheduled row has waited only since it became due.
        if let Some(due) = due_column {
            time = format!("greatest({time}, {due})");
        }
        let is_overtaking = self.options.settings.on_bad_row == OnBadRow::DeadLetter;
        let is_blocked = if is_overtaking { "false" } else { "dead > 0 OR has_unroutable IS TRUE" };
        let is_paused = self.sql.is_paused();
        let whole_key = self.sql.whole_key();
        let is_unroutable = self.sql.is_unroutable();
        format!(
            "SELECT coalesce(sum(dead), 0) AS dead, coalesce(sum(retrying), 0) AS retrying,
                    coalesce(sum(parked) FILTER (WHERE {is_blocked} OR paused = 0), 0) AS parked,
                    coalesce(sum(paused), 0)
                        + coalesce(sum(parked) FILTER (WHERE NOT ({is_blocked}) AND paused > 0), 0) AS paused,
                    coalesce(sum(parked) FILTER (WHERE {is_blocked}), 0) AS behind_dead,
                    coalesce(sum(parked) FILTER (WHERE NOT ({is_blocked}) AND paused = 0), 0) AS behind_retries,
                    extract(epoch FROM now() - min(since)) AS oldest
             FROM (SELECT count(*) FILTER (WHERE {is_dead}) AS dead, count(*) FILTER (WHERE {is_parked}) AS parked,
                          count(*) FILTER (WHERE {is_timed} AND NOT ({is_paused})) AS retrying,
                          count(*) FILTER (WHERE {is_paused}) AS paused,
                          min({time}) FILTER (WHERE {is_timed} AND NOT ({is_paused}) AND isfinite({time})) AS since,
                          bool_or(bool_or({is_dead} AND {is_unroutable})) OVER (PARTITION BY {whole_key})
                              AS has_unroutable
                   FROM {table} WHERE ({may_block}) AND {is_wanted} GROUP BY {key}, {whole_key}) AS keys"
        )
    }
}
