//! Statements that work through a pooler in transaction mode, such as PgBouncer.
//!
//! Each transaction may run on another server connection there. A [stateless](crate::ConnectionSettings::stateless)
//! session therefore sends no start-up options and relies on no named statement, and each transaction repeats
//! the settings that other sessions set once. A session of WAL mode becomes stateless too if its
//! [backend](super::backend) may be shared.

use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use bytes::BytesMut;
use futures_core::Stream as _;
use futures_util::FutureExt as _;
use tokio_postgres::types::Type;
use tokio_postgres::{Row, SimpleQueryMessage, SimpleQueryRow};

use super::gate::MORE_FOLLOWS;
use super::plans::Plans;
use super::{Parameter, RESPONSE_GRACE, Results, Session, client_check, within};
use crate::client::connection::TEXT_FORMS;
use crate::client::error::{Error, Phase};

/// The stores rely on this level, whatever the database's default is.
pub(super) const READ_COMMITTED: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED";
const READ_COMMITTED_AND_WRITABLE: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED, READ WRITE";

/// The defaults that a session of WAL mode overrides, and that [`usual_settings`] does not cover.
const OTHER_DEFAULTS: &str = "
SELECT pg_catalog.current_setting('default_transaction_read_only') = 'on' AND NOT pg_catalog.pg_is_in_recovery()
           AS is_read_only,
       pg_catalog.current_setting('transaction_timeout', true) IS NOT NULL AS has_transaction_timeout";

/// The settings for [`Session::visit`]. The last lets its own statements delete the unsent rows of a polled table.
const PLANNER: &str =
    "enable_seqscan=off enable_bitmapscan=off plan_cache_mode=force_generic_plan walpost.delete_unsent=relay";

pub(super) const INSUFFICIENT_PRIVILEGE: &str = "42501";

/// What a session is connected to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Peer {
    /// PostgreSQL itself.
    Server,
    /// A pooler. It may take its server connection back whenever a transaction ends.
    Pooler,
}

/// Returns a statement that applies a session's usual settings until the end of the transaction.
pub(super) fn local_settings(statement_timeout: Duration) -> String {
    format!("SELECT {}", set_all(&usual_settings(statement_timeout), true))
}

/// Like [`local_settings`], and turns the [check of the client](client_check) on.
pub(super) fn with_client_check(statement_timeout: Duration) -> String {
    format!("{}, {}", local_settings(statement_timeout), local_client_check())
}

fn local_client_check() -> String {
    set_all(&format!("{}={}", client_check::SETTING, client_check::INTERVAL), true)
}

/// Returns the statements that apply the settings of [`Session::visit`] until the end of the session.
pub(super) fn lasting_settings(statement_timeout: Duration) -> String {
    let settings = format!("{} {PLANNER}", usual_settings(statement_timeout));
    format!("SET default_transaction_isolation = 'read committed'; SELECT {}", set_all(&settings, false))
}

fn usual_settings(statement_timeout: Duration) -> String {
    format!(
        "{TEXT_FORMS} statement_timeout={} search_path=pg_catalog jit=off lock_timeout=0 \
         idle_in_transaction_session_timeout=0",
        statement_timeout.as_millis()
    )
}

/// Returns a call of `set_config` for each word of the form `name=value`.
pub(in crate::client) fn set_all(settings: &str, is_local: bool) -> String {
    let pairs = settings.split(' ').filter_map(|option| option.split_once('='));
    let calls = pairs.map(|(name, value)| format!("pg_catalog.set_config('{name}', '{value}', {is_local})"));
    Vec::from_iter(calls).join(", ")
}

/// The types that a parameter can have, apart from `text`.
const PARAMETER_TYPES: [Type; 20] = [
    Type::OID,
    Type::INT8,
    Type::INT4,
    Type::INT2,
    Type::BOOL,
    Type::FLOAT8,
    Type::FLOAT4,
    Type::TIMESTAMPTZ,
    Type::PG_LSN,
    Type::BYTEA,
    Type::TEXT_ARRAY,
    Type::OID_ARRAY,
    Type::INT8_ARRAY,
    Type::INT4_ARRAY,
    Type::INT2_ARRAY,
    Type::BOOL_ARRAY,
    Type::FLOAT8_ARRAY,
    Type::TIMESTAMPTZ_ARRAY,
    Type::PG_LSN_ARRAY,
    Type::BYTEA_ARRAY,
];

/// Pairs each parameter with its type, which an unnamed statement needs in advance.
pub(super) fn typed<'a>(parameters: &[Parameter<'a>]) -> Vec<(Parameter<'a>, Type)> {
    parameters.iter().map(|value| (*value, type_of(*value))).collect()
}

fn type_of(value: Parameter<'_>) -> Type {
    let mut types = PARAMETER_TYPES.into_iter();
    types.find(|kind| value.to_sql_checked(kind, &mut BytesMut::new()).is_ok()).unwrap_or(Type::TEXT)
}

impl Session {
    /// Finds out whether a pooler is in the way. A pooler announces an invented process at the login, because it must
    /// route cancel requests itself. Also returns whether the server can [check its client](client_check).
    pub(super) async fn identify_peer(&self) -> Result<(Peer, bool), Error> {
        let mut result = self.read_backend().await;
        if result.as_ref().is_err_and(client_check::note_rejection) {
            result = self.read_backend().await;
        }
        let backend = match result {
            // A hardened server can deny these functions. What works for any pooler works for a server too.
            Err(error) if error.sqlstate() == Some(INSUFFICIENT_PRIVILEGE) => None,
            result => result?,
        };
        let Some(backend) = backend else { return Ok((Peer::Pooler, false)) };
        let checks_client = backend.len() > 1 && backend.text(1).is_some();
        if backend.string("pid")?.parse().ok() == self.announced_pid().await {
            return Ok((Peer::Server, checks_client));
        }
        Ok((Peer::Pooler, checks_client))
    }

    /// Makes a session of WAL mode stateless, because its start-up options have not arrived.
    pub(super) async fn share_backend(&mut self) -> Result<(), Error> {
        self.endpoint.is_pooler = true;
        self.local_settings.get_or_insert_with(|| local_settings(self.statement_timeout));
        let defaults = self.text_row(OTHER_DEFAULTS).await?;
        if defaults.flag("is_read_only")? {
            self.transaction_mode = READ_COMMITTED_AND_WRITABLE;
        }
        if defaults.flag("has_transaction_timeout")? {
            self.set(&[("transaction_timeout", "0")]).await?;
        }
        Ok(())
    }

    /// Reads the server's process ID, and tries the check of the client in a second column.
    async fn read_backend(&self) -> Result<Option<TextRow>, Error> {
        let mut query = "SELECT pg_catalog.pg_backend_pid() AS pid".to_owned();
        if client_check::may_be_supported() {
            let exists = format!("pg_catalog.current_setting('{}', true) IS NOT NULL", client_check::SETTING);
            query += &format!(", CASE WHEN {exists} THEN {} END", local_client_check());
        }
        for message in self.with_timeout(self.client.simple_query(&query)).await? {
            if let SimpleQueryMessage::Row(row) = message {
                return Ok(Some(TextRow(row)));
            }
        }
        Ok(None)
    }

    /// Like [`execute_bare`](Self::execute_bare), but the next request is sent at once even to a pooler.
    async fn execute_with_next(&self, statements: &str) -> Result<(), Error> {
        if self.peer == Peer::Server {
            return self.execute_bare(statements).await;
        }
        self.execute_bare(&format!("{statements}\n{MORE_FOLLOWS}")).await
    }

    pub(crate) fn is_stateless(&self) -> bool {
        self.local_settings.is_some()
    }

    /// Begins a transaction with the session's settings.
    pub(crate) async fn begin(&self) -> Result<(), Error> {
        if !self.is_stateless() {
            return self.execute_bare("BEGIN").await;
        }
        self.execute_with_next(&self.begin_statements()).await
    }

    /// Commits the transaction. After an error, this rolls it back.
    pub(crate) async fn commit(&self) -> Result<(), Error> {
        self.execute_bare("COMMIT").await
    }

    fn begin_statements(&self) -> String {
        format!("BEGIN; {}; {}", self.transaction_mode, self.local_settings())
    }

    /// Runs a query in its own transaction, as an unnamed statement.
    pub(super) async fn query_unnamed(&self, statement: &str, parameters: &[Parameter<'_>]) -> Result<Vec<Row>, Error> {
        // All three are sent at once, so no other statement comes between them.
        let (begun, rows, committed) =
            tokio::join!(biased; self.begin(), self.query_bare(statement, parameters), self.commit());
        begun?;
        let rows = rows?;
        committed?;
        Ok(rows)
    }

    /// Like [`query_unnamed`](Self::query_unnamed), with `limit` as the statement timeout.
    pub(super) async fn query_unnamed_within(
        &self,
        limit: Duration,
        statement: &str,
        parameters: &[Parameter<'_>],
    ) -> Result<Vec<Row>, Error> {
        let begin = format!("{}; SET LOCAL statement_timeout = {}", self.begin_statements(), limit.as_millis());
        let parameters = typed(parameters);
        let deadline = limit.saturating_add(RESPONSE_GRACE);
        let (begun, rows, committed) = tokio::join!(
            biased;
            self.execute_with_next(&begin),
            within(deadline, self.client.query_typed(statement, &parameters)),
            within(deadline, self.client.batch_execute("COMMIT")),
        );
        begun?;
        let rows = rows.inspect_err(|error| self.forget_own_tables_after(error))?;
        committed?;
        Ok(rows)
    }

    /// Starts a query that changes nothing in its own transaction, and returns its rows as they arrive.
    pub(super) async fn stream_alone(&self, statement: &str, parameters: &[Parameter<'_>]) -> Result<Results, Error> {
        let rows = self.with_timeout(self.client.query_typed_raw(statement, typed(parameters)));
        // The first poll sends the request. Its response follows the rows, so it cannot be awaited here.
        let end = async { self.client.batch_execute("COMMIT").now_or_never() };
        let (begun, rows, _) = tokio::join!(biased; self.begin(), rows, end);
        begun?;
        Ok(Results::Streamed(Box::pin(rows?)))
    }

    /// Runs statements as one transaction in one round trip, and passes each result row to `visit` as it arrives.
    ///
    /// The planner may use only plain index scans. An outbox swings between no backlog and a large one, so its
    /// statistics often favour a plan that reads the whole table. The trigger `walpost_deleted` recognizes walpost's
    /// own deletes by [these settings](PLANNER). In an open transaction, they last until its end.
    pub(crate) async fn visit(&self, statements: &str, mut visit: impl FnMut(TextRow)) -> Result<(), Error> {
        let settings = if self.is_stateless() { self.local_settings() } else { "SELECT NULL".to_owned() };
        let has_settings = matches!(*self.plans(), Plans::Direct(_));
        let text = match has_settings {
            true => statements.to_owned(),
            false => format!("{}; {settings}, {}; {statements}", self.transaction_mode, set_all(PLANNER, true)),
        };
        self.with_timeout(async {
            let mut messages = pin!(self.client.simple_query_raw(&text).await?);
            let mut is_result = has_settings;
            while let Some(message) = poll_fn(|context| messages.as_mut().poll_next(context)).await.transpose()? {
                // The row of the settings comes first, if they were sent.
                if let SimpleQueryMessage::Row(row) = message
                    && std::mem::replace(&mut is_result, true)
                {
                    visit(TextRow(row));
                }
            }
            self.plans().confirm(&text);
            Ok(())
        })
        .await
    }

    /// Runs a statement that cannot be part of a transaction, without the timeouts of the database or role. The server
    /// abandons it if the client goes away.
    ///
    /// This needs session settings. A pooler could pass them on to other clients, because PgCat and Odyssey take their
    /// server connection back after each query, and nothing distinguishes them from PgBouncer. So a pooler gets only
    /// the statement, and the timeouts apply.
    pub(crate) async fn execute_without_timeouts(&self, statement: &str) -> Result<(), Error> {
        if self.peer == Peer::Pooler {
            return self.execute_bare(statement).await;
        }
        let inherited = "SELECT name FROM pg_settings WHERE name IN ('statement_timeout', 'lock_timeout', \
                         'transaction_timeout') AND reset_val <> '0'";
        let inherited = self.text_rows(inherited).await?;
        let mut set = String::new();
        let mut reset = "RESET client_connection_check_interval".to_owned();
        for name in inherited.iter().filter_map(|row| row.text(0)) {
            set += &format!("SET {name} = 0; ");
            reset += &format!("; RESET {name}");
        }
        // A server on Windows rejects the check, and then only finishes the statement.
        let (set, _check, result, reset) = tokio::join!(
            biased;
            self.execute_bare(&set),
            self.execute_bare("SET client_connection_check_interval = 500"),
            self.execute_bare(statement),
            self.execute_bare(&reset),
        );
        set.and(result).and(reset)
    }

    /// Like [`visit`](Self::visit), but collects the rows.
    pub(crate) async fn text_rows(&self, statements: &str) -> Result<Vec<TextRow>, Error> {
        let mut rows = Vec::new();
        self.visit(statements, |row| rows.push(row)).await.map(|()| rows)
    }

    /// Like [`visit`](Self::visit), for statements that return one row.
    pub(crate) async fn text_row(&self, statements: &str) -> Result<TextRow, Error> {
        only(self.text_rows(statements).await?)
    }

    /// Like [`visit`](Self::visit), for `N` queries that each return one row.
    pub(crate) async fn text_row_of_each<const N: usize>(&self, statements: &str) -> Result<[TextRow; N], Error> {
        let rows = self.text_rows(statements).await?;
        let count = rows.len();
        rows.try_into().map_err(|_| Error::Unexpected { what: "a row count", value: count.to_string() })
    }
}

pub(super) fn only<T>(mut rows: Vec<T>) -> Result<T, Error> {
    let count = rows.len();
    rows.pop().filter(|_| count == 1).ok_or_else(|| Error::Unexpected { what: "a row count", value: count.to_string() })
}

/// A result row whose values have the text form of their types, as in pgoutput.
pub(crate) struct TextRow(SimpleQueryRow);

impl TextRow {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns a value, or `None` for NULL.
    pub(crate) fn text(&self, index: usize) -> Option<&str> {
        self.0.try_get(index).ok().flatten()
    }

    pub(crate) fn is_true(&self, index: usize) -> bool {
        self.text(index) == Some("t")
    }

    /// Returns the value of a named column that must not be NULL.
    pub(crate) fn string(&self, column: &'static str) -> Result<String, Error> {
        let value = self.named(column)?.ok_or_else(|| Error::Unexpected { what: column, value: "NULL".to_owned() })?;
        Ok(value.to_owned())
    }

    /// Returns whether a named column is true.
    pub(crate) fn flag(&self, column: &'static str) -> Result<bool, Error> {
        Ok(self.named(column)? == Some("t"))
    }

    /// Returns the value of a named column, or `None` for NULL.
    pub(crate) fn named(&self, column: &str) -> Result<Option<&str>, Error> {
        self.0.try_get(column).map_err(|error| Error::from_sql(error, Phase::Query))
    }

    /// Parses the value of a named column that must not be NULL.
    pub(crate) fn parse<T: std::str::FromStr>(&self, column: &'static str) -> Result<T, Error> {
        let text = self.named(column)?.unwrap_or("NULL");
        text.parse().map_err(|_| Error::Unexpected { what: "a number", value: text.to_owned() })
    }

    /// Parses a value that must not be NULL.
    pub(crate) fn number<T: std::str::FromStr>(&self, index: usize) -> Result<T, Error> {
        let text = self.text(index).unwrap_or("NULL");
        text.parse().map_err(|_| Error::Unexpected { what: "a number", value: text.to_owned() })
    }
}
