//! SQL sessions with a statement timeout, and a [`Watcher`] that reports when and why a session ended.
//!
//! The watcher keeps walpost from delaying a PostgreSQL shutdown. The server ends SQL sessions first and walsenders
//! last, so the relay closes its stream as soon as the watched session ends for any reason.
//!
//! Every statement has two deadlines: the server's `statement_timeout`, and a slightly later one in the client, because
//! a frozen or unreachable server cannot enforce its own.
//!
//! A statement takes one round trip. Statements that are awaited together share it, and the server runs them in order.
//! Behind a pooler, they are sent one transaction at a time instead, and [`backend`] says how one is detected.
//! Cast a result column whose type is not built in, because the client would have to ask for that type in mid-result.
//!
//! A session can hang while the server is healthy, and its watcher then reports nothing. A caller that detects this
//! with [`Session::ping`] calls [`Session::give_up`], which notifies the watchers as if the session had ended.
//!
//! A session never reconnects. Its owner opens a new one.

mod backend;
mod client_check;
mod facts;
mod gate;
mod own_tables;
mod plans;
pub(super) mod pooled;
mod settings;
mod transport;

use std::collections::HashMap;
use std::fmt::Display;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_core::Stream as _;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_postgres::row::RowIndex;
use tokio_postgres::types::{FromSql, FromSqlOwned, PgLsn, ToSql};
use tokio_postgres::{Client, Config, CopyOutStream, Row, RowStream, Statement};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::table::TableName;

pub(crate) use self::client_check::FINISH_WITHOUT_CLIENT;
pub use self::own_tables::{OwnTable, TableAccess};
pub(crate) use self::own_tables::{TO_READ, TO_WRITE};
pub(crate) use self::plans::abandon_plans;
pub(crate) use self::pooled::TextRow;
use crate::client::connection::{ChannelBinding, ConnectionSettings, Endpoint, TEXT_FORMS, attempt};
use crate::client::error::{Error, Phase};
use crate::client::protection::Protection;

pub(crate) type Parameter<'a> = &'a (dyn ToSql + Sync);

/// How long the client waits for a response after the statement timeout.
const RESPONSE_GRACE: Duration = Duration::from_secs(5);

/// Turns `transaction_timeout` off. Servers before PostgreSQL 17 reject the setting as a start-up option.
pub(crate) const NO_TRANSACTION_TIMEOUT: &str = "SELECT pg_catalog.set_config('transaction_timeout', '0', false) \
     WHERE pg_catalog.current_setting('transaction_timeout', true) IS NOT NULL";

/// The statement timeout of a session that reads whole tables or long stretches of WAL. TCP keepalives detect a dead
/// server meanwhile.
pub const BULK_TIMEOUT: Duration = Duration::from_hours(7 * 24);

/// The settings of a transaction that may be lost in a failover, and must not wait for a standby or a lock.
pub(crate) const BACKGROUND_WRITE: &str = "SET LOCAL synchronous_commit = local; SET LOCAL lock_timeout = '1s'";

/// An open SQL session.
pub struct Session {
    client: Client,
    endpoint: Endpoint,
    protection: Protection,
    end: watch::Sender<Option<Arc<Error>>>,
    statement_timeout: Duration,
    /// For a stateless session, the statement that applies its settings to one transaction.
    local_settings: Option<String>,
    repeated: Mutex<settings::Repeated>,
    /// The statement that sets the isolation level and the access mode of a stateless session's transactions.
    transaction_mode: &'static str,
    peer: pooled::Peer,
    /// The prepared statements of [`Session::query_prepared`].
    prepared: Mutex<HashMap<&'static str, Statement>>,
    plans: Mutex<plans::Plans>,
    /// `None` unless the session [keeps facts](Session::keep_facts).
    facts: Mutex<Option<facts::Facts>>,
    own_tables: Mutex<own_tables::OwnTables>,
    /// When the last statement ended, and so when the server began the next one in its queue.
    answered_at: Mutex<Instant>,
    is_observer: bool,
}

/// Reports when a session has ended. It can outlive the session.
#[derive(Clone)]
pub struct Watcher(watch::Receiver<Option<Arc<Error>>>);

impl Session {
    /// Connects to the first server in the list that accepts writes, or else to the first standby that responds.
    ///
    /// # Errors
    /// No server accepted the connection. The error is that of the last one.
    pub async fn connect(settings: &ConnectionSettings, statement_timeout: Duration) -> Result<Self, Error> {
        let mut attempts = Vec::new();
        let mut standby = None;
        for endpoint in settings.endpoints() {
            match Self::attempt(settings, endpoint, statement_timeout).await {
                Ok(session) if settings.endpoints().len() == 1 => return Ok(session),
                Ok(session) => match session.is_in_recovery().await {
                    Ok(false) => return Ok(session),
                    Ok(true) => standby = standby.or(Some(session)),
                    Err(error) => attempts.push((endpoint, error)),
                },
                Err(error) => attempts.push((endpoint, error)),
            }
        }
        standby.ok_or_else(|| Error::from_attempts(settings, attempts))
    }

    /// Connects to one server. The connect timeout covers the whole operation.
    ///
    /// # Errors
    /// The server is unreachable, rejected the connection, or timed out.
    pub async fn connect_to(
        settings: &ConnectionSettings,
        endpoint: &Endpoint,
        statement_timeout: Duration,
    ) -> Result<Self, Error> {
        let attempt = Self::attempt(settings, endpoint, statement_timeout).await;
        attempt.map_err(|error| error.with_servers(settings, std::slice::from_ref(endpoint)))
    }

    async fn attempt(
        settings: &ConnectionSettings,
        endpoint: &Endpoint,
        statement_timeout: Duration,
    ) -> Result<Self, Error> {
        let after = settings.connect_timeout();
        let open = Self::open(settings, endpoint, statement_timeout);
        tokio::time::timeout(after, open).await.unwrap_or(Err(Error::Deadline { phase: Phase::Connecting, after }))
    }

    async fn open(
        settings: &ConnectionSettings,
        endpoint: &Endpoint,
        statement_timeout: Duration,
    ) -> Result<Self, Error> {
        let settings = &settings.with_current_login();
        let config = config(settings, statement_timeout);
        let log_in = |attempt| transport::log_in(settings, endpoint, config.clone(), attempt);
        let transport::LoggedIn { client, connection, endpoint, protection, gate } =
            attempt::connect(settings, endpoint, log_in).await?;
        let end = watch::Sender::new(None);
        let notify = end.clone();
        tokio::spawn(async move {
            let error = match connection.await {
                Ok(()) => Error::Ended,
                Err(error) => Error::from_sql(error, Phase::Query),
            };
            notify.send_replace(Some(Arc::new(error)));
        });
        let local_settings = settings.is_stateless.then(|| pooled::local_settings(statement_timeout));
        let mut session = Self {
            client,
            endpoint,
            protection,
            end,
            statement_timeout,
            local_settings,
            repeated: Mutex::default(),
            transaction_mode: pooled::READ_COMMITTED,
            peer: pooled::Peer::Server,
            prepared: Mutex::default(),
            plans: Mutex::default(),
            facts: Mutex::default(),
            own_tables: Mutex::default(),
            answered_at: Mutex::new(Instant::now()),
            is_observer: false,
        };
        if !settings.is_stateless {
            let claim = session.claim_backend(session.announced_pid().await);
            let (is_own, ()) = tokio::try_join!(biased; claim, session.reject_fenced(settings))?;
            if is_own {
                return Ok(session);
            }
        }
        gate.set(true);
        let (peer, checks_client) = session.identify_peer().await?;
        session.peer = peer;
        if checks_client {
            session.local_settings = Some(pooled::with_client_check(statement_timeout));
        }
        if !settings.is_stateless {
            session.share_backend().await?;
        }
        gate.set(session.peer != pooled::Peer::Server);
        Ok(session)
    }

    /// Lets a stateless session's transactions run to their end even if this process dies. A poller's do so,
    /// because they may delete outbox rows.
    pub fn finish_without_client(&mut self) {
        if self.is_stateless() {
            self.local_settings = Some(pooled::local_settings(self.statement_timeout));
        }
    }

    /// With `target_session_attrs=read-write`, fails if `default_transaction_read_only` fences the primary or
    /// its database. A role's own default is no fence.
    ///
    /// # Errors
    /// The primary is fenced, or the session has ended.
    pub async fn reject_fenced(&self, settings: &ConnectionSettings) -> Result<(), Error> {
        const FENCE: &str = "
            SELECT FROM pg_settings
            WHERE name = 'default_transaction_read_only' AND reset_val = 'on' AND NOT pg_is_in_recovery() AND NOT EXISTS (
                SELECT FROM pg_db_role_setting
                WHERE setrole = (SELECT oid FROM pg_roles WHERE rolname = session_user)
                  AND setconfig::text ~ 'default_transaction_read_only')";
        if !settings.needs_writable || self.query(FENCE, &[]).await?.is_empty() {
            return Ok(());
        }
        Err(Error::Unreachable {
            servers: self.endpoint.to_string(),
            reason: "default_transaction_read_only is on, and target_session_attrs is read-write".to_owned(),
            hint: "point source.url at the new primary. To publish the rest of this server's events, remove that \
                   parameter",
        })
    }

    pub(crate) async fn is_in_recovery(&self) -> Result<bool, Error> {
        let row = self.query_one("SELECT pg_catalog.pg_is_in_recovery()", &[]).await?;
        field(&row, 0)
    }

    /// Runs statements and discards their results.
    ///
    /// # Errors
    /// A statement failed, in which case the later ones did not run, or the server did not respond.
    pub async fn execute_batch(&self, statements: &str) -> Result<(), Error> {
        if self.is_shared() {
            let start = format!("{}; {}", self.transaction_mode, self.local_settings());
            return self.execute_bare(&format!("{start}; {statements}")).await;
        }
        self.execute_bare(statements).await
    }

    /// Like [`execute_batch`](Self::execute_batch), but a shared session does not put its settings first. Use it for
    /// statements that begin, continue or end a transaction.
    pub(crate) async fn execute_bare(&self, statements: &str) -> Result<(), Error> {
        self.with_timeout(self.client.batch_execute(statements)).await
    }

    /// Runs a statement and returns all of its rows.
    pub(crate) async fn query(&self, statement: &str, parameters: &[Parameter<'_>]) -> Result<Vec<Row>, Error> {
        // Callers await many statements together, so these large futures are kept off the stack.
        if self.is_stateless() {
            return Box::pin(self.query_unnamed(statement, parameters)).await;
        }
        self.query_bare(statement, parameters).await
    }

    /// Like [`query`](Self::query), for a statement of a transaction that has [begun](Self::begin).
    pub(crate) async fn query_bare(&self, statement: &str, parameters: &[Parameter<'_>]) -> Result<Vec<Row>, Error> {
        Box::pin(self.with_timeout(self.client.query_typed(statement, &pooled::typed(parameters)))).await
    }

    /// Like [`query`](Self::query), but keeps the statement prepared. Use it for a catalog query that runs for each
    /// outbox or periodically, because planning it takes much longer than running it. Its result columns must not
    /// depend on a table that a migration can change.
    pub(crate) async fn query_prepared(
        &self,
        statement: &'static str,
        parameters: &[Parameter<'_>],
    ) -> Result<Vec<Row>, Error> {
        if self.is_stateless() {
            return self.query(statement, parameters).await;
        }
        let cached = self.prepared().get(statement).cloned();
        if let Some(prepared) = cached {
            return Box::pin(self.with_timeout(self.client.query(&prepared, parameters))).await;
        }
        // Waiting for the prepared statement would take another round trip.
        let prepare = Box::pin(self.with_timeout(self.client.prepare(statement)));
        let (rows, prepared) = tokio::try_join!(biased; self.query(statement, parameters), prepare)?;
        self.prepared().insert(statement, prepared);
        Ok(rows)
    }

    /// Like [`query_prepared`](Self::query_prepared), for a statement that returns exactly one row.
    pub(crate) async fn query_one_prepared(
        &self,
        statement: &'static str,
        parameters: &[Parameter<'_>],
    ) -> Result<Row, Error> {
        pooled::only(self.query_prepared(statement, parameters).await?)
    }

    /// Runs a statement [for each table](crate::catalog_sql::for_each_table), and returns the rows of each one.
    pub(crate) async fn query_for_each(
        &self,
        statement: &'static str,
        tables: &[&TableName],
    ) -> Result<Vec<Vec<Row>>, Error> {
        let mut rows_by_table = vec![Vec::new(); tables.len()];
        if tables.is_empty() {
            return Ok(rows_by_table);
        }
        let schemas: Vec<&str> = tables.iter().map(|name| name.schema.as_str()).collect();
        let names: Vec<&str> = tables.iter().map(|name| name.table.as_str()).collect();
        for row in self.query_prepared(statement, &[&schemas, &names]).await? {
            let place: i64 = field(&row, "place")?;
            let rows = usize::try_from(place - 1).ok().and_then(|index| rows_by_table.get_mut(index));
            rows.ok_or(Error::Unexpected { what: "the place of a table", value: place.to_string() })?.push(row);
        }
        Ok(rows_by_table)
    }

    fn prepared(&self) -> MutexGuard<'_, HashMap<&'static str, Statement>> {
        self.prepared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs a statement and returns its rows as they arrive. The session runs nothing else until all are read. A
    /// session of poll mode must have [begun](Self::begin) a transaction.
    pub(crate) async fn stream(&self, statement: &str, parameters: &[Parameter<'_>]) -> Result<Results, Error> {
        if self.is_shared() {
            return Box::pin(self.stream_alone(statement, parameters)).await;
        }
        let rows = self.with_timeout(self.client.query_typed_raw(statement, pooled::typed(parameters))).await?;
        Ok(Results::Streamed(Box::pin(rows)))
    }

    /// Returns the first column of each row.
    pub(crate) async fn query_values<T: FromSqlOwned>(
        &self,
        statement: &str,
        parameters: &[Parameter<'_>],
    ) -> Result<Vec<T>, Error> {
        self.query(statement, parameters).await?.iter().map(|row| field(row, 0)).collect()
    }

    /// Returns the first column of the only row.
    pub(crate) async fn query_value<T: FromSqlOwned>(
        &self,
        statement: &str,
        parameters: &[Parameter<'_>],
    ) -> Result<T, Error> {
        field(&self.query_one(statement, parameters).await?, 0)
    }

    /// Runs a statement that returns exactly one row.
    pub(crate) async fn query_one(&self, statement: &str, parameters: &[Parameter<'_>]) -> Result<Row, Error> {
        pooled::only(self.query(statement, parameters).await?)
    }

    /// Like [`query_one`](Self::query_one), with `limit` as the statement timeout.
    pub(crate) async fn query_one_within(
        &self,
        limit: Duration,
        statement: &str,
        parameters: &[Parameter<'_>],
    ) -> Result<Row, Error> {
        if self.is_stateless() {
            return pooled::only(Box::pin(self.query_unnamed_within(limit, statement, parameters)).await?);
        }
        let set = |limit: Duration| format!("SET statement_timeout = {}", limit.as_millis());
        self.execute_batch(&set(limit)).await?;
        let result = within(limit.saturating_add(RESPONSE_GRACE), self.client.query_one(statement, parameters)).await;
        // A session that timed out would not respond to another statement either.
        if !matches!(result, Err(Error::Deadline { .. })) {
            // If this fails, the result is still valid. The session has either ended or keeps the longer timeout.
            let _ = self.execute_batch(&set(self.statement_timeout)).await;
        }
        result.inspect_err(|error| self.forget_own_tables_after(error))
    }

    /// Checks that the session responds within `after`. It sends an empty query, which no lock can block.
    ///
    /// # Errors
    /// The session has ended, or the server did not respond.
    pub async fn ping(&self, after: Duration) -> Result<(), Error> {
        within(after, self.client.batch_execute("")).await
    }

    /// Notifies the watchers that the session has ended because of `reason`.
    pub fn give_up(&self, reason: Error) {
        self.end.send_replace(Some(Arc::new(reason)));
    }

    async fn with_timeout<T>(
        &self,
        result: impl Future<Output = Result<T, tokio_postgres::Error>>,
    ) -> Result<T, Error> {
        let after = self.statement_timeout.saturating_add(RESPONSE_GRACE);
        let mut result = pin!(result);
        let mut started_at = Instant::now();
        loop {
            let outcome = tokio::time::timeout(after.saturating_sub(started_at.elapsed()), &mut result).await;
            let mut answered_at = self.answered_at.lock().unwrap_or_else(PoisonError::into_inner);
            match outcome {
                Ok(result) => {
                    *answered_at = Instant::now();
                    let result = result.map_err(|error| Error::from_sql(error, Phase::Query));
                    return result.inspect_err(|error| self.forget_own_tables_after(error));
                }
                // The statement was queued behind others.
                Err(_) if *answered_at > started_at => started_at = *answered_at,
                Err(_) => return Err(Error::Deadline { phase: Phase::Query, after }),
            }
        }
    }

    /// Declares that the session only looks at another role's relay. It then needs no privilege to write to
    /// walpost's tables, or to replicate.
    pub fn become_observer(&mut self) {
        self.is_observer = true;
    }

    /// Returns whether the session has [become an observer](Self::become_observer).
    #[must_use]
    pub fn is_observer(&self) -> bool {
        self.is_observer
    }

    /// Returns the server that this session connected to. The replication session must use the same one.
    #[must_use]
    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Returns whether the connection is encrypted, and how far the server is verified.
    #[must_use]
    pub fn protection(&self) -> Protection {
        self.protection
    }

    /// Returns whether the session has ended.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.client.is_closed()
    }

    /// Returns a watcher that reports when this session ends.
    #[must_use]
    pub fn watcher(&self) -> Watcher {
        Watcher(self.end.subscribe())
    }

    /// Runs statements in one transaction. A duration replaces the client-side timeout for its statement; the caller
    /// must then set the server's `statement_timeout` to match in an earlier statement.
    pub(crate) async fn transact<'a>(
        &mut self,
        statements: impl IntoIterator<Item = (&'a str, Option<Duration>)>,
    ) -> Result<(), Error> {
        self.require_own_backend("the set-up of WAL mode")?;
        // The statements may change the owners of tables. Nothing else can use the session until they end.
        self.forget_own_tables();
        let ours = self.statement_timeout;
        let after = |limit: Option<Duration>| limit.unwrap_or(ours).saturating_add(RESPONSE_GRACE);
        let transaction = within(after(None), self.client.transaction()).await?;
        for (statement, limit) in statements {
            within(after(limit), transaction.batch_execute(statement)).await?;
        }
        within(after(None), transaction.commit()).await
    }

    /// Starts a `COPY … TO STDOUT`. The caller applies its own timeout to the rows.
    pub(crate) async fn copy_out(&mut self, statement: &str) -> Result<CopyOutStream, Error> {
        self.with_timeout(self.client.copy_out(statement)).await
    }

    /// Returns the underlying client, for callers that apply their own timeout.
    pub(crate) fn client_mut(&mut self) -> &mut Client {
        &mut self.client
    }
}

/// The unread rows of a statement.
pub(crate) enum Results {
    Streamed(Pin<Box<RowStream>>),
    Buffered(std::vec::IntoIter<Row>),
}

impl Results {
    pub(crate) fn buffered(rows: Vec<Row>) -> Self {
        Self::Buffered(rows.into_iter())
    }

    pub(crate) async fn next(&mut self) -> Result<Option<Row>, Error> {
        match self {
            Self::Streamed(rows) => {
                let row = poll_fn(|context| rows.as_mut().poll_next(context)).await;
                row.transpose().map_err(|error| Error::from_sql(error, Phase::Query))
            }
            Self::Buffered(rows) => Ok(rows.next()),
        }
    }
}

async fn within<T>(
    after: Duration,
    result: impl Future<Output = Result<T, tokio_postgres::Error>>,
) -> Result<T, Error> {
    match tokio::time::timeout(after, result).await {
        Ok(result) => result.map_err(|error| Error::from_sql(error, Phase::Query)),
        Err(_) => Err(Error::Deadline { phase: Phase::Query, after }),
    }
}

impl Watcher {
    /// Waits until the session has ended and returns the reason. Cancel-safe, and may be called repeatedly.
    pub async fn ended(&mut self) -> Arc<Error> {
        match self.0.wait_for(Option::is_some).await {
            Ok(error) => error.clone().unwrap_or_else(|| Arc::new(Error::Ended)),
            // The connection task was dropped without reporting, which means that the runtime is shutting down.
            Err(_) => Arc::new(Error::Ended),
        }
    }
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session").field("endpoint", &self.endpoint).finish_non_exhaustive()
    }
}

fn config(settings: &ConnectionSettings, statement_timeout: Duration) -> Config {
    let mut config = Config::new();
    config.user(settings.user()).dbname(settings.database());
    config.channel_binding(match settings.tls().channel_binding {
        ChannelBinding::Disable => tokio_postgres::config::ChannelBinding::Disable,
        ChannelBinding::Prefer => tokio_postgres::config::ChannelBinding::Prefer,
        ChannelBinding::Require => tokio_postgres::config::ChannelBinding::Require,
    });
    let timeout = statement_timeout.as_millis();
    // The fixed search_path keeps user-defined functions and operators from shadowing the built-in ones. JIT is off
    // because the planner overestimates some catalog queries and would spend 100 ms compiling a 1 ms query.
    let ours = format!("{TEXT_FORMS} -c statement_timeout={timeout} -c search_path=pg_catalog -c jit=off");
    let options = settings.options_with(if settings.is_stateless { "" } else { &ours });
    if !options.is_empty() {
        config.options(options);
    }
    config.application_name(settings.application_name());
    config
}

/// Reads a column of a row by name or index.
pub(crate) fn field<'a, T: FromSql<'a>>(row: &'a Row, column: impl RowIndex + Display) -> Result<T, Error> {
    row.try_get(column).map_err(|error| Error::from_sql(error, Phase::Query))
}

/// Reads a table's name from two columns.
pub(crate) fn table_name(row: &Row, schema: &str, table: &str) -> Result<TableName, Error> {
    Ok(TableName { schema: field(row, schema)?, table: field(row, table)? })
}

/// Reads a nullable `pg_lsn` column.
pub(crate) fn lsn(row: &Row, column: &str) -> Result<Option<Lsn>, Error> {
    let lsn: Option<PgLsn> = field(row, column)?;
    Ok(lsn.map(|lsn| Lsn::new(lsn.into())))
}

#[cfg(test)]
pub(crate) mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::client::connection::TlsMode;

    /// The response to a statement that returns no rows.
    pub(crate) const DONE: &[u8] = b"C\0\0\0\x0DSELECT 0\0Z\0\0\0\x05I";

    /// Acts as a server that accepts any login, sends one of `responses` for each message, and then hangs.
    async fn answer_and_freeze(mut client: TcpStream, responses: Vec<Vec<u8>>) -> std::io::Result<()> {
        const WELCOME: &[u8] = b"R\0\0\0\x08\0\0\0\0Z\0\0\0\x05I";
        const SETTINGS_CHANGED: &[u8] = b"C\0\0\0\x0DSELECT 6\0Z\0\0\0\x05I";
        let mut ignored = [0; 4096];
        for response in [WELCOME, SETTINGS_CHANGED].into_iter().chain(responses.iter().map(Vec::as_slice)) {
            let _ = client.read(&mut ignored).await?;
            client.write_all(response).await?;
        }
        while client.read(&mut ignored).await? > 0 {}
        Ok(())
    }

    /// Starts an `answer_and_freeze` server that accepts one connection.
    pub(crate) async fn frozen_server(responses: Vec<Vec<u8>>) -> ConnectionSettings {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = Endpoint::new("127.0.0.1", listener.local_addr().unwrap().port());
        tokio::spawn(async move {
            let (client, _) = listener.accept().await?;
            answer_and_freeze(client, responses).await
        });
        ConnectionSettings::new(endpoint, "u", "d")
            .with_tls(crate::client::connection::TlsSettings { mode: TlsMode::Disable, ..Default::default() })
    }

    /// Connects to a server that sends `responses` and then hangs.
    pub(crate) async fn scripted(responses: Vec<Vec<u8>>) -> Session {
        let settings = frozen_server(responses).await;
        Session::connect_to(&settings, &settings.endpoints()[0], Duration::from_millis(1)).await.unwrap()
    }

    #[tokio::test]
    async fn ping_detects_hang_and_give_up_notifies_watchers() {
        let session = scripted(Vec::new()).await;
        let mut watcher = session.watcher();
        let reason = session.ping(Duration::from_millis(1)).await.expect_err("the server is frozen");
        assert!(matches!(reason, Error::Deadline { .. }) && !session.is_closed(), "{reason}");
        session.give_up(reason);
        assert!(matches!(*watcher.ended().await, Error::Deadline { .. }));
    }

    #[tokio::test]
    async fn statement_times_out_on_frozen_server() {
        let session = scripted(Vec::new()).await;
        let error = session.query("SELECT 1", &[]).await.expect_err("the server is frozen");
        assert!(matches!(error, Error::Deadline { phase: Phase::Query, .. }), "{error}");
        assert_eq!(error.class(), crate::client::error::Class::Transient);
    }
}
