//! Reads the records of unsent rows that were removed from a polled table.

use serde::Deserialize;
use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::table::TableName;

use super::triggers::Trigger;
use crate::catalog_sql::oid_of;
use crate::client::error::Error;
use crate::client::identifier::{quote_literal, quote_table};
use crate::client::sql::Session;
use crate::objects::RelayTable;

/// The comment of the trigger `walpost_truncated`. The field names are part of a stored format.
#[derive(Debug, PartialEq, Eq, Deserialize)]
struct Truncation {
    /// The unsent rows of all statements since the comment was cleared.
    rows: u64,
    /// The role and the time of the last statement.
    role: String,
    time: String,
}

/// Returns an error for the removals that no operator has accepted.
pub async fn recorded_removals(session: &Session, table: &TableName) -> Result<Option<Finding>, Error> {
    let has_history = RelayTable::History.is_usable(session).await?;
    if has_history && let Some(finding) = removals_in_history(session, table).await? {
        return Ok(Some(finding));
    }
    let trigger = Trigger::Truncated.name();
    let query = format!(
        "SELECT description FROM pg_trigger JOIN pg_description ON (classoid, objoid) = (pg_trigger.tableoid, oid)
         WHERE tgrelid = {} AND tgname = '{trigger}'",
        oid_of(table)
    );
    let comment: Option<String> = session.query_values(&query, &[]).await?.pop();
    let Some(Truncation { rows, role, time }) = comment.and_then(|text| serde_json::from_str(&text).ok()) else {
        return Ok(None);
    };
    if has_history {
        let is_accepted =
            format!("SELECT EXISTS (SELECT {} AND started_at > $1::text::timestamptz)", accepted_losses(table));
        if session.query_value(&is_accepted, &[&time]).await? {
            return Ok(None);
        }
    }
    let message = format!(
        "a TRUNCATE removed rows that were not marked as sent ({rows}), so their events may be lost. The role {role:?} \
         last did that at {time}"
    );
    let remedy = Hint::new("delete only sent rows instead. To accept the loss, run as the table's owner: ")
        .sql(format!("COMMENT ON TRIGGER {trigger} ON {} IS NULL", quote_table(table)));
    Ok(Some(Finding::error(codes::POLL_ROWS_DELETED, format!("outbox {table}"), message, remedy)))
}

/// Returns the clauses that select the entries of `walpost remove --accept-loss`.
fn accepted_losses(table: &TableName) -> String {
    format!("FROM walpost.history WHERE (operation, subject, note) = ('remove', {}, '--accept-loss')", subject(table))
}

fn subject(table: &TableName) -> String {
    quote_literal(&format!("table {table}"))
}

/// The triggers of releases up to 0.7.0 write to `walpost.history`, until `init` replaces them.
async fn removals_in_history(session: &Session, table: &TableName) -> Result<Option<Finding>, Error> {
    let is_open = format!("operation = 'unsent rows removed' AND subject = {} AND finished_at IS NULL", subject(table));
    let query = format!(
        "SELECT sum(events)::int8 FROM walpost.history WHERE {is_open} AND id > ALL (SELECT id {})",
        accepted_losses(table)
    );
    let Some(rows): Option<i64> = session.query_value(&query, &[]).await? else { return Ok(None) };
    let message =
        format!("a DELETE or TRUNCATE removed rows that were not marked as sent ({rows}), so their events may be lost");
    let remedy = Hint::new("find the client with `")
        .walpost("history")
        .text("`, and let it delete only sent rows. Then accept the loss with: ")
        .sql(format!("UPDATE walpost.history SET finished_at = now() WHERE {is_open}"));
    Ok(Some(Finding::error(codes::POLL_ROWS_DELETED, format!("outbox {table}"), message, remedy)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_truncation_of_format_1() {
        let comment = r#"{"role": "shop", "rows": 5, "time": "2027-01-05T21:30:00.5+00:00", "format_version": 1}"#;
        let expected = Truncation { rows: 5, role: "shop".to_owned(), time: "2027-01-05T21:30:00.5+00:00".to_owned() };
        assert_eq!(serde_json::from_str::<Truncation>(comment).unwrap(), expected);
    }
}
