//! Runs PgBouncer in transaction mode in front of a test server.

use std::path::Path;
use std::time::Duration;

use super::account::Account;
use super::daemon::{self, Daemon};
use super::install::{install_dependencies, pgbouncer_program};
use super::process::{Lifetime, Process, command};
use super::scratch::write_file;
use super::{Need, PostgresEndpoint, Result, Scratch, ports};

const SERVER: &str = "PgBouncer";
const START_LIMIT: Duration = Duration::from_secs(60);

/// A connection pooler in transaction mode. Dropping it kills the process and deletes its files.
///
/// Each database and role has a pool of two server connections. The pooler runs `DISCARD ALL` after every transaction,
/// so a client that depends on session state, such as a named prepared statement, fails every time and not only under
/// load. It also rejects startup parameters such as `options`, as it does by default.
#[derive(Debug)]
pub struct PgBouncer {
    endpoint: PostgresEndpoint,
    daemon: Daemon,
    dir: Scratch,
}

impl PgBouncer {
    /// Starts a pooler for all databases and roles of `server`, which must use `trust` authentication.
    ///
    /// # Errors
    ///
    /// Fails if PgBouncer cannot be installed, or does not start.
    pub fn start(server: &PostgresEndpoint) -> Result<Self> {
        Self::start_with(server, "default_pool_size = 2\nserver_reset_query = DISCARD ALL")
    }

    /// Like [`PgBouncer::start`], but session state stays on the server connections, as it does by default.
    ///
    /// # Errors
    ///
    /// Same as [`PgBouncer::start`].
    pub fn start_without_reset(server: &PostgresEndpoint) -> Result<Self> {
        Self::start_with(server, "default_pool_size = 2\nserver_reset_query =")
    }

    /// Like [`PgBouncer::start_without_reset`], but it accepts and ignores the startup parameter `options`, as
    /// CloudNativePG configures it. Each pool has `pool_size` server connections.
    ///
    /// # Errors
    ///
    /// Same as [`PgBouncer::start`].
    pub fn start_ignoring_options(server: &PostgresEndpoint, pool_size: usize) -> Result<Self> {
        let ignored = "ignore_startup_parameters = extra_float_digits,options";
        Self::start_with(server, &format!("default_pool_size = {pool_size}\nserver_reset_query =\n{ignored}"))
    }

    fn start_with(server: &PostgresEndpoint, settings: &str) -> Result<Self> {
        install_dependencies(&[Need::PgBouncer])?;
        // Like PostgreSQL, PgBouncer refuses to run as root.
        let account = Account::for_server()?;
        let dir = Scratch::new("pgbouncer")?;
        let [file, users, log] = ["pgbouncer.ini", "users", "log"].map(|name| dir.path().join(name));
        write_file(&users, "\"postgres\" \"\"\n")?;
        let (daemon, port) = daemon::first_start(SERVER, "Address already in use", &log, |_| {
            let port = ports::free()?;
            write_file(&file, &configuration(server, port, &users, settings))?;
            if let Some(account) = &account {
                [dir.path(), &file, &users].into_iter().try_for_each(|path| account.make_owner_of(path))?;
            }
            let mut pooler = command(pgbouncer_program(), Lifetime::Dependent, account.as_ref());
            daemon::log_into(pooler.arg(&file).current_dir("/"), &log, SERVER)?;
            let mut process = Process::spawn(pooler, SERVER)?;
            let ready = daemon::wait_until_logged(SERVER, &mut process, START_LIMIT, "process up", &log, 0);
            Ok((process, port, ready))
        })?;
        Ok(Self { endpoint: PostgresEndpoint::new(port, None), daemon, dir })
    }

    /// Returns the pooler's endpoint.
    #[must_use]
    pub fn endpoint(&self) -> &PostgresEndpoint {
        &self.endpoint
    }

    /// Returns the superuser's URL for `database` through the pooler.
    #[must_use]
    pub fn url(&self, database: &str) -> String {
        self.endpoint.url(database)
    }

    /// Returns the pooler's entire log.
    #[must_use]
    pub fn log(&self) -> String {
        daemon::log_text(&self.dir.path().join("log"))
    }
}

impl Drop for PgBouncer {
    fn drop(&mut self) {
        // If this fails, the pooler dies with this process.
        let _ = self.daemon.kill9();
    }
}

fn configuration(server: &PostgresEndpoint, port: u16, users: &Path, settings: &str) -> String {
    let (server_host, server_port, users) = (server.host(), server.port(), users.display());
    format!(
        "[databases]
* = host={server_host} port={server_port}
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {port}
unix_socket_dir =
auth_type = trust
auth_file = {users}
; Looks up other roles in the database.
auth_user = postgres
pool_mode = transaction
{settings}
server_reset_query_always = 1
; By default, clients would be rejected for 15 seconds after the server was unreachable.
server_login_retry = 1
"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::servers::{Postgres, Stop, shared_postgres, wait_until};

    #[test]
    fn session_state_lasts_for_one_transaction() {
        let pooler = PgBouncer::start(shared_postgres()).unwrap();
        let psql = |script| pooler.endpoint().psql("postgres", script);
        assert_eq!(psql("BEGIN; PREPARE one AS SELECT 1; EXECUTE one; COMMIT").unwrap(), [["1"]]);
        let error = psql("PREPARE one AS SELECT 1; EXECUTE one").unwrap_err();
        assert!(error.to_string().contains("\"one\" does not exist"), "{error}");
    }

    #[test]
    fn rejects_startup_options() {
        let pooler = PgBouncer::start(shared_postgres()).unwrap();
        let url = format!("{}?options=-cstatement_timeout%3D1000", pooler.url("postgres"));
        let error = PostgresEndpoint::at(&url).unwrap().psql("postgres", "SELECT 1").unwrap_err();
        assert!(error.to_string().contains("unsupported startup parameter"), "{error}");
    }

    #[test]
    fn serves_other_roles_after_restart_of_server_without_logical_wal() {
        let mut postgres = Postgres::builder().setting("wal_level", "replica").start().unwrap();
        postgres.psql("postgres", "CREATE ROLE app LOGIN").unwrap();
        let pooler = PgBouncer::start(postgres.endpoint()).unwrap();
        let app = PostgresEndpoint::at(&pooler.endpoint().url_for("app", None, "postgres")).unwrap();
        let query = || app.psql("postgres", "SELECT current_user, current_setting('wal_level')");
        assert_eq!(query().unwrap(), [["app", "replica"]]);
        postgres.restart(Stop::Fast).unwrap();
        wait_until("the pooler to reconnect", START_LIMIT, || query().is_ok()).unwrap();
    }
}
