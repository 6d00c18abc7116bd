//! Changes a session's settings. A [stateless](super::pooled) session repeats them in each transaction instead.

use std::collections::BTreeMap;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use super::Session;
use crate::client::error::Error;
use crate::client::identifier::quote_literal;

/// The function calls that each transaction of a stateless session makes after its usual settings, by what they change.
pub(super) type Repeated = BTreeMap<&'static str, String>;

impl Session {
    /// Gives settings these values for all later statements. Use it instead of `SET`, which would change the sessions
    /// of a pooler's other clients.
    pub(crate) async fn set(&self, settings: &[(&'static str, &str)]) -> Result<(), Error> {
        let mut statements = String::new();
        for &(name, value) in settings {
            let value = quote_literal(value);
            if self.is_stateless() {
                // A default such as `default_transaction_read_only` does not affect a transaction that has begun.
                let current = name.strip_prefix("default_").unwrap_or(name);
                self.repeat(name, format!("pg_catalog.set_config('{current}', {value}, true)"));
            } else {
                statements += &format!("SET {name} = {value};");
            }
        }
        if statements.is_empty() { Ok(()) } else { self.execute_bare(&statements).await }
    }

    /// Makes each statement give up after it has waited this long for a lock. Zero removes the limit.
    pub async fn limit_lock_waits(&self, limit: Duration) -> Result<(), Error> {
        self.set(&[("lock_timeout", &limit.as_millis().to_string())]).await
    }

    /// Makes each commit wait until it is durable, whatever the default of the role or the database is.
    pub(crate) async fn commit_durably(&self) -> Result<(), Error> {
        self.set(&[("synchronous_commit", "on")]).await
    }

    /// Makes each transaction of a stateless session start with a function call. It replaces an earlier one of that
    /// name.
    pub(crate) fn repeat(&self, name: &'static str, call: String) {
        self.repeated().insert(name, call);
    }

    pub(crate) fn stop_repeating(&self, name: &'static str) {
        self.repeated().remove(name);
    }

    /// Returns a statement to run at the start of a transaction. It is empty unless the session is stateless.
    pub(crate) fn local_settings(&self) -> String {
        let Some(mut statement) = self.local_settings.clone() else { return String::new() };
        for call in self.repeated().values() {
            statement += ", ";
            statement += call;
        }
        statement
    }

    fn repeated(&self) -> MutexGuard<'_, Repeated> {
        self.repeated.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
