//! Finds out whether a session has its backend to itself, before it changes anything there.
//!
//! A pooler in transaction mode lends one backend to many clients, so a session's settings and locks would stay with
//! the application's next transaction. Such a pooler cannot start a backend with one client's start-up options. A
//! backend that has walpost's options is therefore walpost's own. Any other may be shared, and its session becomes
//! [stateless](super::pooled).

use tokio_postgres::SimpleQueryMessage;

use super::pooled::Peer;
use super::{Session, client_check, transport};
use crate::client::error::Error;

impl Session {
    /// Returns whether the start-up options have arrived. Only if they have, the same statement overrides the defaults
    /// that would break the session, and turns the [check of the client](client_check) on.
    pub(super) async fn claim_backend(&self, announced_pid: Option<i32>) -> Result<bool, Error> {
        match self.undo_defaults_if(&has_startup_options(announced_pid)).await {
            // A hardened server can deny `pg_backend_pid` or `pg_settings`.
            Err(error) if error.is_denied() => self.undo_defaults_if(&self.has_values_of_options()).await,
            result => result,
        }
    }

    pub(super) async fn announced_pid(&self) -> Option<i32> {
        transport::announced_pid(&self.client).await
    }

    async fn undo_defaults_if(&self, condition: &str) -> Result<bool, Error> {
        if client_check::may_be_supported() {
            let check = format!(", ('{}', '{}')", client_check::SETTING, client_check::INTERVAL);
            match self.has_rows(&undo_defaults(condition, &check)).await {
                Err(error) if client_check::note_rejection(&error) => {}
                result => return result,
            }
        }
        self.has_rows(&undo_defaults(condition, "")).await
    }

    async fn has_rows(&self, statement: &str) -> Result<bool, Error> {
        let messages = self.with_timeout(self.client.simple_query(statement)).await?;
        Ok(messages.iter().any(|message| matches!(message, SimpleQueryMessage::CommandComplete(rows) if *rows > 0)))
    }

    /// Returns a weaker condition than [`has_startup_options`], which a role's own defaults could meet too.
    fn has_values_of_options(&self) -> String {
        format!(
            "pg_catalog.current_setting('search_path') = 'pg_catalog' AND pg_catalog.current_setting('jit') = 'off'
             AND pg_catalog.current_setting('statement_timeout')::interval = interval '{} ms'",
            self.statement_timeout.as_millis()
        )
    }

    /// Returns whether a pooler has dropped the session's start-up options. Other clients may then use its
    /// backend between two transactions.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        self.endpoint.is_pooler
    }

    /// Returns whether a pooler may give the session another backend for each transaction, in either mode.
    #[must_use]
    pub fn is_pooled(&self) -> bool {
        self.is_shared() || self.peer == Peer::Pooler
    }

    /// Fails if the session [is shared](Self::is_shared). `work` names what needs a lock, a cursor or a slot
    /// that outlasts a transaction.
    ///
    /// # Errors
    /// A pooler has dropped the start-up options.
    pub fn require_own_backend(&self, work: &'static str) -> Result<(), Error> {
        if self.is_shared() { Err(Error::SharedBackend { work }) } else { Ok(()) }
    }
}

/// Returns the condition that the backend was started with walpost's options.
///
/// A pooler can imitate an option with `SET`, and a role can have the same value as its default. Only `pg_settings`
/// shows the difference. That view takes milliseconds to read, so it is skipped if the backend itself has answered the
/// login.
fn has_startup_options(announced_pid: Option<i32>) -> String {
    format!(
        "CASE WHEN pg_catalog.pg_backend_pid() = {} AND pg_catalog.current_setting('search_path') = 'pg_catalog'
              THEN true
              ELSE EXISTS (SELECT FROM pg_catalog.pg_settings WHERE name = 'jit' AND source = 'client') END",
        announced_pid.unwrap_or(0)
    )
}

/// Returns a statement that has a row for each setting that it has changed, and none unless the condition is true.
///
/// `idle_session_timeout` would end an idle session, and `default_transaction_read_only` would block all writes.
/// Creating a slot waits for the locks of running transactions, and only `statement_timeout` should limit that. The
/// stores' upserts rely on READ COMMITTED. A login trigger can have changed `search_path`. Older servers lack some of
/// the settings.
fn undo_defaults(condition: &str, further_settings: &str) -> String {
    format!(
        "SELECT pg_catalog.set_config(name, value, false)
         FROM (VALUES ('transaction_timeout', '0'), ('idle_session_timeout', '0'), ('lock_timeout', '0'),
                      ('idle_in_transaction_session_timeout', '0'), ('default_transaction_read_only', 'off'),
                      ('default_transaction_isolation', 'read committed'), ('search_path', 'pg_catalog')
                      {further_settings}) AS setting (name, value)
         WHERE (SELECT {condition}) AND pg_catalog.current_setting(name, true) IS NOT NULL"
    )
}
