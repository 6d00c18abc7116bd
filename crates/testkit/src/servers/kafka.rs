//! Runs a Kafka broker that acts as its own controller and that tests can stop, suspend and kill.

#[cfg(feature = "clients")]
mod acls;
pub(super) mod archive;
mod builder;
#[cfg(feature = "clients")]
mod probe;
#[cfg(feature = "clients")]
mod topics;
#[cfg(feature = "clients")]
mod users;

use std::path::{Path, PathBuf};
use std::time::Duration;

#[cfg(feature = "clients")]
pub use acls::{Operation, Resource};
pub use builder::KafkaBuilder;
#[cfg(feature = "clients")]
pub use users::{KafkaUser, Right};

use super::daemon::Daemon;
use super::install::{SMALL_JVM, java_arguments};
use super::process::{Identity, Lifetime, Process, Signal, command};
use super::scratch::ServerDir;
use super::{Certificates, Result, SmallDisk, daemon};

const SERVER: &str = "Kafka";
const START_LIMIT: Duration = Duration::from_secs(120);

/// The broker logs this last, after it has registered with the controller and can serve requests.
const READY: &str = "Kafka Server started";

/// A broker's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaEndpoint {
    bootstrap: String,
    replicas: i32,
}

impl KafkaEndpoint {
    /// Creates an endpoint for the broker at `host:port`.
    #[must_use]
    pub fn at(bootstrap: &str) -> Self {
        Self { bootstrap: bootstrap.to_owned(), replicas: 1 }
    }

    /// Makes the topics that this endpoint creates have this many replicas.
    #[must_use]
    pub fn replicated(self, replicas: i32) -> Self {
        Self { replicas, ..self }
    }

    /// Returns the value for `bootstrap.servers`.
    #[must_use]
    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }
}

/// A broker with its own data, ports and log. Dropping it kills the broker and deletes its data, unless it was built
/// with [`KafkaBuilder::kept`].
#[derive(Debug)]
pub struct Kafka {
    endpoint: KafkaEndpoint,
    sasl_bootstrap: Option<String>,
    proxied_port: Option<u16>,
    controller: u16,
    certificates: Option<Certificates>,
    layout: Layout,
    daemon: Daemon,
    // Declared last, so that the directory is removed after the process has exited.
    dir: ServerDir,
}

/// A broker's file paths and JVM options.
#[derive(Clone, Debug)]
struct Layout {
    properties: PathBuf,
    logging: PathBuf,
    log: PathBuf,
    data: PathBuf,
    /// The `java` command, preceded by any wrapper such as `nsenter`.
    java: Vec<String>,
    /// Heap, garbage collector and JIT options.
    jvm: &'static [&'static str],
    is_kafka_3: bool,
}

impl Layout {
    fn in_dir(dir: &Path) -> Self {
        Self {
            properties: dir.join("server.properties"),
            logging: dir.join("log4j2.properties"),
            log: dir.join("log"),
            data: dir.join("data"),
            java: vec!["java".to_owned()],
            jvm: SMALL_JVM,
            is_kafka_3: false,
        }
    }

    /// Moves the data directory to `disk`.
    fn with_data_on(mut self, disk: &SmallDisk) -> Self {
        self.data = disk.path().join("data");
        self.java = disk.nsenter_prefix().into_iter().chain(self.java).collect();
        self
    }

    /// Returns the arguments of `java` that run one of Kafka's classes.
    fn java_arguments(&self, jvm: &[&str], class: &str) -> Result<Vec<String>> {
        if !self.is_kafka_3 {
            return java_arguments(jvm, class);
        }
        let class_path = super::jars::KAFKA_3.installed_class_path()?;
        Ok([jvm, &["-cp", &class_path, class]].concat().into_iter().map(str::to_owned).collect())
    }

    fn log_text(&self) -> String {
        daemon::log_text(&self.log)
    }
}

impl Kafka {
    /// Starts a broker with the defaults of [`Kafka::builder`].
    ///
    /// # Errors
    ///
    /// Same as [`KafkaBuilder::start`].
    pub fn start() -> Result<Self> {
        Self::builder().start()
    }

    /// Returns a builder. The defaults are plaintext, no authentication and no automatic topic creation.
    #[must_use]
    pub fn builder() -> KafkaBuilder {
        KafkaBuilder::default()
    }

    /// Returns the plaintext endpoint.
    #[must_use]
    pub fn endpoint(&self) -> &KafkaEndpoint {
        &self.endpoint
    }

    /// Returns `bootstrap.servers` for the plaintext listener.
    #[must_use]
    pub fn bootstrap(&self) -> &str {
        self.endpoint.bootstrap()
    }

    /// Returns `bootstrap.servers` for the `SASL_SSL` listener, if there is one.
    #[must_use]
    pub fn sasl_bootstrap(&self) -> Option<&str> {
        self.sasl_bootstrap.as_deref()
    }

    /// Returns the port that a proxy should forward to, if the broker was built with [`KafkaBuilder::proxied_by`].
    #[must_use]
    pub fn proxied_port(&self) -> Option<u16> {
        self.proxied_port
    }

    /// Returns the port of the cluster's controller.
    #[must_use]
    pub fn controller_port(&self) -> u16 {
        self.controller
    }

    /// Returns the certificates, if the broker has a `SASL_SSL` listener.
    #[must_use]
    pub fn certificates(&self) -> Option<&Certificates> {
        self.certificates.as_ref()
    }

    /// Returns the identity of the process while the broker runs.
    #[must_use]
    pub fn identity(&self) -> Option<Identity> {
        self.daemon.identity()
    }

    /// Returns the broker's entire process log.
    #[must_use]
    pub fn log(&self) -> String {
        self.layout.log_text()
    }

    /// Sends SIGTERM, waits for the broker to exit, and returns the elapsed time.
    ///
    /// # Errors
    ///
    /// [`Error::TimedOut`](super::Error::TimedOut) if it is still running after `limit`.
    pub fn stop(&mut self, limit: Duration) -> Result<Duration> {
        self.daemon.stop(Signal::Terminate, limit)
    }

    /// Starts a broker that has exited, with the same data and ports, and waits until it is ready.
    ///
    /// # Errors
    ///
    /// [`Error::Ended`](super::Error::Ended) or [`Error::TimedOut`](super::Error::TimedOut) if it fails to start.
    pub fn start_again(&mut self) -> Result<()> {
        if self.daemon.is_running() {
            return Ok(());
        }
        let logged = self.log().len();
        let process = self.daemon.set_process(spawn(&self.layout, self.dir.lifetime(), &[])?);
        wait_until_ready(&self.layout, logged, process)
    }

    /// Stops the broker and starts it again.
    ///
    /// # Errors
    ///
    /// Same as [`Kafka::stop`] and [`Kafka::start_again`].
    pub fn restart(&mut self) -> Result<()> {
        self.stop(START_LIMIT)?;
        self.start_again()
    }

    /// Kills the broker, like a power failure, and waits for it to exit.
    ///
    /// # Errors
    ///
    /// [`Error::TimedOut`](super::Error::TimedOut) if the process does not exit.
    pub fn kill9(&mut self) -> Result<()> {
        self.daemon.kill9()
    }

    /// Suspends the broker. Connections stay open but get no responses.
    ///
    /// # Errors
    ///
    /// [`Error::Command`](super::Error::Command) if the signal cannot be sent.
    pub fn sigstop(&self) -> Result<()> {
        self.daemon.signal(Signal::Stop)
    }

    /// Resumes a suspended broker.
    ///
    /// # Errors
    ///
    /// [`Error::Command`](super::Error::Command) if the signal cannot be sent.
    pub fn sigcont(&self) -> Result<()> {
        self.daemon.signal(Signal::Continue)
    }
}

impl Drop for Kafka {
    fn drop(&mut self) {
        if self.dir.lifetime() == Lifetime::Dependent {
            // A kill is safe because the data is deleted anyway. If it fails, the broker dies with this process.
            let _ = self.kill9();
        }
    }
}

/// Spawns the broker, adding `options` to the usual JVM options.
fn spawn(layout: &Layout, lifetime: Lifetime, options: &[String]) -> Result<Process> {
    let mut command = command("env", lifetime, None);
    command.args(&layout.java).arg(format!("-Dlog4j2.configurationFile={}", layout.logging.display()));
    // The JVM unpacks native libraries here, so they are deleted with the broker's directory.
    command.arg(format!("-Djava.io.tmpdir={}", layout.log.parent().unwrap_or(&layout.log).display()));
    command.args(options).args(layout.java_arguments(layout.jvm, "kafka.Kafka")?).arg(&layout.properties);
    daemon::log_into(&mut command, &layout.log, SERVER)?;
    Process::spawn(command, SERVER)
}

fn wait_until_ready(layout: &Layout, logged: usize, process: &mut Process) -> Result<()> {
    daemon::wait_until_logged(SERVER, process, START_LIMIT, READY, &layout.log, logged)
}
