//! Writes checkpoints in a background task, one at a time, so that a slow store never blocks the stream.
//!
//! If the sink commits checkpoints together with the records, the checkpointer only builds them.

use std::convert::Infallible;

use tokio::sync::mpsc;
use walpost_core::codes;
use walpost_core::port::Checkpoints;
use walpost_core::position::{Checkpoint, Epoch, Progress, SettledRows};
use walpost_core::problem::Problem;

/// A handle to the task that writes checkpoints.
#[derive(Debug)]
pub(crate) struct Checkpointer {
    requests: mpsc::Sender<Checkpoint>,
    responses: mpsc::Receiver<Result<(), StoreFailure>>,
    /// The fields that are the same in every checkpoint of a session.
    template: Checkpoint,
    /// Whether the task's exit has been reported.
    has_exited: bool,
}

/// A no-op store, used when the sink commits the checkpoints.
#[derive(Debug)]
struct CommittedBySink;

impl Checkpoints for CommittedBySink {
    type Error = Infallible;

    async fn load(&mut self) -> Result<Option<Checkpoint>, Self::Error> {
        Ok(None)
    }

    async fn claim(&mut self, checkpoint: &Checkpoint) -> Result<Epoch, Self::Error> {
        Ok(checkpoint.epoch)
    }

    async fn save(&mut self, _: &Checkpoint) -> Result<(), Self::Error> {
        Ok(())
    }
}

/// Why a checkpoint was not written.
#[derive(Debug)]
pub(super) struct StoreFailure {
    pub(super) reason: Problem,
    /// Whether a retry cannot help, because another relay has claimed the checkpoint or it was removed.
    pub(super) is_final: bool,
}

impl Checkpointer {
    /// Starts the task for a store that this relay has claimed. `template` is the checkpoint as it was claimed.
    ///
    /// Must be called within a `LocalSet`. The task ends when the checkpointer is dropped.
    pub(crate) fn start<C: Checkpoints + 'static>(
        mut store: C,
        template: Checkpoint,
        is_final: fn(&C::Error) -> bool,
    ) -> Self {
        let (requests, mut incoming) = mpsc::channel::<Checkpoint>(1);
        let (outgoing, responses) = mpsc::channel(1);
        tokio::task::spawn_local(async move {
            while let Some(checkpoint) = incoming.recv().await {
                let outcome = store
                    .save(&checkpoint)
                    .await
                    .map_err(|error| StoreFailure { is_final: is_final(&error), reason: error.into() });
                if outgoing.send(outcome).await.is_err() {
                    break;
                }
            }
        });
        Self { requests, responses, template, has_exited: false }
    }

    /// Returns a checkpointer that builds checkpoints from `template` for a sink that commits them itself.
    pub(crate) fn of_sink(template: Checkpoint) -> Self {
        Self::start(CommittedBySink, template, |never| match *never {})
    }

    /// Requests a checkpoint write. The session requests the next one only after the result arrives.
    pub(super) fn request(&self, progress: Progress) -> Result<(), StoreFailure> {
        self.requests.try_send(self.checkpoint_at(progress)).map_err(|_| StoreFailure::no_writer())
    }

    pub(super) fn checkpoint_at(&self, progress: Progress) -> Checkpoint {
        let is_ahead = |rows: &SettledRows| rows.commit_lsn >= progress.position;
        Checkpoint {
            position: progress.position,
            settled_rows: self.template.settled_rows.filter(is_ahead),
            commit_time: progress.commit_time.or(self.template.commit_time),
            ..self.template.clone()
        }
    }

    /// Waits for the result of the requested write. Cancel-safe.
    pub(super) async fn response(&mut self) -> Result<(), StoreFailure> {
        match self.responses.recv().await {
            Some(outcome) => outcome,
            // Report the task's exit once, or the driver's loop would spin.
            None if self.has_exited => std::future::pending().await,
            None => {
                self.has_exited = true;
                Err(StoreFailure::no_writer())
            }
        }
    }
}

impl StoreFailure {
    /// Returns the failure for a task that has exited. The next connection starts a new one.
    fn no_writer() -> Self {
        Self { reason: Problem::new(codes::UNEXPECTED, "the checkpoint writer exited"), is_final: true }
    }
}

#[cfg(test)]
impl Checkpointer {
    /// Returns a checkpointer whose task has already exited, or exits on the first request.
    pub(super) fn dead(receives_request: bool, template: Checkpoint) -> Self {
        let (requests, mut incoming) = mpsc::channel(1);
        let (outgoing, responses) = mpsc::channel(1);
        if receives_request {
            tokio::task::spawn_local(async move {
                incoming.recv().await;
                drop(outgoing);
            });
        }
        Self { requests, responses, template, has_exited: false }
    }
}
