//! Reads table descriptions from the catalog in a background task, one at a time, retrying until it succeeds. The
//! stream pauses meanwhile, but status updates, deliveries and checkpoints continue.
//!
//! A server that returns an error is alive, so it is retried indefinitely. A silent server may be gone, and the session
//! does not detect silence while it is not reading frames. The describer therefore gives up after the stream's silence
//! timeout, so that the next connection can find another server.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use walpost_core::diagnostics::failure::chain;
use walpost_core::port::Describe;
use walpost_core::table::TableName;
use walpost_core::table::description::Description;
use walpost_core::util::backoff::Backoff;
use walpost_postgres::wal::describe::CatalogReader;
use walpost_postgres::{Endpoint, Error as PostgresError};

use crate::config::Settings;
use crate::telemetry::events;

/// A handle to the task that reads table descriptions.
#[derive(Debug)]
pub struct Describer {
    questions: mpsc::Sender<Question>,
    answers: mpsc::Receiver<Result<Answer, NoAnswer>>,
    /// Whether the task's exit has been reported.
    is_gone: bool,
}

#[derive(Debug)]
struct Question {
    relation: u32,
    /// For the log.
    table: TableName,
}

/// A description of a relation.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) relation: u32,
    pub(super) description: Description,
}

/// Why a description is unavailable. The next connection starts a new describer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum NoAnswer {
    #[error("PostgreSQL did not respond to a catalog query for an outbox")]
    Silent,
    #[error("the catalog reader exited")]
    Dead,
}

/// The retry policy for catalog queries.
#[derive(Debug)]
pub struct DescribeTimeouts<E> {
    /// The delays between attempts.
    pub backoff: Backoff,
    /// How long the server may stay silent before the describer gives up.
    pub silence: Duration,
    /// Returns whether an error occurred without any response from the server.
    pub is_silence: fn(&E) -> bool,
}

impl Describer {
    /// Starts the task for this catalog.
    ///
    /// Must be called within a `LocalSet`. Dropping the describer cancels the task, even during a query.
    pub fn start<D: Describe + 'static>(mut catalogue: D, mut patience: DescribeTimeouts<D::Error>) -> Self {
        let (questions, mut incoming) = mpsc::channel(1);
        let (outgoing, answers) = mpsc::channel(1);
        tokio::task::spawn_local(async move {
            let work = async {
                while let Some(question) = incoming.recv().await {
                    let answer = patience.ask(&mut catalogue, &question).await;
                    if outgoing.send(answer).await.is_err() {
                        break;
                    }
                }
            };
            tokio::select! {
                () = work => {}
                () = outgoing.closed() => {}
            }
        });
        Self { questions, answers, is_gone: false }
    }

    /// Requests the description of a relation. The session requests the next one only after the result arrives.
    pub(super) fn ask(&self, relation: u32, table: &TableName) -> Result<(), NoAnswer> {
        self.questions.try_send(Question { relation, table: table.clone() }).map_err(|_| NoAnswer::Dead)
    }

    /// Waits for the requested description. Cancel-safe.
    pub(super) async fn answer(&mut self) -> Result<Answer, NoAnswer> {
        match self.answers.recv().await {
            Some(answer) => answer,
            None if std::mem::replace(&mut self.is_gone, true) => std::future::pending().await,
            None => Err(NoAnswer::Dead),
        }
    }
}

impl<E: std::error::Error> DescribeTimeouts<E> {
    async fn ask<D: Describe<Error = E>>(
        &mut self,
        catalogue: &mut D,
        &Question { relation, ref table }: &Question,
    ) -> Result<Answer, NoAnswer> {
        let mut heard_at = Instant::now();
        loop {
            let error = match catalogue.describe(relation).await {
                Ok(description) => {
                    self.backoff.reset();
                    events::described(table, &description);
                    return Ok(Answer { relation, description });
                }
                Err(error) => error,
            };
            if !(self.is_silence)(&error) {
                heard_at = Instant::now();
            }
            let wait = self.backoff.next_wait();
            events::undescribed(table, &chain(&error), self.backoff.tries(), wait);
            if heard_at.elapsed() >= self.silence {
                return Err(NoAnswer::Silent);
            }
            sleep(wait).await;
        }
    }
}

#[cfg(test)]
impl Describer {
    /// Returns a describer whose task has already exited, or exits on the first request.
    pub(super) fn dead<D: 'static>(takes_the_question: bool, catalogue: D) -> Self {
        let (questions, mut incoming) = mpsc::channel(1);
        let (outgoing, answers) = mpsc::channel(1);
        if takes_the_question {
            tokio::task::spawn_local(async move {
                incoming.recv().await;
                drop((outgoing, catalogue));
            });
        }
        Self { questions, answers, is_gone: false }
    }
}

/// Starts a describer for this server, which gives up when the server is silent for `wal_sender_timeout`.
///
/// Must be called within a `LocalSet`.
#[must_use]
pub fn describer_for(settings: &Settings, endpoint: &Endpoint, seed: u64) -> Describer {
    let (source, retry) = (settings.source(), settings.retry());
    let catalogue = CatalogReader::new(source.connection().clone(), endpoint.clone());
    let backoff = Backoff::new(retry.initial(), retry.max(), seed);
    let is_silence = |error: &PostgresError| !matches!(error, PostgresError::Server { .. });
    Describer::start(catalogue, DescribeTimeouts { backoff, silence: source.wal_sender_timeout(), is_silence })
}
