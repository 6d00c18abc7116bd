//! Runs a Prometheus server that scrapes relays.

use std::fmt::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use super::daemon::{self, Daemon};
use super::process::{Process, Signal, dependent};
use super::scratch::write_file;
use super::{Result, Scratch, Tool, ports};

const SERVER: &str = "Prometheus";
const START_LIMIT: Duration = Duration::from_secs(60);

/// A Prometheus server that scrapes and evaluates rules every second. Dropping it kills the process and deletes its
/// files.
#[derive(Debug)]
pub struct Prometheus {
    address: SocketAddr,
    daemon: Daemon,
    _dir: Scratch,
}

impl Prometheus {
    /// Starts a server with a rule file and these jobs, each with the addresses of its instances.
    ///
    /// # Errors
    ///
    /// Fails if Prometheus cannot be installed, or does not start.
    pub fn start(rules: &Path, jobs: &[(&str, &[SocketAddr])]) -> Result<Self> {
        let program = Tool::PROMETHEUS.path()?;
        let dir = Scratch::new("prometheus")?;
        let log = dir.path().join("log");
        write_file(&dir.path().join("prometheus.yml"), &configuration(rules, jobs))?;
        let (daemon, address) = daemon::first_start(SERVER, "address already in use", &log, |_| {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, ports::free()?));
            let mut server = dependent(&program);
            server.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]);
            server.arg(format!("--web.listen-address={address}")).current_dir(dir.path());
            daemon::log_into(&mut server, &log, SERVER)?;
            let mut process = Process::spawn(server, SERVER)?;
            let ready = daemon::wait_until_logged(SERVER, &mut process, START_LIMIT, "Server is ready", &log, 0);
            Ok((process, address, ready))
        })?;
        Ok(Self { address, daemon, _dir: dir })
    }

    /// Runs `work` while the server scrapes nothing.
    ///
    /// # Errors
    ///
    /// Fails if a signal cannot be sent.
    pub fn while_paused(&self, work: impl FnOnce()) -> Result<()> {
        self.daemon.signal(Signal::Stop)?;
        work();
        self.daemon.signal(Signal::Continue)
    }

    /// Returns the address of the HTTP API.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        // If this fails, the server dies with this process.
        let _ = self.daemon.kill9();
    }
}

fn configuration(rules: &Path, jobs: &[(&str, &[SocketAddr])]) -> String {
    let mut text = String::from("global: { scrape_interval: 1s, evaluation_interval: 1s }\n");
    // Writing to a `String` cannot fail.
    let _ = writeln!(text, "rule_files: [{rules:?}]\nscrape_configs:");
    for (job, instances) in jobs {
        let targets: Vec<String> = instances.iter().map(SocketAddr::to_string).collect();
        let targets = format!("{{ targets: {targets:?}, labels: {{ namespace: test }} }}");
        let _ = writeln!(text, "  - {{ job_name: {job:?}, static_configs: [{targets}] }}");
    }
    text
}
