//! The ordinary set-up: walpost as a team deploys it by following the manual.
//!
//! - PostgreSQL has its default settings plus `wal_level = logical`, and requires SCRAM.
//! - An owner, an application and the relay each have a [`Role`], and none of them is a superuser.
//! - The owner has run the migration of `config sql --short`, and the relay has run `init`.
//! - The file is that of `config new --layout debezium`, with a `password_file`. Its topics get a prefix and its HTTP
//!   server a free port, because tests share the broker and the machine.
//! - Two instances run.
//! - Kafka creates no topics by itself. Only the topic of [`ROUTE`] exists.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::clock::now_ms;
use crate::consumer::Consumer;
use crate::failure::{Error, succeed};
use crate::relay::{Config, Ended, Relay, Says as _, Walpost, toml_string};
use crate::servers::{
    Authentication, KafkaEndpoint, OwnedTopics, Postgres, PostgresBuilder, PostgresEndpoint, Row, shared_kafka,
    wait_until,
};

/// The route whose topic exists from the start.
pub const ROUTE: &str = "order";
/// The number of instances.
pub const INSTANCES: usize = 2;

const DATABASE: &str = "shop";
const DEBEZIUM_LAYOUT: [&str; 2] = ["--layout", "debezium"];
const PARTITIONS: i32 = 3;
const PASSWORD_FILE: &str = "password";
/// The timeout for an instance to start or stop. It is long enough for a busy but healthy machine.
const LIMIT: Duration = Duration::from_secs(120);

/// How the relay finds new rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// It reads a replication slot.
    #[default]
    Wal,
    /// It polls the table.
    Poll,
}

impl Mode {
    /// Returns the columns for the route, the key, the type and the payload, in the mode's own layout.
    #[must_use]
    pub fn columns(self) -> &'static str {
        match self {
            Self::Wal => "aggregatetype, aggregateid, type, payload",
            Self::Poll => "aggregate_type, aggregate_id, event_type, payload",
        }
    }
}

/// A PostgreSQL role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The superuser, who only creates the database and the other roles.
    Administrator,
    /// Owns the database, and runs the migrations.
    Owner,
    /// May read and write the owner's tables in the schema `public`.
    Application,
    /// Has what `--grant-to` grants, and `REPLICATION` in WAL mode.
    Relay,
}

impl Role {
    /// Returns the role's name in PostgreSQL.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Administrator => "postgres",
            Self::Owner => "shop_owner",
            Self::Application => "shop_app",
            Self::Relay => "walpost",
        }
    }

    /// Returns the password with which the role is created.
    #[must_use]
    pub fn password(self) -> String {
        format!("secret-of-{}", self.name())
    }
}

/// One deployment with its own PostgreSQL server. Each method returns the error of the command or server that fails.
#[derive(Debug)]
pub struct Ordinary {
    /// The running instances, oldest first. In WAL mode, the first one begins with the slot.
    pub instances: Vec<Relay>,
    /// Runs commands with the current file, as the relay's role.
    pub walpost: Walpost,
    /// The server.
    pub postgres: Postgres,
    /// The broker.
    pub kafka: KafkaEndpoint,
    /// The outbox's columns for the route, the key, the type and the payload.
    pub columns: &'static str,
    mode: Mode,
    config: Config,
    topic_prefix: String,
    _topics: OwnedTopics,
}

impl Ordinary {
    /// Sets everything up with the `walpost` binary at this path, and starts both instances.
    pub fn start(program: impl AsRef<Path>, mode: Mode) -> Result<Self, Error> {
        let mut ordinary = Self::prepare(program, mode)?;
        ordinary.start_instances()?;
        Ok(ordinary)
    }

    /// Like [`Ordinary::start`], but starts no instance.
    pub fn prepare(program: impl AsRef<Path>, mode: Mode) -> Result<Self, Error> {
        Self::prepare_on(program.as_ref(), mode, Postgres::builder(), shared_kafka())
    }

    /// Like [`Ordinary::prepare`], with another version or setting of PostgreSQL, or another broker.
    pub fn prepare_on(
        program: &Path,
        mode: Mode,
        postgres: PostgresBuilder,
        kafka: &KafkaEndpoint,
    ) -> Result<Self, Error> {
        let mut ordinary = Self::without_file(program, mode, postgres, kafka)?;
        ordinary.create_file(&DEBEZIUM_LAYOUT)?;
        ordinary.run_migration(&ordinary.config, &["--short"])?;
        succeed(&ordinary.walpost, "init")?;
        Ok(ordinary)
    }

    /// Like [`Ordinary::prepare_on`], with each mode's own layout and the long migration, which every release supports.
    pub fn prepare_long_form(
        program: &Path,
        mode: Mode,
        postgres: PostgresBuilder,
        kafka: &KafkaEndpoint,
    ) -> Result<Self, Error> {
        let mut ordinary = Self::without_file(program, mode, postgres, kafka)?;
        ordinary.columns = mode.columns();
        ordinary.create_file(&[])?;
        ordinary.migrate(&ordinary.config)?;
        succeed(&ordinary.walpost, "init")?;
        Ok(ordinary)
    }

    /// Prepares the roles, the topic and the file. The database is still empty.
    pub fn before_migration(program: impl AsRef<Path>, mode: Mode) -> Result<Self, Error> {
        let mut ordinary = Self::without_file(program.as_ref(), mode, Postgres::builder(), shared_kafka())?;
        ordinary.create_file(&DEBEZIUM_LAYOUT)?;
        Ok(ordinary)
    }

    fn without_file(
        program: &Path,
        mode: Mode,
        postgres: PostgresBuilder,
        kafka: &KafkaEndpoint,
    ) -> Result<Self, Error> {
        let scram = Authentication::Scram { password: Role::Administrator.password() };
        let postgres = postgres.default_settings().authentication(scram).start()?;
        let topic_prefix = format!("shop-{}-{}.", now_ms(), postgres.endpoint().port());
        let ordinary = Self {
            instances: Vec::new(),
            walpost: Walpost::new(program, &Config::default())?,
            postgres,
            kafka: kafka.clone(),
            columns: Mode::Wal.columns(),
            mode,
            config: Config::default(),
            topic_prefix: topic_prefix.clone(),
            _topics: OwnedTopics::new(kafka, move |topic| topic.starts_with(&topic_prefix)),
        };
        ordinary.create_database()?;
        ordinary.create_topic(ROUTE)?;
        Ok(ordinary)
    }

    fn create_database(&self) -> Result<(), Error> {
        let mut script = String::new();
        for role in [Role::Owner, Role::Application, Role::Relay] {
            script += &format!("CREATE ROLE {} LOGIN PASSWORD '{}';", role.name(), role.password());
        }
        if self.mode == Mode::Wal {
            script += &format!("ALTER ROLE {} REPLICATION;", Role::Relay.name());
        }
        script += &format!("CREATE DATABASE {DATABASE} OWNER {}", Role::Owner.name());
        self.postgres.psql("postgres", &script)?;
        let grant = format!("GRANT SELECT, INSERT, UPDATE, DELETE ON TABLES TO {}", Role::Application.name());
        self.sql(Role::Owner, &format!("ALTER DEFAULT PRIVILEGES IN SCHEMA public {grant}")).map(drop)
    }

    fn create_file(&mut self, options: &[&str]) -> Result<(), Error> {
        let mut command = Command::new(self.walpost.program());
        command.env_clear();
        command.args(["config", "new", "--url", &self.url(Role::Relay), "--brokers", self.kafka.bootstrap()]);
        command.args(options);
        if self.mode == Mode::Poll {
            command.arg("--poll");
        }
        let printed = command.output().map_err(Error::io("run `walpost config new`"))?;
        if !printed.status.success() {
            let log = String::from_utf8_lossy(&printed.stderr).into_owned();
            return Err(Error::Refused { command: "config new", status: printed.status, log });
        }
        let password_file = self.write_password(&Role::Relay.password())?;
        let config = Config::parse(&String::from_utf8_lossy(&printed.stdout))
            .map_err(Error::Undone)?
            .set("source", "password_file", &toml_string(&password_file.to_string_lossy()))
            .set("http", "listen", r#""127.0.0.1:0""#)
            .outbox_key("topic", &toml_string(&self.topic("{route}")));
        self.configure(|_| config)
    }

    /// Returns the current file.
    #[must_use]
    pub fn config(&self) -> Config {
        self.config.clone()
    }

    /// Changes the file for the commands and instances that start from now on. Another broker counts as confirmed.
    pub fn configure(&mut self, change: impl FnOnce(Config) -> Config) -> Result<(), Error> {
        let config = change(self.config());
        if let Some(sql) = config.sql_to_replace_sink(&self.config) {
            // It fails before the first `init`.
            let _ = self.sql(Role::Administrator, &sql);
        }
        self.config = config;
        Ok(self.walpost.configure(&self.config)?)
    }

    /// Replaces the relay's password file, and returns its path.
    pub fn write_password(&self, password: &str) -> Result<PathBuf, Error> {
        self.write_secret(PASSWORD_FILE, password)
    }

    /// Replaces a private file in one step, as a secrets manager does, and returns its path.
    pub fn write_secret(&self, name: &str, content: &str) -> Result<PathBuf, Error> {
        let path = self.walpost.folder().join(name);
        let draft = path.with_extension("new");
        fs::write(&draft, content).map_err(Error::io("write a secret"))?;
        fs::set_permissions(&draft, fs::Permissions::from_mode(0o600)).map_err(Error::io("protect a secret"))?;
        fs::rename(&draft, &path).map_err(Error::io("replace a secret"))?;
        Ok(path)
    }

    /// Runs the long migration for a file as the owner, in one transaction. It creates the missing outboxes.
    pub fn migrate(&self, config: &Config) -> Result<(), Error> {
        self.run_migration(config, &[])
    }

    fn run_migration(&self, config: &Config, options: &[&str]) -> Result<(), Error> {
        let command = ["config", "sql", "--with-outbox", "--grant-to", Role::Relay.name()];
        let printed = self.call_with(config, &[&command, options].concat())?;
        if !printed.status.success() {
            return Err(Error::Refused { command: "config sql", status: printed.status, log: printed.log });
        }
        self.sql(Role::Owner, &format!("BEGIN;\n{}\nCOMMIT", printed.output)).map(drop)
    }

    /// Runs a command as the relay's role. It cannot reach an instance's HTTP server.
    pub fn call(&self, arguments: &[&str]) -> Result<Ended, Error> {
        Ok(self.walpost.call(arguments)?)
    }

    /// Runs a command as another role.
    pub fn call_as(&self, role: Role, arguments: &[&str]) -> Result<Ended, Error> {
        let password_file = self.write_secret(role.name(), &role.password())?;
        let config = self.config().set("source", "url", &toml_string(&self.url_without_password(role.name()))).set(
            "source",
            "password_file",
            &toml_string(&password_file.to_string_lossy()),
        );
        self.call_with(&config, arguments)
    }

    /// Runs a command that can reach this instance's HTTP server, such as `status` in its container.
    pub fn call_beside(&self, instance: &Relay, arguments: &[&str]) -> Result<Ended, Error> {
        let address = instance.http_address(LIMIT)?.to_string();
        self.call_with(&self.config().set("http", "listen", &toml_string(&address)), arguments)
    }

    fn call_with(&self, config: &Config, arguments: &[&str]) -> Result<Ended, Error> {
        Ok(Walpost::new(self.walpost.program(), config)?.call(arguments)?)
    }

    /// Starts instances until there are two.
    pub fn start_instances(&mut self) -> Result<(), Error> {
        while self.instances.len() < INSTANCES {
            self.instances.push(self.start_instance()?);
        }
        Ok(())
    }

    /// Starts an instance, and waits until it publishes or could take over. Returns [`Error::Refused`] if it exits or
    /// fails its takeover check.
    pub fn start_instance(&self) -> Result<Relay, Error> {
        let instance = self.walpost.start()?;
        wait_until("an instance to start", LIMIT, || has_failed(&instance) || has_started(&instance))?;
        if !has_failed(&instance) {
            return Ok(instance);
        }
        // It may have exited already.
        let _ = instance.sigterm();
        let ended = instance.wait(LIMIT)?;
        Err(Error::Refused { command: "run", status: ended.status, log: ended.log })
    }

    /// Makes a rolling update to the current file and program. Each old instance stops once a new one has started.
    /// Returns the old instances once a new one has taken over.
    pub fn roll(&mut self) -> Result<Vec<Ended>, Error> {
        let mut stopped = Vec::new();
        for _ in 0..self.instances.len() {
            self.instances.push(self.start_instance()?);
            stopped.push(self.instances.remove(0).stop(LIMIT)?);
        }
        if !self.instances.is_empty() {
            wait_until("a new instance to take over", LIMIT, || self.instances.iter().any(has_become_active))?;
        }
        Ok(stopped)
    }

    /// Returns a role's URL, with its first password.
    #[must_use]
    pub fn url(&self, role: Role) -> String {
        self.postgres.endpoint().url_for(role.name(), Some(&role.password()), DATABASE)
    }

    /// Returns the value of `source.url` for a user.
    #[must_use]
    pub fn url_without_password(&self, user: &str) -> String {
        self.postgres.endpoint().url_for(user, None, DATABASE)
    }

    /// Runs a script in a new session, and returns its rows.
    pub fn sql(&self, role: Role, script: &str) -> Result<Vec<Row>, Error> {
        Ok(PostgresEndpoint::at(&self.url(role))?.psql(DATABASE, script)?)
    }

    /// Returns the first value of a query, as the administrator sees it.
    pub fn value(&self, query: &str) -> Result<String, Error> {
        Ok(self.postgres.endpoint().value(DATABASE, query)?)
    }

    /// Commits one event as the application. `payload` is JSON.
    pub fn insert(&self, route: &str, key: &str, payload: &str) -> Result<(), Error> {
        let columns = self.columns;
        let insert = format!("INSERT INTO outbox ({columns}) VALUES ('{route}', '{key}', 'Changed', $${payload}$$)");
        self.sql(Role::Application, &insert).map(drop)
    }

    /// Returns the topic of a route.
    #[must_use]
    pub fn topic(&self, route: &str) -> String {
        format!("{}{route}", self.topic_prefix)
    }

    /// Creates the topic of a route.
    pub fn create_topic(&self, route: &str) -> Result<(), Error> {
        Ok(self.kafka.create_topic(&self.topic(route), PARTITIONS)?)
    }

    /// Returns a consumer that reads the topic of a route from its beginning.
    pub fn consumer(&self, route: &str) -> Result<Consumer, Error> {
        Ok(Consumer::of_topics(self.kafka.bootstrap(), &[&self.topic(route)])?)
    }
}

fn has_failed(instance: &Relay) -> bool {
    !instance.is_running() || instance.log().says("[takeover_check_failed]")
}

fn has_started(instance: &Relay) -> bool {
    if instance.log().says("[standing_by]") {
        return instance.get("/livez?takeover", LIMIT).is_ok_and(|answer| answer.status == 200);
    }
    has_become_active(instance)
}

fn has_become_active(instance: &Relay) -> bool {
    let log = instance.log();
    ["[streaming]", "[polling]", "[backfill_started]", "[fill_started]"].iter().any(|code| log.says(code))
}
