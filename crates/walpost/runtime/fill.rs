//! Recreates the slot and publishes the rows of the gap from the outbox tables. Streaming then resumes after them.
//!
//! # An interrupted fill can be rerun
//!
//! The checkpoint advances only at the very end, in a single write, to the new slot's consistent point. Until then it
//! stays at the start of the gap, or at the start of the WAL if the gap is known only by a time. Either position is
//! before the new slot. A relay that starts in the meantime therefore finds the slot ahead and does not stream. The
//! next fill starts from the same time again. Rows that were already published become duplicates.
//!
//! # Publishing
//!
//! A [table session](table_session) publishes the rows. Even if the relay would commit events and checkpoint in one
//! Kafka transaction, a fill publishes without transactions, so any fill can produce duplicates.

mod lock;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use lock::RepairLock;
use tokio::sync::oneshot;
use tokio::time::timeout;
use walpost_core::codes;
use walpost_core::diagnostics::failure::Class;
use walpost_core::dlq::{Inventory, OnBadRow, Policy};
use walpost_core::port::{Checkpoints as _, DeadLetters as _, Sink as _};
use walpost_core::position::{Identity, NO_TIMELINE};
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::logged;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_core::wal::session::{Cause, End, Session, SessionError};
use walpost_core::wal::startup::StartState;
use walpost_core::wal::{feedback, session};
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::{inspect, repair};
use walpost_postgres::client::long_reads::end_slot_creation;
use walpost_postgres::own_records::history;
use walpost_postgres::set_up::Facts;
use walpost_postgres::snapshot::held::HeldRows;
use walpost_postgres::snapshot::{NewSlot, Rows, SkippedRows};

use crate::backends::dlq::AnyDlq;
use crate::backends::factory;
use crate::backends::sink::SelectedSink;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::history::{Audit, Entry};
use crate::operations::reconfiguring::partitions;
use crate::operations::reconfiguring::{added_outboxes, orphaned_dlq};
use crate::operations::recovering::continuity::closing::Closing;
use crate::operations::recovering::continuity::report;
use crate::operations::recovering::lost_slot::analysis::LossAnalysis;
use crate::operations::recovering::lost_slot::{Diagnosis, Fill, backfills, dead_letters, impossible, unfinished};
use crate::operations::rows::origin;
use crate::operations::setting_up::patterns;
use crate::output::counted;
use crate::runtime::driver::{DlqWriter, Workers};
use crate::runtime::signals::{Stop, within_deadline};
use crate::runtime::table_session::{self, Context, describe_cause, seed};
use crate::telemetry::events;
use crate::telemetry::status::SharedStatus;

/// How often to log progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// How long to wait for the sink to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The delay before retrying a failed sink reset.
const RESET_RETRY_DELAY: Duration = Duration::from_secs(1);

/// A synthetic position before all rows.
const FIRST_POSITION: Lsn = Lsn::new(1);

/// A fill that is possible, with the expanded settings.
pub(crate) struct Plan {
    pub(crate) settings: Settings,
    pub(crate) diagnosis: Diagnosis,
    pub(crate) analysis: LossAnalysis,
    pub(crate) request: Fill,
}

/// The result of a completed fill.
pub(crate) struct Filled {
    pub(crate) published: u64,
    /// The rows that wait behind a dead letter of their key.
    pub(crate) parked: u64,
    pub(crate) skipped: usize,
    pub(crate) dead_letters: usize,
    /// The new checkpoint.
    pub(crate) position: Lsn,
    /// The time of the last published row.
    pub(crate) last: Option<Timestamp>,
    /// The warnings of the last analysis.
    pub(crate) warnings: Vec<Problem>,
}

/// Runs a fill, and records it in the audit trail. `status` receives the state of its session.
pub(crate) async fn run(
    plan: Plan,
    lock: &RepairLock,
    audit: &Audit<'_>,
    stop: Stop,
    status: &SharedStatus,
) -> Result<Filled, CommandError> {
    let Plan { settings, diagnosis, analysis, request } = plan;
    let Some(since) = analysis.since else { return Err(impossible(&analysis.obstacles)) };
    partitions::load(&diagnosis.sql, &diagnosis.configured).await?;
    let sink =
        SelectedSink::open_beside_dlq(&settings).map_err(|failure| CommandError::new(Exit::SinkRefused, failure))?;
    let is_own =
        diagnosis.checkpoint_in_this_history().is_some() || matches!(diagnosis.state, StartState::Promoted { .. });
    let is_proven = is_own && diagnosis.horizon.is_some();
    diagnosis.begin_repair(!is_proven || request.skips_bad || !analysis.deferred.is_empty()).await?;
    let subject = format!("{}, since {}", diagnosis.configured.outbox_names(), since.to_rfc3339());
    let entry = audit.begin(unfinished::OPERATION, &subject).await;
    let mut filling = Filling {
        settings,
        diagnosis,
        analysis,
        since,
        request,
        lock,
        entry,
        stop,
        status,
        sink,
        count: 0,
        parked: 0,
        skipped: BTreeSet::new(),
        dead_lettered: Arc::default(),
    };
    let result = filling.run().await;
    let Filling { entry, sink, count, parked, skipped, dead_lettered, analysis, stop, .. } = filling;
    if let Some(id) = entry.id.filter(|_| result.is_err() && stop.is_asked()) {
        // Without the mark, the stop merely counts as a failure.
        let _ = timeout(within_deadline(CLOSE_TIMEOUT), history::mark_stopped(lock.session(), id)).await;
    }
    // This has timeouts of its own, which only a stop shortens.
    let _ = timeout(within_deadline(Duration::MAX), entry.end(count, result.is_ok())).await;
    sink.close(within_deadline(CLOSE_TIMEOUT)).await;
    let (position, last) = result?;
    Ok(Filled {
        published: count.saturating_sub(parked),
        parked,
        skipped: skipped.len(),
        dead_letters: dead_lettered.count(),
        position,
        last,
        warnings: analysis.warnings(),
    })
}

/// Where a new slot starts, and a time after every commit before that.
#[derive(Clone, Copy)]
struct CreatedSlot {
    position: Lsn,
    time: Timestamp,
}

/// A fill in progress.
struct Filling<'a> {
    settings: Settings,
    diagnosis: Diagnosis,
    analysis: LossAnalysis,
    since: Timestamp,
    request: Fill,
    lock: &'a RepairLock,
    entry: Entry,
    stop: Stop,
    status: &'a SharedStatus,
    sink: SelectedSink,
    /// The number of rows published or parked so far.
    count: u64,
    parked: u64,
    /// The bad rows that `--skip-bad` has skipped.
    skipped: BTreeSet<Identity>,
    /// The rows to skip because they are dead letters.
    dead_lettered: Arc<SkippedRows>,
}

impl Filling<'_> {
    /// Runs the fill. Returns the new checkpoint position and the commit time of the last published row.
    async fn run(&mut self) -> Result<(Lsn, Option<Timestamp>), CommandError> {
        // Check this before changing anything, because it can reject the fill.
        orphaned_dlq::ensure_none(&self.diagnosis.sql, &self.settings).await?;
        let parked = self.open_dlq().await?.map(|(_, inventory)| inventory.parked).unwrap_or_default();
        self.dead_lettered = Arc::new(SkippedRows::new(dead_letters::rows(&self.diagnosis.sql, &self.settings).await?));
        let is_filled = |table: &TableName| !self.analysis.deferred.contains(table);
        let gaps = Closing::begin(&self.diagnosis.sql, &self.diagnosis.configured, &self.settings, is_filled).await?;
        let begun = repair::now(&self.diagnosis.sql).await?;
        self.mark(begun).await?;
        backfills::restart(&self.diagnosis.sql, &self.settings, &self.analysis.deferred).await?;
        let before_slot = origin::sample(&self.diagnosis.sql, &self.diagnosis.configured).await?;
        let mut stop = self.stop.clone();
        let lock = self.lock;
        let (slot, held) = tokio::select! {
            read = self.recreate_slot_and_read() => read?,
            error = lock.lost() => return Err(error),
            () = stop.asked() => {
                end_slot_creation(&self.diagnosis.sql, self.settings.slot()).await?;
                return Err(self.interrupted());
            }
        };
        if !parked.is_empty() {
            self.locate_dead_letters(&held).await?;
        }
        let mut remaining = gaps.outside_fill(&self.diagnosis.sql, &self.analysis.gaps()).await?;
        let last = self.publish(&held).await?;
        added_outboxes::skip_gap(&self.diagnosis.sql, &self.diagnosis.configured, self.since).await?;
        self.advance_checkpoint(slot).await?;
        let Diagnosis { sql, configured, server, .. } = &self.diagnosis;
        origin::store_horizon(sql, configured, server, &before_slot, false).await?;
        // Any skipped row may be one of a gap.
        for rows in remaining.values_mut() {
            *rows += self.skipped.len() as u64;
        }
        report::log(&gaps.finish(sql, configured, &remaining).await?);
        Ok((slot.position, last))
    }

    /// Returns the new slot, and the rows of the gap before it.
    async fn recreate_slot_and_read(&mut self) -> Result<(CreatedSlot, HeldRows), CommandError> {
        let source = self.settings.source().clone();
        if self.diagnosis.slot.is_some() {
            repair::drop_slot(&self.diagnosis.sql, source.slot()).await?;
        }
        let for_standbys = self.diagnosis.is_for_standbys(&self.settings);
        let endpoint = self.diagnosis.sql.endpoint().clone();
        let slot = NewSlot::create(source.connection(), &endpoint, source.slot(), for_standbys).await?;
        let created = CreatedSlot { position: slot.consistent, time: repair::now(&self.diagnosis.sql).await? };
        // The command has printed these.
        let printed = [self.analysis.warnings(), self.analysis.notes()].concat();
        self.analyze_again().await?;
        tracing::info!(
            code = "fill_started",
            position = %slot.consistent,
            since = self.since.to_rfc3339(),
            "recreated the slot; publishing the rows of the gap"
        );
        let held = self.read(&slot.snapshot).await?;
        for message in [self.analysis.warnings(), self.analysis.notes()].concat() {
            if self.diagnosis.is_automatic || !printed.contains(&message) {
                events::warning(&message);
            }
        }
        Ok((created, held))
    }

    /// Reads the gap. It starts again only if the rows that were written since the first scan need another order.
    async fn read(&mut self, snapshot: &str) -> Result<HeldRows, CommandError> {
        let sql = &self.diagnosis.sql;
        loop {
            let gaps = self.analysis.gaps();
            let held = HeldRows::read(self.settings.connection(), sql.endpoint(), snapshot, &gaps).await?;
            let held = held.map_err(|table| {
                let message = Problem::new(
                    codes::FILL_TABLE_CHANGED,
                    format!(
                        "{table} was rewritten, truncated or replaced, or lost a partition, after the slot was created"
                    ),
                );
                self.incomplete(Exit::SlotAhead, message)
            })?;
            self.analysis.revise(sql, &held.scans).await?;
            self.analysis.ensure_possible(&self.request)?;
            if self.analysis.gaps() == gaps {
                return Ok(held);
            }
        }
    }

    /// Repeats the analysis, which may be outdated. Creating the slot has waited for open transactions, which may have
    /// added, updated or truncated rows, or added a tenant or a column.
    async fn analyze_again(&mut self) -> Result<(), CommandError> {
        let settings = patterns::expand(self.diagnosis.configured.clone()).await?;
        let facts =
            Facts::read(&self.diagnosis.sql, &crate::operations::setting_up::wanted::by_check(&settings)).await?;
        self.diagnosis.facts.outboxes = facts.outboxes;
        self.diagnosis.facts.publications = facts.publications;
        let analysis = LossAnalysis::run(&settings, &self.diagnosis, &self.request, Some(&self.analysis)).await?;
        analysis.ensure_possible(&self.request)?;
        self.settings = settings;
        self.analysis = analysis;
        Ok(())
    }

    /// Returns the error for a fill that did not finish, with the next step.
    fn incomplete(&self, exit: Exit, reason: impl Into<Problem>) -> CommandError {
        let next_step = if self.diagnosis.is_automatic {
            "the relay fills again, unless three fills have failed"
        } else {
            "run this command again"
        };
        let hint =
            format!("the checkpoint has not moved, so {next_step} (it will duplicate the rows already published)");
        CommandError::new(exit, reason.into().also(hint))
    }

    fn interrupted(&self) -> CommandError {
        let reason =
            Problem::new(codes::FILL_INTERRUPTED, format!("the fill was stopped after {}", counted(self.count, "row")));
        self.incomplete(Exit::ForcedStop, reason)
    }

    /// Returns the policy for rows that cannot be published.
    fn dlq_policy(&self) -> Policy {
        let policy = self.settings.session().dlq_policy;
        // With `--skip-bad`, a bad row must end the session so that it is skipped, not moved to the DLQ.
        let on_bad_row = if self.request.skips_bad { OnBadRow::Stop } else { policy.on_bad_row };
        Policy { on_bad_row, ..policy }
    }

    /// Opens the DLQ store and reads its inventory, if the fill needs it. Parked keys stay parked even with
    /// `--skip-bad`.
    async fn open_dlq(&self) -> Result<Option<(AnyDlq, Inventory)>, CommandError> {
        let parks =
            self.settings.session().dlq_policy.on_bad_row == OnBadRow::Park || self.settings.dead_letter().defers;
        if !parks && !self.dlq_policy().needs_store() {
            return Ok(None);
        }
        let mut store = AnyDlq::new(&self.settings);
        // A table with an unfinished backfill is not filled.
        let mut filled = self.settings.outboxes().to_vec();
        filled.retain(|outbox| !self.analysis.deferred.contains(&outbox.table));
        store.adopt(&filled).await?;
        store.open_topic_queues(self.settings.has_topic_queues()).await?;
        let inventory = store.inventory().await.map_err(CommandError::from)?;
        Ok(Some((store, inventory)))
    }

    /// Claims the checkpoint, which fences its previous owner, and sets it so that no relay can start from it once the
    /// new slot exists. Records it first, so that a relay can recognize the slot of an [unfinished] fill.
    async fn mark(&mut self, begun: Timestamp) -> Result<(), CommandError> {
        let mark = match self.diagnosis.checkpoint_in_this_history() {
            Some(stored) if self.request.since.is_none() && self.request.margin <= Fill::default().margin => {
                stored.clone()
            }
            // A rerun must start no later than this run, whatever arguments it is given.
            _ => factory::checkpoint_at(
                &self.settings,
                unfinished::START_OF_WAL,
                Some(self.since.min(begun)),
                None,
                &self.diagnosis.server,
            ),
        };
        if self.diagnosis.is_automatic && self.entry.id.is_none() {
            let message =
                Problem::new(codes::HISTORY_NOT_RECORDED, "cannot record the start of the fill in walpost.history");
            return Err(CommandError::new(Exit::Unreachable, message));
        }
        self.entry.record_start(unfinished::progress(&mark)).await?;
        let store = &mut self.diagnosis.store;
        store.replace(&mark).await?;
        store.claim(&mark).await?;
        Ok(())
    }

    /// Moves the checkpoint to the new slot's consistent point.
    ///
    /// It gets the time of the slot's creation, and not that of the last row. A relay that later finds an older copy of
    /// the slot takes any later commit before the checkpoint for a sign of a restore.
    async fn advance_checkpoint(&mut self, slot: CreatedSlot) -> Result<(), CommandError> {
        let CreatedSlot { position: consistent, time } = slot;
        let source = self.settings.source();
        let slot = inspect::slot_state(&self.diagnosis.sql, source.slot()).await?;
        if slot.is_none_or(|slot| slot.confirmed != Some(consistent) || slot.lost.is_some()) {
            let message = Problem::new(
                codes::FILL_SLOT_MOVED,
                format!(
                    "the slot \"{}\", created at {consistent}, was advanced, invalidated or dropped during the fill",
                    source.slot()
                ),
            );
            return Err(self.incomplete(Exit::SlotAhead, message));
        }
        let server = inspect::server_state(&self.diagnosis.sql, source.connection()).await?;
        let checkpoint = factory::checkpoint_at(&self.settings, consistent, Some(time), None, &server);
        self.diagnosis.store.replace(&checkpoint).await?;
        Ok(())
    }

    /// Returns a source of the rows from this position on. The receiver gets the end position once all rows have been
    /// read.
    fn rows(&self, held: &HeldRows, position: Lsn) -> (Rows, oneshot::Receiver<Lsn>) {
        let since = Timestamp::from_postgres_micros(i64::try_from(position.get()).unwrap_or(i64::MAX));
        held.rows(since, self.skipped.clone(), Arc::clone(&self.dead_lettered))
    }

    /// Locates the rows of dead letters among the table rows. This must happen before any row with their keys is
    /// published or parked.
    async fn locate_dead_letters(&self, held: &HeldRows) -> Result<(), CommandError> {
        let (table_rows, _) = self.rows(held, FIRST_POSITION);
        let mut stop = self.stop.clone();
        tokio::select! {
            result = table_rows.match_dead_letters() => result.map_err(CommandError::from),
            () = stop.asked() => Err(self.interrupted()),
            error = self.lock.lost() => Err(error),
        }
    }

    /// Publishes all rows. Each skipped bad row ends the current session and starts a new one.
    async fn publish(&mut self, held: &HeldRows) -> Result<Option<Timestamp>, CommandError> {
        let mut start = session::Start::at(FIRST_POSITION, NO_TIMELINE, seed());
        loop {
            let (end, source_error) = self.run_session(held, start.clone()).await?;
            let last = end.commit_time.or(start.commit_time);
            let bad = match (&end.cause, &source_error) {
                (Cause::Stopped, _) if end.unsettled == 0 && !self.stop.is_asked() => return Ok(last),
                (Cause::Broken(SessionError::Row { identity, .. }), _) => Some((*identity, describe_cause(&end.cause))),
                (Cause::Undeliverable(identity, failure), _) if failure.class == Class::Row => {
                    Some((*identity, describe_cause(&end.cause)))
                }
                _ => None,
            };
            let Some((identity, reason)) = bad else { return Err(self.early_end_error(&end, source_error)) };
            if !self.request.skips_bad {
                let fix = Hint::new("fix the configuration, the topic or the row and ");
                let fix = match self.diagnosis.is_automatic {
                    true => fix.text("restart the relay, or skip such rows with ").walpost("repair --fill --skip-bad"),
                    false => fix.text("run this command again, or skip such rows with --skip-bad"),
                };
                let published = counted(self.count, "row");
                let hint = fix.text(format!(" ({published} published so far, and the checkpoint has not moved)"));
                return Err(CommandError::new(Exit::BadRow, reason.also(hint)));
            }
            tracing::error!(
                code = "fill_row_skipped",
                reason = logged::reason(reason),
                "skipping a row that cannot be published"
            );
            self.skipped.insert(identity);
            self.reset().await?;
            let first = end.first_pending.unwrap_or(identity);
            start = session::Start {
                position: first.commit_lsn,
                checkpointed: first.commit_lsn,
                commit_time: last,
                first_pending: Some(first),
                settled_ahead: Arc::clone(&end.settled_ahead),
                first_ticket: end.next_ticket,
                ..start
            };
        }
    }

    /// Runs one session until it ends.
    async fn run_session(
        &mut self,
        held: &HeldRows,
        mut start: session::Start,
    ) -> Result<(End, Option<PostgresError>), CommandError> {
        let table_rows = self.rows(held, start.position);
        let workers = self.workers(&mut start).await?;
        let outboxes = self.settings.outboxes().clone();
        let start = workers.complete(start);
        let mut session = Session::new(self.session_settings(), outboxes, start, self.status.clock().now());
        let server_gone = async { drop(self.lock.lost().await) };
        let context = Context {
            settings: &self.settings,
            status: self.status,
            stop: self.stop.clone(),
            server_gone,
            outdated: std::future::pending(),
        };
        let (driven, _) = table_session::publish(&mut session, table_rows, &mut self.sink, workers, context).await;
        self.count += session.counters().events.saturating_sub(u64::try_from(driven.end.unsettled).unwrap_or(u64::MAX));
        self.parked += session.counters().parked;
        if let Some(failure) = driven.sink_error {
            return Err(CommandError::new(self.sink.exit(), failure));
        }
        Ok((driven.end, driven.source_error))
    }

    /// Returns the relay's session settings without the features that need a stream: the silence timeout and Kafka
    /// transactions.
    fn session_settings(&self) -> session::Settings {
        let configured = table_session::session_settings(&self.settings);
        session::Settings {
            dlq_policy: self.dlq_policy(),
            feedback: feedback::Settings { checkpoint_interval: PROGRESS_INTERVAL, ..configured.feedback },
            transactions: None,
            ..configured
        }
    }

    /// Starts the session's background workers, and adds the DLQ inventory to `start`.
    async fn workers(&self, start: &mut session::Start) -> Result<Workers, CommandError> {
        let dlq_writer = match self.open_dlq().await? {
            Some((store, inventory)) => {
                start.inventory = inventory;
                self.dead_lettered.place(&mut start.inventory.parked);
                Some(DlqWriter::of(store, !self.dlq_policy().is_parking()))
            }
            None => None,
        };
        let describer =
            crate::runtime::driver::describer_for(&self.settings, self.diagnosis.sql.endpoint(), start.seed);
        let template = factory::checkpoint_at(&self.settings, start.position, None, None, &self.diagnosis.server);
        let checkpointer = table_session::progress_only(template, |checkpoint| {
            if let Some(time) = checkpoint.commit_time {
                tracing::info!(code = "fill_progress", until = time.to_rfc3339(), "filling");
            }
        });
        Ok(Workers { checkpointer, describer, dlq_writer })
    }

    /// Returns the error for a session that ended early.
    fn early_end_error(&self, end: &End, source_error: Option<PostgresError>) -> CommandError {
        match (&end.cause, source_error) {
            (Cause::Stopped, _) => self.interrupted(),
            (Cause::Undeliverable(_, failure), _) => {
                let exit = if failure.class == Class::Configuration { self.sink.exit() } else { Exit::BadRow };
                self.incomplete(exit, failure)
            }
            (_, Some(error)) => self.incomplete(Exit::of_source(error.class()), error),
            (Cause::SourceLost | Cause::Silent, None) => self.incomplete(Exit::Unreachable, describe_cause(&end.cause)),
            (cause, None) => self.incomplete(Exit::SourceRefused, describe_cause(cause)),
        }
    }

    /// Resets the sink, which discards the records that it still holds.
    async fn reset(&mut self) -> Result<(), CommandError> {
        while let Err(failure) = self.sink.reset().await {
            if failure.class == Class::Configuration || self.stop.is_asked() {
                return Err(CommandError::new(self.sink.exit(), failure));
            }
            events::reset_failed(&failure);
            let _ = timeout(RESET_RETRY_DELAY, self.stop.asked()).await;
        }
        Ok(())
    }
}
