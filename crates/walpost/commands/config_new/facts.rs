//! What the database says about the outbox: its columns, and a sample of their values.

use std::collections::BTreeMap;

use walpost_core::connect::postgres_text::Kind;
use walpost_core::table::TableName;
use walpost_core::table::description::ColumnDescription;
use walpost_postgres::admin::discovery::{self, Values};
use walpost_postgres::admin::inspect::{self, Table};
use walpost_postgres::client::sql::Session;
use walpost_postgres::sample::newest_rows;
use walpost_postgres::{ConnectionSettings, Error};

use super::state;
use crate::operations::checking::schema_check::local_time;
use crate::operations::checking::updates;
use crate::operations::rows::tables::{find_column, usual_time_column};

pub(super) struct Facts {
    pub(super) name: TableName,
    pub(super) table: Table,
    pub(super) has_rows: bool,
    /// Whether WAL mode needs a decision about updates.
    pub(super) is_updated: bool,
    /// The time zone of the writers' sessions, unless it is UTC.
    pub(super) default_zone: Option<String>,
    /// The integer column that a sequence fills.
    pub(super) serial: Option<String>,
    pub(super) unique_uuids: Vec<String>,
    /// The values of each column that may be a status.
    pub(super) statuses: BTreeMap<String, Values>,
    /// The values of each column in the newest rows. It is empty if the role cannot read them.
    sample: BTreeMap<String, Vec<Option<String>>>,
}

impl Facts {
    pub(super) async fn read(
        sql: &Session,
        connection: &ConnectionSettings,
        name: TableName,
        table: Table,
    ) -> Result<Self, Error> {
        let serial = discovery::serial_column(sql, &name).await?;
        let columns: Vec<&str> = stored_columns(&table).collect();
        let order_by = serial.as_deref().or(usual_time_column(&table));
        let rows = newest_rows(sql, &name, &table, &columns, order_by, None).await?.unwrap_or_default().rows;
        let mut sample: BTreeMap<String, Vec<Option<String>>> = BTreeMap::new();
        for row in rows {
            for (column, value) in columns.iter().zip(row) {
                sample.entry((*column).to_owned()).or_default().push(value);
            }
        }
        let mut statuses = BTreeMap::new();
        for column in columns.iter().filter(|column| state::may_hold_values(&table, column)) {
            statuses.insert((*column).to_owned(), discovery::values(sql, &name, column).await?);
        }
        let has_rows = inspect::has_rows(sql, &name).await.unwrap_or(false);
        let default_zone = local_time::default_zone(connection, &name).await?;
        let unique_uuids = discovery::unique_uuids(sql, &name).await?;
        let is_updated = !table.is_set_up_for_polling && updates::needs_decision(sql, &name).await?;
        Ok(Self { name, table, has_rows, is_updated, default_zone, serial, unique_uuids, statuses, sample })
    }

    /// Returns the names of the columns that are not generated.
    pub(super) fn columns(&self) -> impl Iterator<Item = &str> {
        stored_columns(&self.table)
    }

    /// Returns the accepted column whose name comes first in `names`, ignoring case and underscores.
    pub(super) fn find(&self, names: &[&str], accepts: impl Fn(&str) -> bool) -> Option<&str> {
        find_column(&self.table, names, accepts)
    }

    /// Returns the table's spelling of a column's name. Of alternatives separated by `|`, the first that exists wins.
    pub(super) fn resolve(&self, names: &str) -> Option<&str> {
        names.split('|').find_map(|name| self.find(&[&normalized(name)], |_| true))
    }

    pub(super) fn kind(&self, column: &str) -> Option<Kind> {
        self.table.kind_of(column)
    }

    pub(super) fn is_integer(&self, column: &str) -> bool {
        self.kind(column).is_some_and(Kind::is_integer)
    }

    pub(super) fn description(&self, column: &str) -> Option<&ColumnDescription> {
        self.table.description.column(column)
    }

    pub(super) fn is_nullable(&self, column: &str) -> bool {
        self.description(column).is_some_and(|column| !column.not_null)
    }

    pub(super) fn primary_key(&self) -> Option<&str> {
        if let [only] = self.table.identity.as_slice() { Some(only) } else { None }
    }

    /// Returns the sampled values of a column, without the NULLs.
    pub(super) fn values(&self, column: &str) -> Vec<&str> {
        self.cells(column).iter().filter_map(Option::as_deref).collect()
    }

    pub(super) fn has_nulls(&self, column: &str) -> bool {
        self.cells(column).iter().any(Option::is_none)
    }

    /// Returns whether rows were sampled, and the column is NULL or empty in all of them.
    pub(super) fn is_unused(&self, column: &str) -> bool {
        !self.cells(column).is_empty() && self.values(column).iter().all(|value| value.is_empty())
    }

    /// Returns the value of a column in each sampled row.
    pub(super) fn cells(&self, column: &str) -> &[Option<String>] {
        self.sample.get(column).map_or(&[], Vec::as_slice)
    }
}

fn stored_columns(table: &Table) -> impl Iterator<Item = &str> {
    table.columns.iter().filter(|column| !column.is_generated).map(|column| column.name.as_str())
}

/// Returns a name in lower case and without underscores, so that `created_at` equals `CreatedAt`.
pub(super) fn normalized(name: &str) -> String {
    name.replace('_', "").to_lowercase()
}
