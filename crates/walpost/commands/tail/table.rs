//! Reads and routes the rows of the outbox tables for `walpost tail`.

use std::cell::Cell;

use walpost_core::codes;
use walpost_core::diagnostics::row_error::RowError;
use walpost_core::problem::Problem;
use walpost_core::problem::subject::Subject;
use walpost_core::record::Record;
use walpost_core::router::Input;
use walpost_core::router::outbox::{Outbox, Outboxes};
use walpost_core::wal::preview::Preview;
use walpost_postgres::client::sql;
use walpost_postgres::snapshot::row_reader::RowReader;
use walpost_postgres::snapshot::stored::{Order, RowQuery, StoredRow};

use super::Tail;
use crate::config::Settings;
use crate::operations::error::SetupError;
use crate::operations::reading::{preview, selection};
use crate::operations::rows::tables::Readable;
use crate::operations::rows::{discarded, order, tables};
use crate::output;

pub(super) struct Tables<'a> {
    pub(super) sql: &'a sql::Session,
    pub(super) settings: &'a Settings,
    pub(super) options: &'a Tail,
    /// The outboxes with the filters of the selection.
    pub(super) outboxes: Outboxes,
    /// Whether a row had no record.
    pub(super) has_bad_row: Cell<bool>,
}

impl Tables<'_> {
    /// Returns the events for `--last`, the oldest first.
    pub(super) async fn newest(&self, restrict: impl Fn(&mut RowQuery)) -> Result<Vec<Record>, SetupError> {
        let Tail { last, ref selection, .. } = *self.options;
        if last == 0 {
            return Ok(Vec::new());
        }
        if self.settings.reads(Input::Messages) {
            complain!("note: logical messages leave no rows, so --last shows none of them");
        }
        let publications = selection::prepare(self.sql, self.settings).await?;
        let mut newest = Vec::new();
        let mut unordered = Vec::new();
        let mut has_noted_scan = false;
        let mut reader = RowReader::new(self.settings.connection(), self.sql.endpoint());
        for outbox in self.outboxes.iter().filter(|outbox| outbox.input() == Input::Table) {
            let readable = tables::open(self.sql, self.settings, outbox, &publications, None).await?;
            let (mut query, mut preview) = self.query_of(outbox, &readable).await?;
            restrict(&mut query);
            if let Some(path) = selection.restrict(self.sql, outbox, &readable, &mut query).await?
                && !has_noted_scan
            {
                has_noted_scan = selection::note_scans(self.sql, &[(&outbox.table, &path)]).await?;
            }
            let is_ordered = match &query.order[..] {
                [Order::Integer(_)] => true,
                [Order::Time(name)] => tables::is_insert_time(&readable.shape, name),
                _ => false,
            };
            if !is_ordered {
                unordered.push(&outbox.table);
            }
            // Only the router knows a row's topic.
            let limit = selection.topics.is_empty().then_some(last);
            let mut rows = query.newest(&mut reader, limit).await?;
            let end = newest.len() + last;
            let mut time = i64::MAX;
            while newest.len() < end
                && let Some(row) = rows.next().await?
            {
                // The tables are merged by a time that never contradicts the order within one.
                time = time.min(row.time.map_or(time, |time| time.postgres_micros()));
                newest.extend(self.route(&mut preview, &row).await?.map(|record| (time, record)));
            }
            rows.close().await?;
            newest.sort_by_key(|(time, _)| std::cmp::Reverse(*time));
            newest.truncate(last);
        }
        reader.close().await;
        if let Some(tables) = tables::summary(&unordered) {
            complain!("note: {tables} has no serial column, so --last may not show the published order");
        }
        if newest.is_empty() {
            complain!("note: no existing row matches{}", selection::filter_note(self.settings));
        }
        Ok(newest.into_iter().rev().map(|(_, record)| record).collect())
    }

    /// Returns a query for a polled table's rows, and a preview that can route them.
    pub(super) async fn open_polled(&self, outbox: &Outbox) -> Result<(RowQuery, Preview), SetupError> {
        self.query_of(outbox, &tables::open(self.sql, self.settings, outbox, &[], None).await?).await
    }

    async fn query_of(&self, outbox: &Outbox, readable: &Readable) -> Result<(RowQuery, Preview), SetupError> {
        let Self { sql, settings, .. } = *self;
        let mut query = selection::query(outbox, readable);
        discarded::exclude(sql, settings, outbox, &mut query.table, &readable.shape).await?;
        query.order = order::by_columns(sql, settings, &query).await?;
        let mut preview = Preview::new(self.outboxes.clone());
        preview::route(&mut preview, sql, &query.table.relation()).await?;
        Ok((query, preview))
    }

    /// Returns a row's record, if it is selected.
    pub(super) async fn route(&self, preview: &mut Preview, row: &StoredRow) -> Result<Option<Record>, SetupError> {
        let routed = preview::route_stored(preview, self.sql, row).await?;
        let with_id = |error: RowError| {
            RowError::new(Problem::from(error).about(Subject::other(format!("id {:?}", row.event_id))))
        };
        let Some(mut record) = self.selected(routed.map(|routed| routed.map_err(with_id))) else { return Ok(None) };
        // A polling relay uses the row's ID as its position.
        let id = match row.sort_key {
            Some(key) if self.settings.is_polling() => key.primary,
            _ => 0,
        };
        record.identity.ordinal = id.cast_unsigned();
        Ok(Some(record))
    }

    /// Returns a record if it has a selected topic, and warns about a row that has no record.
    pub(super) fn selected(&self, routed: Option<Result<Record, RowError>>) -> Option<Record> {
        let warn = |error: &RowError| {
            self.has_bad_row.set(true);
            output::warning(&Problem::new(codes::TAIL_BAD_ROW, "a row cannot be published").because(error));
        };
        routed?.inspect_err(warn).ok().filter(|record| self.options.selection.has_topic_of(record))
    }
}
