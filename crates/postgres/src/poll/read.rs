//! Reads or claims the rows that are due, and routes them.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::time::{Instant, sleep};
use walpost_core::diagnostics::label::EventLabel;
use walpost_core::internal::RouteError;
use walpost_core::poll::{Read, Row, Rows};
use walpost_core::position::{Identity, NO_TIMELINE};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::protocol::pgoutput::{Cell, Column, Relation};
use walpost_core::record::Record;
use walpost_core::router::event::Event;
use walpost_core::router::{Binding, Routed};
use walpost_core::table::description::{ColumnDescription, Description, TypeKind};
use walpost_core::time::Timestamp;

use super::sql::{Sql, buckets, change_rows, version};
use super::{Columns, PolledTable};
use crate::client::error::Error;
use crate::client::identifier::{quote_identifier, quote_literal, quote_table};
use crate::client::sql::{Session, TextRow};

/// The fields of a result row. The row's own columns follow.
const BUCKET: usize = 0;
const IS_BLOCKED: usize = 1;
const CLAIM: usize = 2;
const ID: usize = 3;
const KEY: usize = 4;
const ATTEMPTS: usize = 5;
const IS_TIMED: usize = 6;
const VERSION: usize = 7;
const FIELDS: usize = 8;

/// The number of fields in the result of [`Reader::shape_query`].
const SHAPE_FIELDS: usize = 2;

/// The number of due rows that one statement makes ready in a bucket.
const PROMOTED_ROWS: usize = 5000;

/// How long a read waits for registered schemas, and how often it checks.
const SCHEMA_WAIT: Duration = Duration::from_secs(1);
const SCHEMA_INTERVAL: Duration = Duration::from_millis(5);

/// Reads the rows of a table whose columns do not change.
#[derive(Debug)]
pub struct Reader {
    table: PolledTable,
    binding: Binding,
    /// The columns that the router reads.
    columns: Vec<String>,
    /// The result of [`shape_query`](Self::shape_query) for the table that the router is bound to.
    shape: String,
    /// For each value that a record did not preserve, the name of its column.
    lossy: Vec<Arc<str>>,
    hold_reason: Option<String>,
    table_oid: Option<u32>,
}

/// The rows of one bucket that have arrived so far.
struct Partial {
    rows: Rows,
    timed: usize,
    /// The rows whose schema was pending, with their index in `rows`.
    unrouted: Vec<(usize, TextRow)>,
}

impl Reader {
    /// Binds the router to the table.
    #[must_use]
    pub fn new(table: PolledTable) -> Self {
        let (router, description) = (&table.outbox.router, &table.shape.description);
        let wanted: Vec<&str> = router.required_columns().into_iter().chain(router.optional_columns()).collect();
        let read: Vec<_> = description.columns.iter().filter(|column| wanted.contains(&column.name.as_str())).collect();
        let columns = read.iter().map(|column| Column {
            flags: 0,
            name: &column.name,
            type_id: description.base_of(column.type_id),
            type_modifier: column.type_modifier,
        });
        let name = &table.outbox.table;
        let relation = Relation {
            id: 0,
            namespace: &name.schema,
            name: &name.table,
            replica_identity: b'd',
            columns: columns.collect(),
        };
        let binding = router.bind(&relation, description);
        drop(relation);
        Self {
            binding,
            columns: read.iter().map(|column| column.name.clone()).collect(),
            shape: description.columns.iter().map(|column| shape_of(column, description)).collect(),
            lossy: Vec::new(),
            hold_reason: None,
            table_oid: None,
            table,
        }
    }

    /// Performs a [read request](walpost_core::poll::Request::Read). `now` is the timestamp of records that get none
    /// from a column. Returns `None` if the table's columns have changed, so that the caller must create a new reader.
    ///
    /// # Errors
    /// The statement failed.
    pub async fn read(&mut self, session: &Session, read: &Read, now: Timestamp) -> Result<Option<Vec<Rows>>, Error> {
        self.hold_reason = None;
        // The table stays locked against ALTER TABLE until the second statement has run.
        let statements = format!("{}; {}", self.statement(read), self.shape_query());
        let (mut partials, mut outcome, mut is_unchanged) = (Vec::new(), Ok(()), false);
        let visit = |row: TextRow| match row.len() {
            SHAPE_FIELDS => {
                is_unchanged = row.text(0) == Some(&self.shape);
                self.table_oid = row.number(1).ok();
            }
            _ if outcome.is_ok() => outcome = self.add(row, &mut partials, read, now),
            _ => {}
        };
        session.visit(&statements, visit).await.and(outcome)?;
        let until = Instant::now() + SCHEMA_WAIT;
        for partial in partials.iter_mut().filter(|_| is_unchanged) {
            self.route_pending(partial, now, until).await;
        }
        // The index of timed rows has no ID order, so a part of them may lack a key's first row. Making them ready puts
        // them in order, at the cost of another write.
        for Partial { rows, .. } in partials.iter_mut().filter(|partial| partial.timed > read.limit.records) {
            change_rows(session, &self.promote(rows.bucket)).await?;
            *rows = Rows::new(rows.bucket);
            rows.has_more = true;
        }
        Ok(is_unchanged.then(|| partials.into_iter().map(|partial| partial.rows).collect()))
    }

    /// Returns why the last read ended a bucket early, if it did: a row's schema is unavailable.
    #[must_use]
    pub fn hold_reason(&self) -> Option<&str> {
        self.hold_reason.as_deref()
    }

    /// Unstable. Returns the OID of the table that had the outbox's name at the last read.
    #[doc(hidden)]
    #[must_use]
    pub fn table_oid(&self) -> Option<u32> {
        self.table_oid
    }

    /// Routes the rows of a bucket whose schema was pending. If one is still unavailable, the bucket ends before that
    /// row, and the next read tries again.
    async fn route_pending(&mut self, Partial { rows, unrouted, .. }: &mut Partial, now: Timestamp, until: Instant) {
        for (index, row) in unrouted.drain(..) {
            let Some(found) = rows.rows.get_mut(index) else { continue };
            let record = loop {
                match self.route(&row, found.id, 0, now) {
                    Ok(record) => break Ok(record),
                    Err(RouteError::Rejected(error)) => break Err(error),
                    Err(RouteError::Pending(_)) if Instant::now() < until => sleep(SCHEMA_INTERVAL).await,
                    Err(RouteError::Pending(pending)) => {
                        self.hold_reason.get_or_insert(pending.reason);
                        rows.rows.truncate(index);
                        rows.has_more = true;
                        return;
                    }
                }
            };
            found.label = record.is_err().then(|| Box::new(self.label(&row)));
            found.record = Some(record);
        }
    }

    /// Returns the column of each value that a record has not preserved since the last call.
    pub fn take_lossy_values(&mut self) -> Vec<Arc<str>> {
        std::mem::take(&mut self.lossy)
    }

    /// Adds a result row. They arrive bucket by bucket, in ID order.
    fn add(&mut self, row: TextRow, partials: &mut Vec<Partial>, read: &Read, now: Timestamp) -> Result<(), Error> {
        let bucket = row.number(BUCKET)?;
        if partials.last().is_none_or(|partial| partial.rows.bucket != bucket) {
            partials.push(Partial { rows: Rows::new(bucket), timed: 0, unrouted: Vec::new() });
        }
        let Some(Partial { rows, timed, unrouted }) = partials.last_mut() else { return Ok(()) };
        *timed += usize::from(row.is_true(IS_TIMED));
        if rows.has_more {
            return Ok(());
        }
        let id: i64 = row.number(ID)?;
        let bytes: usize = (FIELDS..row.len()).filter_map(|index| row.text(index)).map(str::len).sum();
        let routed = (!row.is_true(IS_BLOCKED)).then(|| self.route(&row, id, bytes, now));
        let is_pending = matches!(routed, Some(Err(RouteError::Pending(_))));
        // `route_pending` replaces a pending error, or ends the bucket before its row.
        let record = routed.map(|routed| routed.map_err(RouteError::into_released));
        let mut found = Row::new(id, row.number(KEY).ok(), row.number(ATTEMPTS).unwrap_or(0), record);
        found.version = Some(row.number(VERSION)?);
        found.is_scheduled = row.is_true(IS_TIMED) && found.attempts == 0;
        found.label = matches!(found.record, Some(Err(_))).then(|| Box::new(self.label(&row)));
        rows.rows.push(found);
        rows.claim = row.text(CLAIM).map(|_| row.number(CLAIM)).transpose()?;
        rows.bytes += bytes + Record::OVERHEAD;
        rows.has_more = rows.rows.len() >= read.limit.records || rows.bytes >= read.limit.bytes;
        if is_pending {
            unrouted.push((rows.rows.len() - 1, row));
        }
        Ok(())
    }

    fn label(&self, row: &TextRow) -> EventLabel {
        let columns = self.columns.iter().zip(FIELDS..);
        let named: Vec<_> = columns.filter_map(|(name, at)| Some((name.as_str(), row.text(at)?.as_bytes()))).collect();
        let value = |wanted: &str| named.iter().find(|(name, _)| *name == wanted).map(|(_, value)| *value);
        let options = self.table.outbox.router.options();
        EventLabel::new(value(&options.table_field_event_id), value(&options.table_field_event_key), &named)
    }

    fn route(&mut self, row: &TextRow, id: i64, bytes: usize, now: Timestamp) -> Result<Record, RouteError> {
        // The parts of the record are slices of one buffer.
        let mut buffer = BytesMut::with_capacity(bytes);
        let mut append = |text: &str| {
            buffer.extend_from_slice(text.as_bytes());
            buffer.len() - text.len()..buffer.len()
        };
        let ranges: Vec<_> = (FIELDS..row.len()).map(|index| row.text(index).map(&mut append)).collect();
        let frame: Bytes = buffer.freeze();
        let cell = |range: Option<std::ops::Range<usize>>| range.map_or(Cell::Null, |range| Cell::Text(&frame[range]));
        let cells: Vec<Cell<'_>> = ranges.into_iter().map(cell).collect();
        let identity = Identity { timeline: NO_TIMELINE, commit_lsn: Lsn::INVALID, ordinal: id.cast_unsigned() };
        let event = Event { identity, commit_time: now, cells: &cells, frame: &frame };
        let Routed::Record(record) = self.table.outbox.router.try_route(&mut self.binding, &event)?;
        self.lossy.extend(self.binding.lossy_columns(&event).cloned());
        Ok(record)
    }

    /// Returns the list of the columns that the router reads. `due_time` replaces the column for due times.
    fn cells(&self, due_time: Option<&str>) -> String {
        let cell = |(index, name): (usize, &String)| match due_time {
            Some(time) if self.table.options.due_column.as_ref() == Some(name) => format!("{time} AS walpost_{index}"),
            _ => format!("{} AS walpost_{index}", quote_identifier(name)),
        };
        self.columns.iter().enumerate().map(cell).collect::<Vec<_>>().join(", ")
    }

    /// Returns the statement for a read that claims its rows.
    fn claim(&self, read: &Read) -> String {
        let sql @ Sql { table, bucket, is_open, columns, statuses, .. } = &self.table.sql;
        let Columns { id, status, attempt_count, next_attempt_at: next, claim_token, .. } = columns;
        let wanted = buckets(read.buckets.iter().copied());
        let ready = sql.ready_rows();
        let due = sql.due_rows();
        let count = read.limit.records;
        let processing = &statuses.processing;
        let expiry = sql.next_attempt_at.after(self.table.options.settings.lease);
        let keep_due_time = sql.keep_due_time();
        // A row in another partition may have the same ID.
        let is_available = format!("({is_open} AND ({next} IS NULL OR {})) IS TRUE", sql.is_due("clock_timestamp()"));
        // RETURNING cannot read `xmin` of a row that moves to another partition.
        let version = version("pg_current_xact_id()::xid");
        let cells = self.cells(None);
        format!(
            "WITH claimed AS (
                 UPDATE {table} SET {status} = {processing}, {next} = {expiry},
                     {claim_token} = pg_current_xact_id()::text::int8{keep_due_time}
                 WHERE {is_available} AND {id} = ANY (ARRAY(SELECT walpost_id FROM {wanted}, LATERAL (
                     SELECT * FROM (SELECT {id} AS walpost_id {due} LIMIT {count} FOR UPDATE SKIP LOCKED) AS due
                     UNION ALL SELECT * FROM (SELECT {id} {ready} LIMIT {count} FOR UPDATE SKIP LOCKED) AS ready
                     LIMIT {count}) AS picked))
                 RETURNING {bucket}, false, {claim_token}, {id}, NULL, {attempt_count}, false, {version}, {cells}
             ) SELECT * FROM claimed ORDER BY 1, 4"
        )
    }

    /// Returns the statement for a read.
    fn statement(&self, read: &Read) -> String {
        if !self.table.options.settings.is_ordered {
            return self.claim(read);
        }
        let sql @ Sql { table, key, may_block, version, columns, .. } = &self.table.sql;
        let Columns { id, attempt_count, next_attempt_at: next, .. } = columns;
        let wanted = buckets(read.buckets.iter().copied());
        let ready = sql.ready_rows();
        let due = sql.due_rows();
        let count = read.limit.records;
        let cells = self.cells(sql.due_time().as_deref());
        let fields = format!(
            "{id} AS walpost_id, {key} AS walpost_key, {attempt_count}, {next} IS NOT NULL, {version}, {cells}"
        );
        let blocker = sql.blocking_rows(&format!("{key} BETWEEN walpost_key AND walpost_key"));
        format!(
            "SELECT walpost_bucket,
                 CASE WHEN (SELECT true FROM {table} WHERE {may_block} ORDER BY {key}, {id} LIMIT 1)
                 THEN (SELECT {id} {blocker} LIMIT 1) < walpost_id END,
                 NULL, found.*
             FROM {wanted}, LATERAL (
                 (SELECT {fields} {ready} LIMIT {count}) UNION ALL (SELECT {fields} {due} LIMIT {count} + 1)
                 ORDER BY walpost_id) AS found"
        )
    }

    fn promote(&self, bucket: u8) -> String {
        let sql @ Sql { table, is_open, columns: Columns { id, next_attempt_at, .. }, .. } = &self.table.sql;
        let keep_due_time = sql.keep_due_time();
        let is_due = sql.is_due("clock_timestamp()");
        format!(
            "UPDATE {table} SET {next_attempt_at} = NULL{keep_due_time}
             WHERE ({is_open} AND {is_due}) IS TRUE AND {id} = ANY (ARRAY(SELECT walpost_id FROM {}, LATERAL (
                 SELECT {id} AS walpost_id {} LIMIT {PROMOTED_ROWS} FOR UPDATE) AS due))",
            buckets([bucket]),
            sql.due_rows()
        )
    }

    /// Returns a query for a text that changes with the name, type or enum labels of any column, and the table's OID.
    fn shape_query(&self) -> String {
        format!(
            "SELECT string_agg(concat_ws(' ', attname, atttypid, atttypmod, \
                 (SELECT count(*) FROM pg_enum WHERE enumtypid = atttypid), ''), '' ORDER BY attnum), attrelid \
             FROM pg_attribute WHERE attrelid = {}::regclass AND attnum > 0 AND NOT attisdropped GROUP BY attrelid",
            quote_literal(&quote_table(&self.table.outbox.table))
        )
    }
}

/// Returns a column's part of the result of [`Reader::shape_query`].
fn shape_of(column: &ColumnDescription, description: &Description) -> String {
    let labels = match description.type_of(column.type_id).map(|described| &described.kind) {
        Some(TypeKind::Enum { labels }) => labels.len(),
        _ => 0,
    };
    format!("{} {} {} {labels} ", column.name, column.type_id, column.type_modifier)
}
