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
    requests: mpsc::Sender<Request>,
    responses: mpsc::Receiver<Result<Response, DescribeError>>,
    /// Whether the task's exit has been reported.
    has_exited: bool,
}

#[derive(Debug)]
struct Request {
    relation: u32,
    /// The table's name, used only in log messages.
    table: TableName,
}

/// A description of a relation.
#[derive(Debug)]
pub(super) struct Response {
    pub(super) relation: u32,
    pub(super) description: Description,
}

/// Why a description is unavailable. The next connection starts a new describer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum DescribeError {
    #[error("PostgreSQL did not respond to a catalog query for an outbox")]
    Silent,
    #[error("the catalog reader exited")]
    Exited,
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
    pub fn start<D: Describe + 'static>(mut catalog: D, mut timeouts: DescribeTimeouts<D::Error>) -> Self {
        let (requests, mut incoming) = mpsc::channel(1);
        let (outgoing, responses) = mpsc::channel(1);
        tokio::task::spawn_local(async move {
            let work = async {
                while let Some(request) = incoming.recv().await {
                    let response = timeouts.describe_with_retries(&mut catalog, &request).await;
                    if outgoing.send(response).await.is_err() {
                        break;
                    }
                }
            };
            tokio::select! {
                () = work => {}
                () = outgoing.closed() => {}
            }
        });
        Self { requests, responses, has_exited: false }
    }

    /// Requests the description of a relation. The session requests the next one only after the result arrives.
    pub(super) fn request(&self, relation: u32, table: &TableName) -> Result<(), DescribeError> {
        self.requests.try_send(Request { relation, table: table.clone() }).map_err(|_| DescribeError::Exited)
    }

    /// Waits for the requested description. Cancel-safe.
    pub(super) async fn response(&mut self) -> Result<Response, DescribeError> {
        match self.responses.recv().await {
            Some(response) => response,
            None if std::mem::replace(&mut self.has_exited, true) => std::future::pending().await,
            None => Err(DescribeError::Exited),
        }
    }
}

impl<E: std::error::Error> DescribeTimeouts<E> {
    async fn describe_with_retries<D: Describe<Error = E>>(
        &mut self,
        catalog: &mut D,
        &Request { relation, ref table }: &Request,
    ) -> Result<Response, DescribeError> {
        let mut heard_at = Instant::now();
        loop {
            let error = match catalog.describe(relation).await {
                Ok(description) => {
                    self.backoff.reset();
                    events::described(table, &description);
                    return Ok(Response { relation, description });
                }
                Err(error) => error,
            };
            if !(self.is_silence)(&error) {
                heard_at = Instant::now();
            }
            let wait = self.backoff.next_wait();
            events::undescribed(table, &chain(&error), self.backoff.tries(), wait);
            if heard_at.elapsed() >= self.silence {
                return Err(DescribeError::Silent);
            }
            sleep(wait).await;
        }
    }
}

#[cfg(test)]
impl Describer {
    /// Returns a describer whose task has already exited, or exits on the first request.
    pub(super) fn dead<D: 'static>(receives_request: bool, catalog: D) -> Self {
        let (requests, mut incoming) = mpsc::channel(1);
        let (outgoing, responses) = mpsc::channel(1);
        if receives_request {
            tokio::task::spawn_local(async move {
                incoming.recv().await;
                drop((outgoing, catalog));
            });
        }
        Self { requests, responses, has_exited: false }
    }
}

/// Starts a describer for this server, which gives up when the server is silent for `wal_sender_timeout`.
///
/// Must be called within a `LocalSet`.
#[must_use]
pub fn describer_for(settings: &Settings, endpoint: &Endpoint, seed: u64) -> Describer {
    let (source, retry) = (settings.source(), settings.retry());
    let catalog = CatalogReader::new(source.connection().clone(), endpoint.clone());
    let backoff = Backoff::new(retry.initial(), retry.max(), seed);
    let is_silence = |error: &PostgresError| !matches!(error, PostgresError::Server { .. });
    Describer::start(catalog, DescribeTimeouts { backoff, silence: source.wal_sender_timeout(), is_silence })
}
