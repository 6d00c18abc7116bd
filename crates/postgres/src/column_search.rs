//! Finds out which of many outboxes have a row with some value, without a statement for each.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio_postgres::Row;
use walpost_core::table::TableName;

use crate::catalog_sql::partition_tree;
use crate::client::error::Error;
use crate::client::identifier::quote_table;
use crate::client::sql::{Session, field, table_name};
use crate::json_fields::ColumnPath;
use crate::objects::RelayTable;
use crate::own_records::erased::hash_sql;
use crate::snapshot::comparison::Comparison;

/// The most tables and partitions that one statement reads. It locks them and their indexes, and all sessions share
/// the server's lock table.
const RELATIONS_TOGETHER: i64 = 250;

/// A statement holds the locks of some tables while it waits for another. It gives up well within the default
/// `deadlock_timeout`, so that the server never cancels a migration because of it.
const LOCK_TIMEOUT: Duration = Duration::from_millis(200);

/// A table that the role can read, and the column or JSON field to look at.
#[derive(Debug)]
struct Column {
    table: TableName,
    table_id: u32,
    is_partitioned: bool,
    /// The number of the table and its partitions.
    relations: i64,
    path: ColumnPath,
    /// `None` for a JSON field.
    type_name: Option<String>,
    is_uuid: bool,
    is_indexed: bool,
}

/// One column of each of some outboxes.
#[derive(Debug, Default)]
pub struct ColumnSearch {
    columns: Vec<Column>,
    /// The outboxes that do not exist, or whose rows the role cannot all read.
    unreadable: Vec<TableName>,
}

/// A search for one value, before it reads any row.
#[derive(Debug)]
pub struct ValueSearch<'a> {
    search: &'a ColumnSearch,
    value: &'a str,
    /// The comparison for each type.
    comparisons: BTreeMap<&'a str, Comparison>,
}

impl ColumnSearch {
    /// Looks up each table, and the column of a path in it. A table that lacks the column has
    /// no value.
    pub async fn open(session: &Session, paths: &[(&TableName, ColumnPath)]) -> Result<Self, Error> {
        // A domain has the output function of its base type.
        let query = format!(
            "SELECT class.oid, relkind = 'p' AS is_partitioned,
                    (has_schema_privilege(relnamespace, 'USAGE') AND has_table_privilege(class.oid, 'SELECT')
                     AND NOT row_security_active(class.oid)) IS TRUE AS is_readable,
                    CASE WHEN relkind = 'p' THEN (SELECT count(*) FROM ({tree}) AS tables) ELSE 1 END AS relations,
                    format_type(atttypid, NULL) AS type_name,
                    (SELECT typoutput = 'uuid_out'::regproc FROM pg_type WHERE pg_type.oid = atttypid) AS is_uuid,
                    EXISTS (SELECT FROM pg_index WHERE indrelid = class.oid AND indkey[0] = attnum AND indisvalid
                                                   AND indpred IS NULL OFFSET 0) AS is_indexed
             FROM unnest($1::text[], $2::text[], $3::text[]) WITH ORDINALITY AS wanted (schema, name, column_name, place)
             LEFT JOIN LATERAL (
                 SELECT oid, relkind, relnamespace FROM pg_class
                 WHERE relname = wanted.name::name AND relkind IN ('r', 'p')
                   AND relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = wanted.schema::name)
                 LIMIT 1) AS class ON true
             LEFT JOIN LATERAL (
                 SELECT attnum, atttypid FROM pg_attribute
                 WHERE attrelid = class.oid AND attname = column_name::name LIMIT 1) AS attribute ON true
             ORDER BY place",
            tree = partition_tree("class.oid"),
        );
        let schemas: Vec<&str> = paths.iter().map(|(table, _)| table.schema.as_str()).collect();
        let names: Vec<&str> = paths.iter().map(|(table, _)| table.table.as_str()).collect();
        let columns: Vec<&str> = paths.iter().map(|(_, path)| path.column.as_str()).collect();
        let mut search = Self::default();
        for (row, (table, path)) in session.query(&query, &[&schemas, &names, &columns]).await?.iter().zip(paths) {
            if field(row, "is_readable")? {
                search.columns.extend(column(row, table, path)?);
            } else {
                search.unreadable.push((*table).clone());
            }
        }
        Ok(search)
    }

    /// Returns whether the column is a UUID in every table that can be searched.
    #[must_use]
    pub fn is_always_uuid(&self) -> bool {
        self.columns.iter().all(|column| column.is_uuid)
    }

    /// Prepares the search for a value.
    pub async fn for_value<'a>(&'a self, session: &Session, value: &'a str) -> Result<ValueSearch<'a>, Error> {
        let mut comparisons = BTreeMap::new();
        for type_name in self.columns.iter().filter_map(|column| column.type_name.as_deref()) {
            if !comparisons.contains_key(type_name) {
                comparisons.insert(type_name, Comparison::choose(session, type_name, value).await?);
            }
        }
        Ok(ValueSearch { search: self, value, comparisons })
    }

    /// Returns the tables that have a record of an erasure or a drop with this event ID.
    pub async fn tables_with_record(&self, session: &Session, id: &str) -> Result<BTreeSet<TableName>, Error> {
        let mut tables = BTreeSet::new();
        for records in [RelayTable::Erased, RelayTable::Dropped] {
            if !records.is_readable(session).await? {
                continue;
            }
            let records = records.name();
            let query = format!(
                "SELECT DISTINCT outbox, outbox_schema, outbox_table FROM walpost.{records} WHERE id_sha256 = {}",
                hash_sql("left($1, 100)")
            );
            for row in session.query(&query, &[&id]).await? {
                tables.insert(table_name(&row, "outbox_schema", "outbox_table")?);
                // The table may have been renamed since.
                let table_id: Option<u32> = field(&row, "outbox")?;
                let current = self.columns.iter().find(|column| Some(column.table_id) == table_id);
                tables.extend(current.map(|column| column.table.clone()));
            }
        }
        Ok(tables)
    }
}

impl ValueSearch<'_> {
    /// Returns the tables in which no index finds the value, each with its path.
    #[must_use]
    pub fn unindexed(&self) -> Vec<(&TableName, &ColumnPath)> {
        let mut tables = Vec::new();
        for column in &self.search.columns {
            if self.comparison(column).needs_scan(column.is_indexed) {
                tables.push((&column.table, &column.path));
            }
        }
        tables
    }

    /// Returns the tables that have the value, and those that could not be searched.
    pub async fn candidates(&self, session: &Session) -> Result<BTreeSet<TableName>, Error> {
        let mut candidates = BTreeSet::from_iter(self.search.unreadable.clone());
        session.limit_lock_waits(LOCK_TIMEOUT).await?;
        for group in self.groups() {
            let mut branches = Vec::new();
            for column in &group {
                let only = if column.is_partitioned { "" } else { "ONLY " };
                branches.push(format!(
                    "EXISTS (SELECT FROM {only}{} AS o WHERE {})",
                    quote_table(&column.table),
                    self.comparison(column).condition(&column.path, self.value)
                ));
            }
            let has_value = match session.query_value(&format!("SELECT ARRAY[{}]", branches.join(", ")), &[]).await {
                Ok(has_value) => has_value,
                // One of the tables is locked, or has changed. The caller reads each on its own, and can say which.
                Err(Error::Server { .. }) if !session.is_closed() => vec![true; group.len()],
                Err(error) => return Err(error),
            };
            for (column, has_value) in group.iter().zip(has_value) {
                if has_value {
                    candidates.insert(column.table.clone());
                }
            }
        }
        session.limit_lock_waits(Duration::ZERO).await?;
        Ok(candidates)
    }

    fn comparison(&self, column: &Column) -> Comparison {
        let chosen = column.type_name.as_deref().and_then(|type_name| self.comparisons.get(type_name));
        chosen.copied().unwrap_or(Comparison::AsText)
    }

    /// Splits the tables that can have the value into those of each statement.
    fn groups(&self) -> Vec<Vec<&Column>> {
        let mut groups: Vec<Vec<&Column>> = Vec::new();
        let mut relations = 0;
        for column in &self.search.columns {
            if self.comparison(column) == Comparison::Impossible {
                continue;
            }
            relations += column.relations;
            match groups.last_mut() {
                Some(group) if relations <= RELATIONS_TOGETHER => group.push(column),
                _ => {
                    groups.push(vec![column]);
                    relations = column.relations;
                }
            }
        }
        groups
    }
}

fn column(row: &Row, table: &TableName, path: &ColumnPath) -> Result<Option<Column>, Error> {
    let Some(type_name) = field::<Option<String>>(row, "type_name")? else { return Ok(None) };
    let is_column = path.is_column();
    Ok(Some(Column {
        table: table.clone(),
        table_id: field(row, "oid")?,
        is_partitioned: field(row, "is_partitioned")?,
        relations: field(row, "relations")?,
        path: path.clone(),
        type_name: is_column.then_some(type_name),
        is_uuid: is_column && field(row, "is_uuid")?,
        is_indexed: field(row, "is_indexed")?,
    }))
}
