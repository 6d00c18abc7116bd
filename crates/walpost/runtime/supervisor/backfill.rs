//! Publishes the rows that an outbox held before the stream's position, while the relay holds the slot.
//!
//! # The seam
//!
//! The checkpoint does not move during a backfill. Each attempt takes a new snapshot of the table, and then reads the
//! stream from the checkpoint to a position after that snapshot, only to learn which rows it inserts. The backfill
//! publishes all other rows. The stream later brings those rows, so none is lost, doubled or published early.
//!
//! Every attempt thus selects the same rows, apart from deleted ones, and resumes after the stored cursor.

mod progress;
mod report;

use super::pause::PauseWatch;
use std::collections::BTreeMap;
use std::sync::Arc;
use walpost_postgres::own_records::pause::Pauses;

use progress::{Progress, ProgressSink};
use walpost_core::codes;
use walpost_core::continuity::Occasion;
use walpost_core::diagnostics::failure::Class;
use walpost_core::port::Source as _;
use walpost_core::position::NO_TIMELINE;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::lasting::{Lifetime, raise};
use walpost_core::problem::subject::Subject;
use walpost_core::protocol::frame::Frame;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::protocol::pgoutput::Message;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_core::wal::ending::Loss;
use walpost_core::wal::inserts::{Inserts, RowSet};
use walpost_core::wal::session;
use walpost_core::wal::session::{Cause, Session, SessionError};
use walpost_postgres::admin::repair;
use walpost_postgres::admin::synchronous::Conflict;
use walpost_postgres::client::error::Phase;
use walpost_postgres::client::sql;
use walpost_postgres::dlq::deferred::move_behind_backfill;
use walpost_postgres::own_records::erased::ErasedIds;
use walpost_postgres::snapshot::preparation::estimated_rows;
use walpost_postgres::snapshot::{Cursor, Ordered, RowFilter, Table, place_of};
use walpost_postgres::wal::stream::Stream;
use walpost_postgres::{Error as PostgresError, backfill};

use super::Supervisor;
use super::connect::Connection;
use super::decide::AttemptEnd;
use super::progress::Unfinished;
use super::stream::Stopped;
use super::walsender::Watch;
use crate::backends::checkpoint::AnyStore;
use crate::config::Settings;
use crate::config::settings::Backfill;
use crate::exit::{CommandError, Exit};
use crate::operations::error::SetupError;
use crate::operations::history::Audit;
use crate::operations::recovering::backfill::{Pending, forget_request, restart_statement};
use crate::operations::recovering::continuity;
use crate::operations::recovering::continuity::closing::Closing;
use crate::operations::rows::discarded;
use crate::runtime::driver::{Checkpointer, DlqWriter, Workers, describer_for};
use crate::runtime::table_session::{self, Context};
use crate::telemetry::status::SharedStatus;

/// A reason to give up the connection.
enum Interruption {
    Lost(PostgresError),
    Synchronous(Conflict),
}

/// A backfill whose rows are ready to be published.
struct Opened {
    read: Ordered,
    streamed: RowSet,
    claim: backfill::Claim,
    started_at: Timestamp,
    position: Lsn,
    /// The planner's estimate of all rows, including those of earlier attempts.
    estimate: Option<u64>,
}

impl Supervisor {
    /// Runs a backfill until it ends, and returns why it ended.
    pub(super) async fn backfill(&mut self, mut connection: Connection, pending: Pending) -> AttemptEnd {
        self.waits.clear_reason();
        self.recorder.backfilling(&format!("reading {}", pending.backfill.table));
        let _marker = self.set_marker(&connection.sql, &connection.checkpoint);
        let (sql, mut stop) = (Arc::clone(&connection.sql), self.stop.clone());
        let watch = self.walsender_watch();
        let applied = connection.pauses.clone();
        let schema = self.schema.clone();
        let pauses = PauseWatch {
            sql: &sql,
            settings: &self.settings,
            status: self.recorder.status(),
            applied: &applied,
            schema: &schema,
            walsender: self.walsender.pid,
        };
        let opened = tokio::select! {
            () = pauses.changed() => return AttemptEnd::StreamChanged,
            opened = self.open_backfill(&mut connection, &pending) => Ok(opened),
            never = report::opening(self.recorder.status()) => match never {},
            () = stop.asked() => return AttemptEnd::StoppedBefore(Unfinished::default()),
            interruption = interrupted(&sql, &self.settings, &watch) => Err(interruption),
        };
        match opened {
            Ok(Ok(opened)) => self.publish_backfill(connection, &pending, opened).await,
            Ok(Err(ending)) => ending,
            Err(interruption) => self.end_by(interruption),
        }
    }

    fn end_by(&mut self, interruption: Interruption) -> AttemptEnd {
        match interruption {
            Interruption::Lost(error) => AttemptEnd::Postgres(error),
            Interruption::Synchronous(conflict) => self.close_for(conflict),
        }
    }

    /// Takes the snapshot, and finds the rows in it that the stream will bring.
    async fn open_backfill(&self, connection: &mut Connection, pending: &Pending) -> Result<Opened, AttemptEnd> {
        let Connection { sql, stream, store, beginning, .. } = connection;
        let (table, selection) = (&pending.readable.table, &pending.backfill.selection);
        let now = repair::now(sql).await?;
        let started_at = pending.stored.as_ref().map_or(now, |stored| stored.started_at);
        let cursor = self.resume_cursor(store, pending, now).await?;
        let position = cursor.position;
        tracing::info!(code = "backfill_started", table = %table.name, rows_before = cursor.rows, "starting the backfill");
        let opened = async {
            let estimate = estimated_rows(sql, table, selection).await?;
            let unerased = without_discarded(sql, &self.settings, pending).await?;
            let connection = self.settings.connection();
            let read = Ordered::open(connection, sql.endpoint(), &unerased, selection, cursor).await?;
            let claim = backfill::claim(sql, (self.settings.name(), &table.name), selection, started_at).await?;
            let inserts =
                Inserts::new((table.id, table.name.clone()), pending.readable.key_names(), beginning.position);
            let streamed = read_inserts(stream, inserts, claim.position).await?;
            Ok(Opened { read, streamed, claim, started_at, position, estimate })
        };
        opened.await.map_err(AttemptEnd::Postgres)
    }

    /// Returns where to resume.
    ///
    /// The position identifies the rows that follow. At least once, dead letters of earlier attempts may have any
    /// position after the cursor's, so each attempt takes new positions from the clock. Exactly once, those attempts
    /// were aborted, and the search for a rejected record needs the same positions in each attempt.
    async fn resume_cursor(&self, store: &AnyStore, pending: &Pending, now: Timestamp) -> Result<Cursor, AttemptEnd> {
        let Some(stored) = &pending.stored else { return Ok(Cursor::new(place_of(now), Vec::new(), 0)) };
        let in_table = |time| Cursor::new(place_of(time), stored.last_key.clone(), stored.rows);
        match store {
            AnyStore::Own(_) => Ok(in_table(now)),
            #[cfg(feature = "kafka")]
            AnyStore::Kafka(topic) => {
                let record = topic.load_backfill().await.map_err(|error| self.classify_store_error(error.into()))?;
                let decode =
                    |record: Vec<u8>| crate::operations::recovering::backfill::decode(stored.started_at, &record);
                let committed = record.map_or(Ok(None), decode).map_err(|reason| {
                    let message = Problem::new(
                        codes::BACKFILL_INVALID,
                        format!("cannot read the backfill's progress in {}", topic.place()),
                    )
                    .cause(reason)
                    .hint("to start again, with duplicates, delete its row from walpost.backfill");
                    AttemptEnd::BackfillFailed(CommandError::new(Exit::CheckpointRefused, message))
                })?;
                Ok(committed.filter(|cursor| cursor.rows >= stored.rows).unwrap_or_else(|| in_table(stored.started_at)))
            }
        }
    }

    /// Creates the session that publishes the rows from `position` on, with the DLQ of the stream's `beginning`.
    fn backfill_session(
        &self,
        beginning: session::Start,
        position: Lsn,
        workers: &Workers,
        pauses: &Pauses,
    ) -> Session {
        let session::Start { inventory, bisection, first_ticket, .. } = beginning;
        let start = session::Start {
            inventory,
            bisection,
            first_ticket,
            ..session::Start::at(position, NO_TIMELINE, self.seed)
        };
        let settings = session::Settings { paused: pauses.paused(), ..table_session::session_settings(&self.settings) };
        Session::new(settings, self.settings.all_outboxes().clone(), workers.complete(start), self.clock.now())
    }

    async fn publish_backfill(&mut self, connection: Connection, pending: &Pending, opened: Opened) -> AttemptEnd {
        // The store stays open, because a checkpoint file is locked only as long as that.
        let Connection { sql, mut stream, store: _store, dlq_store, checkpoint, beginning, pauses, .. } = connection;
        let Opened { read, streamed, claim, started_at, position, estimate } = opened;
        let (rows, exhausted, cursors) = read.into_rows(RowFilter::except(streamed, pending.readable.key.clone()));
        let progress = Progress { sql: Arc::clone(&sql), claim, cursors: cursors.clone(), started_at };
        let is_overtaking = !self.session_settings.dlq_policy.is_parking();
        let workers = Workers {
            checkpointer: Checkpointer::start(progress.clone(), checkpoint, progress::SaveError::is_final),
            describer: describer_for(&self.settings, sql.endpoint(), self.seed),
            dlq_writer: dlq_store.map(|store| DlqWriter::of(store, is_overtaking)),
        };
        let mut session = self.backfill_session(beginning, position, &workers, &pauses);
        let (settings, status) = (&self.settings, &SharedStatus::new(self.clock));
        let watch = self.walsender_watch();
        let mut interruption = None;
        let server_gone = async {
            interruption = Some(tokio::select! {
                interruption = interrupted(&sql, settings, &watch) => interruption,
                error = discard(&mut stream) => Interruption::Lost(error),
            });
        };
        let relay_status = self.recorder.status().clone();
        let walsender = self.walsender.pid;
        let schema = &self.schema;
        let pauses = PauseWatch { sql: &sql, settings, status: &relay_status, applied: &pauses, schema, walsender };
        let context = Context { settings, status, stop: self.stop.clone(), server_gone, outdated: pauses.changed() };
        let mut sink = ProgressSink { sink: &mut self.sink, progress: &progress };
        let report =
            report::Report { settings, session: status, table: &pending.backfill.table, cursors: &cursors, estimate };
        let (driven, is_complete) = tokio::select! {
            result = table_session::publish(&mut session, (rows, exhausted), &mut sink, workers, context) => result,
            never = report.run(&mut self.recorder) => match never {},
        };
        self.recorder.backfill_ended(&session, &status.read().totals);
        if session.checkpointed_position() > position || self.carryover.has_bisection_advanced(&driven.end) {
            self.waits.reset_retries();
        }
        self.carryover.keep_backfill(&driven.end);
        let sink = self.sink_after(&session, position, &driven).await;
        let stopped = Stopped { driven, interruptions: Vec::new() };
        match (self.end_attempt(stopped, sink, &session).await, interruption) {
            (AttemptEnd::Session { cause: Cause::Stopped, unfinished, .. }, _)
                if is_complete && unfinished.is_empty() =>
            {
                let finished = finish(&progress, &self.settings, &pending.backfill).await;
                stream.finish().await;
                finished.unwrap_or_else(AttemptEnd::Postgres)
            }
            (AttemptEnd::CommitRepeated, _) => {
                drop(stream);
                self.await_release(&sql).await;
                AttemptEnd::CommitRepeated
            }
            (AttemptEnd::Session { cause: Cause::Stopped, .. }, _)
                if !self.stop.is_asked() && relay_status.lock().is_changing_pause =>
            {
                stream.finish().await;
                self.await_release(&sql).await;
                AttemptEnd::StreamChanged
            }
            // Only a stop request may end the process.
            (AttemptEnd::Session { cause: Cause::Stopped, .. }, _) if !self.stop.is_asked() => {
                AttemptEnd::CheckpointMoved
            }
            (AttemptEnd::Session { cause: Cause::SourceLost, .. }, Some(interruption)) => self.end_by(interruption),
            (ending, _) => without_slot_hint(ending),
        }
    }
}

/// Returns the table without the dropped and erased rows.
async fn without_discarded(sql: &sql::Session, settings: &Settings, pending: &Pending) -> Result<Table, PostgresError> {
    let mut table = pending.readable.table.clone();
    let events = ErasedIds::load(sql, &table).await?.count();
    if events > 0 {
        tracing::warn!(
            code = "erased_events_skipped",
            table = %table.name,
            events,
            "the backfill skips any rows with the IDs of erased events, even if the table's IDs were restarted since"
        );
    }
    discarded::exclude(sql, settings, &pending.outbox, &mut table, &pending.readable.shape).await?;
    Ok(table)
}

/// Marks the backfill as finished.
async fn finish(progress: &Progress, settings: &Settings, backfill: &Backfill) -> Result<AttemptEnd, PostgresError> {
    let Progress { sql, claim, cursors, started_at } = progress;
    let table = &backfill.table;
    if !claim.is_partial {
        continuity::apply(sql, settings, Occasion::Backfill { table, started_at: *started_at }).await?;
        close_gap(sql, settings, table, *started_at).await?;
    } else if backfill.selection.condition.is_none() {
        let message =
            "the backfill began with a `where` condition, and has not published the rows that it excluded until then";
        let hint =
            Hint::new("to publish all rows, run this and restart the relay: ").sql(restart_statement(settings, table));
        raise!(Finding::warning(codes::BACKFILL_WHERE_REMOVED, Subject::outbox(table), message, hint), Lifetime::HOUR);
    }
    if settings.dead_letter().is_used_table() {
        move_behind_backfill(sql, settings.name(), table).await?;
    }
    let cursor = cursors.advance_to(Lsn::new(u64::MAX));
    if !claim.save(sql, &cursor, true).await? {
        return Ok(AttemptEnd::CheckpointMoved);
    }
    forget_request(sql, settings, table).await?;
    Audit::new(settings, None, &[]).add_backfill(backfill, cursor.rows).await;
    tracing::info!(code = "backfill_finished", %table, rows = cursor.rows, "the backfill has finished");
    Ok(AttemptEnd::Backfilled)
}

/// Replaces the error for a bad row, whose usual hint would advance the slot to a synthetic LSN.
fn without_slot_hint(ending: AttemptEnd) -> AttemptEnd {
    let (row, cause) = match &ending {
        AttemptEnd::Session { cause: Cause::Broken(SessionError::Row { table, event_id, error, .. }), .. } => {
            (format!("the row of {table} with the id {}", event_id.as_deref().unwrap_or("NULL")), Problem::from(error))
        }
        AttemptEnd::Session { cause: Cause::Undeliverable(_, failure), .. }
            if failure.class != Class::Configuration =>
        {
            ("a row".to_owned(), Problem::from(failure))
        }
        _ => return ending,
    };
    let message = Problem::new(codes::ROW_UNPUBLISHABLE, format!("the backfill cannot publish {row}"))
        .because(cause)
        .also("correct or delete the row, or exclude it with `where` under [outbox.backfill], and restart");
    AttemptEnd::BackfillFailed(CommandError::new(Exit::BadRow, message))
}

/// Reads the stream until it has passed `until`, without confirming anything.
async fn read_inserts(stream: &mut Stream, mut inserts: Inserts, until: Lsn) -> Result<RowSet, PostgresError> {
    let mut frames = Vec::new();
    loop {
        stream.next_frames(&mut frames).await?;
        for frame in frames.drain(..) {
            let reached = match &frame {
                Frame::Keepalive(keepalive) => (!inserts.is_in_transaction()).then_some(keepalive.wal_end),
                Frame::XLogData(data) => {
                    let broken =
                        |error| PostgresError::Protocol { phase: Phase::Streaming, reason: format!("{error}") };
                    let message = Message::parse(&data.data).map_err(broken)?;
                    inserts.apply(&message);
                    if let Message::Commit(commit) = &message { Some(commit.end_lsn) } else { None }
                }
            };
            if reached.is_some_and(|reached| reached >= until) {
                return Ok(inserts.finish());
            }
        }
    }
}

/// Reads and discards the stream until it fails, which means that the relay has lost the slot.
async fn discard(stream: &mut Stream) -> PostgresError {
    let mut frames = Vec::new();
    loop {
        if let Err(error) = stream.next_frames(&mut frames).await {
            return error;
        }
        frames.clear();
    }
}

/// Completes when the server is gone, or the relay must close its stream.
async fn interrupted(sql: &sql::Session, settings: &Settings, watch: &Watch) -> Interruption {
    tokio::select! {
        error = table_session::server_gone(sql, settings) => {
            Interruption::Lost(PostgresError::Connection { phase: Phase::Query, source: Box::new(error) })
        }
        loss = watch.loss(sql) => match loss {
            Loss::Synchronous(conflict) => Interruption::Synchronous(conflict),
            Loss::Released => Interruption::Lost(PostgresError::Ended),
            Loss::Silent => {
                let after = settings.source().wal_sender_timeout();
                Interruption::Lost(PostgresError::Deadline { phase: Phase::Query, after })
            }
        },
    }
}

/// Closes the table's gap if a complete backfill has sent its rows. The relay's checks report one that stays open.
async fn close_gap(
    sql: &sql::Session,
    settings: &Settings,
    table: &TableName,
    started_at: Timestamp,
) -> Result<(), PostgresError> {
    let mut gaps = match Closing::begin(sql, settings, settings, |other| other == table).await {
        Ok(gaps) => gaps,
        Err(SetupError::Postgres(error)) => return Err(error),
        // The table can no longer be read, so nothing shows whether it has kept its rows.
        Err(_) => return Ok(()),
    };
    gaps.began_at(started_at);
    continuity::report::log(&gaps.finish(sql, settings, &BTreeMap::new()).await?);
    Ok(())
}
