//! Reads the facts about a gap, has [`plan`] decide on them, and keeps the problems.
//!
//! A fill reads each table twice. The first read precedes every change, so that a refusal changes nothing. The second
//! runs in the new slot's snapshot, and returns new counts together with the rows.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use walpost_core::codes;
use walpost_core::fill::{CommitTimes, Effect, Facts, Plan, Source, plan};
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::repair::TracksCommits;
use walpost_postgres::admin::{checks, repair};
use walpost_postgres::client::{long_reads, sql};
use walpost_postgres::objects::{RelayTable, TableAccess};
use walpost_postgres::own_records::dropped::Drops;
use walpost_postgres::own_records::erased::{self, ErasedIds};
use walpost_postgres::snapshot::fill_scan::{FillScan, FillStart, FillTable};

use super::facts::{self, OutboxAnalysis};
use super::{Diagnosis, Fill, backfills, impossible, start, unfinished};
use crate::config::Settings;
use crate::config::settings::Store;
use crate::exit::CommandError;
use crate::operations::checking::schema_check::local_time;
use crate::operations::checking::{reused_ids, schema_check};
use crate::operations::reconfiguring::confirmation;
use crate::operations::rows::changes::Changes;
use crate::operations::rows::{discarded, origin, tables};
use crate::operations::setting_up::support;

/// The value of `--by` that asks for commit order even though rows were updated. No user column can have this name.
const BY_COMMIT: &str = "xmin";

/// Backends report their statistics with a delay, usually of about a second.
const STATISTICS_WAIT: Duration = Duration::from_secs(2);
const STATISTICS_STEP: Duration = Duration::from_millis(100);

/// Why a fill cannot write its checkpoint.
fn no_table() -> Problem {
    let hint = Hint::new("run ").walpost("init").text(" first, then ").walpost("repair --fill --since TIME");
    Problem::new(codes::CHECKPOINT_TABLE_MISSING, "the table walpost.checkpoint does not exist").hint(hint)
}

/// The result of analyzing the gap.
#[derive(Debug, Default)]
pub(crate) struct LossAnalysis {
    /// The start of the gap, minus the margin.
    pub(crate) since: Option<Timestamp>,
    pub(crate) outboxes: Vec<OutboxAnalysis>,
    /// The errors of the set-up, and what else the operator should know apart from the plan.
    pub(crate) obstacles: Vec<Problem>,
    pub(super) notes: Vec<Problem>,
    pub(crate) reused_ids: Vec<Problem>,
    /// The tables that an unfinished backfill publishes instead of the fill.
    pub(crate) deferred: Vec<TableName>,
    /// Whether some outboxes are missing from `outboxes`.
    is_partial: bool,
    facts: Facts,
    plan: Plan,
}

impl LossAnalysis {
    /// Analyzes every outbox for a report. It can afford to count the settled rows that follow an unsettled one.
    pub(crate) async fn preview(
        settings: &Settings,
        diagnosis: &Diagnosis,
        fill: &Fill,
    ) -> Result<Self, PostgresError> {
        let mut analysis = Self::run(settings, diagnosis, fill, None).await?;
        for outbox in &mut analysis.outboxes {
            if let Some(gap) = outbox.chosen().filter(|gap| gap.earlier_keys.is_some()) {
                outbox.scan = Some(scan(&diagnosis.sql, &gap).await?);
            }
        }
        analysis.decide(&diagnosis.sql).await?;
        Ok(analysis)
    }

    /// Analyzes every outbox. It does not read the rows of a table that `earlier` has read.
    pub(crate) async fn run(
        settings: &Settings,
        diagnosis: &Diagnosis,
        fill: &Fill,
        earlier: Option<&Self>,
    ) -> Result<Self, PostgresError> {
        let deadline = Instant::now() + STATISTICS_WAIT;
        let sql = &diagnosis.sql;
        let since = match earlier {
            Some(earlier) => earlier.since,
            None => start::since(diagnosis, fill).await?,
        };
        let facts = shared_facts(settings, diagnosis, fill, since).await?;
        let mut analysis = Self { since, is_partial: facts.reads_messages, facts, ..Self::default() };
        analysis.check_setup(settings, diagnosis, fill).await?;
        for outbox in settings.outboxes().iter() {
            analysis.add(settings, diagnosis, outbox, fill).await?;
        }
        backfills::defer(&mut analysis, sql, settings).await?;

        let scanned = earlier.into_iter().flat_map(|earlier| &earlier.outboxes);
        let mut scans: BTreeMap<_, _> = scanned.map(|outbox| (&outbox.gap.table.name, outbox.scan.clone())).collect();
        // No cursor brings new counts for these.
        scans.retain(|name, _| !analysis.deferred.contains(name));
        for outbox in analysis.outboxes.iter_mut().filter(|outbox| since.is_some() && outbox.access_error.is_none()) {
            outbox.scan = scans.get(&outbox.gap.table.name).cloned().flatten();
            if outbox.scan.is_none() {
                let found = outbox.scan.insert(scan(sql, &outbox.gap).await?);
                let [by_commit, by_column] =
                    [&found.by_commit, &found.by_column].map(|counts| counts.older + counts.unknown + counts.rows);
                // The statistics are current once they include every row. The automatic fill does not count them all.
                while !diagnosis.is_automatic
                    && outbox.changes.inserts() < by_commit.max(by_column)
                    && Instant::now() < deadline
                {
                    sleep(STATISTICS_STEP).await;
                    outbox.changes = Changes::read(sql, settings, &outbox.gap.table.name).await?;
                }
            }
        }
        analysis.decide(sql).await?;
        Ok(analysis)
    }

    /// Plans again, with the counts that the read of [`Self::gaps`] has returned.
    pub(crate) async fn revise(&mut self, sql: &sql::Session, scans: &[FillScan]) -> Result<(), PostgresError> {
        let filled = self.outboxes.iter_mut().filter(|outbox| !self.deferred.contains(&outbox.gap.table.name));
        for (outbox, scan) in filled.zip(scans) {
            let FillScan { by_commit, by_column, .. } = outbox.scan.insert(scan.clone());
            // That read does not count the rows outside the gap.
            for (counts, before) in [(by_commit, &outbox.facts.by_commit), (by_column, &outbox.facts.by_column)] {
                counts.older = before.older;
                counts.unknown = counts.unknown.max(before.unknown);
            }
        }
        self.decide(sql).await
    }

    async fn decide(&mut self, sql: &sql::Session) -> Result<(), PostgresError> {
        for outbox in &mut self.outboxes {
            outbox.update_facts(sql).await?;
        }
        self.plan = plan(&self.facts, self.outboxes.iter().map(|outbox| &outbox.facts));
        for (outbox, choice) in self.outboxes.iter_mut().zip(&self.plan.choices) {
            outbox.choice = *choice;
        }
        Ok(())
    }

    /// Returns every reason why the gap cannot be filled.
    pub(crate) fn reasons(&self, fill: &Fill) -> Vec<Problem> {
        let arguments = Fill { rows_are_kept: true, ..fill.clone() }.arguments();
        let consent = Hint::new("to fill with the rows that remain, run: ").walpost(arguments);
        let mut reasons = self.obstacles.clone();
        for (concern, problem) in &self.plan.concerns {
            if concern.prevents_fill(fill.rows_are_kept) {
                let reason = problem.clone();
                reasons.push(if concern.needs_consent() { reason.also(consent.clone()) } else { reason });
            }
        }
        reasons
    }

    /// Fails with those reasons, if there are any.
    pub(crate) fn ensure_possible(&self, fill: &Fill) -> Result<(), CommandError> {
        let reasons = self.reasons(fill);
        if reasons.is_empty() { Ok(()) } else { Err(impossible(&reasons)) }
    }

    /// Returns the ways in which consumers may miss events, or get them out of order.
    pub(crate) fn warnings(&self) -> Vec<Problem> {
        self.with_planned(&self.reused_ids, &[Effect::Loss, Effect::Reordering])
    }

    pub(crate) fn notes(&self) -> Vec<Problem> {
        self.with_planned(&self.notes, &[Effect::Note])
    }

    fn with_planned(&self, own: &[Problem], effects: &[Effect]) -> Vec<Problem> {
        let planned = self.plan.concerns.iter().filter(|(concern, _)| effects.contains(&concern.effect()));
        own.iter().cloned().chain(planned.map(|(_, problem)| problem.clone())).collect()
    }

    /// Returns the number of rows in the gap, if it is known for every outbox.
    pub(crate) fn rows(&self) -> Option<i64> {
        if self.is_partial {
            return None;
        }
        self.outboxes.iter().map(|outbox| Some(outbox.tally()?.rows)).sum()
    }

    /// Returns the rows that the fill itself publishes, if it is possible.
    pub(crate) fn gaps(&self) -> Vec<FillTable> {
        let chosen = self.outboxes.iter().filter_map(OutboxAnalysis::chosen);
        chosen.filter(|gap| !self.deferred.contains(&gap.table.name)).collect()
    }

    /// Counts the rows before the gap that nothing shows to have been published.
    ///
    /// The checkpoint's time alone proves nothing for a time column, because a row can commit long after its time. That
    /// matters after a dump was loaded into the same cluster, where the checkpoint is valid but the horizon is not.
    pub(crate) fn unverified_older_rows(&self, diagnosis: &Diagnosis) -> i64 {
        if diagnosis.horizon_before_upgrade.is_some() {
            return 0;
        }
        let has_checkpoint = diagnosis.checkpoint_in_this_history().is_some_and(|stored| stored.commit_time.is_some());
        let mut unverified = 0;
        for outbox in &self.outboxes {
            let Some(tally) = outbox.tally() else { continue };
            let has_commit_times = outbox.choice.is_some_and(|choice| choice.source == Source::Commit);
            let is_covered = has_checkpoint && (diagnosis.horizon.is_some() || has_commit_times);
            if !is_covered {
                unverified += tally.older;
            }
        }
        unverified
    }

    async fn check_setup(
        &mut self,
        settings: &Settings,
        diagnosis: &Diagnosis,
        fill: &Fill,
    ) -> Result<(), PostgresError> {
        let Diagnosis { sql, server, stored, .. } = diagnosis;
        if !diagnosis.can_store_checkpoint {
            self.obstacles.push(no_table());
        }
        match self.since {
            Some(since) => self.notes.extend(start::earlier_note(diagnosis, fill, since)),
            None => self.obstacles.push(start::unknown(diagnosis, fill)),
        }
        let mut errors = missing_privileges(settings, diagnosis).await?;
        errors.extend(diagnosis.publication_problem(settings));
        errors.extend(confirmation::obstacle(sql, settings).await?.map(|change| change.finding));
        errors.extend(support::hidden_erasures(sql).await?);
        self.refuse(&errors);
        let reused = reused_ids::after_lost_commits(sql, &diagnosis.configured, server, stored.as_ref()).await?;
        self.reused_ids.extend(reused.into_iter().map(Problem::from));
        Ok(())
    }

    /// Adds an outbox even if it cannot be read, so that the operator sees every requirement at once.
    async fn add(
        &mut self,
        settings: &Settings,
        diagnosis: &Diagnosis,
        outbox: &Outbox,
        fill: &Fill,
    ) -> Result<(), PostgresError> {
        let sql = &diagnosis.sql;
        let name = &outbox.table;
        let publications = &diagnosis.facts.publications;
        let by = fill.by.as_deref().filter(|by| *by != BY_COMMIT);
        let Some(mut analysis) = OutboxAnalysis::read(sql, settings, outbox, publications, by).await? else {
            self.is_partial = true;
            self.refuse(&[tables::missing(name)]);
            return Ok(());
        };
        let OutboxAnalysis { gap, shape, access_error, .. } = &mut analysis;
        self.refuse(access_error.as_slice());
        self.refuse(&schema_check::mismatches(outbox, shape, publications));
        if let Some(by) = by.filter(|_| gap.columns.time.is_none()) {
            self.is_partial = true;
            let what = format!("{name} has no column \"{by}\" of type timestamp or timestamptz");
            let hint = "choose another column with --by COLUMN";
            self.obstacles.push(Problem::new(codes::FILL_TIME_COLUMN_INVALID, what).hint(hint));
            return Ok(());
        }
        // An unfinished fill may have been asked to start earlier.
        let is_marked = diagnosis.stored.as_ref().is_some_and(|stored| stored.position == unfinished::START_OF_WAL);
        gap.start = FillStart {
            since: self.since.unwrap_or_default(),
            horizon: diagnosis.horizon.as_ref().map(|horizon| horizon.xid).or(diagnosis.horizon_before_upgrade),
            selects_by_time: !diagnosis.is_automatic || is_marked || diagnosis.horizon.is_none(),
            tracks_commits: self.facts.commit_times != CommitTimes::Off,
        };
        // A column in local time would move the start by hours, and so leave out unpublished rows.
        let selects_by_column = by.is_some() || self.facts.commit_times != CommitTimes::Complete;
        if selects_by_column && gap.start.horizon.is_none() {
            self.refuse(local_time::of_table(sql, settings, outbox, shape).await?.as_slice());
        }
        // These conditions need the ID column, whose absence is an obstacle.
        if self.obstacles.is_empty() {
            gap.columns.is_erased = erased::condition(sql, &gap.table, &tables::id_path(outbox)).await?;
            gap.columns.is_dropped =
                discarded::drops(sql, settings, outbox, &gap.table, shape).await?.as_ref().map(Drops::in_table);
        }
        if let erased @ 1.. = ErasedIds::load(sql, &gap.table).await?.count() {
            let what = format!(
                "the fill skips any rows of {name} with the IDs of the {erased} erased events. If the table's \
                         IDs have been restarted since, first delete its rows from walpost.erased"
            );
            self.notes.push(Problem::new(codes::ERASED_EVENTS_SKIPPED, what));
        }
        self.outboxes.push(analysis);
        Ok(())
    }

    fn refuse(&mut self, errors: &[Finding]) {
        self.obstacles.extend(errors.iter().map(Problem::from));
    }
}

async fn shared_facts(
    settings: &Settings,
    diagnosis: &Diagnosis,
    fill: &Fill,
    since: Option<Timestamp>,
) -> Result<Facts, PostgresError> {
    let Diagnosis { sql, horizon, .. } = diagnosis;
    Ok(Facts {
        is_automatic: diagnosis.is_automatic,
        by: fill.by.as_ref().map(|by| if by == BY_COMMIT { Source::Commit } else { Source::Column }),
        has_since: fill.since.is_some(),
        has_horizon: horizon.is_some(),
        commit_times: match repair::tracks_commits(sql).await? {
            TracksCommits::No => CommitTimes::Off,
            // A dump loses the horizon, and gives all rows the commit time of the restore.
            _ if fill.is_restored && horizon.is_none() => CommitTimes::Off,
            tracked if since.is_some_and(|since| tracked.reaches(since)) => CommitTimes::Complete,
            TracksCommits::Since(_) => CommitTimes::Partial,
        },
        removed: match horizon {
            Some(horizon) => origin::removed_tables(sql, &diagnosis.configured, settings, horizon).await?,
            None => None,
        },
        ..facts::configured(settings)
    })
}

async fn scan(sql: &sql::Session, gap: &FillTable) -> Result<FillScan, PostgresError> {
    long_reads::mark(sql).await?;
    let scan = gap.scan(sql).await?;
    long_reads::unmark(sql).await?;
    Ok(scan)
}

/// Reports what keeps the role from creating the slot or moving the checkpoint.
async fn missing_privileges(settings: &Settings, diagnosis: &Diagnosis) -> Result<Vec<Finding>, PostgresError> {
    let mut findings = Vec::from_iter(checks::no_replication(&diagnosis.facts.role));
    if settings.checkpoint().store() == &Store::Postgres
        && RelayTable::Checkpoint.access(&diagnosis.sql).await? == TableAccess::Denied
    {
        let message = "the role cannot write the table";
        findings.push(Finding::error(
            codes::CHECKPOINT_TABLE_DENIED,
            "walpost.checkpoint",
            message,
            support::remedy(&diagnosis.sql).await?,
        ));
    }
    Ok(findings)
}
