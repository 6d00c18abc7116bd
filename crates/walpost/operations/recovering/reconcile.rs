//! Compares the rows of the outbox tables with the records in the topics, for `walpost reconcile` and `[reconcile]`.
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
pub(crate) mod collect;
pub(crate) mod matching;
mod rewrites;
mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use collect::{Collector, Table};
use matching::Matcher;
use rewrites::Rewrites;
use topics::{Topics, View};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::router::Input;
use walpost_core::time::Timestamp;
use walpost_postgres::admin::repair;
use walpost_postgres::client::sql;
use walpost_postgres::snapshot::Time;

use crate::compare::{Ignored, Kind, Report};
use crate::config::Settings;
use crate::exit::CommandError;
use crate::operations::checking::schema_check::local_time;
use crate::operations::error::SetupError;
use crate::operations::monitoring::slot_copy;
use crate::operations::reconfiguring::orphaned_dlq;
use crate::operations::recovering::backfill;
use crate::operations::recovering::continuity::closing::Closing;
use crate::operations::rows::coverage;
use crate::operations::rows::state::{Evidence, States};
use crate::operations::rows::tables;
use crate::operations::setting_up::polled::Polled;
use crate::operations::setting_up::{patterns, support};

/// A client's clock can be this far ahead of the server's, if it is in another time zone.
const ZONE_DIFFERENCE: Duration = Duration::from_hours(26);

/// The options of `walpost reconcile`.
#[derive(Debug, Clone)]
pub(crate) struct Reconcile {
    pub(crate) since: Timestamp,
    pub(crate) until: Option<Timestamp>,
    pub(crate) gaps: Gaps,
    pub(crate) margin: Duration,
    pub(crate) by: Option<String>,
    pub(crate) topics: Vec<String>,
    pub(crate) ignored: Ignored,
    pub(crate) is_json: bool,
    /// With `--publish-missing`, whether `--yes` was given.
    pub(crate) publishes: Option<bool>,
    /// Whether a row counts as missing even if the broker may have removed its record.
    pub(crate) include_unverifiable: bool,
    pub(crate) note: Option<String>,
}

impl Reconcile {
    /// Says which rows are compared.
    pub(crate) fn selection(&self) -> String {
        match self.until {
            _ if self.gaps == Gaps::Selected => "that may have missed the stream".to_owned(),
            Some(until) => format!("since {} and before {}", self.since.to_rfc3339(), until.to_rfc3339()),
            None => format!("since {}", self.since.to_rfc3339()),
        }
    }
}

/// What a comparison does with the open gaps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Gaps {
    Ignored,
    /// It closes a gap if it happens to verify all its rows.
    Closed,
    /// It also compares exactly their rows, instead of those of a period.
    Selected,
}

/// A finished comparison, with what is needed to publish its missing events.
pub(crate) struct Comparison {
    pub(crate) sql: sql::Session,
    pub(crate) settings: Settings,
    pub(crate) tables: Vec<Table>,
    pub(crate) matched: matching::Matched,
    pub(crate) gaps: Closing,
    /// The sought event IDs that no row and no record has.
    pub(crate) not_found: BTreeSet<String>,
}

pub(crate) async fn compare(
    configured: &Settings,
    mut options: Reconcile,
    sought: BTreeSet<String>,
) -> Result<Comparison, SetupError> {
    let mut reader = Topics::open(configured).await?;
    reader.require_existing(&options.topics).await?;
    let expanded = patterns::expand(configured.clone()).await?;
    let settings = &expanded;
    let session = settings.connect(sql::BULK_TIMEOUT).await?;
    let sql = &session;
    let mut states = States::new(sql, settings, Evidence::Topics).await?;
    let mut gaps = Closing::default();
    if options.gaps != Gaps::Ignored {
        slot_copy::record_gaps_before_reading(sql, configured).await?;
        gaps = Closing::begin(sql, configured, settings, |_| true).await?;
    }
    let tables = open_tables(sql, settings, &states, &options, &gaps).await?;
    let checklist = gaps.checklist(sql).await?;
    if options.publishes.is_some() {
        ensure_discards_are_known(sql, settings).await?;
    }
    let now = repair::now(sql).await?;
    if options.gaps == Gaps::Selected {
        options.since = gaps.since().unwrap_or(now);
    }
    let (unknown_since, note) = unknown_since(settings, &options, now);
    options.ignored.kinds.extend(unknown_since.is_none().then_some(Kind::Unknown));
    let options = &options;
    let slot = if settings.is_polling() { None } else { Some(slot_copy::create(sql, settings).await?) };
    let mut collector = Collector::new(sql, settings, options, View::new(settings, &reader), sought)?;
    collector.read_rows(&tables, Some(options.since)).await?;
    states.read_dead_letters().await?;
    let mut of_tables = Vec::new();
    for table in &tables {
        of_tables.push((table.outbox.table.clone(), states.of_table(&table.query.table).await?));
    }
    collector.read_topics(&mut reader, unknown_since.map_or(i64::MAX, Timestamp::unix_millis)).await?;
    if let Some(slot) = slot {
        collector.read_slot(slot).await?;
    }
    let topics = collector.topic_names();
    let mut matcher = Matcher { tables: of_tables, topics, unverifiable_until: BTreeMap::new(), options, checklist };
    let mut result = matcher.run(&mut collector.buckets)?;
    if result.report.count(Kind::Unknown) > 0 {
        // Such a record may belong to a row that is much older, such as a backfilled or replayed one.
        collector.read_rows(&tables, None).await?;
        result = matcher.run(&mut collector.buckets)?;
    }
    let lead = collector.lead(repair::now(sql).await?);
    if result.report.count(Kind::Missing) > 0 {
        // A row's time can be later than its commit, and so than its record. A used reader would only continue.
        reader = Topics::open(configured).await?;
        collector.read_earlier_records(&mut reader, lead.saturating_add(ZONE_DIFFERENCE)).await?;
        result = matcher.run(&mut collector.buckets)?;
    }
    if result.report.count(Kind::Missing) > 0 && !options.include_unverifiable {
        let unverifiable = reader.unverifiable(&matcher.topics, options.margin.saturating_add(lead)).await?;
        if !unverifiable.until.is_empty() {
            matcher.unverifiable_until = unverifiable.until;
            result = matcher.run(&mut collector.buckets)?;
        }
        if result.report.count(Kind::Unverifiable) > 0 {
            result.report.notes = unverifiable.notes.iter().map(Problem::to_string).collect();
        }
    }
    if options.by.is_none() && options.gaps != Gaps::Selected {
        result.report.notes.extend(tables.iter().find_map(|table| business_time_note(settings, table)));
    }
    result.report.notes.extend(note.into_iter().chain(notes(sql, configured, &result.report).await?));
    let not_found = collector.sought;
    drop(states);
    Ok(Comparison { sql: session, settings: expanded, tables, matched: result, gaps, not_found })
}

/// Fails if an event could count as missing although it is a dead letter, or was dropped or erased.
async fn ensure_discards_are_known(sql: &sql::Session, settings: &Settings) -> Result<(), SetupError> {
    if let Some(finding) = support::hidden_erasures(sql).await? {
        return Err(CommandError::refusal(&finding).into());
    }
    if !settings.is_polling() {
        orphaned_dlq::ensure_none(sql, settings).await?;
    }
    Ok(())
}

/// Says so if the rows were selected by a time that the application chooses.
fn business_time_note(settings: &Settings, compared: &Table) -> Option<String> {
    let table = &compared.query.table;
    let outbox = settings.outboxes().iter().find(|outbox| outbox.table == table.name)?;
    let column = outbox.router.mapping().timestamp_column.as_ref()?;
    if settings.time_column(&table.name).is_some() || table.time != Time::Column(column.clone()) {
        return None;
    }
    Some(format!(
        "the rows of {} were selected by the record's timestamp, \"{column}\", which leaves out those with NULL or \
         another time there; to go by their insert time, set outbox.time_column",
        table.name
    ))
}

/// Returns the usual harmless causes of the differences, and the tables that were left out.
async fn notes(sql: &sql::Session, settings: &Settings, report: &Report) -> Result<Vec<String>, SetupError> {
    let mut notes: Vec<_> = patterns::unpublished(sql, settings).await?.iter().map(Finding::to_string).collect();
    notes.extend(local_time::of_outboxes(sql, settings).await?.iter().map(Finding::to_string));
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

async fn open_tables(
    sql: &sql::Session,
    settings: &Settings,
    states: &States<'_>,
    options: &Reconcile,
    gaps: &Closing,
) -> Result<Vec<Table>, SetupError> {
    let usage = |problem: Problem| Err(CommandError::usage(problem).into());
    if options.until.is_some_and(|until| until <= options.since) {
        return usage(
            Problem::new(codes::USAGE, "cannot reconcile: --until is not later than --since")
                .hint("set --until to a later time or day"),
        );
    }
    if !backfill::pending(sql, settings, true).await?.is_empty() {
        return usage(
            Problem::new(codes::BACKFILLING, "cannot reconcile: a backfill has not finished")
                .hint("let the relay finish it first"),
        );
    }
    if settings.outboxes().is_empty() {
        return usage(
            Problem::new(codes::USAGE, "cannot reconcile this configuration").cause("it has no outbox table"),
        );
    }
    let publications = match Polled::of(settings) {
        Some(polled) if polled.options.deletes => {
            return usage(
                Problem::new(codes::USAGE, "cannot reconcile: the relay deletes each published row")
                    .hint("set poll.after_publish = \"mark\""),
            );
        }
        Some(polled) => polled.open(sql, None).await.map(|_| Vec::new())?,
        None => coverage::publications(sql, settings).await?,
    };
    let mut opened = Vec::new();
    for outbox in settings.outboxes().iter() {
        let gap = gaps.rows_of(&outbox.table);
        if options.gaps == Gaps::Selected && gap.is_none() {
            continue;
        }
        let readable = tables::open(sql, settings, outbox, &publications, options.by.as_deref()).await?;
        let mut table = Table::new(sql, settings, states, outbox, &readable).await?;
        match gap {
            Some(rows) if options.gaps == Gaps::Selected => {
                rows.restrict(&mut table.query);
                table.rewrites = Some(Rewrites::read(sql, settings, &outbox.table, rows.first_xid()).await?);
            }
            _ => readable.require_time().map(drop)?,
        }
        opened.push(table);
    }
    Ok(opened)
}

/// Returns the time from which every record must have a row, if there is one, and a note if it is not `--since`.
fn unknown_since(settings: &Settings, options: &Reconcile, now: Timestamp) -> (Option<Timestamp>, Option<String>) {
    let unchecked = |reason: &str| (None, Some(format!("unknown events are not reported, because {reason}")));
    match settings.retention().older_than {
        _ if options.gaps == Gaps::Selected => (None, None),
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
