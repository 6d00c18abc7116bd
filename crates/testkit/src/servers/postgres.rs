//! Runs a PostgreSQL server that tests can stop, suspend and kill.

mod aging;
mod builder;
mod endpoint;
mod psql;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

pub use aging::OLD_CLUSTER_VARIABLE;
pub use builder::{Authentication, PostgresBuilder};
pub use endpoint::{Database, PostgresEndpoint, Row};

use super::account::Account;
use super::daemon::Daemon;
use super::process::{Identity, Lifetime, Process, Signal, command, run};
use super::scratch::ServerDir;
use super::{Certificates, Result, daemon};

const SERVER: &str = "PostgreSQL";
const START_LIMIT: Duration = Duration::from_secs(60);

/// A shutdown mode, named as in `pg_ctl stop -m`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// Waits for all clients to disconnect.
    Smart,
    /// Disconnects clients, waits until the walsenders have sent all WAL, and writes a checkpoint.
    Fast,
    /// Exits immediately. The next start runs crash recovery.
    Immediate,
}

/// A server with its own data, port and log. Dropping it stops the server and deletes its data, unless it was built
/// with [`PostgresBuilder::kept`].
#[derive(Debug)]
pub struct Postgres {
    endpoint: PostgresEndpoint,
    certificates: Option<Certificates>,
    layout: Layout,
    account: Option<Account>,
    daemon: Daemon,
    // Declared last, so that the directory is removed after the process has exited.
    dir: ServerDir,
}

/// A server's file paths.
#[derive(Clone, Debug)]
struct Layout {
    programs: PathBuf,
    data: PathBuf,
    log: PathBuf,
}

impl Postgres {
    /// Starts a server with the defaults of [`Postgres::builder`].
    ///
    /// # Errors
    ///
    /// Same as [`PostgresBuilder::start`].
    pub fn start() -> Result<Self> {
        Self::builder().start()
    }

    /// Returns a builder. The defaults are the newest installed version, `wal_level = logical`, generous slot and
    /// connection limits, no fsync, `trust` authentication and no TLS.
    #[must_use]
    pub fn builder() -> PostgresBuilder {
        PostgresBuilder::default()
    }

    /// Returns the server's endpoint.
    #[must_use]
    pub fn endpoint(&self) -> &PostgresEndpoint {
        &self.endpoint
    }

    /// Returns the superuser's URL for `database`.
    #[must_use]
    pub fn url(&self, database: &str) -> String {
        self.endpoint.url(database)
    }

    /// Runs a script with [`PostgresEndpoint::psql`].
    ///
    /// # Errors
    ///
    /// Same as [`PostgresEndpoint::psql`].
    pub fn psql(&self, database: &str, sql: &str) -> Result<Vec<Row>> {
        self.endpoint.psql(database, sql)
    }

    /// Returns the certificates, if the server was built with TLS.
    #[must_use]
    pub fn certificates(&self) -> Option<&Certificates> {
        self.certificates.as_ref()
    }

    /// Returns the identity of the postmaster while the server runs.
    #[must_use]
    pub fn identity(&self) -> Option<Identity> {
        self.daemon.identity()
    }

    /// Returns the directory that holds the server binary and its companion tools.
    #[must_use]
    pub fn programs(&self) -> &Path {
        &self.layout.programs
    }

    /// Returns the data directory.
    #[must_use]
    pub fn data(&self) -> &Path {
        &self.layout.data
    }

    /// Returns the entire server log.
    #[must_use]
    pub fn log(&self) -> String {
        daemon::log_text(&self.layout.log)
    }

    /// Shuts the server down, waits for it to exit, and returns the elapsed time. On timeout, the server keeps running.
    ///
    /// # Errors
    ///
    /// [`Error::TimedOut`](super::Error::TimedOut) if it is still running after `limit`.
    pub fn stop(&mut self, mode: Stop, limit: Duration) -> Result<Duration> {
        self.daemon.stop(mode.signal(), limit)
    }

    /// Starts a server that has exited, with the same data and port, and waits until it is ready.
    ///
    /// # Errors
    ///
    /// [`Error::Ended`](super::Error::Ended) or [`Error::TimedOut`](super::Error::TimedOut) if it fails to start.
    pub fn start_again(&mut self) -> Result<()> {
        if self.daemon.is_running() {
            return Ok(());
        }
        self.begin_to_start()?;
        self.wait_until_ready()
    }

    /// Like [`Postgres::start_again`], but does not wait, for tests that block startup. The server must not be running.
    ///
    /// # Errors
    ///
    /// [`Error::Io`](super::Error::Io) if the process cannot be spawned.
    pub fn begin_to_start(&mut self) -> Result<()> {
        self.daemon.set_process(spawn(&self.layout, self.account.as_ref(), self.dir.lifetime())?);
        Ok(())
    }

    /// Waits until the server accepts connections.
    ///
    /// # Errors
    ///
    /// [`Error::Ended`](super::Error::Ended) or [`Error::TimedOut`](super::Error::TimedOut) if it fails to start.
    pub fn wait_until_ready(&mut self) -> Result<()> {
        self.daemon.process().map_or(Ok(()), |process| wait_until_ready(&self.layout, process))
    }

    /// Stops the server and starts it again.
    ///
    /// # Errors
    ///
    /// Same as [`Postgres::stop`] and [`Postgres::start_again`].
    pub fn restart(&mut self, mode: Stop) -> Result<()> {
        self.stop(mode, START_LIMIT)?;
        self.start_again()
    }

    /// Stops both servers, runs `pg_upgrade` from `old` into this empty one, and starts this one again.
    ///
    /// # Errors
    ///
    /// [`Error::Command`](super::Error::Command) if `pg_upgrade` fails.
    pub fn upgrade_from(&mut self, old: &mut Self) -> Result<()> {
        old.stop(Stop::Fast, START_LIMIT)?;
        self.stop(Stop::Fast, START_LIMIT)?;
        let mut upgrade = command(self.programs().join("pg_upgrade"), Lifetime::Dependent, self.account.as_ref());
        upgrade.args(["--username=postgres", "--no-sync"]).current_dir(self.dir.path());
        upgrade.arg("--old-bindir").arg(old.programs());
        upgrade.arg("--old-datadir").arg(old.data());
        upgrade.arg("--new-datadir").arg(self.data());
        run(upgrade, "pg_upgrade")?;
        self.start_again()
    }

    /// Restarts the server as if 2^32 transactions had passed, so that `next_xid` is used again. Freeze all rows
    /// first. The WAL is discarded, so the server must have no slot.
    ///
    /// # Errors
    ///
    /// [`Error::Command`](super::Error::Command) if `pg_resetwal` fails.
    pub fn wrap_around(&mut self, next_xid: u64) -> Result<()> {
        self.stop(Stop::Fast, START_LIMIT)?;
        let epoch = ((next_xid >> 32) + 1).to_string();
        let xid = next_xid & u64::from(u32::MAX);
        let with_commit_times = format!("{},{}", xid - 100, xid - 1);
        let options = ["-e", &epoch, "-x", &xid.to_string(), "-c", &with_commit_times];
        aging::reset(&self.layout, self.account.as_ref(), &options)?;
        self.start_again()
    }

    /// Kills all server processes, like a power failure, and waits for them to exit.
    ///
    /// # Errors
    ///
    /// [`Error::TimedOut`](super::Error::TimedOut) if they do not exit.
    pub fn kill9(&mut self) -> Result<()> {
        self.daemon.kill9()
    }

    /// Kills only the postmaster, then waits for its children to notice and exit. The server cannot restart until they
    /// have.
    ///
    /// # Errors
    ///
    /// [`Error::TimedOut`](super::Error::TimedOut) if a process does not exit.
    pub fn kill9_postmaster(&mut self) -> Result<()> {
        let Some(mut process) = self.daemon.take() else { return Ok(()) };
        let children = process.identity().children();
        process.identity().signal(Signal::Kill)?;
        process.wait(SERVER, START_LIMIT)?;
        let have_exited = || children.iter().all(|child| !child.is_alive());
        super::wait_until("the postmaster's children to exit", START_LIMIT, have_exited).map(drop)
    }

    /// Suspends all server processes. Connections stay open but get no responses.
    ///
    /// # Errors
    ///
    /// [`Error::Command`](super::Error::Command) if the signal cannot be sent.
    pub fn sigstop(&self) -> Result<()> {
        self.daemon.signal(Signal::Stop)
    }

    /// Resumes a suspended server.
    ///
    /// # Errors
    ///
    /// [`Error::Command`](super::Error::Command) if the signal cannot be sent.
    pub fn sigcont(&self) -> Result<()> {
        self.daemon.signal(Signal::Continue)
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        if self.dir.lifetime() == Lifetime::Detached {
            return;
        }
        if let Some(process) = self.daemon.process() {
            shut_down(process);
        }
        remove_shared_memory(&self.layout.data);
    }
}

/// Shuts down a server whose data is about to be deleted.
fn shut_down(process: &mut Process) {
    // An immediate shutdown also stops the children. Resume the server first, so that it can handle the signal.
    let stopped = process
        .signal_with_children(Signal::Continue)
        .and_then(|()| process.identity().signal(Stop::Immediate.signal()))
        .and_then(|()| process.wait(SERVER, Duration::from_secs(6)));
    if stopped.is_err() {
        // If the kill fails too, the server dies with this process.
        let _ = process.kill(SERVER);
    }
}

/// Removes the shared memory segment of a killed server. Line 7 of `postmaster.pid` holds the segment's key and id.
pub(super) fn remove_shared_memory(data: &Path) {
    let file = fs::read_to_string(data.join("postmaster.pid")).unwrap_or_default();
    let Some(segment) = file.lines().nth(6).and_then(|line| line.split_whitespace().nth(1)) else { return };
    // The segment may already be gone.
    let _ = Command::new("ipcrm").args(["--shmem-id", segment]).stderr(Stdio::null()).status();
}

impl Stop {
    /// Returns the mode's signal. See "Shutting Down the Server" in the PostgreSQL manual.
    fn signal(self) -> Signal {
        match self {
            Self::Smart => Signal::Terminate,
            Self::Fast => Signal::Interrupt,
            Self::Immediate => Signal::Quit,
        }
    }
}

fn spawn(layout: &Layout, account: Option<&Account>, lifetime: Lifetime) -> Result<Process> {
    let mut command = command(layout.programs.join("postgres"), lifetime, account);
    command.arg("-D").arg(&layout.data).current_dir("/");
    daemon::log_into(&mut command, &layout.log, SERVER)?;
    Process::spawn(command, SERVER)
}

/// Polls the status line of `postmaster.pid`, as `pg_ctl start` does.
fn wait_until_ready(layout: &Layout, process: &mut Process) -> Result<()> {
    let pid = process.identity().pid().to_string();
    let file = || fs::read_to_string(layout.data.join("postmaster.pid")).unwrap_or_default();
    let log = || daemon::log_text(&layout.log);
    daemon::wait_until_ready(SERVER, process, START_LIMIT, || is_ready(&file(), &pid), log)
}

/// Checks `postmaster.pid`, which has the PID on line 1 and the status on line 8.
fn is_ready(file: &str, pid: &str) -> bool {
    let mut lines = file.lines().map(str::trim);
    lines.next() == Some(pid) && matches!(lines.nth(6), Some("ready" | "standby"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ready_requires_matching_pid_and_status() {
        let file = "12\n/data\n1700000000\n15000\n/sockets\n127.0.0.1\n  1 2\nready   \n";
        assert!(is_ready(file, "12"));
        assert!(!is_ready(file, "13"));
        assert!(!is_ready(&file.replace("ready   ", "starting"), "12"));
        assert!(!is_ready("12\n", "12"));
        assert!(!is_ready("", "12"));
    }

    #[test]
    fn committed_data_survives_restart_and_kill() {
        let mut postgres = Postgres::builder().fsync(true).start().unwrap();
        postgres.psql("postgres", "CREATE TABLE kept (id int)").unwrap();
        let mut count = 0;
        let mut insert = |postgres: &Postgres| {
            count += 1;
            postgres.psql("postgres", &format!("INSERT INTO kept VALUES ({count})")).unwrap();
            assert_eq!(postgres.endpoint().value("postgres", "SELECT count(*) FROM kept").unwrap(), count.to_string());
        };
        insert(&postgres);
        postgres.restart(Stop::Fast).unwrap();
        insert(&postgres);
        postgres.restart(Stop::Immediate).unwrap();
        insert(&postgres);
        postgres.kill9().unwrap();
        assert!(postgres.identity().is_none());
        assert!(postgres.psql("postgres", "SELECT 1").is_err());
        postgres.start_again().unwrap();
        insert(&postgres);
    }

    #[test]
    fn drop_stops_server_and_deletes_data() {
        let postgres = Postgres::start().unwrap();
        let (identity, data) = (postgres.identity().unwrap(), postgres.data().to_owned());
        assert!(identity.is_alive() && data.is_dir());
        drop(postgres);
        assert!(!identity.is_alive());
        assert!(!data.exists());
    }

    #[test]
    fn drop_stops_suspended_server() {
        let postgres = Postgres::start().unwrap();
        let identity = postgres.identity().unwrap();
        postgres.sigstop().unwrap();
        drop(postgres);
        assert!(!identity.is_alive());
    }

    #[test]
    fn error_names_rejected_setting() {
        let error = Postgres::builder().setting("no_such_setting", "1").start().unwrap_err();
        assert!(error.to_string().contains("no_such_setting"), "{error}");
    }

    #[test]
    fn scram_with_tls_rejects_wrong_password_and_plaintext() {
        let builder = Postgres::builder().authentication(Authentication::Scram { password: "p w'd".to_owned() }).tls();
        let postgres = builder.hba("hostnossl all all all reject").start().unwrap();
        let authority = postgres.certificates().unwrap().authority.display().to_string();
        let url = format!("{}?sslmode=verify-full&sslrootcert={authority}", postgres.url("postgres"));
        let used = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
        assert_eq!(PostgresEndpoint::at(&url).unwrap().psql("postgres", used).unwrap(), [["t"]]);
        for (change, into) in [("p%20w%27d", "wrong"), ("sslmode=verify-full", "sslmode=disable")] {
            let result = PostgresEndpoint::at(&url.replace(change, into)).unwrap().psql("postgres", used);
            assert!(result.is_err(), "{into}");
        }
    }

    #[test]
    fn copy_keeps_system_identifier() {
        let mut original = Postgres::builder().own_system_identifier().start().unwrap();
        let system = "SELECT system_identifier FROM pg_control_system()";
        let identifier = original.psql("postgres", system).unwrap();
        original.stop(Stop::Fast, Duration::from_secs(20)).unwrap();
        let copy = Postgres::builder().copy_of(&original).start().unwrap();
        assert_eq!(copy.psql("postgres", system).unwrap(), identifier);
        assert_ne!(copy.endpoint().port(), original.endpoint().port());
    }
}
