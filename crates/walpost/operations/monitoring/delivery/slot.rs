//! Finds the oldest unsettled event in the relay's slot.
//!
//! The slot's position alone does not show it, because an idle relay confirms WAL without events only every few minutes.
//! A connected relay reports it. For a stopped or frozen relay, and for one that receives nothing, a temporary
//! copy of the slot is decoded up to its first event, and again only after the relay has confirmed that event.

use std::time::Duration;

use tokio::time::Instant;
use walpost_core::diagnostics::route_error::RouteError;
use walpost_core::problem::hint::Hint;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::protocol::pgoutput::{Begin, Message, ParseError};
use walpost_core::wal::preview::Preview;
use walpost_events::redact::matches::without_streaks;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::checks::Coverage;
use walpost_postgres::admin::repair;
use walpost_postgres::admin::usage::usage;
use walpost_postgres::client::error::Phase;
use walpost_postgres::client::sql;
use walpost_postgres::wal::describe::describe;
use walpost_postgres::wal::report::Report;
use walpost_postgres::wal::temporary::scan::{Scan, complete_record, end_of_commits};

use super::{Look, Unsettled};
use crate::backends::factory;
use crate::config::Settings;
use crate::operations::error::SetupError;
use crate::operations::monitoring::slot_copy;
use crate::operations::reconfiguring::switch;
use crate::operations::recovering::backfill;
use crate::operations::recovering::lost_slot::unfinished;
use crate::operations::rows::coverage;

/// A backlog of more WAL than this is decoded only after the slot has stood still for `STILL_TIME`.
const LARGE_BACKLOG_BYTES: u64 = 8 << 20;
const STILL_TIME: Duration = Duration::from_millis(1500);

/// A report without events that has stood still for this long is compared with a copy of the slot.
const REPORT_STILL_TIME: Duration = Duration::from_secs(3);

/// How long the server may decode. A search that fails is repeated after `RETRY_FACTOR` times its duration.
const SEARCH_LIMIT: Duration = Duration::from_secs(5);
const RETRY_FACTOR: u32 = 4;
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);

/// A transaction with this many rows after its first event can take longer than a relay's usual progress.
const LARGE_TRANSACTION_ROWS: usize = 100;

pub(super) struct SlotWatch {
    /// The watched events have committed before this position.
    pub(super) end: Lsn,
    /// The time after which none of them is in unflushed WAL.
    flushed_by: Instant,
    /// The relay's report at the last look.
    report: Option<Report>,
    /// When the position in that report last moved.
    reported_at: Instant,
    /// The position before which all events are settled, and when it last moved.
    settled: Option<(Lsn, Instant)>,
    /// The rows that the unfinished backfills had published at the last look. They advance while the slot cannot.
    backfilled_rows: Option<u64>,
    search: Option<Search>,
}

enum Search {
    Found { begin: Begin, is_large: bool },
    Failed { reason: Hint, from: Lsn, retry_at: Instant },
}

impl SlotWatch {
    pub(super) async fn start(sql: &sql::Session) -> Result<Self, PostgresError> {
        let (end, flushed_by) = end_of_commits(sql).await?;
        Ok(Self {
            end,
            flushed_by,
            report: None,
            reported_at: Instant::now(),
            settled: None,
            backfilled_rows: None,
            search: None,
        })
    }

    pub(super) async fn look(
        &mut self,
        sql: &sql::Session,
        settings: &Settings,
        checkpoint: Lsn,
        own: Option<Lsn>,
    ) -> Result<Look, SetupError> {
        // A backfill ends before the stream starts, so it is read first.
        let backfilled_rows = backfill::progress(sql, settings).await?;
        let is_flushed = Instant::now() >= self.flushed_by;
        let usage = usage(sql, settings.slot()).await?;
        // A fill records its start before it creates the slot, so this is read second.
        if unfinished::exists(sql, settings).await? {
            let oldest = Some(Unsettled::Unknown(Hint::new("a fill has not finished")));
            return Ok(Look { has_advanced: false, oldest });
        }
        // The rest has no commit, or a failover has discarded it.
        if is_flushed && usage.flushed < self.end {
            self.end = usage.flushed;
            complete_record(sql, self.end).await?;
        }
        let report = if own.is_none() { Report::read(sql, settings.slot()).await? } else { None };
        let confirmed = usage.slot.as_ref().and_then(|slot| slot.confirmed);
        let settled = confirmed.max(own).unwrap_or(Lsn::INVALID).max(checkpoint);
        let is_first_look = self.settled.is_none();
        let has_moved = self.settled.is_some_and(|(before, _)| settled > before);
        let moved_at = self.settled.filter(|_| !has_moved).map_or_else(Instant::now, |(_, at)| at);
        self.settled = Some((settled, moved_at));

        let has_progressed = !is_first_look && self.backfilled_rows != backfilled_rows;
        self.backfilled_rows = backfilled_rows;
        // An idle checkpoint moves the slot up to an event that is stuck.
        let is_at_same_event = matches!(&self.search, Some(Search::Found { begin, .. }) if begin.final_lsn >= settled);
        let has_advanced =
            has_progressed || report.map_or(has_moved && !is_at_same_event, |report| self.shows_progress(report));
        if self.report.map(|report| report.settled) != report.map(|report| report.settled) {
            self.reported_at = Instant::now();
        }
        self.report = report;
        // A relay knows of no event while the server sends it nothing, as when it waits for a standby.
        let is_reporting = report.is_some() && self.reported_at.elapsed() < REPORT_STILL_TIME;
        let settled = report.map_or(settled, |report| report.settled.max(settled));
        let is_early = usage.flushed < self.end
            || (self.is_large(settled) && moved_at.elapsed() < STILL_TIME && !is_at_same_event);

        let oldest = if backfilled_rows.is_some() {
            Some(Unsettled::Backfill)
        } else if settled >= self.end {
            None
        } else if let Some(committed_at) = report.and_then(|report| report.oldest) {
            let age = repair::now(sql).await?.since(committed_at).unwrap_or_default();
            Some(Unsettled::Event { commit_lsn: settled, age, hides_progress: false })
        } else if own.is_some() || is_reporting || is_early {
            let line = format!("events may be waiting in the WAL from {settled} to {}", self.end);
            Some(Unsettled::Unknown(Hint::new(line)))
        } else {
            self.oldest(sql, settings, settled).await?
        };
        Ok(Look { has_advanced, oldest })
    }

    /// Returns whether the relay has passed an event since the last look, or is working through a backlog of other WAL.
    fn shows_progress(&self, report: Report) -> bool {
        let Some(before) = self.report else { return false };
        let is_catching_up = report.oldest.is_none() && self.is_large(report.settled);
        let has_passed_event = before.oldest.is_some() && (report.settled, report.row) > (before.settled, before.row);
        has_passed_event || (is_catching_up && report.settled > before.settled)
    }

    fn is_large(&self, settled: Lsn) -> bool {
        self.end.bytes_since(settled) > LARGE_BACKLOG_BYTES
    }

    /// Returns the result of the last search, or searches again if that is out of date.
    async fn oldest(
        &mut self,
        sql: &sql::Session,
        settings: &Settings,
        settled: Lsn,
    ) -> Result<Option<Unsettled>, SetupError> {
        let is_current = match &self.search {
            Some(Search::Found { begin, .. }) => begin.final_lsn >= settled,
            Some(Search::Failed { from, retry_at, .. }) => *from == settled && Instant::now() < *retry_at,
            None => false,
        };
        if !is_current {
            let started_at = Instant::now();
            self.search = search(sql, settings, settled, self.end).await.unwrap_or_else(|error| {
                let reason = search_failure(&error);
                let retry_at = Instant::now() + (started_at.elapsed() * RETRY_FACTOR).max(MIN_RETRY_DELAY);
                Some(Search::Failed { reason, from: settled, retry_at })
            });
        }
        Ok(Some(match &self.search {
            None => {
                // No later look needs to decode that WAL again.
                self.end = settled;
                return Ok(None);
            }
            Some(Search::Failed { reason, .. }) => Unsettled::Unknown(reason.clone()),
            Some(Search::Found { begin, is_large }) => Unsettled::Event {
                commit_lsn: begin.final_lsn,
                age: repair::now(sql).await?.since(begin.commit_time).unwrap_or_default(),
                hides_progress: *is_large && !switch::is_recorded(sql, settings).await?,
            },
        }))
    }
}

/// Says why a search has failed. It suggests no grant, because a role with `REPLICATION` can read every table.
fn search_failure(error: &SetupError) -> Hint {
    match error {
        SetupError::Postgres(error) if error.is_denied() => {
            Hint::new("this role may not decode the WAL, which would show the oldest waiting event")
        }
        error => {
            Hint::new("this command cannot decode a temporary copy of the slot: ").append(error.problem().to_line())
        }
    }
}

/// Returns the first transaction between two positions that has an event for this relay.
async fn search(sql: &sql::Session, settings: &Settings, from: Lsn, end: Lsn) -> Result<Option<Search>, SetupError> {
    let publications = coverage::publications(sql, settings).await?;
    let relations = Coverage::of(&publications, &factory::subject(settings)).relations();
    let mut preview = Preview::new(settings.all_outboxes().clone()).with_relations(relations);
    let malformed = |error: ParseError| PostgresError::Protocol { phase: Phase::Query, reason: error.to_string() };
    let mut scan = Scan::start(slot_copy::copy(sql, settings).await?, end, SEARCH_LIMIT).await?;
    let mut open = None;
    // The number of messages since the first event.
    let mut following = None;
    'scan: while let messages @ [_, ..] = scan.next().await?.as_slice() {
        for message in messages {
            match (Message::parse(message).map_err(malformed)?, &mut following) {
                (Message::Commit(_), Some(_)) | (_, Some(LARGE_TRANSACTION_ROWS)) => break 'scan,
                (_, Some(count)) => *count += 1,
                (Message::Begin(begin), None) => open = Some(begin),
                (_, None) => {
                    let routed = without_streaks(|| preview.apply(message)).map_err(malformed)?;
                    let is_event = !matches!(routed, None | Some(Err(RouteError::Filtered)));
                    following = (is_event && open.is_some_and(|begin| begin.final_lsn >= from)).then_some(0);
                    if let Some(relation) = preview.undescribed() {
                        preview.described(relation, &describe(sql, relation).await?);
                    }
                }
            }
        }
    }
    scan.close().await?;
    Ok(open.zip(following).map(|(begin, rows)| Search::Found { begin, is_large: rows == LARGE_TRANSACTION_ROWS }))
}
