//! Reads table descriptions and names from the catalog in a background task, one at a time, until it succeeds. The
//! stream pauses meanwhile, but status updates, deliveries and checkpoints continue.
//!
//! A server that returns an error is alive, so it is retried indefinitely. A silent server may be gone, and the session
//! does not detect silence while it is not reading frames. The describer therefore gives up after the stream's silence
//! timeout, so that the next connection can find another server.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};
use walpost_core::port::Describe;
use walpost_core::problem::Problem;
use walpost_core::table::TableName;
use walpost_core::table::description::Description;
use walpost_core::table::name_lookup::{NameLookup, NameRequest};
use walpost_core::util::backoff::Backoff;
use walpost_postgres::wal::describe::CatalogReader;
use walpost_postgres::{Endpoint, Error as PostgresError};

use crate::config::Settings;
use crate::telemetry::events;

/// The shortest time between two rechecks of table names. One recheck covers all rows that have arrived meanwhile, so
/// this limits the load on the server and adds at most this much latency.
const RECHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The pause before an idle describer replaces a session that has ended or could not be opened.
const RECONNECT_PAUSE: Duration = Duration::from_secs(5);

/// A handle to the task that reads table descriptions.
#[derive(Debug)]
pub(crate) struct Describer {
    requests: mpsc::Sender<Request>,
    responses: mpsc::Receiver<Result<Response, DescribeError>>,
    /// Whether the task's exit has been reported.
    has_exited: bool,
}

#[derive(Debug)]
pub(super) enum Request {
    Description {
        relation: u32,
        /// The table's name, used only in log messages.
        table: TableName,
    },
    Name(NameRequest),
}

/// The result of a catalog query.
#[derive(Debug)]
pub(super) enum Response {
    Description { relation: u32, description: Description },
    Name(NameLookup),
}

impl Request {
    fn table(&self) -> &TableName {
        match self {
            Self::Description { table, .. } | Self::Name(NameRequest { table, .. }) => table,
        }
    }

    async fn run<D: Describe>(&self, catalog: &mut D) -> Result<Response, D::Error> {
        match self {
            Self::Description { relation, table } => {
                let description = catalog.describe(*relation).await?;
                events::described(table, &description);
                Ok(Response::Description { relation: *relation, description })
            }
            Self::Name(request) => catalog.look_up_name(request).await.map(Response::Name),
        }
    }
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
pub(crate) struct DescribeTimeouts<E> {
    /// The delays between attempts.
    pub backoff: Backoff,
    /// How long the server may stay silent before the describer gives up.
    pub silence: Duration,
    /// Returns whether an error occurred without any response from the server.
    pub is_silence: fn(&E) -> bool,
}

impl Describer {
    /// Starts the task for this catalog. `next_request` waits for a request, and can use the catalog meanwhile.
    ///
    /// Must be called within a `LocalSet`. Dropping the describer cancels the task, even during a query.
    pub(super) fn start<D: Describe + 'static>(
        mut catalog: D,
        mut timeouts: DescribeTimeouts<D::Error>,
        next_request: impl AsyncFn(&mut D, &mut mpsc::Receiver<Request>) -> Option<Request> + 'static,
    ) -> Self {
        let (requests, mut incoming) = mpsc::channel(1);
        let (outgoing, responses) = mpsc::channel(1);
        tokio::task::spawn_local(async move {
            let work = async {
                let mut next_recheck_at = Instant::now();
                while let Some(request) = next_request(&mut catalog, &mut incoming).await {
                    if matches!(&request, Request::Name(request) if request.is_recheck) {
                        if Instant::now() < next_recheck_at {
                            sleep_until(next_recheck_at).await;
                        }
                        next_recheck_at = Instant::now() + RECHECK_INTERVAL;
                    }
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
        let request = Request::Description { relation, table: table.clone() };
        self.requests.try_send(request).map_err(|_| DescribeError::Exited)
    }

    /// Requests the current name of a table.
    pub(super) fn request_name(&self, request: NameRequest) -> Result<(), DescribeError> {
        self.requests.try_send(Request::Name(request)).map_err(|_| DescribeError::Exited)
    }

    /// Waits for the result of the request. Cancel-safe.
    pub(super) async fn response(&mut self) -> Result<Response, DescribeError> {
        match self.responses.recv().await {
            Some(response) => response,
            // Report the task's exit once, or the driver's loop would spin.
            None if self.has_exited => std::future::pending().await,
            None => {
                self.has_exited = true;
                Err(DescribeError::Exited)
            }
        }
    }
}

impl<E: Into<Problem>> DescribeTimeouts<E> {
    async fn describe_with_retries<D: Describe<Error = E>>(
        &mut self,
        catalog: &mut D,
        request: &Request,
    ) -> Result<Response, DescribeError> {
        let mut heard_at = Instant::now();
        loop {
            let error = match request.run(catalog).await {
                Ok(response) => {
                    self.backoff.reset();
                    return Ok(response);
                }
                Err(error) => error,
            };
            if !(self.is_silence)(&error) {
                heard_at = Instant::now();
            }
            let wait = self.backoff.next_wait();
            events::undescribed(request.table(), error.into(), self.backoff.tries(), wait);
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
pub(crate) fn describer_for(settings: &Settings, endpoint: &Endpoint, seed: u64) -> Describer {
    let source = settings.source();
    let retry = settings.retry();
    let catalog = CatalogReader::new(source.connection().clone(), endpoint.clone());
    let backoff = Backoff::new(retry.initial(), retry.max(), seed);
    let is_silence = |error: &PostgresError| !matches!(error, PostgresError::Server { .. });
    let timeouts = DescribeTimeouts { backoff, silence: source.wal_sender_timeout(), is_silence };
    Describer::start(catalog, timeouts, stay_connected_until_request)
}

/// Keeps the catalog's session open, so that an event needs no new login. A server refuses logins during a smart
/// shutdown or when it is full, while the application's open sessions still write events.
async fn stay_connected_until_request(
    catalog: &mut CatalogReader,
    incoming: &mut mpsc::Receiver<Request>,
) -> Option<Request> {
    loop {
        // The error is reported if it still occurs for a request.
        let watcher = catalog.connect().await.ok();
        let reconnect_is_due = async {
            if let Some(mut watcher) = watcher {
                watcher.ended().await;
            }
            sleep(RECONNECT_PAUSE).await;
        };
        tokio::select! {
            request = incoming.recv() => return request,
            () = reconnect_is_due => {}
        }
    }
}
