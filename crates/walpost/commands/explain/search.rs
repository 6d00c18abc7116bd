//! Finds out which of several outboxes can have the events, so that the command opens only those.

use std::collections::BTreeSet;

use walpost_core::table::TableName;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::long_reads::mark;
use walpost_postgres::client::sql;
use walpost_postgres::column_search::ColumnSearch;
use walpost_postgres::json_fields::ColumnPath;

use super::{Explain, as_stored};
use crate::config::Settings;
use crate::operations::reading::selection::note_scans;
use crate::operations::rows::tables;
use crate::progress;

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
            let key = &outbox.router.mapping().key_column;
            if outbox.router.source(key).column().is_some() {
                key_paths.push((&outbox.table, ColumnPath::of(&outbox.router, key)));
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
