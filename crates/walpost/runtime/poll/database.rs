//! Runs the poller's requests in three tasks, so that reads, writes and lease renewals do not wait for each other.

use crate::operations::pausing;
use crate::operations::reconfiguring::publisher::source;
use crate::telemetry::log::instance;
use std::cell::{Cell, Ref, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use walpost_postgres::own_records::pause::Pauses;

use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;
use walpost_core::codes;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::poll::{Grant, Outcomes, Read, Request, Rows};
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting::{Lifetime, raise};
use walpost_core::problem::subject::Subject;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql::Session;
use walpost_postgres::poll::held::{HeldOutcomes, WriteError};
use walpost_postgres::poll::rejected::RejectedRows;
use walpost_postgres::poll::write::Written;
use walpost_postgres::poll::{PolledTable, Reader, Sweep};

use super::membership::Membership;
use super::topics::Topics;
use crate::backends::database::STATEMENT_TIMEOUT;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::error::SetupError;
use crate::operations::setting_up::polled::Polled;
use crate::operations::setting_up::schema::Schema;
use crate::telemetry::server::wall_clock;

/// The result of a request. An error is its message.
pub(super) enum Response {
    Leased(Result<Grant, Problem>),
    /// The rows, and the column of each value that their records do not preserve. Also why a bucket waits for a
    /// schema, if one does, and the server's time.
    Read(Result<(Vec<Rows>, Vec<Arc<str>>), Problem>, Option<Failure>, Duration),
    /// The outcomes, and which of them were not stored.
    Written(Vec<Outcomes>, Result<Written, Problem>),
    Swept(Result<Sweep, Problem>),
    /// The outcomes that were held, after another attempt to store them. It answers no request.
    Retried(Vec<Outcomes>, Written),
    /// What an operator has paused. It precedes the result of each lease request that has succeeded.
    Paused(Pauses),
}

struct Shared {
    settings: Settings,
    table: PolledTable,
    membership: Membership,
    topics: Topics,
    /// Only the task for writes changes it.
    held: RefCell<HeldOutcomes>,
    /// The pauses that were read last, and the number of reads so far.
    pauses: RefCell<(Pauses, u64)>,
    /// The revision of the pauses that the poller has applied.
    applied: Cell<u64>,
}

pub(super) struct Database {
    shared: Rc<Shared>,
    /// The tasks for leases, reads and writes.
    workers: [(UnboundedSender<Request>, JoinHandle<Worker>); 3],
    responses: UnboundedReceiver<Response>,
}

impl Database {
    pub(super) fn start(settings: &Settings, table: PolledTable, membership: Membership) -> Self {
        let topics = Topics::new(settings.sink());
        let shared = Rc::new(Shared {
            settings: settings.clone(),
            table,
            membership,
            topics,
            held: RefCell::default(),
            pauses: RefCell::default(),
            applied: Cell::new(0),
        });
        let (sender, responses) = unbounded_channel();
        let workers = [(); 3].map(|()| {
            let (requests, receiver) = unbounded_channel();
            let worker = Worker { shared: Rc::clone(&shared), session: None, reader: None, table_oid: None };
            (requests, tokio::task::spawn_local(worker.run(receiver, sender.clone())))
        });
        Self { shared, workers, responses }
    }

    pub(super) fn send(&self, request: Request) {
        let [leases, reads, writes] = &self.workers;
        let (requests, _) = match request {
            Request::Lease(_) | Request::IdleLease(_) => leases,
            Request::Read(_) => reads,
            _ => writes,
        };
        // A worker ends only when its sender is dropped.
        let _ = requests.send(request);
    }

    pub(super) fn topics(&self) -> &Topics {
        &self.shared.topics
    }

    /// Lets the next lease request confirm this revision of the pauses.
    pub(super) fn confirm_pauses(&self, revision: u64) {
        self.shared.applied.set(revision);
    }

    pub(super) fn held(&self) -> Ref<'_, HeldOutcomes> {
        self.shared.held.borrow()
    }

    /// Waits for the next response. Cancel-safe.
    pub(super) async fn next(&mut self) -> Response {
        match self.responses.recv().await {
            Some(response) => response,
            None => std::future::pending().await,
        }
    }

    /// Gives up the leases, after any renewal that is still running.
    pub(super) async fn leave(self) -> Result<(), PostgresError> {
        let [(requests, task), ..] = self.workers;
        drop(requests);
        let Ok(Worker { session: Some(session), .. }) = task.await else { return Ok(()) };
        self.shared.membership.instance.leave(&session, &self.shared.table).await
    }
}

impl Shared {
    /// Performs a lease request. It reads the pauses only once that has registered the instance. An instance that cannot
    /// use all of the relay's tables lets its leases expire.
    async fn lease(
        &self,
        sql: &Session,
        released: &[u8],
        renewal_age: Duration,
        responses: &UnboundedSender<Response>,
    ) -> Result<Grant, SetupError> {
        Schema::read(sql, &self.settings).await?.map_err(|finding| CommandError::refusal(&finding))?;
        let grant = self.membership.lease(sql, &self.table, released, renewal_age).await?;
        let pauses = self.read_pauses(sql).await?;
        if pauses.revision == self.applied.get() {
            pauses.confirm(sql, &source(&self.settings), instance(), false).await?;
        }
        self.announce(pauses, responses);
        Ok(grant)
    }

    async fn read_pauses(&self, sql: &Session) -> Result<Pauses, PostgresError> {
        let known = self.pauses.borrow().0.clone();
        pausing::follow(sql, &self.settings, &known).await
    }

    fn announce(&self, pauses: Pauses, responses: &UnboundedSender<Response>) {
        self.pauses.replace_with(|(_, reads)| (pauses.clone(), *reads + 1));
        // The driver may have stopped listening.
        let _ = responses.send(Response::Paused(pauses));
    }

    fn pause_reads(&self) -> u64 {
        self.pauses.borrow().1
    }
}

/// What the sweeps remember.
#[derive(Default)]
struct Sweeper {
    unreleased: RejectedRows,
    /// Whether the last count has found rows of a paused topic, and no search has come back empty since.
    has_paused_rows: bool,
    /// The number of reads of the pauses before each of the last sweeps.
    pause_reads: [u64; 3],
}

impl Sweeper {
    async fn sweep(
        &mut self,
        shared: &Shared,
        sql: &Session,
        responses: &UnboundedSender<Response>,
    ) -> Result<Sweep, SetupError> {
        // An instance without its sink makes no lease request, and must still show a pause.
        let reads = shared.pause_reads();
        if reads == self.pause_reads[0] {
            let pauses = shared.read_pauses(sql).await?;
            if shared.pause_reads() == reads {
                shared.announce(pauses, responses);
            }
        }
        self.pause_reads = [self.pause_reads[1], self.pause_reads[2], reads];
        if self.has_paused_rows {
            let paused = shared.pauses.borrow().0.paused();
            let released = shared.table.release_resumed(sql, &paused).await?;
            if released > 0 {
                return Ok(Sweep { released, ..Sweep::default() });
            }
            // The search reads every parked row, so it waits until the sweeps have released those.
            self.has_paused_rows = false;
        }
        let sweep = shared.table.sweep(sql, &mut self.unreleased).await?;
        if sweep.released == 0 {
            self.has_paused_rows = sweep.parked_rows.paused > 0;
        }
        Ok(sweep)
    }
}

/// One session, which is replaced after any error, because a failover may have made its server a standby.
struct Worker {
    shared: Rc<Shared>,
    session: Option<Session>,
    reader: Option<Reader>,
    /// The table that the last read found under the outbox's name.
    table_oid: Option<u32>,
}

impl Worker {
    async fn run(mut self, mut requests: UnboundedReceiver<Request>, responses: UnboundedSender<Response>) -> Self {
        let shared = Rc::clone(&self.shared);
        let Shared { table, membership, topics, held, .. } = &*shared;
        let mut sweeper = Sweeper::default();
        while let Some(request) = requests.recv().await {
            let response = match request {
                Request::Lease(released) => {
                    let work = async |sql: &Session| shared.lease(sql, &released, Duration::ZERO, &responses).await;
                    Response::Leased(self.attempt(work).await)
                }
                Request::IdleLease(renewal_age) => {
                    let work = async |sql: &Session| shared.lease(sql, &[], renewal_age, &responses).await;
                    Response::Leased(self.attempt(work).await)
                }
                Request::Read(read) => {
                    let mut reader = self.reader.take().unwrap_or_else(|| Reader::new(table.clone()));
                    reader.leave_out(&held.borrow());
                    let work = async |sql: &Session| {
                        membership.require()?;
                        read_rows(sql, &mut reader, &read, &shared.settings).await
                    };
                    let rows = self.attempt(work).await;
                    topics.look_up(rows.as_deref().unwrap_or_default()).await;
                    self.notice_replacement(reader.table_oid());
                    let reader = self.reader.insert(reader);
                    let hold = reader.hold_reason().map(|reason| Failure::new(Class::Route, reason));
                    Response::Read(rows.map(|rows| (rows, reader.take_lossy_values())), hold, reader.server_time())
                }
                Request::Write(outcomes) => {
                    let work = async |sql: &Session| {
                        let mut updated = held.borrow().clone();
                        let written = updated.write(table, sql, &outcomes).await.map_err(write_failure)?;
                        held.replace(updated);
                        Ok(written)
                    };
                    let written = self.attempt(work).await;
                    Response::Written(outcomes, written)
                }
                _ => {
                    let work = async |sql: &Session| {
                        let waiting = held.borrow().clone();
                        if !waiting.is_empty() {
                            let (remaining, written) = waiting.retry(table, sql).await.map_err(write_failure)?;
                            held.replace(remaining);
                            let _ = responses.send(Response::Retried(waiting.outcomes(), written));
                        }
                        sweeper.sweep(&shared, sql, &responses).await
                    };
                    Response::Swept(self.attempt(work).await)
                }
            };
            // The driver may have stopped listening.
            let _ = responses.send(response);
        }
        self
    }

    /// Warns if another table has taken the outbox's name, because nothing publishes the rows of the former one.
    fn notice_replacement(&mut self, oid: Option<u32>) {
        let Some(oid) = oid else { return };
        if let Some(former_oid) = self.table_oid.replace(oid).filter(|former| *former != oid) {
            let table = &self.shared.table.outbox().table;
            let message = "another table now has the outbox's name, and the relay polls that one";
            let hint = "if the former table still exists, copy its unsent rows to the new one";
            let finding = Finding::warning(codes::POLL_TABLE_REPLACED, Subject::outbox(table), message, hint);
            raise!(finding, Lifetime::HOUR, %table, former_oid);
        }
    }

    async fn attempt<T>(&mut self, work: impl AsyncFnOnce(&Session) -> Result<T, SetupError>) -> Result<T, Problem> {
        let result = async {
            let session = match self.session.take().filter(|session| !session.is_closed()) {
                Some(session) => session,
                None => connect(&self.shared.settings).await?,
            };
            let result = work(&session).await?;
            self.session = Some(session);
            Ok::<_, SetupError>(result)
        };
        result.await.map_err(Problem::from)
    }
}

/// Opens a session that repeats its statements.
pub(super) async fn connect(settings: &Settings) -> Result<Session, PostgresError> {
    let mut session = settings.connect(STATEMENT_TIMEOUT).await?;
    session.finish_without_client();
    session.keep_plans().await?;
    Ok(session)
}

fn write_failure(error: WriteError) -> SetupError {
    match error {
        WriteError::Statement(error) => error.into(),
        WriteError::TooManyRows(message) => CommandError::new(Exit::SourceRefused, message).into(),
    }
}

/// Reads rows. If the table has changed, binds the router again, and leaves the rows for the next read.
async fn read_rows(
    sql: &Session,
    reader: &mut Reader,
    read: &Read,
    settings: &Settings,
) -> Result<Vec<Rows>, SetupError> {
    const UNDEFINED_COLUMN: &str = "42703";
    let error = match reader.read(sql, read, wall_clock()).await {
        Ok(Some(rows)) => return Ok(rows),
        Ok(None) => None,
        Err(error) if error.sqlstate() == Some(UNDEFINED_COLUMN) => Some(error),
        Err(error) => return Err(error.into()),
    };
    if let Some(polled) = Polled::of(settings) {
        *reader = Reader::new(polled.open(sql, None).await?);
    }
    error.map_or(Ok(Vec::new()), |error| Err(error.into()))
}
