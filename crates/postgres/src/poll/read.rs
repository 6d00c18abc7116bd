//! Reads or claims the rows that are due, and routes them.

mod statements;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::time::{Instant, sleep};
use walpost_core::codes;
use walpost_core::diagnostics::label::EventLabel;
use walpost_core::diagnostics::route_error::RouteError;
use walpost_core::diagnostics::row_error::RowError;
use walpost_core::poll::{Read, Room, Row, Rows};
use walpost_core::position::{Identity, NO_TIMELINE};
use walpost_core::problem::Problem;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::protocol::pgoutput::{Cell, Column, Relation};
use walpost_core::record::Record;
use walpost_core::router::Binding;
use walpost_core::router::event::Event;
use walpost_core::table::description::{ColumnDescription, Description, TypeKind};
use walpost_core::time::Timestamp;

use self::statements::BlockerSearch;
use super::PolledTable;
use super::held::HeldOutcomes;
use super::rejected::RejectedRows;
use super::unroutable::UnroutableRows;
use crate::client::error::Error;
use crate::client::planner::NO_SORT;
use crate::client::sql::{Session, TextRow, abandon_plans};

/// The fields of a result row. The row's own columns follow.
const BUCKET: usize = 0;
const IS_BLOCKED: usize = 1;
const CLAIM: usize = 2;
const ID: usize = 3;
const KEY: usize = 4;
const ATTEMPTS: usize = 5;
const IS_TIMED: usize = 6;
const VERSION: usize = 7;
const WHOLE_KEY: usize = 8;
const IS_UNROUTABLE: usize = 9;
const FIELDS: usize = 10;

/// The number of fields in the result of [`Reader::shape_query`].
const SHAPE_FIELDS: usize = 3;

/// Makes a statement fail if row-level security applies to it, because a policy would hide rows silently.
const NO_HIDDEN_ROWS: &str = "SET LOCAL row_security = off";

/// The SQLSTATE of "cached plan must not change result type".
const FEATURE_NOT_SUPPORTED: &str = "0A000";

/// While the table is quiet, reads start with a cheap probe. This often, one runs in full to notice a changed table.
const FULL_READ_INTERVAL: Duration = Duration::from_secs(1);

/// After a read of a partitioned table has seen a blocking row, the reads look up each key for this long.
const KEY_LOOKUP_PERIOD: Duration = Duration::from_secs(5);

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
    hold_reason: Option<Arc<Problem>>,
    table_oid: Option<u32>,
    server_time: Duration,
    /// When the last full read ended, if it found at most one row.
    quiet_at: Option<Instant>,
    /// When a read of a partitioned table last saw a blocking row.
    blocker_seen_at: Option<Instant>,
    /// The conditions that leave out the rows whose outcomes are held.
    exclusions: String,
    /// The rows that cannot be claimed or made ready.
    rejected: RejectedRows,
    unroutable: UnroutableRows,
}

/// The rows of one bucket that have arrived so far.
struct Partial {
    rows: Rows,
    timed: usize,
    /// The rows whose schema was pending, with their index in `rows`.
    unrouted: Vec<(usize, TextRow)>,
    /// The IDs of the rows that the read has claimed, but that exceed its limits.
    surplus: Vec<i64>,
}

impl Reader {
    /// Binds the router to the table.
    #[must_use]
    pub fn new(table: PolledTable) -> Self {
        let router = &table.outbox.router;
        let description = &table.shape.description;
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
            server_time: Duration::ZERO,
            quiet_at: None,
            blocker_seen_at: None,
            exclusions: String::new(),
            rejected: RejectedRows::default(),
            unroutable: UnroutableRows::default(),
            table,
        }
    }

    /// Performs a [read request](walpost_core::poll::Request::Read). `now` is the timestamp of records that get none
    /// from a column. Returns `None` if the table's columns have changed, so that the caller must create a new reader.
    pub async fn read(&mut self, session: &Session, read: &Read, now: Timestamp) -> Result<Option<Vec<Rows>>, Error> {
        self.server_time = Duration::ZERO;
        self.hold_reason = None;
        if let Some(quiet_at) = self.quiet_at.take().filter(|at| at.elapsed() < FULL_READ_INTERVAL) {
            let probed = session.text_row(&statements::probe(session, &self.table.sql, read)).await?;
            self.server_time = server_time(&probed);
            if !probed.flag("has_rows")? {
                self.quiet_at = Some(quiet_at);
                return Ok(Some(Vec::new()));
            }
        }
        let found = match self.read_in_full(session, read, now).await {
            Err(error) if error.sqlstate() == Some(FEATURE_NOT_SUPPORTED) => {
                abandon_plans();
                self.read_in_full(session, read, now).await?
            }
            result => result?,
        };
        let count: usize = found.iter().flatten().map(|rows| rows.rows.len()).sum();
        let is_quiet = count <= 1 && found.is_some();
        self.quiet_at = if is_quiet { Some(Instant::now()) } else { None };
        Ok(found)
    }

    fn blocker_search(&self) -> BlockerSearch {
        if self.table.shape.kind != 'p' {
            BlockerSearch::IfAny
        } else if self.blocker_seen_at.is_some_and(|at| at.elapsed() < KEY_LOOKUP_PERIOD) {
            BlockerSearch::EachKey
        } else {
            BlockerSearch::OnlyAny
        }
    }

    async fn read_in_full(
        &mut self,
        session: &Session,
        read: &Read,
        now: Timestamp,
    ) -> Result<Option<Vec<Rows>>, Error> {
        self.unroutable.begin_read(session, &self.table.sql, read).await?;
        let search = self.blocker_search();
        let select = if self.table.options.settings.is_ordered {
            self.statement(session, read, search)
        } else {
            let claim = |exclusion: &str| statements::claim(session, &self.table, read, exclusion);
            let claim = self.rejected.run(&self.table.sql, session, claim).await?.pop();
            self.server_time += claim.as_ref().map(server_time).unwrap_or_default();
            match claim {
                Some(claim) if claim.named("token")?.is_some() => self.claimed_rows(session, read, &claim)?,
                _ => return Ok(Some(Vec::new())),
            }
        };
        // The lock comes first, because EXECUTE takes its snapshot before it waits for a migration.
        let lock = format!("LOCK TABLE {} IN ACCESS SHARE MODE", self.table.sql.table);
        let shape = session.planned(true, [], |[]| self.shape_query());
        let statements = format!("{NO_HIDDEN_ROWS}; {NO_SORT}; {lock}; {select}; {shape}");
        let mut partials = Vec::new();
        let mut room = read.room.clone();
        let mut outcome = Ok(());
        let mut is_unchanged = false;
        let mut needs_lookups = false;
        let visit = |row: TextRow| match row.len() {
            SHAPE_FIELDS => {
                is_unchanged = row.named("shape").is_ok_and(|shape| shape == Some(&self.shape));
                self.table_oid = row.parse("attrelid").ok();
                self.server_time += server_time(&row);
            }
            _ if search == BlockerSearch::OnlyAny && row.is_true(IS_BLOCKED) => needs_lookups = true,
            _ if outcome.is_ok() => outcome = self.add(row, &mut partials, read, &mut room, now),
            _ => {}
        };
        session.visit(&statements, visit).await.and(outcome)?;
        if needs_lookups {
            self.blocker_seen_at = Some(Instant::now());
            return Box::pin(self.read_in_full(session, read, now)).await;
        }
        if is_unchanged && !self.unroutable.confirm(session, &self.table.sql).await? {
            return Box::pin(self.read_in_full(session, read, now)).await;
        }
        self.release_surplus(session, &partials).await?;
        let until = Instant::now() + SCHEMA_WAIT;
        if is_unchanged {
            for partial in &mut partials {
                self.route_pending(partial, now, until).await;
            }
        }
        // The index of timed rows has no ID order, so a part of them may lack a key's first row. Making them ready puts
        // them in order, at the cost of another write.
        for Partial { rows, .. } in partials.iter_mut().filter(|partial| partial.timed > read.limit.records) {
            let promote = |exclusion: &str| statements::promote(&self.table.sql, rows.bucket, exclusion);
            self.rejected.run(&self.table.sql, session, promote).await?;
            *rows = Rows::new(rows.bucket);
            rows.has_more = true;
        }
        if !is_unchanged {
            return Ok(None);
        }
        Ok(Some(partials.into_iter().map(|partial| partial.rows).collect()))
    }

    /// Makes the claimed rows that the read has left out ready again. They would otherwise wait until the claim expires.
    async fn release_surplus(&self, session: &Session, partials: &[Partial]) -> Result<(), Error> {
        let ids = Vec::from_iter(partials.iter().flat_map(|partial| &partial.surplus).copied());
        if let Some(token) = partials.iter().find_map(|partial| partial.rows.claim)
            && !ids.is_empty()
        {
            self.table.sql.change_rows(session, &statements::unclaim(&self.table.sql, token, ids)).await?;
        }
        Ok(())
    }

    /// Returns why the last read ended a bucket early, if it did: a row's schema is unavailable.
    #[must_use]
    pub fn hold_reason(&self) -> Option<&Problem> {
        self.hold_reason.as_deref()
    }

    /// Returns the OID of the table that had the outbox's name at the last read.
    #[must_use]
    pub fn table_oid(&self) -> Option<u32> {
        self.table_oid
    }

    /// Returns how long the last read took on the server, without the network's delay.
    #[must_use]
    pub fn server_time(&self) -> Duration {
        self.server_time
    }

    /// Makes the next reads leave out the rows whose outcomes are held.
    pub fn leave_out(&mut self, held: &HeldOutcomes) {
        self.exclusions = held.exclusions(&self.table.sql);
    }

    /// Routes the rows of a bucket whose schema was pending. If one is still unavailable, the bucket ends before that
    /// row, and the next read tries again.
    async fn route_pending(&mut self, Partial { rows, unrouted, .. }: &mut Partial, now: Timestamp, until: Instant) {
        for (index, row) in unrouted.drain(..) {
            let Some(found) = rows.rows.get_mut(index) else { continue };
            let record = loop {
                match self.route(&row, found.id, 0, now) {
                    Ok(record) => break Ok(record),
                    Err(error @ (RouteError::Rejected(_) | RouteError::Filtered)) => break Err(error.into_rejection()),
                    Err(RouteError::Pending(_)) if Instant::now() < until => sleep(SCHEMA_INTERVAL).await,
                    Err(RouteError::Pending(pending)) => {
                        self.hold_reason.get_or_insert(pending.problem);
                        rows.rows.truncate(index);
                        rows.has_more = true;
                        return;
                    }
                }
            };
            found.record = Some(record);
            self.describe_failure(found, &row);
        }
    }

    /// Returns the column of each value that a record has not preserved since the last call.
    pub fn take_lossy_values(&mut self) -> Vec<Arc<str>> {
        std::mem::take(&mut self.lossy)
    }

    /// Adds a result row. They arrive bucket by bucket, in ID order.
    fn add(
        &mut self,
        row: TextRow,
        partials: &mut Vec<Partial>,
        read: &Read,
        room: &mut Room,
        now: Timestamp,
    ) -> Result<(), Error> {
        let bucket = row.number(BUCKET)?;
        if partials.last().is_none_or(|partial| partial.rows.bucket != bucket) {
            partials.push(Partial { rows: Rows::new(bucket), timed: 0, unrouted: Vec::new(), surplus: Vec::new() });
        }
        let Some(Partial { rows, timed, unrouted, surplus }) = partials.last_mut() else { return Ok(()) };
        if row.is_true(IS_TIMED) {
            *timed += 1;
        }
        let id: i64 = row.number(ID)?;
        let bytes: usize = (FIELDS..row.len()).filter_map(|index| row.text(index)).map(str::len).sum();
        rows.claim = row.text(CLAIM).map(|_| row.number(CLAIM)).transpose()?;
        if !rows.has_more && bytes > read.limit.bytes && !room.take(bucket, bytes) {
            rows.has_more = true;
            rows.waiting_bytes = Some(bytes);
        }
        if rows.has_more {
            if rows.claim.is_some() {
                surplus.push(id);
            }
            return Ok(());
        }
        let follows_unroutable = match row.text(WHOLE_KEY) {
            Some(_) => self.unroutable.blocks(row.number(WHOLE_KEY)?, id, row.is_true(IS_UNROUTABLE)),
            None => false,
        };
        let is_blocked = row.is_true(IS_BLOCKED) || follows_unroutable;
        let routed = if is_blocked { None } else { Some(self.route(&row, id, bytes, now)) };
        let is_pending = matches!(routed, Some(Err(RouteError::Pending(_))));
        // `route_pending` replaces a pending error, or ends the bucket before its row.
        let record = routed.map(|routed| routed.map_err(RouteError::into_rejection));
        let mut found = Row::new(id, row.number(KEY).ok(), row.number(ATTEMPTS).unwrap_or(0), record);
        found.version = Some(row.number(VERSION)?);
        found.is_scheduled = row.is_true(IS_TIMED) && found.attempts == 0;
        self.describe_failure(&mut found, &row);
        rows.rows.push(found);
        rows.bytes += bytes + Record::OVERHEAD;
        rows.has_more = rows.rows.len() >= read.limit.records || rows.bytes >= read.limit.bytes;
        if is_pending {
            unrouted.push((rows.rows.len() - 1, row));
        }
        Ok(())
    }

    /// Gives a row that could not be routed its label and its route.
    fn describe_failure(&self, found: &mut Row, row: &TextRow) {
        found.label = None;
        if !matches!(found.record, Some(Err(_))) {
            return;
        }
        let columns = self.columns.iter().zip(FIELDS..);
        let named: Vec<_> = columns.filter_map(|(name, at)| Some((name.as_str(), row.text(at)?.as_bytes()))).collect();
        let mapping = self.table.outbox.router.mapping();
        let id = self.value(row, &mapping.id_column);
        let key = self.value(row, &mapping.key_column);
        found.label = Some(Box::new(EventLabel::new(id.as_deref(), key.as_deref(), &named)));
        found.route = self.value(row, &mapping.route_column).map(|route| String::from_utf8_lossy(&route).into());
    }

    /// Returns the column or JSON field with this name.
    fn value<'r>(&self, row: &'r TextRow, name: &str) -> Option<Cow<'r, [u8]>> {
        let source = self.table.outbox.router.source(name);
        let index = self.columns.iter().position(|column| source.column() == Some(column))?;
        source.scalar(row.text(FIELDS + index)?.as_bytes())
    }

    /// Returns whether the router finds a key in a row whose JSON the database could not read.
    fn has_key_unknown_to_sql(&self, row: &TextRow) -> bool {
        let name = &self.table.outbox.router.mapping().key_column;
        row.text(KEY).is_none() && self.table.options.settings.is_ordered && self.value(row, name).is_some()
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
        let record = self.table.outbox.router.route(&mut self.binding, &event)?;
        if self.has_key_unknown_to_sql(row) {
            let what = "PostgreSQL cannot read the JSON that holds the key or the route, so the row has no order";
            let hint = "remove deep nesting, and characters that the database's encoding lacks";
            return Err(RowError::new(Problem::new(codes::JSON_FIELD_INVALID, what).hint(hint)).into());
        }
        self.lossy.extend(self.binding.lossy_columns(&event).cloned());
        Ok(record)
    }
}

/// Reads the seconds in a row's last field.
fn server_time(row: &TextRow) -> Duration {
    Duration::try_from_secs_f64(row.parse("server_seconds").unwrap_or(0.0)).unwrap_or_default()
}

/// Returns a column's part of the result of [`Reader::shape_query`].
fn shape_of(column: &ColumnDescription, description: &Description) -> String {
    let labels = match description.type_of(column.type_id).map(|described| &described.kind) {
        Some(TypeKind::Enum { labels }) => labels.len(),
        _ => 0,
    };
    format!("{} {} {} {labels} ", column.name, column.type_id, column.type_modifier)
}
