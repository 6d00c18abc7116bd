//! Writes an entry for each row, record and event in flight.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use walpost_core::protocol::pgoutput::Message;
use walpost_core::record::Record;
use walpost_core::router::outbox::Outbox;
use walpost_core::rows::State;
use walpost_core::time::Timestamp;
use walpost_core::wal::inserts::RowKey;
use walpost_core::wal::preview::Preview;
use walpost_postgres::client::sql;
use walpost_postgres::snapshot::row_reader::RowReader;
use walpost_postgres::snapshot::stored::{RowQuery, StoredRow};
use walpost_postgres::wal::temporary::TemporarySlot;

use super::buckets::{Buckets, Entry, Row, Source};
use super::rewrites::Rewrites;
use super::topics::{Found, Topics, View};
use super::{Gaps, Reconcile};
use crate::compare::{self, Fingerprint};
use crate::config::Settings;
use crate::exit::CommandError;
use crate::operations::error::SetupError;
use crate::operations::reading::{preview, selection};
use crate::operations::rows::order;
use crate::operations::rows::state::States;
use crate::operations::rows::tables::Readable;
use crate::progress;

/// An outbox, and the query for all rows that the relay publishes.
pub(crate) struct Table {
    pub(crate) outbox: Outbox,
    pub(crate) query: RowQuery,
    /// It is set if the query selects the rows of a gap.
    pub(super) rewrites: Option<Rewrites>,
}

impl Table {
    pub(super) async fn new(
        sql: &sql::Session,
        settings: &Settings,
        states: &States<'_>,
        outbox: &Outbox,
        readable: &Readable,
    ) -> Result<Self, SetupError> {
        let mut query = selection::query(outbox, readable);
        query.state = states.in_table(outbox, readable).await?;
        query.order = order::by_columns(sql, settings, &query).await?;
        Ok(Self { outbox: outbox.clone(), query, rewrites: None })
    }
}

/// Returns what finds a row again: its ID in poll mode, and otherwise a hash of its values.
pub(crate) fn key_of(settings: &Settings, row: &StoredRow) -> RowKey {
    match (row.sort_key, Message::parse(&row.insert)) {
        (Some(key), _) if settings.is_polling() => RowKey::from_bytes(i128::from(key.primary).to_be_bytes()),
        (_, Ok(Message::Insert(insert))) => RowKey::of(insert.new.cells.iter().copied()),
        _ => RowKey::from_bytes([0; 16]),
    }
}

pub(super) struct Collector<'a> {
    sql: &'a sql::Session,
    settings: &'a Settings,
    options: &'a Reconcile,
    view: View,
    /// Each topic's number in entries, and the earliest timestamp that one of its records may have.
    topics: BTreeMap<Arc<str>, (u32, i64)>,
    pub(super) buckets: Buckets,
    /// The latest time of a compared row.
    latest: Timestamp,
    has_row_without_time: bool,
    /// Event IDs, each until a row or a record has it.
    pub(super) sought: BTreeSet<String>,
}

impl<'a> Collector<'a> {
    pub(super) fn new(
        sql: &'a sql::Session,
        settings: &'a Settings,
        options: &'a Reconcile,
        view: View,
        sought: BTreeSet<String>,
    ) -> Result<Self, CommandError> {
        let buckets = Buckets::new()?;
        let mut collector = Self {
            sql,
            settings,
            options,
            view,
            topics: BTreeMap::new(),
            buckets,
            latest: options.since,
            has_row_without_time: false,
            sought,
        };
        for topic in compare::known_topics(settings, &options.topics) {
            collector.topic(&topic.into(), None);
        }
        Ok(collector)
    }

    /// Returns how far the time of a row is in the future.
    pub(super) fn lead(&self, now: Timestamp) -> Duration {
        let micros = self.latest.postgres_micros().saturating_sub(now.postgres_micros());
        Duration::from_micros(micros.try_into().unwrap_or_default())
    }

    fn topic(&mut self, name: &Arc<str>, timestamp_ms: Option<i64>) -> u32 {
        let next = (u32::try_from(self.topics.len()).unwrap_or(u32::MAX), self.options.since.unix_millis());
        let (number, earliest) = self.topics.entry(Arc::clone(name)).or_insert(next);
        *earliest = timestamp_ms.unwrap_or(i64::MAX).min(*earliest);
        *number
    }

    pub(super) fn topic_names(&self) -> BTreeMap<u32, String> {
        self.topics.iter().map(|(name, (number, _))| (*number, name.to_string())).collect()
    }

    /// Reads the rows to compare, and notes those within the margin before `since`. Without it, only notes all rows.
    pub(super) async fn read_rows(&mut self, tables: &[Table], since: Option<Timestamp>) -> Result<(), SetupError> {
        let Self { sql, settings, .. } = *self;
        let bar = progress::start("reading rows", None);
        let mut preview = Preview::new(settings.outboxes().clone());
        let mut reader = RowReader::new(settings.connection(), sql.endpoint());
        for (Table { query, rewrites, .. }, table) in tables.iter().zip(0..) {
            preview::route(&mut preview, sql, &query.table.relation()).await?;
            let mut query = query.clone();
            if let Some(since) = since
                && self.options.gaps != Gaps::Selected
            {
                let Reconcile { margin, until, .. } = *self.options;
                let margin_micros = i64::try_from(margin.as_micros()).unwrap_or(i64::MAX);
                let until = until.and_then(|until| until.postgres_micros().checked_add(margin_micros));
                let until = until.map(Timestamp::from_postgres_micros);
                query.restrict_to(sql, since.before(margin).max(Timestamp::default()), until).await?;
            }
            let mut rows = query.scan(&mut reader).await?;
            while let Some(row) = rows.next().await? {
                bar.inc(1);
                let Some(routed) = preview::route(&mut preview, sql, &row.insert).await? else { continue };
                let record = routed.ok().map(|record| self.view.as_stored(record));
                match (since.and_then(|_| self.compared_time(&row)), record) {
                    (Some(time), record) => {
                        let is_rewritten = rewrites.as_ref().is_some_and(|rewrites| rewrites.may_include(&row));
                        // Such a row can be of any age, so the broker may have had its record and removed it.
                        let time = if row.time.is_none() && is_rewritten { Timestamp::default() } else { time };
                        self.add_row(table, row, time, record.as_ref())?;
                    }
                    (None, Some(record)) => self.buckets.push(&Entry::mark(Source::OtherRow, &record))?,
                    (None, None) => {}
                }
            }
        }
        Ok(())
    }

    /// Returns the time of a row that is compared. One of a gap may have any time, or none.
    fn compared_time(&self, row: &StoredRow) -> Option<Timestamp> {
        let Reconcile { since, until, gaps, .. } = *self.options;
        if row.in_table.state() == State::Filtered {
            return None;
        }
        if gaps == Gaps::Selected {
            return Some(row.time.unwrap_or(since));
        }
        row.time.filter(|time| *time >= since && until.is_none_or(|until| *time < until))
    }

    /// `record` is `None` if the router rejects the row.
    fn add_row(
        &mut self,
        table: u32,
        stored: StoredRow,
        time: Timestamp,
        record: Option<&Record>,
    ) -> Result<(), CommandError> {
        self.latest = self.latest.max(time);
        self.has_row_without_time |= stored.time.is_none();
        self.sought.remove(&stored.event_id);
        let key = key_of(self.settings, &stored);
        let row = Row { table, key, time_ms: time.unix_millis(), in_table: stored.in_table };
        let label = stored.event_id;
        let Some(record) = record else {
            let fingerprint =
                Fingerprint { identity: compare::identity((table, key.to_bytes())), ..Fingerprint::default() };
            return self.buckets.push(&Entry { source: Source::BadRow(row), fingerprint, topic: u32::MAX, label });
        };
        let fingerprint = Fingerprint::expected(record);
        let topic = self.topic(&record.topic, fingerprint.timestamp_ms.into_iter().chain([row.time_ms]).min());
        self.buckets.push(&Entry { source: Source::Row(row), fingerprint, topic, label })
    }

    pub(super) async fn read_topics(&mut self, reader: &mut Topics, unknown_since_ms: i64) -> Result<(), CommandError> {
        let period = unknown_since_ms..self.options.until.map_or(i64::MAX, Timestamp::unix_millis);
        let source = |record: &Found<'_>| match compare::is_replay(record.headers) {
            true => Source::Replay,
            false => Source::Record { offset: record.offset, needs_row: period.contains(&record.timestamp_ms) },
        };
        self.read_records(reader, self.options.margin, source).await
    }

    /// Reads the topics again, from this much earlier.
    pub(super) async fn read_earlier_records(
        &mut self,
        reader: &mut Topics,
        period: Duration,
    ) -> Result<(), CommandError> {
        // A rewrite of the table can make a row of any age look like one of a gap.
        let period = if self.has_row_without_time { Duration::MAX } else { period };
        self.read_records(reader, self.options.margin.saturating_add(period), |_| Source::Earlier).await
    }

    async fn read_records(
        &mut self,
        reader: &mut Topics,
        margin: Duration,
        source: impl Fn(&Found<'_>) -> Source,
    ) -> Result<(), CommandError> {
        let bar = progress::start("reading records", None);
        let margin_ms = i64::try_from(margin.as_millis()).unwrap_or(i64::MAX);
        for (name, &(topic, earliest)) in &self.topics {
            let mut written = Ok(());
            let read = reader.read(name, earliest.saturating_sub(margin_ms).max(0), &self.view, |record| {
                bar.inc(1);
                let label = compare::event_id(record.headers);
                self.sought.remove(label.trim_matches('"'));
                if written.is_ok() {
                    written = self.buckets.push(&Entry {
                        source: source(&record),
                        fingerprint: record.fingerprint,
                        topic,
                        label,
                    });
                }
            });
            read.await?;
            written?;
        }
        Ok(())
    }

    pub(super) async fn read_slot(&mut self, mut slot: TemporarySlot) -> Result<(), SetupError> {
        let bar = progress::start("reading the events in flight", None);
        let (mut preview, mut changes) = (Preview::new(self.settings.all_outboxes().clone()), slot.read().await?);
        while let Some(message) = changes.next().await? {
            if let Some(Ok(record)) = preview::route(&mut preview, self.sql, &message).await? {
                bar.inc(1);
                self.buckets.push(&Entry::mark(Source::InFlight, &self.view.as_stored(record)))?;
            }
        }
        Ok(slot.close().await?)
    }
}
