//! A `psql` process that runs one script after another on the same connection.
//!
//! Tests run thousands of short queries, and a new process with a new backend costs far more than such a query. Each
//! script must still behave as it would in a new session, so [`Psql::is_like_new`] says when to start another process.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::PathBuf;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use super::Row;
use crate::servers::install::psql_program;
use crate::servers::process::tail;
use crate::servers::scratch::{Scratch, write_file};
use crate::servers::{Error, Result};

/// The field separator in the output. No test data contains it.
const FIELD_SEPARATOR: char = '\u{1f}';

/// The line that follows the output of a command. No test data contains it.
const END_OF_OUTPUT: &str = "\u{1e}end";

/// The caller's own connection settings, which must not apply.
const VARIABLES: [&str; 7] = ["PGHOST", "PGPORT", "PGUSER", "PGPASSWORD", "PGDATABASE", "PGSERVICE", "PGOPTIONS"];

/// Does what the end of a session does. It fails in an open transaction, and on PostgreSQL 14, which cannot flush its
/// statistics on request. The session then ends instead.
const RESET: &str = "DISCARD ALL; SELECT pg_stat_force_next_flush();";

/// Lists what a reset does not cover: the defaults that a session reads only at its start, and its temporary slots.
const LASTING_STATE: &str = "\
    SELECT setting::text FROM pg_db_role_setting AS setting \
    UNION ALL SELECT slot_name FROM pg_replication_slots WHERE temporary AND active_pid = pg_backend_pid() \
    ORDER BY 1;";

/// A running `psql`. It exits at the first error, so a value on which a call has failed is of no further use.
#[derive(Debug)]
pub(super) struct Psql {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    /// The result of [`LASTING_STATE`] when the session started.
    first_state: Vec<Row>,
    dir: Scratch,
}

impl Psql {
    /// Starts `psql` for a single script.
    pub(super) fn start(url: &str) -> Result<Self> {
        let dir = Scratch::new("psql")?;
        let errors = File::create(errors_in(&dir)).map_err(Error::io("create a file for the errors of psql"))?;
        let mut command = Command::new(psql_program());
        command.args(["--no-psqlrc", "--quiet", "--no-align", "--tuples-only", "--no-password"]);
        command.arg(format!("--field-separator={FIELD_SEPARATOR}"));
        command.args(["--set=ON_ERROR_STOP=1", "--file=-", "--dbname", url]);
        for variable in VARIABLES {
            command.env_remove(variable);
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(errors);
        let mut child = command.spawn().map_err(Error::io("run psql"))?;
        let input = child.stdin.take().expect("stdin is piped");
        let output = BufReader::new(child.stdout.take().expect("stdout is piped"));
        Ok(Self { child, input, output, first_state: Vec::new(), dir })
    }

    /// Starts `psql` for several scripts.
    pub(super) fn start_reusable(url: &str) -> Result<Self> {
        let mut psql = Self::start(url)?;
        psql.first_state = psql.send(LASTING_STATE)?;
        Ok(psql)
    }

    /// Runs a script, and returns the rows of all its results.
    pub(super) fn run(&mut self, script: &str) -> Result<Vec<Row>> {
        // The end of a file also ends its last statement, even after an unclosed quote.
        let path = self.dir.path().join("script.sql");
        write_file(&path, script)?;
        let quoted = path.display().to_string().replace('\\', r"\\").replace('\'', "''");
        self.send(&format!("\\include '{quoted}'"))
    }

    /// Undoes a script's effects on the session, and returns whether that succeeded.
    pub(super) fn reset(&mut self) -> bool {
        self.send(RESET).is_ok() && self.is_like_new()
    }

    /// Returns whether the session is still connected, and a new one would have the same settings.
    pub(super) fn is_like_new(&mut self) -> bool {
        self.send(LASTING_STATE).is_ok_and(|state| state == self.first_state)
    }

    fn send(&mut self, command: &str) -> Result<Vec<Row>> {
        // The write fails if `psql` has exited. Its own error, which is read below, is more useful.
        let _ = self.input.write_all(format!("{command}\n\\echo {END_OF_OUTPUT}\n").as_bytes());
        let mut rows = Vec::new();
        loop {
            let mut bytes = Vec::new();
            let length = self.output.read_until(b'\n', &mut bytes).map_err(Error::io("read the output of psql"))?;
            if length == 0 {
                return Err(self.failure());
            }
            match String::from_utf8_lossy(&bytes).lines().next() {
                Some(END_OF_OUTPUT) => return Ok(rows),
                Some("") | None => {}
                Some(line) => rows.push(line.split(FIELD_SEPARATOR).map(str::to_owned).collect()),
            }
        }
    }

    /// Returns the error with which `psql` has exited.
    fn failure(&mut self) -> Error {
        let status = match self.child.wait() {
            Ok(status) => status,
            Err(error) => return Error::io("wait for psql")(error),
        };
        let errors = fs::read(errors_in(&self.dir)).unwrap_or_default();
        Error::Command { command: "psql".to_owned(), status, output: tail(&String::from_utf8_lossy(&errors)) }
    }
}

impl Drop for Psql {
    fn drop(&mut self) {
        // Unlike a kill, this leaves no complaint in the server's log. It fails if `psql` has already exited.
        let _ = self.input.write_all(b"\\quit\n");
        let _ = self.child.wait();
    }
}

fn errors_in(dir: &Scratch) -> PathBuf {
    dir.path().join("errors")
}

#[cfg(test)]
mod tests {
    use crate::servers::{Database, shared_postgres};

    fn backend(database: &Database) -> String {
        database.value("SELECT pg_backend_pid()").unwrap()
    }

    #[test]
    fn scripts_share_a_connection_but_no_session_state() {
        let database = shared_postgres().fresh_database("reused").unwrap();
        let first = backend(&database);
        database.psql("SET application_name = 'set'; CREATE TEMP TABLE t (); SELECT pg_advisory_lock(1)").unwrap();
        let state = "SELECT current_setting('application_name'), to_regclass('t'), \
                     (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid())";
        assert_eq!(database.psql(state).unwrap(), [["psql", "", "0"]]);
        assert_eq!(backend(&database), first);
    }

    #[test]
    fn statistics_count_a_script_at_once() {
        let database = shared_postgres().fresh_database("counted").unwrap();
        database.psql("CREATE TABLE t (a int)").unwrap();
        database.psql("INSERT INTO t VALUES (1)").unwrap();
        let inserted = database.endpoint().value(database.name(), "SELECT n_tup_ins FROM pg_stat_user_tables");
        assert_eq!(inserted.unwrap(), "1");
    }

    #[test]
    fn open_transaction_and_temporary_slot_end_with_their_script() {
        let database = shared_postgres().fresh_database("ended").unwrap();
        database.psql("BEGIN; CREATE TABLE t ()").unwrap();
        assert_eq!(database.value("SELECT to_regclass('t') IS NULL").unwrap(), "t");
        let owner = backend(&database);
        database
            .psql(&format!("SELECT pg_create_physical_replication_slot('{}', false, true)", database.name()))
            .unwrap();
        assert_ne!(backend(&database), owner);
    }

    #[test]
    fn next_script_connects_again_after_a_termination_or_a_new_default() {
        let database = shared_postgres().fresh_database("replaced").unwrap();
        let server = database.endpoint();
        server.psql("postgres", &format!("SELECT pg_terminate_backend({}, 60000)", backend(&database))).unwrap();
        assert_eq!(database.value("SELECT 1").unwrap(), "1");
        server.psql("postgres", &format!("ALTER DATABASE {} SET work_mem = '77MB'", database.name())).unwrap();
        assert_eq!(database.value("SHOW work_mem").unwrap(), "77MB");
    }

    #[test]
    fn database_without_an_idle_session_connects_for_each_script() {
        let database = shared_postgres().fresh_database("unshared").unwrap().without_idle_session();
        assert_ne!(backend(&database), backend(&database));
    }

    #[test]
    fn unclosed_quote_is_an_error() {
        let database = shared_postgres().fresh_database("quote").unwrap();
        let error = database.psql("SELECT 'a").unwrap_err();
        assert!(error.to_string().contains("unterminated"), "{error}");
    }
}
