//! Runs Apicurio Registry, with its schemas in memory.

use std::io::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use serde_json::Value;

use super::Schema;
use crate::servers::daemon::{self, Daemon};
use crate::servers::install::{SMALL_JVM, install_dependencies};
use crate::servers::jars::APICURIO;
use crate::servers::process::{Process, dependent};
use crate::servers::{Error, Need, Result, Scratch, ports};

const SERVER: &str = "Apicurio Registry";
const LIMIT: Duration = Duration::from_secs(120);
/// The path of the API that is compatible with Confluent's.
const API: &str = "/apis/ccompat/v6";

/// A running registry. Dropping it kills the process.
#[derive(Debug)]
pub struct Apicurio {
    address: SocketAddr,
    daemon: Daemon,
    /// Concurrent registrations end in a lock timeout of the registry's database.
    registering: Mutex<()>,
    _dir: Scratch,
}

impl Apicurio {
    /// Starts a registry, and installs it first if necessary.
    ///
    /// # Errors
    ///
    /// Fails if the registry cannot be installed, or does not start.
    pub fn start() -> Result<Self> {
        let jar = install()?;
        let dir = Scratch::new("apicurio")?;
        let log = dir.path().join("log");
        let (daemon, address) = daemon::first_start(SERVER, "in use", &log, |_| {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, ports::free()?));
            let mut server = dependent("java");
            server.args(SMALL_JVM).arg(format!("-Dquarkus.http.host={}", address.ip()));
            server.arg(format!("-Dquarkus.http.port={}", address.port())).arg("-jar").arg(&jar).current_dir(dir.path());
            daemon::log_into(&mut server, &log, SERVER)?;
            let mut process = Process::spawn(server, SERVER)?;
            let is_ready = || request(address, "GET", "/subjects", "").is_ok_and(|subjects| subjects == "[]");
            let ready = daemon::wait_until_ready(SERVER, &mut process, LIMIT, is_ready, || daemon::log_text(&log));
            Ok((process, address, ready))
        })?;
        Ok(Self { address, daemon, registering: Mutex::new(()), _dir: dir })
    }

    /// Returns the URL of the Confluent API.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}{API}", self.address)
    }

    /// Adds a version to a subject, and returns the schema's ID.
    ///
    /// # Errors
    ///
    /// Fails if the registry is unreachable or rejects the schema.
    pub fn register(&self, subject: &str, schema: &Schema) -> Result<u64> {
        let _registering = self.registering.lock().unwrap_or_else(PoisonError::into_inner);
        let doing = format!("register a schema for {subject}");
        let answer = request(self.address, "POST", &format!("/subjects/{subject}/versions"), &schema.0.to_string());
        let answer = answer.map_err(Error::io(&doing))?;
        let id = answer.parse::<Value>().ok().and_then(|registered| registered["id"].as_u64());
        id.ok_or(Error::Refused { doing, answer })
    }
}

impl Drop for Apicurio {
    fn drop(&mut self) {
        // If this fails, the server dies with this process.
        let _ = self.daemon.kill9();
    }
}

/// Downloads and unpacks the distribution if necessary, and returns the path of its main jar.
fn install() -> Result<PathBuf> {
    install_dependencies(&[Need::Apicurio])?;
    let dir = APICURIO.unpack()?;
    Ok(dir.join(format!("apicurio-registry-app-{}-runner.jar", APICURIO.version)))
}

/// Sends a request to the Confluent API, and returns the response's body.
fn request(address: SocketAddr, method: &str, path: &str, body: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, LIMIT)?;
    stream.set_read_timeout(Some(LIMIT))?;
    let headers = format!("host: {address}\r\ncontent-type: application/json\r\ncontent-length: {}", body.len());
    write!(stream, "{method} {API}{path} HTTP/1.0\r\n{headers}\r\n\r\n{body}")?;
    let response = io::read_to_string(stream)?;
    Ok(response.split_once("\r\n\r\n").ok_or(io::ErrorKind::InvalidData)?.1.to_owned())
}
