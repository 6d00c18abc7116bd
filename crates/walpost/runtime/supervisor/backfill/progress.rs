//! Stores a backfill's cursor wherever a streaming session would store its checkpoint.

use std::sync::Arc;

use walpost_core::codes;
use walpost_core::diagnostics::failure::Failure;
use walpost_core::dlq::{Conclusion, DeadLetter, DeadLetterId};
use walpost_core::port::{Checkpoints, Delivery, Refusal, Sink, Ticket, TransactionalSink, Window};
use walpost_core::position::{Checkpoint, Epoch};
use walpost_core::problem::Problem;
use walpost_core::record::Record;
use walpost_core::time::Timestamp;
use walpost_postgres::backfill::Claim;
use walpost_postgres::client::sql;
use walpost_postgres::snapshot::Cursors;

use crate::backends::sink::SelectedSink;
use crate::operations::recovering::backfill;

/// A checkpoint store that turns each synthetic position into a cursor, and writes that to `walpost.backfill`.
#[derive(Debug, Clone)]
pub(super) struct Progress {
    pub(super) sql: Arc<sql::Session>,
    pub(super) claim: Claim,
    pub(super) cursors: Cursors,
    pub(super) started_at: Timestamp,
}

#[derive(Debug)]
pub(super) enum SaveError {
    Postgres(walpost_postgres::Error),
    Fenced,
}

walpost_core::error_with_problem!(SaveError);

impl From<walpost_postgres::Error> for SaveError {
    fn from(error: walpost_postgres::Error) -> Self {
        Self::Postgres(error)
    }
}

impl SaveError {
    pub(super) fn problem(&self) -> Problem {
        match self {
            Self::Postgres(error) => error.problem(),
            Self::Fenced => Problem::new(
                codes::CHECKPOINT_FENCED,
                "another process has taken over the backfill, or its row was deleted",
            ),
        }
    }

    pub(super) fn is_final(&self) -> bool {
        matches!(self, Self::Fenced)
    }
}

impl Checkpoints for Progress {
    type Error = SaveError;

    async fn load(&mut self) -> Result<Option<Checkpoint>, SaveError> {
        Ok(None)
    }

    async fn claim(&mut self, checkpoint: &Checkpoint) -> Result<Epoch, SaveError> {
        Ok(checkpoint.epoch)
    }

    async fn save(&mut self, checkpoint: &Checkpoint) -> Result<(), SaveError> {
        let is_saved = self.claim.save(&self.sql, &self.cursors.advance_to(checkpoint.position), false).await?;
        if is_saved { Ok(()) } else { Err(SaveError::Fenced) }
    }
}

/// A sink that commits the cursor in place of the checkpoint.
pub(super) struct ProgressSink<'a> {
    pub(super) sink: &'a mut SelectedSink,
    pub(super) progress: &'a Progress,
}

impl TransactionalSink for ProgressSink<'_> {
    async fn commit(&mut self, checkpoint: &Checkpoint) -> Result<(), Failure> {
        let Progress { cursors, started_at, .. } = self.progress;
        self.sink.commit_backfill(backfill::encode(*started_at, cursors.advance_to(checkpoint.position))).await
    }

    fn needs_reopening(&self) -> bool {
        self.sink.needs_reopening()
    }

    fn write_dead_letter(&mut self, dead_letter: &DeadLetter) -> Result<bool, Refusal> {
        self.sink.write_dead_letter(dead_letter)
    }

    fn conclude(&mut self, id: DeadLetterId, conclusion: &Conclusion) -> Result<(), Refusal> {
        self.sink.conclude(id, conclusion)
    }
}

impl Sink for ProgressSink<'_> {
    fn publish(&mut self, ticket: Ticket, record: &Record) -> Result<(), Refusal> {
        self.sink.publish(ticket, record)
    }

    async fn next_deliveries(&mut self, into: &mut Vec<Delivery>) {
        self.sink.next_deliveries(into).await;
    }

    fn window(&self) -> Window {
        self.sink.window()
    }

    fn hurry(&mut self) {
        self.sink.hurry();
    }

    fn begin_drain(&mut self) {
        self.sink.begin_drain();
    }

    fn fatal_error(&self) -> Option<Failure> {
        self.sink.fatal_error()
    }

    fn outage(&self) -> Option<&Problem> {
        self.sink.outage()
    }

    async fn reset(&mut self) -> Result<(), Failure> {
        self.sink.reset().await
    }
}
