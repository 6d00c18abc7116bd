//! Finds the rows that wait for a paused topic, and releases them once it is resumed.

use std::sync::Arc;
use walpost_core::codes;
use walpost_core::pause::{self, Paused};

use super::sql::Sql;
use super::{Columns, PolledTable};
use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::sql::Session;

/// The number of rows that one statement releases.
const RELEASED_ROWS: usize = 5000;

impl Sql {
    /// Returns the condition that a blocking row waits for a paused topic. A released row keeps its last error, and a
    /// later claim gives it a time again, but an early one.
    pub(super) fn is_paused(&self) -> String {
        let Self { is_timed, columns: Columns { last_error, .. }, .. } = self;
        let next = self.next_attempt_at.instant();
        let code = codes::PAUSED;
        format!(
            "({is_timed} AND starts_with({last_error}::text, '{code}') AND {next} > now() + interval '1 day') IS \
                 TRUE"
        )
    }
}

impl PolledTable {
    /// Returns the paused topics for which rows wait.
    pub async fn paused_topics(&self, session: &Session, paused: &Paused) -> Result<Vec<Arc<str>>, Error> {
        let Sql { table, may_block, columns: Columns { last_error, .. }, .. } = &self.sql;
        let is_paused = self.sql.is_paused();
        let query =
            format!("SELECT DISTINCT {last_error}::text AS reason FROM {table} WHERE ({may_block}) AND {is_paused}");
        let mut topics = Vec::new();
        for row in session.text_rows(&query).await? {
            let reason = row.string("reason")?;
            let has_reason = |topic: &&Arc<str>| pause::row_reason(topic).to_stored().starts_with(&reason);
            topics.extend(paused.topics.iter().filter(has_reason).cloned());
        }
        Ok(topics)
    }

    /// Makes some rows of the resumed topics ready, takes back their attempt, and returns their number.
    ///
    /// It takes any of them, because finding the oldest would read all each time. An earlier row that still waits
    /// blocks the released rows of its key.
    pub async fn release_resumed(&self, session: &Session, paused: &Paused) -> Result<u64, Error> {
        let Sql { table, may_block, columns, .. } = &self.sql;
        let Columns { id, attempt_count, next_attempt_at, last_error, .. } = columns;
        let mut is_resumed = format!("({may_block}) AND {}", self.sql.is_paused());
        for topic in &paused.topics {
            // A short column keeps only the start of the reason.
            let reason = quote_literal(&pause::row_reason(topic).to_stored());
            is_resumed += &format!(" AND NOT starts_with({reason}, {last_error}::text)");
        }
        let statement = format!(
            "WITH released AS (
                 UPDATE {table} SET {next_attempt_at} = NULL, {attempt_count} = greatest({attempt_count} - 1, 0)
                 WHERE ({is_resumed}) IS TRUE AND {id} = ANY (ARRAY(
                     SELECT {id} FROM {table} WHERE {is_resumed} LIMIT {RELEASED_ROWS} FOR UPDATE SKIP LOCKED))
                 RETURNING 1)
             SELECT count(*) AS released FROM released"
        );
        self.sql.change_rows(session, &statement).await?.first().map_or(Ok(0), |row| row.parse("released"))
    }
}
