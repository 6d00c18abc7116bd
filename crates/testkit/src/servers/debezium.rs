//! Runs Debezium's PostgreSQL connector in a Kafka Connect worker that tests can stop and kill.
//!
//! Debezium is the reference in conformance tests and the predecessor in handover tests. One worker runs any number of
//! connectors, which are created and deleted through its REST API. A connector gets exactly the configuration that the
//! caller passes. Tests observe its output and progress through the broker, the slot and the offsets file.

mod builder;
#[cfg(feature = "clients")]
mod connectors;

use std::path::{Path, PathBuf};
use std::time::Duration;

pub use builder::DebeziumBuilder;
#[cfg(feature = "clients")]
pub use connectors::{Connectors, Task};

use super::daemon::Daemon;
use super::jars::DEBEZIUM;
use super::process::{Identity, Lifetime, Process, Signal, command};
use super::scratch::ServerDir;
use super::{Result, daemon};

const SERVER: &str = "Kafka Connect";
const START_LIMIT: Duration = Duration::from_secs(120);

/// Kafka Connect logs this once its REST API is available.
const READY: &str = "Kafka Connect started";

/// A Kafka Connect worker with its own directory, port and log. Dropping it kills the worker and deletes its data.
#[derive(Debug)]
pub struct Debezium {
    port: u16,
    layout: Layout,
    daemon: Daemon,
    // Declared last, so that the directory is removed after the process has exited.
    dir: ServerDir,
}

/// A worker's file paths and JVM options.
#[derive(Clone, Debug)]
struct Layout {
    properties: PathBuf,
    logging: PathBuf,
    log: PathBuf,
    offsets: PathBuf,
    /// An empty directory, because everything is on the class path.
    plugins: PathBuf,
    /// Exists only if a connector starts together with the worker.
    connector: PathBuf,
    /// Heap, garbage collector and JIT options.
    jvm: &'static [&'static str],
    is_distributed: bool,
}

impl Layout {
    fn in_dir(dir: &Path) -> Self {
        Self {
            properties: dir.join("worker.properties"),
            logging: dir.join("log4j2.properties"),
            log: dir.join("log"),
            offsets: dir.join("offsets"),
            plugins: dir.join("plugins"),
            connector: dir.join("connector.properties"),
            jvm: &["-Xms128m", "-Xmx1g", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"],
            is_distributed: false,
        }
    }

    fn log_text(&self) -> String {
        daemon::log_text(&self.log)
    }
}

impl Debezium {
    /// Returns a builder for a worker that writes to the broker at `bootstrap`.
    #[must_use]
    pub fn builder(bootstrap: &str) -> DebeziumBuilder {
        DebeziumBuilder::new(bootstrap)
    }

    /// Returns the port of the REST API.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the path of the worker's configuration file.
    #[must_use]
    pub fn properties(&self) -> &Path {
        &self.layout.properties
    }

    /// Returns the path of the offsets file, which uses Connect's own format and exists after the first flush.
    #[must_use]
    pub fn offsets(&self) -> &Path {
        &self.layout.offsets
    }

    /// Returns the identity of the process while the worker runs.
    #[must_use]
    pub fn identity(&self) -> Option<Identity> {
        self.daemon.identity()
    }

    /// Returns the worker's entire log.
    #[must_use]
    pub fn log(&self) -> String {
        self.layout.log_text()
    }

    /// Sends SIGTERM, waits for the worker to flush its offsets and exit, and returns the elapsed time.
    ///
    /// # Errors
    ///
    /// [`Error::TimedOut`](super::Error::TimedOut) if it is still running after `limit`.
    pub fn stop(&mut self, limit: Duration) -> Result<Duration> {
        self.daemon.stop(Signal::Terminate, limit)
    }

    /// Starts a stopped or killed worker with the same offsets, and waits until it is ready.
    ///
    /// # Errors
    ///
    /// [`Error::Ended`](super::Error::Ended) or [`Error::TimedOut`](super::Error::TimedOut) if it fails to start.
    pub fn start_again(&mut self) -> Result<()> {
        if self.daemon.is_running() {
            return Ok(());
        }
        let logged = self.log().len();
        let process = self.daemon.set_process(spawn(&self.layout, self.dir.lifetime())?);
        wait_until_ready(&self.layout, logged, process)
    }

    /// Kills the worker, like a power failure, and waits for it to exit.
    ///
    /// # Errors
    ///
    /// [`Error::TimedOut`](super::Error::TimedOut) if the process does not exit.
    pub fn kill9(&mut self) -> Result<()> {
        self.daemon.kill9()
    }
}

impl Drop for Debezium {
    fn drop(&mut self) {
        // A kill is safe because the data is deleted anyway. If it fails, the worker dies with this process.
        let _ = self.kill9();
    }
}

fn spawn(layout: &Layout, lifetime: Lifetime) -> Result<Process> {
    let mut command = command("java", lifetime, None);
    command.args(layout.jvm);
    command.arg(format!("-Dlog4j2.configurationFile={}", layout.logging.display()));
    // Without this, formatted dates would use the machine's time zone.
    command.args(["-Duser.timezone=UTC", "-Dfile.encoding=UTF-8", "-cp"]).arg(DEBEZIUM.class_path()?);
    let class = if layout.is_distributed { "ConnectDistributed" } else { "ConnectStandalone" };
    command.arg(format!("org.apache.kafka.connect.cli.{class}")).arg(&layout.properties);
    command.args(layout.connector.is_file().then_some(&layout.connector));
    daemon::log_into(&mut command, &layout.log, SERVER)?;
    Process::spawn(command, SERVER)
}

fn wait_until_ready(layout: &Layout, logged: usize, process: &mut Process) -> Result<()> {
    daemon::wait_until_logged(SERVER, process, START_LIMIT, READY, &layout.log, logged)
}
