//! Reads the records of unsent rows that were removed from a polled table.

use serde::Deserialize;
use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::table::TableName;

use super::triggers::Trigger;
use crate::catalog_sql::oid_of;
use crate::client::error::Error;
use crate::client::identifier::quote_table;
use crate::client::sql::Session;
use crate::objects::RelayTable;
use crate::own_records::earlier::{self, RemovedRows};
use crate::own_records::history::{self, facts::Facts};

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
    let mut acceptance = None;
    if RelayTable::History.is_usable(session).await? {
        let source = format!("table {table}");
        let accepted = Facts::AcceptedLoss { source: source.clone() };
        let removals = history::all_of(session, "remove").await?;
        acceptance = removals.into_iter().find(|entry| entry.facts.as_ref() == Some(&accepted));
        let after = acceptance.as_ref().map_or(0, |entry| entry.id);
        if let Some(removed) = earlier::removed_rows(session, &source, after).await? {
            return Ok(Some(removal_in_history(table, removed)));
        }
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
    if let Some(acceptance) = acceptance {
        let is_later = "SELECT $1::text::timestamptz > $2::text::timestamptz";
        if session.query_value(is_later, &[&acceptance.started_at, &time]).await? {
            return Ok(None);
        }
    }
    let message = format!(
        "a TRUNCATE removed rows that were not marked as sent ({rows}), so their events may be lost. The role {role:?} \
         last did that at {time}"
    );
    let remedy = Hint::new("delete only sent rows instead. To accept the loss, run as the table's owner: ")
        .sql(format!("COMMENT ON TRIGGER {trigger} ON {} IS NULL", quote_table(table)));
    Ok(Some(Finding::error(codes::POLL_ROWS_DELETED, Subject::outbox(table), message, remedy)))
}

fn removal_in_history(table: &TableName, removed: RemovedRows) -> Finding {
    let RemovedRows { count, acceptance } = removed;
    let message = format!(
        "a DELETE or TRUNCATE removed rows that were not marked as sent ({count}), so their events may be lost"
    );
    let remedy = Hint::new("find the client with `")
        .walpost("history")
        .text("`, and let it delete only sent rows. Then accept the loss with: ")
        .sql(acceptance);
    Finding::error(codes::POLL_ROWS_DELETED, Subject::outbox(table), message, remedy)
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
