//! Chooses the order of a fill when outbox rows have been updated.
//!
//! `pg_xact_commit_timestamp(xmin)` is the time of a row's last update, not of its insert. Ordering by it would move
//! an updated event after later events of the same key.

use walpost_core::connect::postgres_text::Kind;
use walpost_core::router::outbox::Outbox;
use walpost_core::time::Timestamp;
use walpost_postgres::Error;
use walpost_postgres::admin::repair::Changes;
use walpost_postgres::admin::{inspect, repair};
use walpost_postgres::client::identifier::quote_identifier;
use walpost_postgres::client::sql;
use walpost_postgres::snapshot::{Table, Time};

use crate::commands::hint::quoted;

/// The value of `--by` that asks for commit order even though rows were updated. No user column can have this name.
pub(super) const BY_COMMIT: &str = "xmin";

/// How to order an outbox for which the operator gave no `--by`.
#[derive(Debug)]
pub(super) enum Choice {
    /// By commit time; nothing indicates updates.
    Commit,
    /// By the router's timestamp column, with a note that says why.
    Column(Time, String),
    /// By commit time with this warning, because no other order is known to be better.
    Unverified(String),
    /// The operator must choose, for this reason.
    Refused(String),
}

/// An outbox that would be read in commit order.
pub(super) struct Candidate<'a> {
    pub(super) outbox: &'a Outbox,
    pub(super) shape: &'a inspect::Table,
    pub(super) table: &'a Table,
    /// The router's timestamp column, if it has a timestamp type.
    pub(super) configured: Option<&'a Time>,
    pub(super) changes: Changes,
    /// The number of rows in the table.
    pub(super) rows: i64,
}

impl Candidate<'_> {
    pub(super) async fn choose(&self, sql: &sql::Session, since: Timestamp) -> Result<Choice, Error> {
        let (name, updates) = (&self.table.name, self.changes.updates);
        let reordered = self.reordered_rows(sql, since).await?;
        // A crash or a promotion resets the statistics, and an update that moves a row to another partition counts as
        // a delete. Then only the rows themselves can show an update.
        let may_have_moved = self.table.is_partitioned && self.changes.deletes > 0;
        if updates == 0 && self.changes.inserts >= self.rows && !may_have_moved && reordered > 0 {
            return Ok(Choice::Unverified(format!(
                "[fill_order_differs] the commit order of {reordered} rows of {name} contradicts their timestamp or \
                 id within a key: the fill keeps commit order, which is correct for concurrent writers; if the rows \
                 were just updated or the table was rewritten, order them with --by COLUMN"
            )));
        }
        let cause = match (updates, reordered) {
            (0, 0) => return Ok(Choice::Commit),
            (0, _) => format!(
                "[fill_rows_updated] rows of {name} appear to have been updated ({reordered} out of order within \
                 their key)"
            ),
            _ => format!(
                "[fill_rows_updated] rows of {name} have been updated ({updates} since the statistics were reset)"
            ),
        };
        let cause = format!("{cause}, and the commit time of an updated row is that of its update");
        if let Some(time @ Time::Column(column)) = self.configured {
            if let Some((count, earliest)) = repair::backdated_rows(sql, self.table, time, since).await? {
                return Ok(Choice::Refused(format!(
                    "{cause}; [fill_rows_left_out] selecting by \"{column}\" would leave out {count} rows that were \
                     committed during the gap with an earlier timestamp; to publish them too, add --by {by} --since \
                     {}; if they are only old rows that were updated, add --by {by}",
                    earliest.to_rfc3339(),
                    by = quoted(column)
                )));
            }
            return Ok(Choice::Column(time.clone(), format!("{cause}, so the fill uses table.field.event.timestamp")));
        }
        let accept = format!("to accept the order of the last updates, add --by {BY_COMMIT}");
        let columns: Vec<String> = self.timestamp_columns().map(quote_identifier).collect();
        Ok(match (columns.is_empty(), reordered) {
            (false, _) => Choice::Refused(format!(
                "{cause}; name the column that holds the insert time with --by COLUMN (candidates: {}); {accept}",
                columns.join(", ")
            )),
            (true, 0) => Choice::Unverified(format!(
                "{cause}. The table has no timestamp column, so an updated row may follow later rows of its key"
            )),
            (true, _) => Choice::Refused(format!(
                "{cause}. That would reorder the events of a key, and the table has no timestamp column; {accept}"
            )),
        })
    }

    /// Counts the rows of the gap whose commit order within their key contradicts a timestamp or an integer id.
    async fn reordered_rows(&self, sql: &sql::Session, since: Timestamp) -> Result<i64, Error> {
        let options = self.outbox.router.options();
        let (key, id) = (options.table_field_event_key.as_str(), options.table_field_event_id.as_str());
        let reference = match self.configured {
            Some(Time::Column(column)) => Some(column.as_str()),
            _ if self.is_integer(id) => Some(id),
            _ => self.timestamp_columns().next(),
        };
        match reference.filter(|_| self.shape.description.column(key).is_some()) {
            Some(reference) => repair::reordered_rows(sql, self.table, key, reference, since).await,
            None => Ok(0),
        }
    }

    fn is_integer(&self, name: &str) -> bool {
        let column = self.shape.columns.iter().find(|column| column.name == name);
        column.is_some_and(|column| ["smallint", "integer", "bigint"].contains(&column.type_name.as_str()))
    }

    fn timestamp_columns(&self) -> impl Iterator<Item = &str> {
        let description = &self.shape.description;
        let is_timestamp = |id| matches!(Kind::of(description.base_of(id)), Kind::Timestamp | Kind::Timestamptz);
        description.columns.iter().filter(move |column| is_timestamp(column.type_id)).map(|column| column.name.as_str())
    }
}
