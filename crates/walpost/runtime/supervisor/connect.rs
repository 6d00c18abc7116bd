//! Acquires the slot, the sink's transactions and the checkpoint, in an order that prevents another instance from
//! making progress unnoticed.
//!
//! Each step takes the result of the one before, so no other order compiles.
//!
//! 1. [`Observed`]: read and compare the slot, the checkpoint and the server, without acquiring anything.
//! 2. [`Acquired`]: take the slot by streaming from it.
//! 3. [`Recorded`]: write the relay's records of this takeover.
//! 4. [`Fenced`]: initialize the sink's transactions, which ends those of the previous producer.
//! 5. [`Claimed`]: claim the checkpoint, which must be unchanged since step 1.
//! 6. [`Inventoried`]: read the DLQ, which no other instance can add to from now on.
//!
//! [`Observed`]: observe::Observed
//! [`Acquired`]: slot::Acquired
//! [`Recorded`]: claim::Recorded
//! [`Fenced`]: claim::Fenced
//! [`Claimed`]: claim::Claimed

mod claim;
mod inventory;
mod observe;
mod outboxes;
mod slot;

use crate::operations::pausing;
use std::sync::Arc;
use walpost_postgres::own_records::pause::Pauses;

use walpost_core::dlq::Inventory;
use walpost_core::dlq::deferral::UnlistedTable;
use walpost_core::position::Checkpoint;
use walpost_core::table::TableName;
use walpost_core::wal::reassembly::Reassembler;
use walpost_core::wal::session;
use walpost_core::wal::startup::{ServerState, StartState};
use walpost_postgres::client::sql;
use walpost_postgres::own_records::erased;
use walpost_postgres::retention::attachments::Attachments;
use walpost_postgres::wal::stream::Stream;

use super::Supervisor;
use super::decide::AttemptEnd;
use crate::backends::checkpoint::AnyStore;
use crate::backends::dlq::AnyDlq;
use crate::backends::{checkpoint, dlq};
use crate::operations::error::SetupError;
use crate::operations::recovering::backfill::Pending;
use crate::operations::rows::origin;

use self::inventory::Inventoried;
use self::observe::{Observed, ResumePoint};
use self::outboxes::CheckedOutboxes;
use self::slot::OpenStream;

/// A started stream and a claimed checkpoint.
pub(super) struct Connection {
    /// The SQL session, which also detects a server shutdown.
    pub(super) sql: Arc<sql::Session>,
    pub(super) stream: Stream,
    /// Set if the stream uses protocol 2.
    pub(super) reassembler: Option<Reassembler>,
    pub(super) store: AnyStore,
    /// The DLQ store, if the policy uses one.
    pub(super) dlq_store: Option<AnyDlq>,
    /// The checkpoint as it was claimed.
    pub(super) checkpoint: Checkpoint,
    pub(super) beginning: session::Start,
    pub(super) server: ServerState,
    /// The first candidate for the horizon.
    pub(super) sample: origin::Sample,
    /// The attached partitions that the stream includes.
    pub(super) attachments: Attachments,
    /// The backfill that must finish before streaming starts.
    pub(super) backfill: Option<Box<Pending>>,
    pub(super) unlisted: Vec<UnlistedTable>,
    /// The outboxes whose setup has not run yet.
    pub(super) awaited: Vec<TableName>,
    pub(super) pauses: Pauses,
}

impl Supervisor {
    /// Acquires the slot and the checkpoint.
    pub(super) async fn connect(&mut self) -> Result<Connection, AttemptEnd> {
        self.prepare().await?;
        let observed = self.observe().await?;
        let (stream, acquired) = self.take_slot(observed).await?;
        let guard = self.synchronous_guard(&acquired.observed.point.sql);
        let remaining_steps = async {
            let recorded = self.record_takeover(acquired).await?;
            let fenced = self.fence_previous_producer(recorded).await?;
            let claimed = self.claim_checkpoint(fenced).await?;
            self.read_dlq(claimed).await
        };
        match guard.run(stream, remaining_steps).await {
            Ok((stream, inventoried)) => self.complete(stream, inventoried?).await,
            Err(conflict) => Err(self.close_for(conflict)),
        }
    }

    /// Creates the missing objects once, if `source.create` is set.
    async fn prepare(&mut self) -> Result<(), AttemptEnd> {
        if self.settings.source().may_create() && !self.milestones.is_prepared {
            let created = crate::runtime::create::create(&self.settings).await;
            // The setup refuses a lost slot, which a fill replaces.
            if matches!(created, Err(SetupError::Refused(_)))
                && self.settings.source().fills_lost_slot()
                && let Err(AttemptEnd::Start(state)) = self.read_resume_point().await
                && !matches!(state, StartState::Fresh { .. })
            {
                return Err(AttemptEnd::Start(state));
            }
            created?;
            self.milestones.is_prepared = true;
        }
        Ok(())
    }

    /// Puts the results of the six steps together.
    async fn complete(&self, stream: OpenStream, inventoried: Inventoried) -> Result<Connection, AttemptEnd> {
        let OpenStream { stream, reassembler } = stream;
        let Inventoried { observed, checkpoint, backfill, dlq_store, inventory } = inventoried;
        let mut beginning = self.session_start(&observed, &checkpoint, inventory);
        self.skip_erased(&observed.point, &mut beginning).await?;
        let ResumePoint { sql, store, server, .. } = observed.point;
        let CheckedOutboxes { awaited, sample, attachments, unlisted, .. } = observed.outboxes;
        sql.forget_facts();
        let known = self.recorder.status().lock().pauses.clone();
        let pauses = pausing::follow(&sql, &self.settings, &known).await?;
        if backfill.is_some() && reassembler.is_some() {
            // An operator restarted the backfill after the protocol was chosen.
            return Err(AttemptEnd::CheckpointMoved);
        }
        Ok(Connection {
            sql,
            stream,
            reassembler,
            store,
            dlq_store,
            checkpoint,
            beginning,
            server,
            sample,
            attachments,
            backfill,
            unlisted,
            awaited,
            pauses,
        })
    }

    /// Returns the start state of a session that resumes from this checkpoint.
    fn session_start(&self, observed: &Observed, checkpoint: &Checkpoint, inventory: Inventory) -> session::Start {
        let point = &observed.point;
        session::Start {
            // The claim wrote it.
            checkpointed: point.position,
            timeline: point.server.timeline,
            commit_time: checkpoint.commit_time,
            retraces_from: point.retraces_from(),
            relations: observed.outboxes.coverage.relations(),
            settled_rows: checkpoint.settled_rows,
            inventory,
            ..self.carryover.start_at(point.position, point.last_session.as_ref(), self.seed)
        }
    }

    /// Makes the session treat the erased events after its position as settled, because their dead letters are gone.
    async fn skip_erased(&self, point: &ResumePoint, start: &mut session::Start) -> Result<(), AttemptEnd> {
        let mut settled = erased::in_stream(&point.sql, self.settings.name(), &point.server, start.position).await?;
        // A failing key can keep the checkpoint before another key's dead letter until long after that is dropped.
        if self.settings.destination().is_some() && self.session_settings.dlq_policy.needs_store() {
            let dropped = erased::dropped_in_stream(&point.sql, self.settings.name(), &point.server, start.position);
            settled.extend(dropped.await?);
        }
        settled.extend(start.settled_ahead.iter());
        settled.sort_unstable();
        settled.dedup();
        start.settled_ahead = settled.into();
        Ok(())
    }

    /// Classifies a checkpoint store error. A store that worked before may come back, but one that never worked needs
    /// an operator.
    pub(super) fn classify_store_error(&self, error: checkpoint::Error) -> AttemptEnd {
        let has_worked = self.milestones.has_streamed || (self.is_standby() && !self.milestones.has_taken_slot);
        if has_worked && !error.is_retried() && error.is_retried_while_streaming() {
            return AttemptEnd::CheckpointUnavailable(error);
        }
        AttemptEnd::Checkpoint(error)
    }

    /// Classifies a DLQ store error in the same way.
    fn classify_dlq_error(&self, error: dlq::Error) -> AttemptEnd {
        if self.milestones.has_streamed && error.is_retried_while_streaming() {
            return AttemptEnd::DlqUnavailable(error);
        }
        AttemptEnd::Dlq(error)
    }
}
