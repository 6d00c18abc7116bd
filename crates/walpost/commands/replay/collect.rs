//! Routes the selected rows, and counts those that must not be sent.

use std::collections::{BTreeMap, HashSet};
use std::hash::BuildHasher as _;
use std::path::PathBuf;
use std::sync::Arc;

use indicatif::ProgressBar;
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::record::Record;
use walpost_core::rows::{Reason, State};
use walpost_core::time::Timestamp;
use walpost_core::wal::preview::Preview;
use walpost_postgres::client::sql;
use walpost_postgres::snapshot::row_reader::RowReader;
use walpost_postgres::snapshot::stored::{Order, SortKey, StoredRow};

use super::Request;
use super::archives::Archives;
use super::plan::Plan;
use crate::commands::counted;
use crate::commands::resend::Spool;
use crate::config::Settings;
use crate::operations::error::SetupError;
use crate::operations::reading::preview;
use crate::operations::recovering::continuity::checklist::Checklist;
use crate::wall_clock::wall_clock;
use crate::{output, progress};

/// The most topics that are listed.
const MAX_LISTED: usize = 20;

/// The most events that are compared to rule out ties.
const MAX_COMPARED: usize = 100_000;

/// Why a row is not sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Skipped {
    Unpublished(Reason),
    Unordered,
    Rejected,
}

#[derive(Debug, Default)]
pub(super) struct Tally {
    /// The number of events to send, by their original topic.
    pub(super) topics: BTreeMap<Arc<str>, u64>,
    skipped: BTreeMap<Skipped, u64>,
    pub(super) first_error: Option<Problem>,
    archived_tombstones: u64,
    /// The time of the oldest event to send.
    oldest: Option<Timestamp>,
    /// Whether only their physical place may order two events of a key, and the hashes that show it.
    pub(super) may_have_ties: bool,
    places: HashSet<u64>,
    /// Whether a key may have several events, and the hashes that show it.
    pub(super) has_shared_keys: bool,
    keys: HashSet<u64>,
    /// The rows of the open gaps. Those that will be sent are ticked.
    pub(super) checklist: Checklist,
}

pub(super) struct Collector<'a> {
    sql: &'a sql::Session,
    request: &'a Request,
    preview: Preview,

    spool: Option<Spool>,
    tally: Tally,
    bar: ProgressBar,
}

impl Collector<'_> {
    /// Reads all rows. Without a spool, it only counts them.
    pub(super) async fn run(
        sql: &sql::Session,
        settings: &Settings,
        request: &Request,
        plans: &[Plan],
        key_files: &[PathBuf],
        spool: Option<Spool>,
        checklist: Checklist,
    ) -> Result<(Tally, Option<Spool>), SetupError> {
        let archives = request.archive.as_ref().map(|path| Archives::list(path, settings, key_files)).transpose()?;

        let mut collector = Collector {
            sql,
            request,
            preview: Preview::new(plans.iter().map(|plan| plan.outbox.clone()).collect()),

            spool,
            tally: Tally { checklist, ..Tally::default() },
            bar: progress::start("reading rows", None),
        };
        let mut reader = RowReader::new(settings.connection(), sql.endpoint());
        for plan in plans {
            preview::route(&mut collector.preview, sql, &plan.query.table.relation()).await?;
            if let Some(archives) = &archives {
                archives.read(sql, plan, request.since(), async |row| collector.add(plan, row).await).await?;
                continue;
            }
            for query in plan.query.split(sql).await? {
                let mut rows = query.scan(&mut reader).await?;
                while let Some(row) = rows.next().await? {
                    collector.add(plan, &row).await?;
                }
            }
        }
        Ok((collector.tally, collector.spool))
    }

    async fn add(&mut self, plan: &Plan, row: &StoredRow) -> Result<(), SetupError> {
        self.bar.inc(1);
        let Some(routed) = preview::route_stored(&mut self.preview, self.sql, row).await? else { return Ok(()) };
        if routed.as_ref().is_ok_and(|record| !self.request.selection.has_topic_of(record)) {
            return Ok(());
        }
        let mut sort_key = row.sort_key.filter(|_| row.time.is_some() || !self.request.has_period());
        if let (Some(Order::Header(name)), Ok(record)) = (plan.query.order.first(), &routed) {
            sort_key = sort_key.and_then(|key| ordered_by_header(key, record, name));
        }
        let reason = match (self.exclusion(plan, row), routed, sort_key) {
            (Some(reason), ..) => reason,
            (None, _, None) => Skipped::Unordered,
            (None, Err(error), _) => {
                self.tally.first_error.get_or_insert_with(|| {
                    Problem::from(error).about(Subject::other(format!("id {:?}", row.event_id)))
                });
                Skipped::Rejected
            }
            (None, Ok(record), Some(sort_key)) => {
                if let Some(spool) = &mut self.spool {
                    spool.push(sort_key, &row.event_id, &record)?;
                }
                self.tally.checklist.tick(&plan.outbox.table, &row.event_id);
                self.tally.look_for_tie(&record, sort_key);
                self.tally.archived_tombstones += u64::from(self.request.archive.is_some() && record.value.is_none());
                self.tally.oldest = self.tally.oldest.into_iter().chain(row.time).min();
                *self.tally.topics.entry(record.topic).or_default() += 1;
                return Ok(());
            }
        };
        if matches!(reason, Skipped::Unpublished(reason) if reason.has_reached_the_dlq()) {
            self.tally.checklist.tick(&plan.outbox.table, &row.event_id);
        }
        *self.tally.skipped.entry(reason).or_default() += 1;
        Ok(())
    }

    fn exclusion(&self, plan: &Plan, row: &StoredRow) -> Option<Skipped> {
        let reason = plan.states.reason(&row.event_id, row.in_table);
        match reason.state() {
            State::Published => None,
            State::Unproven if self.request.includes_unproven => None,
            _ => Some(Skipped::Unpublished(reason)),
        }
    }
}

/// Returns `None` unless the record has this header, with an integer.
fn ordered_by_header(mut key: SortKey, record: &Record, name: &str) -> Option<SortKey> {
    let header = record.headers.iter().find(|header| &*header.name == name)?;
    key.primary = str::from_utf8(header.value.as_ref()?).ok()?.trim_matches('"').parse().ok()?;
    Some(key)
}

impl Tally {
    fn look_for_tie(&mut self, record: &Record, sort_key: SortKey) {
        if !self.has_shared_keys {
            let key = self.keys.hasher().hash_one(&record.key);
            self.has_shared_keys = !self.keys.insert(key) || self.keys.len() > MAX_COMPARED;
        }
        if !self.may_have_ties {
            let SortKey { primary, secondary, statement, .. } = sort_key;
            let place = self.places.hasher().hash_one((&record.topic, &record.key, primary, secondary, statement));
            self.may_have_ties = !self.places.insert(place) || self.places.len() > MAX_COMPARED;
        }
    }

    pub(super) fn events(&self) -> u64 {
        self.topics.values().sum()
    }

    pub(super) fn has_skipped_unproven_rows(&self) -> bool {
        self.skipped.contains_key(&Skipped::Unpublished(Reason::NotFollowed))
    }

    pub(super) fn lines(&self, request: &Request) -> Vec<String> {
        let events = counted(self.events(), "event");
        let until = request.until().map(|until| format!(" and before {}", until.to_rfc3339())).unwrap_or_default();
        let to = request.to.as_ref().map(|topic| format!(" to {topic}")).unwrap_or_default();
        let period = request.has_period().then(|| format!(", written since {}{until}", request.since().to_rfc3339()));
        let mut lines = vec![format!("{events} to resend{to}{}", period.unwrap_or_default())];
        lines.extend(self.topics.iter().take(MAX_LISTED).map(|(topic, count)| format!("  {topic}: {count}")));
        if self.topics.len() > MAX_LISTED {
            lines.push(format!("  and {}", counted((self.topics.len() - MAX_LISTED) as u64, "more topic")));
        }
        for (skipped, count) in &self.skipped {
            let reason = match skipped {
                Skipped::Unpublished(reason) if reason.state() == State::Unproven => {
                    &format!("{}; to send them anyway, add --include-unproven", reason.phrase())
                }
                Skipped::Unpublished(reason) => reason.phrase(),
                Skipped::Unordered => "no time, or no value to order by; choose another with --by or --order-by",
                Skipped::Rejected => "rejected by the current configuration",
            };
            lines.push(format!("skipping {}: {reason}", counted(*count, "row")));
        }
        lines
    }

    /// Warns about rows that are older than the relay's records of drops and erasures. Poll mode deletes such rows.
    pub(super) fn warn_about_unknown_discards(&self, settings: &Settings, recorded_since: Option<Timestamp>) {
        let Some(oldest) = self.oldest.filter(|_| !settings.is_polling()) else { return };
        let recorded_since = recorded_since.unwrap_or_else(wall_clock);
        if oldest < recorded_since {
            let what =
                "erasures by walpost versions before 0.1.1 are unknown, so those events are sent if their rows remain";
            output::warning(&Problem::new(codes::REPLAY_ERASURES_UNKNOWN, what));
        }
        let known_since = recorded_since.before(settings.dead_letter().keep_ended());
        if oldest < known_since {
            let what = format!("dead letters that were dropped before {} may be sent", known_since.to_rfc3339());
            let warning = Problem::new(codes::REPLAY_DROPS_UNKNOWN, what).cause("nothing has a record of them");
            output::warning(&warning.hint(Hint::new("to see whether there were any, run: ").walpost("history")));
        }
    }

    pub(super) fn warn_about_null_payloads(&self) {
        if self.archived_tombstones > 0 {
            let what = format!("sending {} without a value", counted(self.archived_tombstones, "event"));
            let cause = "an archive stores the JSON value null like SQL NULL, which is a tombstone";
            output::warning(&Problem::new(codes::REPLAY_NULL_PAYLOADS, what).cause(cause));
        }
    }
}
