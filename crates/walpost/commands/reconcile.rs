//! `walpost reconcile`: compares the rows of the outbox tables with the records in the topics.
//!
//! The order of the reads makes the result exact while the application and the relay run:
//!
//! 1. Copy the slot. Every earlier transaction is in the topics or in the DLQ.
//! 2. Read the rows.
//! 3. Read the DLQ. An entry that is replayed later still counts as a dead letter.
//! 4. Read the topics.
//! 5. Read the slot's copy. Its events are in flight, and may or may not be among the rows and the records.
//!
//! Poll mode has no slot and no DLQ. Each row's status says whether it must be in the topics.

mod buckets;
mod matching;
mod poll;
mod publish;
pub(super) mod scheduled;
mod topics;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use buckets::{Buckets, Entry, Source};
use matching::Matcher;
use tokio::task::LocalSet;
use topics::Topics;
use walpost_core::diagnostics::finding::Finding;
use walpost_core::dlq::admin::State;
use walpost_core::protocol::pgoutput::{Cell, Message};
use walpost_core::router::Input;
use walpost_core::time::Timestamp;
use walpost_core::wal::inserts::RowKey;
use walpost_core::wal::preview::Preview;
use walpost_postgres::admin::repair;
use walpost_postgres::client::sql;
use walpost_postgres::internal::erased::ErasedIds;
use walpost_postgres::internal::reads::wall_time;
use walpost_postgres::snapshot::Scan;
use walpost_postgres::wal::temporary::TemporarySlot;

use super::counted;
use crate::backends::dlq_admin;
use crate::backends::dlq_admin::EventIds;
use crate::compare::{self, Fingerprint, Ignored, Kind, Report};
use crate::config::Settings;
use crate::exit::{CommandError, Exit, Outcome};
use crate::operations::polled::Polled;
use crate::operations::schema_check::local_time;
use crate::operations::setup::SetupError;
use crate::operations::tables::Readable;
use crate::operations::{backfill, coverage, long_reads, patterns, preview, slot_copy, support};
use crate::progress;

/// The options of `walpost reconcile`.
#[derive(Debug, Clone)]
pub(crate) struct Reconcile {
    pub(crate) since: Timestamp,
    pub(crate) margin: Duration,
    pub(crate) by: Option<String>,
    pub(crate) topics: Vec<String>,
    pub(crate) ignored: Ignored,
    pub(crate) is_json: bool,
    /// With `--publish-missing`, whether `--yes` was given.
    pub(crate) publishes: Option<bool>,
    /// Whether a row counts as missing even if the broker may have removed its record.
    pub(crate) include_unverifiable: bool,
}

/// Prints the comparison, and publishes the missing events on request.
pub(crate) async fn reconcile(settings: Settings, options: Reconcile) -> Outcome {
    let work = async { Ok(run(&settings, &options).await?) };
    LocalSet::new().run_until(long_reads::command(&settings, work)).await
}

/// A finished comparison, with what is needed to publish its missing events.
struct Comparison {
    sql: sql::Session,
    settings: Settings,
    tables: Vec<Readable>,
    matched: matching::Matched,
}

async fn compare(configured: &Settings, mut options: Reconcile) -> Result<Comparison, SetupError> {
    let mut reader = Topics::open(configured).await?;
    reader.require_existing(&options.topics).await?;
    let expanded = patterns::expand(configured.clone()).await?;
    let settings = &expanded;
    let session = sql::Session::connect(settings.source().connection(), sql::BULK_TIMEOUT).await?;
    let sql = &session;
    let tables = open_tables(sql, settings, options.by.as_deref()).await?;
    if options.publishes.is_some()
        && let Some(finding) = support::hidden_erasures(sql).await?
    {
        return Err(CommandError::with_message(Exit::SourceRefused, finding.without_severity()).into());
    }
    let (unknown_since, note) = unknown_since(settings, &options, repair::now(sql).await?);
    options.ignored.kinds.extend(unknown_since.is_none().then_some(Kind::Unknown));
    let options = &options;
    let polled = Polled::of(settings);
    let slot = if polled.is_none() { Some(slot_copy::create(sql, settings).await?) } else { None };
    let mut collector = Collector::new(sql, settings, options)?;
    collector.read_rows(&tables, Some(options.since)).await?;
    let dead_letters = match polled {
        Some(_) => std::mem::take(&mut collector.dead_rows),
        None => dlq_admin::event_ids(settings, &[&State::OPEN[..], &[State::Dropped]].concat()).await?,
    };
    // An erasure is recorded before its dead letters are deleted, so it is read after them.
    let mut erased = Vec::new();
    for readable in &tables {
        erased.push(ErasedIds::load(sql, &readable.table).await?);
    }
    collector.read_topics(&mut reader, unknown_since.map_or(i64::MAX, Timestamp::unix_millis)).await?;
    if let Some(slot) = slot {
        collector.read_slot(slot).await?;
    }
    let topics = collector.topic_names();
    let mut matcher =
        Matcher { tables: &tables, topics, dead_letters, erased, unverifiable_until: BTreeMap::new(), options };
    let mut result = matcher.run(&mut collector.buckets)?;
    if result.report.count(Kind::Unknown) > 0 {
        // Such a record may belong to a row that is much older, such as a backfilled or replayed one.
        collector.read_rows(&tables, None).await?;
        result = matcher.run(&mut collector.buckets)?;
    }
    if result.report.count(Kind::Missing) > 0 && !options.include_unverifiable {
        let unverifiable = reader.unverifiable(&matcher.topics, options.margin).await?;
        if !unverifiable.until.is_empty() {
            matcher.unverifiable_until = unverifiable.until;
            result = matcher.run(&mut collector.buckets)?;
        }
        if result.report.count(Kind::Unverifiable) > 0 {
            result.report.notes = unverifiable.notes;
        }
    }
    result.report.notes.extend(note.into_iter().chain(notes(sql, configured, &result.report).await?));
    Ok(Comparison { sql: session, settings: expanded, tables, matched: result })
}

async fn run(configured: &Settings, options: &Reconcile) -> Result<Exit, SetupError> {
    let Comparison { sql, settings, tables, matched } = compare(configured, options.clone()).await?;
    let matching::Matched { report, missing } = matched;
    if options.is_json {
        report.print_json();
        return Ok(report.exit());
    }
    let (topics, since) = (counted(report.topics.len() as u64, "topic"), options.since.to_rfc3339());
    say!("compared the rows of {} since {since} with {topics}", counted(tables.len() as u64, "table"));
    report.print();
    if options.include_unverifiable {
        say!(
            "warning: [reconcile_unverifiable] the broker may already have had and removed these events; on a \
             compacted topic, an old event replaces the latest value of its key"
        );
    }
    let published = match options.publishes {
        Some(is_agreed) => publish::missing(&sql, &settings, (&tables, missing), options.since, is_agreed).await?,
        None => 0,
    };
    Ok(conclude(&report, published, poll::requeuing(&settings).is_some()))
}

/// Prints how many differences are left after publishing, and returns the exit code.
fn conclude(report: &Report, published: u64, is_requeued: bool) -> Exit {
    let left = report.total().saturating_sub(published);
    match left {
        0 if report.is_empty() => say!("the tables have no rows in that period, so nothing was compared"),
        0 if is_requeued && published > 0 => say!("to confirm that they arrive, run this comparison again"),
        0 => say!("the topics match the tables"),
        _ => say!("found {}", counted(left, "difference")),
    }
    if left == 0 { Exit::Success } else { Exit::Findings }
}

/// Returns the usual harmless causes of the differences, and the tables that were left out.
async fn notes(sql: &sql::Session, settings: &Settings, report: &Report) -> Result<Vec<String>, SetupError> {
    let mut notes: Vec<_> = patterns::unpublished(sql, settings).await?.iter().map(Finding::without_severity).collect();
    notes.extend(local_time::of_outboxes(sql, settings).await?.iter().map(Finding::without_severity));
    if report.count(Kind::Unknown) > 0 {
        notes.push("the events of pruned rows count as unknown; shorten --since, or add --ignore unknown".to_owned());
    }
    let is_partial = settings.backfills().iter().any(|backfill| backfill.selection.condition.is_some());
    if report.count(Kind::Missing) > 0 && is_partial {
        notes.push(
            "old rows that the backfill's `where` excluded count as missing, unless they are in the topics".to_owned(),
        );
    }
    Ok(notes)
}

async fn open_tables(sql: &sql::Session, settings: &Settings, by: Option<&str>) -> Result<Vec<Readable>, SetupError> {
    let usage = |message: String| CommandError::with_message(Exit::Usage, message);
    if !backfill::pending(sql, settings, true).await?.is_empty() {
        let message = "[backfilling] cannot reconcile: a backfill has not finished; let the relay finish it first";
        return Err(usage(message.to_owned()).into());
    }
    let mut tables = Vec::new();
    let publications = match Polled::of(settings) {
        Some(polled) => poll::check(polled, sql).await.map(|()| Vec::new())?,
        None => coverage::publications(sql, settings).await?,
    };
    for outbox in settings.outboxes().iter() {
        let refused = |message| CommandError::with_message(Exit::SourceRefused, message);
        let readable = Readable::open(sql, outbox, &publications).await?;
        let mut readable = readable.map_err(|finding| refused(finding.without_severity()))?;
        if !readable.choose_time(settings, outbox, by).map_err(usage)? {
            return Err(usage(readable.no_time_column()).into());
        }
        tables.push(readable);
    }
    if tables.is_empty() {
        return Err(usage("cannot reconcile this configuration: it has no outbox table".to_owned()).into());
    }
    Ok(tables)
}

/// Returns the time from which every record must have a row, if there is one, and a note if it is not `--since`.
fn unknown_since(settings: &Settings, options: &Reconcile, now: Timestamp) -> (Option<Timestamp>, Option<String>) {
    let unchecked = |reason: &str| (None, Some(format!("unknown events are not reported, because {reason}")));
    match settings.retention().older_than {
        _ if settings.reads(Input::Messages) => unchecked("logical messages leave no rows"),
        Some(age) if age <= options.margin => unchecked("the relay prunes rows soon after they are published"),
        Some(age) if now.before(age.saturating_sub(options.margin)) > options.since => {
            let kept = now.before(age.saturating_sub(options.margin));
            (
                Some(kept),
                Some(format!(
                    "unknown events are not reported before {}, because the relay prunes older rows",
                    kept.to_rfc3339()
                )),
            )
        }
        _ => (Some(options.since), None),
    }
}

/// Writes an entry for each row, record and event in flight.
struct Collector<'a> {
    sql: &'a sql::Session,
    settings: &'a Settings,
    options: &'a Reconcile,
    /// Each topic's number in entries, and the earliest timestamp that one of its records may have.
    topics: BTreeMap<Arc<str>, (u32, i64)>,
    buckets: Buckets,
    /// In poll mode, the event IDs of the dead rows.
    dead_rows: EventIds,
}

impl<'a> Collector<'a> {
    fn new(sql: &'a sql::Session, settings: &'a Settings, options: &'a Reconcile) -> Result<Self, CommandError> {
        let mut collector = Self {
            sql,
            settings,
            options,
            topics: BTreeMap::new(),
            buckets: Buckets::new()?,
            dead_rows: EventIds::new(),
        };
        for topic in compare::known_topics(settings, &options.topics) {
            collector.topic(&topic.into(), None);
        }
        Ok(collector)
    }

    fn topic(&mut self, name: &Arc<str>, timestamp_ms: Option<i64>) -> u32 {
        let next = (u32::try_from(self.topics.len()).unwrap_or(u32::MAX), self.options.since.unix_millis());
        let (number, earliest) = self.topics.entry(Arc::clone(name)).or_insert(next);
        *earliest = timestamp_ms.unwrap_or(i64::MAX).min(*earliest);
        *number
    }

    fn topic_names(&self) -> BTreeMap<u32, String> {
        self.topics.iter().map(|(name, (number, _))| (*number, name.to_string())).collect()
    }

    /// Reads the rows to compare, and notes those within the margin before `since`. Without it, only notes all rows.
    async fn read_rows(&mut self, tables: &[Readable], since: Option<Timestamp>) -> Result<(), SetupError> {
        let (connection, bar) = (self.settings.source().connection(), progress::start("reading rows", None));
        let mut preview = Preview::new(self.settings.outboxes().clone());
        for ((readable, outbox), table) in tables.iter().zip(self.settings.outboxes().iter()).zip(0..) {
            let id_source = outbox.router.source(&outbox.router.options().table_field_event_id);
            let id = readable.table.columns.iter().position(|column| id_source.column() == Some(&column.name));
            preview::route(&mut preview, self.sql, &readable.table.relation()).await?;
            let polled = Polled::of(self.settings).and_then(|polled| poll::Columns::of(polled, readable));
            // The rows have local times if their column has no time zone.
            let local_since = wall_time(self.sql, self.options.since, readable.zone.as_deref()).await?;
            let offset_ms = local_since.unix_millis() - self.options.since.unix_millis();
            let since = since.map(|_| local_since);
            let first = since.map(|since| since.before(self.options.margin).max(Timestamp::default()));
            let mut scan = Scan::open(connection, self.sql.endpoint(), &readable.table, first).await?;
            while let Some((time, insert)) = scan.next().await? {
                bar.inc(1);
                let Some(routed) = preview::route(&mut preview, self.sql, &insert).await? else { continue };
                let routed = routed.map(|record| topics::as_stored(self.settings, record));
                if since.is_none_or(|since| time < since) {
                    routed.iter().try_for_each(|record| self.buckets.push(&Entry::mark(Source::OtherRow, record)))?;
                    continue;
                }
                let Ok(Message::Insert(insert)) = Message::parse(&insert) else { continue };
                let cell = |index: &usize| insert.new.cells.get(*index).copied().unwrap_or(Cell::Null);
                let polled = polled.as_ref().map(|columns| columns.read(&insert.new.cells));
                let requeued = polled.filter(|_| poll::requeuing(self.settings).is_some());
                let key = requeued.map_or_else(|| RowKey::of(readable.key.iter().map(cell)), |(key, _)| key);
                let event_id = id.as_ref().map(cell).and_then(|id| id_source.scalar(id.bytes()?));
                let label = compare::label(&event_id.unwrap_or_default());
                let entry = match routed {
                    Ok(record) => {
                        let fingerprint = Fingerprint::expected(&record);
                        let topic = self.topic(&record.topic, fingerprint.timestamp_ms);
                        let time_ms = time.unix_millis() - offset_ms;
                        Entry { source: Source::Row { table, key, time_ms }, fingerprint, topic, label }
                    }
                    Err(_) => {
                        let identity = compare::identity((table, key.to_bytes()));
                        let fingerprint = Fingerprint { identity, ..Fingerprint::default() };
                        Entry { source: Source::BadRow { table }, fingerprint, topic: u32::MAX, label }
                    }
                };
                match polled.map(|(_, status)| status) {
                    Some(poll::Status::Dead) => {
                        self.dead_rows.entry(outbox.table.clone()).or_default().insert(entry.label.clone());
                    }
                    Some(poll::Status::Unsent) => {
                        self.buckets.push(&Entry { source: Source::InFlight, ..entry.clone() })?;
                    }
                    Some(poll::Status::Sent) | None => {}
                }
                self.buckets.push(&entry)?;
            }
        }
        Ok(())
    }

    async fn read_topics(&mut self, reader: &mut Topics, unknown_since_ms: i64) -> Result<(), CommandError> {
        let bar = progress::start("reading records", None);
        let margin_ms = i64::try_from(self.options.margin.as_millis()).unwrap_or(i64::MAX);
        for (name, &(topic, earliest)) in &self.topics {
            let mut written = Ok(());
            let read = reader.read(name, earliest.saturating_sub(margin_ms), |record| {
                bar.inc(1);
                let source = match compare::is_replay(record.headers) {
                    true => Source::Replay,
                    false => {
                        Source::Record { offset: record.offset, needs_row: record.timestamp_ms >= unknown_since_ms }
                    }
                };
                let label = compare::event_id(record.headers);
                if written.is_ok() {
                    written = self.buckets.push(&Entry { source, fingerprint: record.fingerprint, topic, label });
                }
            });
            read.await?;
            written?;
        }
        Ok(())
    }

    async fn read_slot(&mut self, mut slot: TemporarySlot) -> Result<(), SetupError> {
        let bar = progress::start("reading the events in flight", None);
        let (mut preview, mut changes) = (Preview::new(self.settings.all_outboxes().clone()), slot.read().await?);
        while let Some(message) = changes.next().await? {
            if let Some(Ok(record)) = preview::route(&mut preview, self.sql, &message).await? {
                bar.inc(1);
                self.buckets.push(&Entry::mark(Source::InFlight, &topics::as_stored(self.settings, record)))?;
            }
        }
        Ok(slot.close().await?)
    }
}
