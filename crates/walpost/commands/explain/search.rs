//! Finds out which of several outboxes can have the events, so that the command opens only those.

use std::collections::{BTreeMap, BTreeSet};

use walpost_core::codes;
use walpost_core::problem::Diagnostic;
use walpost_core::table::TableName;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::table_costs::slow_to_scan;
use walpost_postgres::client::long_reads::mark;
use walpost_postgres::client::sql;
use walpost_postgres::column_search::ColumnSearch;
use walpost_postgres::json_fields::column_path;

use super::{Explain, as_stored};
use crate::config::Settings;
use crate::operations::rows::tables;
use crate::{output, progress};

/// What the search has found.
#[derive(Debug, Default)]
pub(super) struct Search {
    /// The tables that have a row or a record of an event, and those that could not be searched.
    pub(super) candidates: BTreeSet<TableName>,
    /// Whether the event IDs of all outboxes are UUIDs.
    pub(super) has_only_uuids: bool,
    has_noted_scans: bool,
}

impl Search {
    /// Searches the outboxes. Returns `None` for a single one, which is faster to read at once.
    pub(super) async fn run(
        sql: &sql::Session,
        settings: &Settings,
        options: &Explain,
    ) -> Result<Option<Self>, PostgresError> {
        if settings.outboxes().len() <= 1 {
            return Ok(None);
        }
        mark(sql).await?;
        let mut id_paths = Vec::new();
        let mut key_paths = Vec::new();
        for outbox in settings.outboxes().iter() {
            id_paths.push((&outbox.table, tables::id_path(outbox)));
            let key = &outbox.router.options().table_field_event_key;
            if outbox.router.source(key).column().is_some() {
                key_paths.push((&outbox.table, column_path(&outbox.router, key)));
            }
        }
        let mut search = Self::default();
        if !options.ids.is_empty() {
            let columns = ColumnSearch::open(sql, &id_paths).await?;
            search.has_only_uuids = columns.is_always_uuid();
            for id in &options.ids {
                let id = as_stored(settings, id, search.has_only_uuids);
                search.add(sql, &columns, &id).await?;
                search.candidates.extend(columns.tables_with_record(sql, &id).await?);
            }
        }
        if !options.keys.is_empty() {
            let columns = ColumnSearch::open(sql, &key_paths).await?;
            for key in &options.keys {
                search.add(sql, &columns, key).await?;
            }
        }
        Ok(Some(search))
    }

    async fn add(&mut self, sql: &sql::Session, columns: &ColumnSearch, value: &str) -> Result<(), PostgresError> {
        let search = columns.for_value(sql, value).await?;
        if !self.has_noted_scans {
            note_scans(sql, &search.unindexed()).await?;
            self.has_noted_scans = true;
        }
        let _spinner = progress::wait("searching the outboxes");
        self.candidates.extend(search.candidates(sql).await?);
        Ok(())
    }
}

/// Prints a note about the large ones among some tables, in which no index finds the value at a path.
pub(super) async fn note_scans(sql: &sql::Session, unindexed: &[(&TableName, &str)]) -> Result<(), PostgresError> {
    let names: Vec<&TableName> = unindexed.iter().map(|(name, _)| *name).collect();
    let large = slow_to_scan(sql, &names).await?;
    let mut names_by_path: BTreeMap<&str, Vec<&TableName>> = BTreeMap::new();
    for (name, path) in unindexed.iter().filter(|(name, _)| large.contains(name)) {
        names_by_path.entry(path).or_default().push(name);
    }
    for (path, names) in names_by_path {
        let what = format!("this command must scan all rows of {}", tables::summary(&names).unwrap_or_default());
        let cause = format!("no index starts with the column {path:?}");
        output::error_problem(&output::Problem::new("note", Diagnostic::new(codes::EXPLAIN_SCANS, what).cause(cause)));
    }
    Ok(())
}
