//! The address of a PostgreSQL server, and helpers that run SQL on it with `psql`.

use std::fmt;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::psql::Psql;
use crate::servers::{Error, Result};

/// A result row with one string per column. NULL is an empty string.
pub type Row = Vec<String>;

/// A server's address and login credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct PostgresEndpoint {
    user: String,
    password: Option<String>,
    host: String,
    port: u16,
    /// The URL's query string including the `?`, or empty.
    parameters: String,
}

impl PostgresEndpoint {
    /// Creates the superuser's endpoint for a local test server.
    pub(in crate::servers) fn new(port: u16, password: Option<&str>) -> Self {
        let (user, host) = ("postgres".to_owned(), "127.0.0.1".to_owned());
        Self { user, password: password.map(escape), host, port, parameters: String::new() }
    }

    /// Parses `postgres://user[:password]@host:port[/database][?parameters]`. The database is ignored.
    ///
    /// # Errors
    ///
    /// [`Error::Malformed`] if the URL has any other form.
    pub fn at(url: &str) -> Result<Self> {
        Self::parse(url).ok_or_else(|| Error::Malformed { what: "the PostgreSQL URL", text: without_password(url) })
    }

    fn parse(url: &str) -> Option<Self> {
        let rest = url.strip_prefix("postgres://").or_else(|| url.strip_prefix("postgresql://"))?;
        let (rest, parameters) =
            rest.split_once('?').map_or((rest, String::new()), |(rest, text)| (rest, format!("?{text}")));
        let (credentials, address) = rest.split_once('@')?;
        let (user, password) = credentials
            .split_once(':')
            .map_or((credentials, None), |(user, password)| (user, Some(password.to_owned())));
        let (address, _database) = address.split_once('/').unwrap_or((address, ""));
        let (host, port) = address.rsplit_once(':')?;
        let port = port.parse().ok()?;
        let is_complete = !user.is_empty() && !host.is_empty();
        is_complete.then(|| Self { user: user.to_owned(), password, host: host.to_owned(), port, parameters })
    }

    /// Returns the host name or address.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the URL of `database`.
    #[must_use]
    pub fn url(&self, database: &str) -> String {
        self.url_as(&self.user, self.password.as_deref(), database)
    }

    /// Returns the URL of `database` for another role. Pass the password without percent-encoding.
    #[must_use]
    pub fn url_for(&self, role: &str, password: Option<&str>, database: &str) -> String {
        self.url_as(&escape(role), password.map(escape).as_deref(), database)
    }

    fn url_as(&self, user: &str, password: Option<&str>, database: &str) -> String {
        let password = password.map(|password| format!(":{password}")).unwrap_or_default();
        let Self { host, port, parameters, .. } = self;
        format!("postgres://{user}{password}@{host}:{port}/{}{parameters}", escape(database))
    }

    /// Runs a script in a new `psql` session, stops at the first error, and returns the rows of all results. Each
    /// output line is one row, so values must not contain line breaks.
    ///
    /// # Errors
    ///
    /// [`Error::Command`] with `psql`'s output if the server is unreachable or a statement fails.
    pub fn psql(&self, database: &str, sql: &str) -> Result<Vec<Row>> {
        Psql::start(&self.url(database))?.run(sql)
    }

    /// Runs a query and returns the first column of the first row.
    ///
    /// # Errors
    ///
    /// Same as [`PostgresEndpoint::psql`], or [`Error::Malformed`] if there is no row.
    pub fn value(&self, database: &str, sql: &str) -> Result<String> {
        first_value(self.psql(database, sql)?, sql)
    }

    /// Creates a database with a unique name that starts with `label`. The label may contain only `a-z`, `0-9` and `_`.
    ///
    /// # Errors
    ///
    /// Same as [`PostgresEndpoint::psql`].
    pub fn fresh_database(&self, label: &str) -> Result<Database> {
        self.fresh_database_with(label, "")
    }

    /// Like [`PostgresEndpoint::fresh_database`], with extra `CREATE DATABASE` options.
    ///
    /// # Errors
    ///
    /// Same as [`PostgresEndpoint::psql`].
    pub fn fresh_database_with(&self, label: &str, options: &str) -> Result<Database> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!("{label}_{}_{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        self.psql("postgres", &format!("CREATE DATABASE {name} {options}"))?;
        Ok(Database { endpoint: self.clone(), name, keeps_session: true, idle: Mutex::default() })
    }
}

/// Omits the password.
impl fmt::Debug for PostgresEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresEndpoint")
            .field("user", &self.user)
            .field("host", &self.host)
            .field("port", &self.port)
            .finish()
    }
}

/// One test's database on a shared server. Its name is unique on the server, so it also suits cluster-wide objects such
/// as slots. Dropping this value drops the database and its slots.
#[derive(Debug)]
pub struct Database {
    endpoint: PostgresEndpoint,
    name: String,
    keeps_session: bool,
    /// The session that ran the last script.
    idle: Mutex<Option<Psql>>,
}

impl Database {
    /// Returns the database name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the server's endpoint.
    #[must_use]
    pub fn endpoint(&self) -> &PostgresEndpoint {
        &self.endpoint
    }

    /// Returns the superuser's URL for this database.
    #[must_use]
    pub fn url(&self) -> String {
        self.endpoint.url(&self.name)
    }

    /// Runs a script in this database like [`PostgresEndpoint::psql`], but keeps the connection for the next script.
    /// Concurrent calls get separate connections. Use the endpoint's method to test a login, or to change psql's own
    /// settings with a command such as `\pset`.
    ///
    /// # Errors
    ///
    /// Same as [`PostgresEndpoint::psql`].
    pub fn psql(&self, sql: &str) -> Result<Vec<Row>> {
        let kept = self.idle().take();
        let mut psql = match kept.and_then(|mut psql| psql.is_like_new().then_some(psql)) {
            Some(psql) => psql,
            None => Psql::start_reusable(&self.url())?,
        };
        let rows = psql.run(sql)?;
        if self.keeps_session && psql.reset() {
            *self.idle() = Some(psql);
        }
        Ok(rows)
    }

    /// Makes each script end its session, for a caller that waits until the server has none.
    #[must_use]
    pub fn without_idle_session(mut self) -> Self {
        self.keeps_session = false;
        *self.idle() = None;
        self
    }

    /// Runs a query in this database, and returns the first column of the first row.
    ///
    /// # Errors
    ///
    /// Same as [`PostgresEndpoint::value`].
    pub fn value(&self, sql: &str) -> Result<String> {
        first_value(self.psql(sql)?, sql)
    }

    fn idle(&self) -> MutexGuard<'_, Option<Psql>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        *self.idle() = None;
        // An active slot cannot be dropped, and it blocks dropping its database. The steps are separate statements
        // because a walsender takes a moment to exit.
        let name = &self.name;
        let slots = format!("FROM pg_replication_slots WHERE database = '{name}'");
        let script = format!(
            "ALTER DATABASE {name} ALLOW_CONNECTIONS false;\n\
             DO $$ BEGIN\n\
               FOR attempt IN 1..200 LOOP\n\
                 PERFORM pg_terminate_backend(active_pid) {slots} AND active_pid IS NOT NULL;\n\
                 EXIT WHEN NOT EXISTS (SELECT {slots} AND active);\n\
                 PERFORM pg_sleep(0.02);\n\
               END LOOP;\n\
             END $$;\n\
             SELECT pg_drop_replication_slot(slot_name) {slots};\n\
             DROP DATABASE {name} WITH (FORCE);"
        );
        // The server may already be stopped or deleted. The database is then removed with the server's data.
        let _ = self.endpoint.psql("postgres", &script);
    }
}

fn first_value(rows: Vec<Row>, sql: &str) -> Result<String> {
    let first = rows.into_iter().flatten().next();
    first.ok_or_else(|| Error::Malformed {
        what: "the empty result of a query that must return a row",
        text: sql.to_owned(),
    })
}

/// Percent-encodes every byte that is not unreserved in a URL.
fn escape(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~');
    text.bytes()
        .map(|byte| if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") })
        .collect()
}

/// Strips the credentials from a URL, for use in an error message.
fn without_password(url: &str) -> String {
    url.rsplit_once('@').map_or(url, |(_, address)| address).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::servers::shared_postgres;

    #[test]
    fn url_round_trips() {
        for url in ["postgres://postgres@127.0.0.1:15000/app", "postgres://a:p%20w@db.test:1/app?sslmode=require"] {
            assert_eq!(PostgresEndpoint::at(url).unwrap().url("app"), url);
        }
    }

    #[test]
    fn rejects_invalid_url_without_leaking_password() {
        let urls =
            ["", "mysql://a@b:1", "postgres://b:1", "postgres://a@b", "postgres://a:pearl@b:x/c", "postgres://@b:1"];
        for url in urls {
            let error = PostgresEndpoint::at(url).unwrap_err().to_string();
            assert!(!error.contains("pearl"), "{error}");
        }
    }

    #[test]
    fn script_returns_rows_and_stops_at_first_error() {
        let database = shared_postgres().fresh_database("psql").unwrap();
        let rows =
            database.psql("CREATE TABLE t (a int, b text); INSERT INTO t VALUES (1, 'x'), (2, NULL); TABLE t").unwrap();
        assert_eq!(rows, [["1", "x"], ["2", ""]]);
        let error = database.psql("SELECT no_such_function(); DROP TABLE t").unwrap_err();
        assert!(error.to_string().contains("no_such_function"), "{error}");
        assert_eq!(database.value("SELECT count(*) FROM t").unwrap(), "2");
    }

    #[test]
    fn dropping_database_drops_its_slots() {
        let server = shared_postgres();
        let database = server.fresh_database("dropped").unwrap();
        let name = database.name().to_owned();
        database.psql(&format!("SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')")).unwrap();
        drop(database);
        let left = format!(
            "SELECT (SELECT count(*) FROM pg_replication_slots WHERE slot_name = '{name}')
                  + (SELECT count(*) FROM pg_database WHERE datname = '{name}')"
        );
        assert_eq!(server.value("postgres", &left).unwrap(), "0");
    }
}
