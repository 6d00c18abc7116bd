//! Configures a PostgreSQL server and starts it for the first time.

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use super::{Layout, Postgres, PostgresEndpoint, SERVER, aging, spawn, wait_until_ready};
use crate::servers::account::Account;
use crate::servers::daemon::{self, Daemon};
use crate::servers::install::{install_dependencies, postgres_programs};
use crate::servers::process::{Lifetime, Signal, command, run};
use crate::servers::scratch::{Scratch, ServerDir, write_file};
use crate::servers::{Certificates, Error, Need, Result, ports};

/// The settings of every server.
const SETTINGS: &[(&str, &str)] = &[
    ("listen_addresses", "127.0.0.1"),
    ("wal_level", "logical"),
    // `mmap` keeps the segments in the data directory, so they are deleted with it even after a kill.
    ("dynamic_shared_memory_type", "mmap"),
];

/// Limits high enough that tests do not hit them, and a more detailed log.
const TUNING: &[(&str, &str)] = &[
    ("max_wal_senders", "60"),
    ("max_replication_slots", "60"),
    ("max_connections", "200"),
    ("max_prepared_transactions", "20"),
    // Saves each new backend from mapping the files of the shared memory segments.
    ("min_dynamic_shared_memory", "16MB"),
    ("log_line_prefix", "%m [%p] %q%a %d "),
    ("log_replication_commands", "on"),
];

/// The client authentication method.
#[derive(Clone, PartialEq, Eq)]
pub enum Authentication {
    /// Accepts every connection without a password.
    Trust,
    /// Requires SCRAM-SHA-256 for every TCP connection. Use `ALTER ROLE` to give other roles a password.
    Scram {
        /// The superuser's password.
        password: String,
    },
}

impl std::fmt::Debug for Authentication {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.method())
    }
}

impl Authentication {
    fn method(&self) -> &'static str {
        match self {
            Self::Trust => "trust",
            Self::Scram { .. } => "scram-sha-256",
        }
    }

    fn password(&self) -> Option<&str> {
        match self {
            Self::Trust => None,
            Self::Scram { password } => Some(password),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Age {
    New,
    Old,
}

/// Builds a server. See [`Postgres::builder`] for the defaults.
#[derive(Clone, Debug)]
pub struct PostgresBuilder {
    programs: Option<PathBuf>,
    tuning: &'static [(&'static str, &'static str)],
    settings: Vec<(String, String)>,
    hba: Vec<String>,
    authentication: Authentication,
    fsync: bool,
    tls: bool,
    original: Option<PathBuf>,
    is_standby: bool,
    has_own_identifier: bool,
    age: Age,
    kept: Option<PathBuf>,
}

impl Default for PostgresBuilder {
    fn default() -> Self {
        Self {
            programs: None,
            tuning: TUNING,
            settings: Vec::new(),
            hba: Vec::new(),
            authentication: Authentication::Trust,
            fsync: false,
            tls: false,
            original: None,
            is_standby: false,
            has_own_identifier: false,
            age: if std::env::var_os(aging::OLD_CLUSTER_VARIABLE).is_some() { Age::Old } else { Age::New },
            kept: None,
        }
    }
}

impl PostgresBuilder {
    /// Adds a line to `postgresql.conf`, such as `("wal_sender_timeout", "2s")`. The last value wins.
    #[must_use]
    pub fn setting(mut self, name: &str, value: &str) -> Self {
        self.settings.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Keeps PostgreSQL's own limits, logging and `fsync`.
    #[must_use]
    pub fn default_settings(mut self) -> Self {
        self.tuning = &[];
        self.fsync(true)
    }

    /// Adds a line to `pg_hba.conf` before the default lines. The first matching line applies.
    #[must_use]
    pub fn hba(mut self, line: &str) -> Self {
        self.hba.push(line.to_owned());
        self
    }

    /// Sets the client authentication method.
    #[must_use]
    pub fn authentication(mut self, authentication: Authentication) -> Self {
        self.authentication = authentication;
        self
    }

    /// Sets `fsync`. Surviving a process crash does not need it, but realistic benchmarks do.
    #[must_use]
    pub fn fsync(mut self, fsync: bool) -> Self {
        self.fsync = fsync;
        self
    }

    /// Enables TLS, with a certificate for `localhost` and `127.0.0.1` from a newly generated CA.
    #[must_use]
    pub fn tls(mut self) -> Self {
        self.tls = true;
        self
    }

    /// Sets the directory of the server binaries, to run a version other than the newest installed one.
    #[must_use]
    pub fn programs(mut self, dir: &Path) -> Self {
        self.programs = Some(dir.to_owned());
        self
    }

    /// Gives the server its own system identifier. Otherwise it may be a copy of the same template as other servers.
    #[must_use]
    pub fn own_system_identifier(mut self) -> Self {
        self.has_own_identifier = true;
        self
    }

    /// Makes the cluster look years old: past its first wraparound, with frozen rows, OIDs and transaction IDs above
    /// 2^31, a large LSN and a later timeline.
    #[must_use]
    pub fn old(mut self) -> Self {
        self.age = Age::Old;
        self
    }

    /// Starts from a copy of a stopped server's data directory instead of running `initdb`.
    #[must_use]
    pub fn copy_of(mut self, original: &Postgres) -> Self {
        self.original = Some(original.data().to_owned());
        self
    }

    /// Starts as a standby of `primary`, from a copy of its data directory. The primary must be stopped during the
    /// copy, and must retain WAL in a physical slot named `standby`. `database` is the `dbname` in `primary_conninfo`,
    /// which the standby uses for state that is not in the WAL.
    #[must_use]
    pub fn standby_of(mut self, primary: &Postgres, database: &str) -> Self {
        self.is_standby = true;
        let connection = format!("host=127.0.0.1 port={} user=postgres dbname={database}", primary.endpoint().port());
        self.copy_of(primary).setting("primary_conninfo", &connection).setting("primary_slot_name", "standby")
    }

    /// Stores the data in `dir` and keeps the server running after this process exits. The caller must stop it.
    #[must_use]
    pub fn kept(mut self, dir: &Path) -> Self {
        self.kept = Some(dir.to_owned());
        self
    }

    /// Creates the data directory, starts the server and waits until it is ready.
    ///
    /// # Errors
    ///
    /// Any error from [`install`](crate::servers::install()), [`Error::Ended`] with the log if the server rejects its
    /// settings, or [`Error::TimedOut`] if it is not ready within a minute.
    pub fn start(self) -> Result<Postgres> {
        install_once()?;
        let account = Account::for_server()?;
        let server_dir = ServerDir::choose(self.kept.as_deref(), "postgres")?;
        let dir = server_dir.path();
        if let Some(account) = &account {
            account.make_owner_of(dir)?;
        }
        let layout = self.layout(dir)?;
        self.make_data(&layout, dir, account.as_ref())?;
        let certificates = self.make_certificates(dir, account.as_ref())?;
        let (daemon, port) =
            self.first_start(&layout, dir, certificates.as_ref(), account.as_ref(), server_dir.lifetime())?;
        let endpoint = PostgresEndpoint::new(port, self.authentication.password());
        Ok(Postgres { endpoint, certificates, layout, account, daemon, dir: server_dir })
    }

    fn layout(&self, dir: &Path) -> Result<Layout> {
        let programs = self.programs.clone().or_else(postgres_programs);
        let programs = programs.ok_or(Error::Missing {
            packages: vec!["postgresql"],
            reason: "the server binaries were not found".to_owned(),
        })?;
        Ok(Layout { programs, data: dir.join("data"), log: dir.join("log") })
    }

    fn make_data(&self, layout: &Layout, dir: &Path, account: Option<&Account>) -> Result<()> {
        if let Some(original) = &self.original {
            copy_data(original, &layout.data)?;
            if self.is_standby {
                write_file(&layout.data.join("standby.signal"), "")?;
                // Omit the slots, as a base backup does. A local slot with the same name would block slot
                // synchronisation.
                let mut slots = Command::new("find");
                slots.arg(layout.data.join("pg_replslot")).args(["-mindepth", "1", "-delete"]);
                run(slots, "find -delete of the slots")?;
            }
            return Ok(());
        }
        if self.has_own_identifier || self.programs.is_some() {
            return self.initdb(layout, dir, account);
        }
        copy_data(&self.template(account)?, &layout.data)
    }

    /// Returns an unused data directory. `initdb` is much slower than a copy, so a process runs it only once for each
    /// age, method of authentication and password.
    fn template(&self, account: Option<&Account>) -> Result<PathBuf> {
        static TEMPLATES: Mutex<Vec<((Age, Authentication), Scratch)>> = Mutex::new(Vec::new());
        let mut templates = TEMPLATES.lock().unwrap_or_else(PoisonError::into_inner);
        let wanted = (self.age, self.authentication.clone());
        if let Some((_, scratch)) = templates.iter().find(|(kind, _)| *kind == wanted) {
            return Ok(self.layout(scratch.path())?.data);
        }
        let scratch = Scratch::new("template")?;
        if let Some(account) = account {
            account.make_owner_of(scratch.path())?;
        }
        let layout = self.layout(scratch.path())?;
        self.initdb(&layout, scratch.path(), account)?;
        templates.push((wanted, scratch));
        Ok(layout.data)
    }

    fn initdb(&self, layout: &Layout, dir: &Path, account: Option<&Account>) -> Result<()> {
        let mut initdb = command(layout.programs.join("initdb"), Lifetime::Dependent, account);
        initdb.args(["--username=postgres", "--encoding=UTF8", "--locale=C.UTF-8", "--no-sync"]).current_dir("/");
        initdb.arg("--auth").arg(self.authentication.method()).arg("--pgdata").arg(&layout.data);
        if let Some(password) = self.authentication.password() {
            let file = dir.join("password");
            write_private(&file, password, account)?;
            initdb.arg("--pwfile").arg(&file);
        }
        run(initdb, "initdb")?;
        match self.age {
            Age::New => Ok(()),
            Age::Old => aging::age(layout, account),
        }
    }

    fn make_certificates(&self, dir: &Path, account: Option<&Account>) -> Result<Option<Certificates>> {
        if !self.tls {
            return Ok(None);
        }
        let certificates = Certificates::make(dir)?;
        if let Some(account) = account {
            account.make_owner_of(&certificates.key)?;
        }
        Ok(Some(certificates))
    }

    fn first_start(
        &self,
        layout: &Layout,
        dir: &Path,
        certificates: Option<&Certificates>,
        account: Option<&Account>,
        lifetime: Lifetime,
    ) -> Result<(Daemon, u16)> {
        let conf = layout.data.join("postgresql.conf");
        daemon::first_start(SERVER, "Address already in use", &layout.log, |_| {
            let port = ports::free()?;
            write_private(&conf, &self.configuration(port, dir, certificates), account)?;
            write_private(&layout.data.join("pg_hba.conf"), &self.pg_hba_conf(), account)?;
            let mut process = spawn(layout, account, lifetime)?;
            let ready = wait_until_ready(layout, &mut process);
            if ready.is_err() {
                // SIGQUIT lets the server release its shared memory.
                let _ = process.identity().signal(Signal::Quit);
            }
            Ok((process, port, ready))
        })
    }

    fn configuration(&self, port: u16, dir: &Path, certificates: Option<&Certificates>) -> String {
        let mut text = String::new();
        let mut set = |name: &str, value: &str| {
            // Writing to a String cannot fail.
            let _ = writeln!(text, "{name} = '{}'", value.replace('\'', "''"));
        };
        for (name, value) in SETTINGS.iter().chain(self.tuning) {
            set(name, value);
        }
        set("port", &port.to_string());
        set("unix_socket_directories", &dir.display().to_string());
        set("fsync", if self.fsync { "on" } else { "off" });
        if let Some(certificates) = certificates {
            set("ssl", "on");
            set("ssl_cert_file", &certificates.certificate.display().to_string());
            set("ssl_key_file", &certificates.key.display().to_string());
            set("ssl_ca_file", &certificates.authority.display().to_string());
        }
        for (name, value) in &self.settings {
            set(name, value);
        }
        text
    }

    fn pg_hba_conf(&self) -> String {
        let method = self.authentication.method();
        let defaults = [
            "local all all trust".to_owned(),
            "local replication all trust".to_owned(),
            format!("host all all 127.0.0.1/32 {method}"),
            format!("host replication all 127.0.0.1/32 {method}"),
        ];
        let lines: Vec<String> = self.hba.iter().cloned().chain(defaults).collect();
        lines.join("\n") + "\n"
    }
}

fn copy_data(from: &Path, to: &Path) -> Result<()> {
    let mut copy = Command::new("cp");
    copy.arg("-a").arg(from).arg(to);
    run(copy, "cp -a of a data directory").map(drop)
}

/// Checks the PostgreSQL installation once per process instead of once per server.
fn install_once() -> Result<()> {
    static DONE: std::sync::OnceLock<()> = std::sync::OnceLock::new();
    if DONE.get().is_none() {
        install_dependencies(&[Need::Postgres])?;
        DONE.get_or_init(|| ());
    }
    Ok(())
}

/// Writes a file that only the server may read.
fn write_private(path: &Path, text: &str, account: Option<&Account>) -> Result<()> {
    let doing = || format!("write {}", path.display());
    fs::write(path, text).map_err(Error::io(doing()))?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).map_err(Error::io(doing()))?;
    account.map_or(Ok(()), |account| account.make_owner_of(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caller_settings_come_last_with_quotes_escaped() {
        let text = Postgres::builder().setting("wal_level", "it's").configuration(1, Path::new("/f"), None);
        let lines: Vec<&str> = text.lines().filter(|line| line.starts_with("wal_level")).collect();
        assert_eq!(lines, ["wal_level = 'logical'", "wal_level = 'it''s'"]);
    }

    #[test]
    fn caller_hba_lines_come_first() {
        let text = Postgres::builder().hba("hostnossl all all all reject").pg_hba_conf();
        assert!(text.starts_with("hostnossl all all all reject\nlocal "), "{text}");
    }

    #[test]
    fn debug_output_omits_password() {
        let shown =
            format!("{:?}", Postgres::builder().authentication(Authentication::Scram { password: "pearl".to_owned() }));
        assert!(!shown.contains("pearl"), "{shown}");
    }
}
