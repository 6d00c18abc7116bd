//! Determines which rows of a gap the outbox tables still hold, and whether the gap can be filled from them.
//!
//! Two kinds of problem prevent a fill. An *obstacle* cannot be overridden: the rows cannot be read, or nothing records
//! when they were inserted. A *deletion risk* is a sign that rows may have been deleted. A table cannot show which rows
//! it has lost, so an operator who knows that none are missing can override this with `--rows-are-kept`.
//! If the configuration states that rows are kept, deletes are no risk.

use std::time::Duration;

use tokio::time::sleep;
use walpost_core::diagnostics::finding::Finding;
use walpost_core::internal::codes;
use walpost_core::internal::rows::Changed;
use walpost_core::router::Input;
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::repair::{Tally, TracksCommits};
use walpost_postgres::admin::{inspect, preflight, repair};
use walpost_postgres::client::identifier::quote_identifier;
use walpost_postgres::internal::erased::ErasedIds;
use walpost_postgres::internal::long_reads;
use walpost_postgres::internal::reads::{GapTable, Surplus};
use walpost_postgres::internal::table_shape;
use walpost_postgres::snapshot::{Table, Time};

use super::order::{BY_COMMIT, Candidate, Choice};
use super::{Diagnosis, Fill, StartState, backfills, impossible, unfinished};
use crate::config::Settings;
use crate::config::settings::Store;
use crate::exit::CommandError;
use crate::operations::rows::changes::Changes;
use crate::operations::rows::{discarded, origin, tables};
use crate::operations::{destination, schema_check, support};

/// How many times to poll for up-to-date table statistics.
const STATISTICS_TRIES: u32 = 20;
const STATISTICS_STEP: Duration = Duration::from_millis(100);

const ADD_SINCE: &str = "add --since TIME, with a time before the start of every transaction that committed in the gap";

/// Why a fill needs a checkpoint store other than the slot.
const NO_STORE: &str = "[checkpoint_store_is_slot] cannot fill with checkpoint.store = \"slot\": the slot alone \
                        cannot distinguish an interrupted fill from a completed one; set checkpoint.store to postgres \
                        or file, then run walpost repair --fill with --since TIME";

/// Why a fill cannot write its checkpoint.
const NO_TABLE: &str = "[checkpoint_table_missing] the table walpost.checkpoint does not exist; run walpost init \
                        first, then walpost repair --fill with --since TIME";

/// The result of analyzing the gap.
#[derive(Debug, Default)]
pub(crate) struct GapAnalysis {
    /// The start of the gap, minus the margin.
    pub(crate) since: Option<Timestamp>,
    /// The readable outboxes, with their row counts if the start time is known.
    pub(crate) outboxes: Vec<OutboxAnalysis>,
    /// Whether some outboxes are missing from `outboxes`.
    is_partial: bool,
    pub(crate) obstacles: Vec<String>,
    pub(crate) deletion_risks: Vec<String>,
    /// Information for the operator that does not prevent the fill.
    pub(crate) notes: Vec<String>,

    /// The tables that an unfinished backfill publishes instead of the fill.
    pub(crate) deferred: Vec<TableName>,
}

/// An outbox table and the count of its rows in the gap.
#[derive(Debug)]
pub(crate) struct OutboxAnalysis {
    pub(crate) table: Table,
    /// The rows to publish. Like `tally`, it is known only if the start of the gap is.
    pub(crate) gap: Option<GapTable>,
    pub(crate) tally: Option<Tally>,
}

/// A readable outbox, with what the analysis knows about it.
struct Source<'a> {
    settings: &'a Settings,
    diagnosis: &'a Diagnosis,
    outbox: &'a Outbox,
    shape: &'a inspect::Table,
    tracked: TracksCommits,
    /// The configured time column, if it has a timestamp type.
    fallback: Option<Time>,
}

impl Source<'_> {
    /// Counts the rows, after changing the source of their times if another is given.
    async fn tally(&self, gap: &mut GapTable, time: Option<Time>) -> Result<(Tally, Surplus), PostgresError> {
        if let Some(time) = time {
            gap.table.time = time;
        }
        gap.zone = tables::zone_of(self.settings, &gap.table, self.shape);
        gap.tally(&self.diagnosis.sql, &tables::id_path(self.outbox)).await
    }
}

impl GapAnalysis {
    /// Analyzes every outbox.
    pub(crate) async fn run(settings: &Settings, diagnosis: &Diagnosis, fill: &Fill) -> Result<Self, PostgresError> {
        let mut analysis = Self { since: since(diagnosis, fill).await?, ..Self::default() };
        if !diagnosis.store.keeps_a_checkpoint() {
            analysis.obstacles.push(NO_STORE.to_owned());
        } else if !diagnosis.can_store_checkpoint {
            analysis.obstacles.push(NO_TABLE.to_owned());
        }
        if let Some(finding) = diagnosis.publication_problem(settings) {
            analysis.obstacles.push(finding.without_severity());
        }
        if analysis.since.is_none() {
            let latest = settled(diagnosis).map(|settled| {
                format!(
                    ". The fill starts no later than the checkpoint's last commit, {}, minus the margin",
                    settled.to_rfc3339()
                )
            });
            let reason = unknown_start_reason(diagnosis);
            analysis
                .obstacles
                .push(format!("{reason}; give the start time with --since TIME{}", latest.unwrap_or_default()));
        }
        if let Some((requested, settled)) = fill.since.zip(settled(diagnosis)).filter(|_| analysis.since != fill.since)
        {
            analysis.notes.push(format!(
                "[fill_older_rows] the fill starts earlier than {}: the checkpoint shows that rows may be unpublished \
                 since {} minus the margin, and recreating the slot discards the WAL that it retains; to use your \
                 time anyway, first run: walpost checkpoint forget",
                requested.to_rfc3339(),
                settled.to_rfc3339()
            ));
        }
        if settings.reads(Input::Messages) {
            analysis.is_partial = true;
            let risk = "[fill_messages_lost] logical decoding messages exist only in the WAL, so a fill cannot publish \
                        those of the gap";
            analysis.deletion_risks.push(risk.to_owned());
        }
        let sql = &diagnosis.sql;
        analysis.obstacles.extend(missing_privileges(settings, diagnosis).await?.iter().map(Finding::without_severity));
        analysis.obstacles.extend(destination::refusal(sql, settings).await?.as_ref().map(Finding::without_severity));
        analysis.obstacles.extend(support::hidden_erasures(sql).await?.as_ref().map(Finding::without_severity));
        let messages = match (diagnosis.is_automatic, settings.rows_are_kept()) {
            (true, _) => &mut analysis.obstacles,
            (false, true) => &mut analysis.notes,
            (false, false) => &mut analysis.deletion_risks,
        };
        messages.extend(lost_files(settings, diagnosis).await?);
        let tracked = repair::tracks_commits(sql).await?;
        long_reads::mark(sql).await?;
        for outbox in settings.outboxes().iter() {
            let analyzed = analysis.outbox(settings, diagnosis, outbox, fill, tracked).await?;
            if analyzed.as_ref().is_none_or(|analyzed| analyzed.tally.is_none()) {
                analysis.anticipate(settings, diagnosis, outbox, fill, tracked).await?;
            }
            match analyzed {
                Some(analyzed) => analysis.outboxes.push(analyzed),
                None => analysis.is_partial = true,
            }
        }
        backfills::defer(&mut analysis, sql, settings).await?;
        long_reads::unmark(sql).await?;
        Ok(analysis)
    }

    /// Returns every reason why the gap cannot be filled.
    pub(crate) fn reasons(&self, fill: &Fill) -> Vec<String> {
        let deletion_risks = self.deletion_risks.iter().filter(|_| !fill.rows_are_kept);
        let deletion_risks = deletion_risks
            .map(|risk| format!("{risk}; if you know that no row of the gap is missing, add --rows-are-kept"));
        self.obstacles.iter().cloned().chain(deletion_risks).collect()
    }

    /// Fails with those reasons, if there are any.
    pub(crate) fn ensure_possible(&self, fill: &Fill) -> Result<(), CommandError> {
        let reasons = self.reasons(fill);
        if reasons.is_empty() { Ok(()) } else { Err(impossible(&reasons)) }
    }

    /// Returns the number of rows in the gap, if it is known for every outbox.
    pub(crate) fn rows(&self) -> Option<i64> {
        if self.is_partial {
            return None;
        }
        self.outboxes.iter().map(|analyzed| analyzed.tally.as_ref().map(|tally| tally.rows)).sum()
    }

    /// Returns the rows that the fill itself publishes.
    pub(crate) fn gaps(&self) -> Vec<GapTable> {
        let filled = self.outboxes.iter().filter(|outbox| !self.deferred.contains(&outbox.table.name));
        filled.filter_map(|outbox| outbox.gap.clone()).collect()
    }

    /// Counts the rows before the gap that no checkpoint shows to have been published.
    pub(crate) fn unverified_older_rows(&self, diagnosis: &Diagnosis) -> i64 {
        let older = self.outboxes.iter().filter_map(|analyzed| analyzed.tally.as_ref()).map(|tally| tally.older);
        let is_covered = diagnosis.checkpoint_in_this_history().is_some_and(|stored| stored.commit_time.is_some());
        if is_covered { 0 } else { older.sum() }
    }

    async fn outbox(
        &mut self,
        settings: &Settings,
        diagnosis: &Diagnosis,
        outbox: &Outbox,
        fill: &Fill,
        tracked: TracksCommits,
    ) -> Result<Option<OutboxAnalysis>, PostgresError> {
        let shape = table_shape(&diagnosis.sql, &outbox.table).await?;
        let access = self.readable(diagnosis, outbox).await?;
        // Without SELECT the remaining checks still run, so that the operator sees every requirement at once.
        let Some(shape) = shape else { return Ok(None) };
        let publications = &diagnosis.facts.publications;
        self.obstacles
            .extend(schema_check::of_outbox(outbox, &shape, publications).iter().map(Finding::without_severity));
        let fallback = configured_time(settings, outbox, &shape);
        let name = &outbox.table;
        let by = fill.by.as_deref().filter(|by| *by != BY_COMMIT).map(|by| time_column(by, &shape).ok_or(by));
        let time = match time_source(name, by, tracked, fallback.as_ref(), tables::usual_time_column(&shape)) {
            Ok(time) => time,
            Err(obstacle) => {
                self.obstacles.push(obstacle);
                let needs_since = diagnosis.horizon.is_none() && tracked == TracksCommits::No && fill.since.is_none();
                if needs_since && self.since.is_some() {
                    self.obstacles.push(format!(
                        "[fill_rows_left_out] walpost.horizon has no record of this relay, so if {name} has older rows, \
                         {ADD_SINCE}"
                    ));
                }
                return Ok(None);
            }
        };
        let Some(access) = access else { return Ok(None) };
        let table = tables::describe(outbox, &access, &shape, publications, time);
        let Some(since) = self.since else { return Ok(Some(OutboxAnalysis { table, gap: None, tally: None })) };
        let source = Source { settings, diagnosis, outbox, shape: &shape, tracked, fallback };
        self.select(&source, GapTable::new(table, since), fill).await.map(Some)
    }

    /// Names the requirements that the statistics show, for an outbox whose rows could not be counted yet.
    async fn anticipate(
        &mut self,
        settings: &Settings,
        diagnosis: &Diagnosis,
        outbox: &Outbox,
        fill: &Fill,
        tracked: TracksCommits,
    ) -> Result<(), PostgresError> {
        let name = &outbox.table;
        let access = repair::outbox(&diagnosis.sql, name).await?;
        let Some((access, shape)) = access.zip(table_shape(&diagnosis.sql, name).await?) else { return Ok(()) };
        if access.changes.deletes > 0 && !settings.rows_are_kept() {
            self.deletion_risks.push(rows_deleted(name, access.changes.deletes));
        }
        let has_column = fill.by.is_some() || configured_time(settings, outbox, &shape).is_some();
        if access.changes.updates > 0
            && tracked != TracksCommits::No
            && !has_column
            && tables::usual_time_column(&shape).is_some()
        {
            self.obstacles.push(format!(
                "[fill_rows_updated] rows of {name} have been updated, which changes their commit times; name the \
                 column that holds the insert time with outbox.time_column or --by COLUMN"
            ));
        }
        Ok(())
    }

    /// Chooses the times and the order of a readable outbox's rows, and counts them.
    async fn select(
        &mut self,
        source: &Source<'_>,
        mut gap: GapTable,
        fill: &Fill,
    ) -> Result<OutboxAnalysis, PostgresError> {
        let Source { diagnosis, outbox, shape, tracked, .. } = *source;
        let sql = &diagnosis.sql;
        let name = &outbox.table;
        gap.horizon = diagnosis.horizon.as_ref().map(|horizon| horizon.xid);
        // An unfinished fill may have been asked to start earlier.
        let is_marked = diagnosis.stored.as_ref().is_some_and(|stored| stored.position == unfinished::START_OF_WAL);
        gap.selects_by_time = !diagnosis.is_automatic || is_marked;
        gap.selects_by_commit = gap.horizon.is_none() && tracked != TracksCommits::No;
        gap.key = tables::key_path(outbox, shape);
        gap.clock = tables::usual_time_column(shape).map(str::to_owned);
        let has_ordered_serial = gap.find_serial(sql).await?;
        let (mut tally, mut surplus) = source.tally(&mut gap, None).await?;
        let lacks_commit_times =
            surplus.without_time > 0 || (tally.unknown > 0 && tally.older == 0 && !tracked.reaches(gap.since));
        if gap.table.time == Time::Commit && lacks_commit_times {
            let unknown = format!(
                "[fill_commit_times_unknown] the server has no commit time for {} of {name}: track_commit_timestamp \
                 was off during part of the gap",
                rows(tally.unknown)
            );
            if source.fallback.is_none() {
                self.obstacles.push(format!("{unknown}; name the column that holds the insert time with --by COLUMN"));
                return Ok(OutboxAnalysis { table: gap.table, gap: None, tally: None });
            }
            self.notes.push(unknown);
            (tally, surplus) = source.tally(&mut gap, source.fallback.clone()).await?;
        }
        let changes = current_changes(source, &tally).await?;
        let candidate = Candidate {
            outbox,
            shape,
            configured: source.fallback.as_ref(),
            changes: &changes,
            is_automatic: diagnosis.is_automatic,
        };
        if gap.table.time == Time::Commit && fill.by.is_none() && tally.rows > 0 {
            match candidate.choose(sql, &gap).await? {
                Choice::Commit => {}
                Choice::Column(time, note) => {
                    (tally, surplus) = source.tally(&mut gap, Some(time)).await?;
                    self.notes.push(note);
                }
                Choice::Unverified(note) => self.notes.push(note),
                Choice::Refused(obstacle) => self.obstacles.push(obstacle),
            }
        }
        if tally.rows > 1 {
            for note in candidate.choose_sequence(sql, &mut gap, has_ordered_serial).await? {
                self.notes.push(note);
            }
        }
        // The horizon shows which of the rows without a time belong to the gap.
        let without_time = if gap.horizon.is_some() { surplus.without_time } else { tally.unknown };
        self.assess(&gap.table, &tally, without_time, changes.counts());
        if !source.settings.rows_are_kept() {
            self.assess_deletions(&gap, &tally, &changes);
        }
        self.assess_selection(diagnosis, &gap, &tally, surplus, fill.since.is_some() || tracked.reaches(gap.since));
        let table = gap.table.clone();
        self.note_discarded(source, &gap).await?;
        // An event may also be erased between this analysis and the read.
        discarded::exclude(sql, source.settings, outbox, &mut gap.table, shape).await?;
        Ok(OutboxAnalysis { table, gap: Some(gap), tally: Some(tally) })
    }

    /// Says which erased and dropped rows the fill skips.
    async fn note_discarded(&mut self, source: &Source<'_>, gap: &GapTable) -> Result<(), PostgresError> {
        let Source { diagnosis, outbox, shape, .. } = *source;
        let sql = &diagnosis.sql;
        let name = &outbox.table;
        if let erased @ 1.. = ErasedIds::load(sql, &gap.table).await?.count() {
            self.notes.push(format!(
                "[erased_events_skipped] the fill skips any rows of {name} with the IDs of the {erased} erased events. \
                 If the table's IDs have been restarted since, first delete its rows from walpost.erased"
            ));
        }
        if let Some(drops) = discarded::drops(sql, source.settings, outbox, &gap.table, shape).await?
            && let dropped @ 1.. = gap.count(sql, &drops.in_table()).await?
        {
            self.notes.push(format!(
                "[fill_skips_dead_letters] the fill skips {} of {name} that were dropped. If one is a new row with the ID \
                 and the time of a dropped one, first delete its record from walpost.dropped",
                rows(dropped)
            ));
        }
        Ok(())
    }

    /// Checks that the selection has every unpublished row. `has_other_proof` is whether commit times or the operator
    /// vouch for the start of the gap.
    fn assess_selection(
        &mut self,
        diagnosis: &Diagnosis,
        gap: &GapTable,
        tally: &Tally,
        surplus: Surplus,
        has_other_proof: bool,
    ) {
        let name = &gap.table.name;
        // Without a margin, the last few published rows are always among them.
        if surplus.earlier > 0 && !diagnosis.is_automatic {
            self.notes.push(format!(
                "[fill_older_rows] the fill also publishes {} of {name} with an earlier time: those that an unsettled \
                 transaction inserted or updated, and the later rows of their keys. They have their current values, so \
                 first delete any published rows that you have since blanked or changed",
                rows(surplus.earlier)
            ));
        }
        let Time::Column(column) = &gap.table.time else { return };
        if gap.horizon.is_none() && !has_other_proof && tally.older > 0 {
            self.obstacles.push(format!(
                "[fill_rows_left_out] cannot prove that the {} of {name} with an earlier \"{column}\" were published: \
                 walpost.horizon has no record of this relay, and a transaction can commit long after the time in its \
                 rows; {ADD_SINCE}",
                rows(tally.older)
            ));
        }
    }

    /// Returns the outbox table if the role can read all of its rows. Otherwise records an obstacle.
    async fn readable(
        &mut self,
        diagnosis: &Diagnosis,
        outbox: &Outbox,
    ) -> Result<Option<repair::Outbox>, PostgresError> {
        let (name, role) = (&outbox.table, &diagnosis.facts.role.name);
        let access = repair::outbox(&diagnosis.sql, name).await?;
        let may_use_schema = repair::may_use_schema(&diagnosis.sql, &name.schema).await?;
        let obstacle = match &access {
            None => format!("[outbox_table_missing] the outbox table {name} does not exist"),
            Some(_) if !may_use_schema => format!(
                "[outbox_select_denied] the role \"{role}\" lacks the USAGE privilege on the schema of {name}; run \
                 GRANT USAGE ON SCHEMA {} TO {grantee}; GRANT SELECT ON {name} TO {grantee}",
                quote_identifier(&name.schema),
                grantee = quote_identifier(role)
            ),
            Some(access) if !access.may_be_read => {
                format!(
                    "[outbox_select_denied] the role \"{role}\" lacks the SELECT privilege on {name}; run GRANT \
                     SELECT ON {name} TO {}",
                    quote_identifier(role)
                )
            }
            Some(access) if access.hides_rows => format!(
                "[fill_row_security] row-level security hides rows of {name} from the role \"{role}\"; run this \
                 command as the table's owner or as a role with BYPASSRLS"
            ),
            Some(_) => return Ok(access),
        };
        self.obstacles.push(obstacle);
        Ok(None)
    }

    /// Records notes and obstacles for one table, based on its row counts and statistics.
    fn assess(&mut self, table: &Table, tally: &Tally, without_time: i64, changes: repair::Changes) {
        let name = &table.name;
        match &table.time {
            Time::Column(column) => {
                self.notes.push(format!(
                    "[fill_ordered_by_column] the fill orders the rows of {name} by the column \"{column}\", which \
                     also becomes the record timestamp"
                ));
                if without_time > 0 {
                    self.obstacles.push(format!(
                        "[fill_time_null] \"{column}\" is NULL or infinite in {} of {name}; choose another column with \
                         --by COLUMN",
                        rows(without_time)
                    ));
                }
            }
            Time::Commit if tally.unknown > 0 => self.notes.push(format!(
                "[fill_commit_times_unknown] the fill excludes {} of {name} committed before the server tracked \
                 commit times, and therefore before the gap",
                rows(tally.unknown)
            )),
            Time::Commit => {}
        }
        if changes.updates > 0 {
            let effect = match table.time {
                Time::Commit => "is selected and ordered by the time of its update",
                Time::Column(_) => "may swap places with rows of the same time unless the table has a serial column",
            };
            self.notes.push(format!(
                "[fill_rows_updated] the statistics show {} updates of {name}: an updated row {effect}, and is \
                 published with its current values",
                changes.updates
            ));
        }
    }

    fn assess_deletions(&mut self, gap: &GapTable, tally: &Tally, changes: &Changes) {
        let name = &gap.table.name;
        let repair::Changes { inserts, deletes, .. } = changes.counts();
        match changes.deleted(gap.horizon.unwrap_or_default()) {
            Changed::Yes => self.deletion_risks.push(rows_deleted(name, deletes)),
            _ if tally.older + tally.unknown == 0 && inserts > tally.rows => self.deletion_risks.push(format!(
                "[fill_rows_maybe_deleted] rows may have been deleted from {name}: it has no row from before the gap, \
                 and the statistics do not confirm that it still has all {inserts} inserted rows"
            )),
            Changed::Unknown => self.notes.push(format!(
                "[fill_deletions_unknown] the statistics do not cover the gap, so they cannot show whether rows were \
                 deleted from {name}"
            )),
            Changed::No => {}
        }
    }
}

/// Reports what keeps the role from creating the slot or moving the checkpoint.
async fn missing_privileges(settings: &Settings, diagnosis: &Diagnosis) -> Result<Vec<Finding>, PostgresError> {
    let mut findings = Vec::from_iter(preflight::no_replication(&diagnosis.facts.role));
    if settings.checkpoint().store() == &Store::Postgres
        && inspect::may_write(&diagnosis.sql, "checkpoint").await? == Some(false)
    {
        let message = format!("{} the role cannot write the table", codes::CHECKPOINT_TABLE_DENIED);
        findings.push(Finding::error("walpost.checkpoint", message, support::remedy(&diagnosis.sql).await?));
    }
    Ok(findings)
}

fn rows_deleted(name: &TableName, deletes: i64) -> String {
    format!("[fill_rows_deleted] rows have been deleted from {name} ({deletes} since the statistics were reset)")
}

/// Returns a deletion risk if a table or partition has lost its storage since the relay last saw it.
async fn lost_files(settings: &Settings, diagnosis: &Diagnosis) -> Result<Option<String>, PostgresError> {
    let Some(known) = &diagnosis.horizon else { return Ok(None) };
    let files = origin::all_files(&diagnosis.sql, &diagnosis.configured).await?;
    let is_gone = known.files.iter().any(|file| !files.contains(file));
    // The horizon has no files of later tenants and partitions.
    let leaves = origin::all_leaves(&diagnosis.sql, settings).await?;
    let is_replaced = leaves.iter().any(|leaf| leaf.refiled_xid >= Some(known.xid));
    let risk = "[fill_rows_maybe_deleted] rows may have been removed: an outbox table, tenant or partition was \
                truncated, dropped, detached, rewritten or removed from the configuration in the gap or shortly before \
                it, and no fill can recover the events of such rows";
    Ok((is_gone || is_replaced).then(|| risk.to_owned()))
}

/// Returns an outbox's changes, after waiting for the statistics to include every row in the table. Backends report
/// their statistics with a delay, usually of about a second.
async fn current_changes(source: &Source<'_>, tally: &Tally) -> Result<Changes, PostgresError> {
    let read = || Changes::read(&source.diagnosis.sql, source.settings, &source.outbox.table);
    let mut changes = read().await?;
    // An automatic fill analyzes the gap again when it has the slot, and nobody reads the first result.
    if source.diagnosis.is_automatic && !source.diagnosis.has_new_slot {
        return Ok(changes);
    }
    for _ in 0..STATISTICS_TRIES {
        if changes.counts().inserts >= tally.older + tally.unknown + tally.rows {
            break;
        }
        sleep(STATISTICS_STEP).await;
        changes = read().await?;
    }
    Ok(changes)
}

/// Chooses the source of row times, in order of preference: the `--by` column, the commit timestamp, the configured
/// column.
pub(super) fn time_source(
    name: &TableName,
    by: Option<Result<Time, &str>>,
    tracked: TracksCommits,
    fallback: Option<&Time>,
    likely_column: Option<&str>,
) -> Result<Time, String> {
    match (by, tracked, fallback) {
        (Some(Ok(time)), _, _) => Ok(time),
        (Some(Err(by)), _, _) => Err(format!(
            "[fill_time_column_invalid] {name} has no column \"{by}\" of type timestamp or timestamptz; choose \
             another column with --by COLUMN"
        )),
        (None, TracksCommits::Since(_), _) => Ok(Time::Commit),
        (None, TracksCommits::No, Some(time)) => Ok(time.clone()),
        (None, TracksCommits::No, None) => Err(format!(
            "[fill_time_column_needed] cannot determine when the rows of {name} were committed: \
             track_commit_timestamp is off; name the column that holds the insert time with outbox.time_column or \
             --by COLUMN{}",
            likely_column.map(|column| format!(", which is probably {column:?}")).unwrap_or_default()
        )),
    }
}

/// Returns `outbox.time_column`, or else the router's timestamp column. A fill does not guess by a column's name.
pub(super) fn configured_time(settings: &Settings, outbox: &Outbox, shape: &inspect::Table) -> Option<Time> {
    let routed = outbox.router.options().table_field_event_timestamp.as_deref();
    settings.time_column(&outbox.table).into_iter().chain(routed).find_map(|name| time_column(name, shape))
}

/// Returns the column as a source of row times, if it exists and has a timestamp type.
fn time_column(name: &str, shape: &inspect::Table) -> Option<Time> {
    tables::is_timestamp(shape, name).then(|| Time::Column(name.to_owned()))
}

/// Returns the time from which the fill publishes every row.
async fn since(diagnosis: &Diagnosis, fill: &Fill) -> Result<Option<Timestamp>, PostgresError> {
    if !diagnosis.is_automatic || diagnosis.horizon.is_none() {
        return Ok(since_with_margin(diagnosis, fill));
    }
    // The horizon selects the whole gap. The time only shows which of its rows are old, and may have been updated.
    Ok(Some(match settled(diagnosis) {
        Some(settled) => Timestamp::from_postgres_micros(settled.postgres_micros().saturating_add(1)),
        None => repair::now(&diagnosis.sql).await?,
    }))
}

/// Returns the start of the gap, minus the margin. Dropping the slot discards the WAL that it retains, so `--since`
/// cannot move the start later than the checkpoint's time.
fn since_with_margin(diagnosis: &Diagnosis, fill: &Fill) -> Option<Timestamp> {
    let Some(settled) = settled(diagnosis) else { return fill.since };
    let begins = settled.before(fill.margin);
    match (fill.since, &diagnosis.state) {
        (Some(requested), _) => Some(requested.min(begins)),
        (
            None,
            StartState::SlotMissing { .. }
            | StartState::SlotLost { .. }
            | StartState::SlotAhead { .. }
            | StartState::SlotUnfinished { .. },
        ) => Some(begins),
        (None, _) => None,
    }
}

/// Returns the commit time of the last transaction that the relay has settled, on whichever server.
fn settled(diagnosis: &Diagnosis) -> Option<Timestamp> {
    diagnosis.stored.as_ref()?.commit_time
}

/// Explains why the start of the gap is unknown.
fn unknown_start_reason(diagnosis: &Diagnosis) -> &'static str {
    match &diagnosis.state {
        StartState::Resume { .. } | StartState::ResumePromoted { .. } => {
            "[fill_no_gap] there is no gap to fill: the slot and the checkpoint show no missing rows, so republishing \
             rows needs a start time"
        }
        StartState::Promoted { .. } => {
            "[fill_since_needed] the fill needs the time of the promotion: the checkpoint's time comes from the \
             former primary, and this server has committed its own rows since it was promoted"
        }
        StartState::Future { .. }
        | StartState::TimelineBehind { .. }
        | StartState::OtherSystem { .. }
        | StartState::OtherCheckpoint { .. } => {
            "[fill_since_needed] the fill needs the time at which this server's history began: the checkpoint's time \
             comes from a different WAL history"
        }
        _ if diagnosis.stored.is_none() => {
            "[fill_since_needed] the start of the gap is unknown: there is no checkpoint"
        }
        _ => {
            "[fill_since_needed] the start of the gap is unknown: no row has been settled yet, so the checkpoint has \
             no commit time"
        }
    }
}

/// Formats a row count, such as "1 row" or "2 rows".
pub(crate) fn rows(count: i64) -> String {
    crate::output::counted(count.unsigned_abs(), "row")
}
