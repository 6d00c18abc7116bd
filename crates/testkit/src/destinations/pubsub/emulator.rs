//! Google's own emulator for Pub/Sub. Its Debian package comes from Google's repository, so xtask does not install it.

use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};

use super::PROJECT;
use crate::destinations::client::{self, failed, retry};
use crate::failure::Error;
use crate::relay::Config;
use crate::servers::{Scratch, Service, Tool, ports};

/// The running emulator.
pub struct Emulator {
    service: Service,
    dir: Scratch,
}

impl Emulator {
    /// The Debian package.
    pub const PACKAGE: &str = "google-cloud-cli-pubsub-emulator";

    /// Returns whether [`start`](Self::start) can work on this machine.
    #[must_use]
    pub fn is_installed() -> bool {
        jar().is_some()
    }

    /// Starts it without topics. It runs the JAR itself, because `gcloud` would contact Google.
    ///
    /// # Errors
    ///
    /// Fails if it is not installed, or does not start.
    pub fn start() -> Result<Self, Error> {
        let jar = jar().ok_or_else(|| failed(format!("{} is not installed", Self::PACKAGE)))?;
        let port = ports::free()?;
        let mut java = Command::new("java");
        java.args(["-Xmx1g", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-jar"]).arg(jar);
        java.args(["--host=127.0.0.1", &format!("--port={port}")]);
        let dir = Scratch::new("pubsub-emulator")?;
        let mut service = Service::spawn("the Pub/Sub emulator", java, dir.path().into(), port)?;
        service.ensure_ready()?;
        Ok(Self { service, dir })
    }

    /// Returns its port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.service.port
    }

    /// Makes a relay publish to it.
    #[must_use]
    pub fn configure(&self, config: Config) -> Config {
        let config = config.sink("pubsub").set("sink.pubsub", "project", &format!("'{PROJECT}'"));
        config.set("sink.pubsub", "endpoint", &format!("'http://127.0.0.1:{}'", self.port()))
    }

    /// Calls the REST API. `path` is relative to the project, as in `topics/orders`.
    ///
    /// # Errors
    ///
    /// Fails unless the call succeeds in time.
    pub fn call(&self, method: &str, path: &str, body: &Value) -> Result<Value, Error> {
        let line = format!("{method} /v1/projects/{PROJECT}/{path}");
        let send = || client::http(self.port(), &line, "content-type: application/json\r\n", &body.to_string());
        match retry(send)? {
            (200, answer) => answer.parse().map_err(failed),
            (status, answer) => Err(failed(format!("{status} {answer}"))),
        }
    }

    /// Creates a topic with these settings, and an ordered subscription of the same name.
    ///
    /// # Errors
    ///
    /// Fails if the emulator refuses that.
    pub fn create_topic(&self, topic: &str, settings: &Value) -> Result<(), Error> {
        self.call("PUT", &format!("topics/{topic}"), settings)?;
        let subscription = json!({
            "topic": format!("projects/{PROJECT}/topics/{topic}"),
            "enableMessageOrdering": true,
            "ackDeadlineSeconds": 600,
        });
        self.call("PUT", &format!("subscriptions/{topic}"), &subscription).map(drop)
    }

    /// Returns a Python in which Google's clients use the emulator, and find no credentials.
    ///
    /// # Errors
    ///
    /// Fails if the clients cannot be installed.
    pub fn python(&self) -> Result<Command, Error> {
        let mut python = Tool::PUBSUB_PYTHON.command()?;
        let address = format!("127.0.0.1:{}", self.port());
        python.env_clear().env("HOME", self.dir.path());
        python.env("PUBSUB_EMULATOR_HOST", &address).env("GCE_METADATA_HOST", &address);
        Ok(python)
    }
}

fn jar() -> Option<PathBuf> {
    let files = Command::new("dpkg").args(["-L", Emulator::PACKAGE]).output().ok()?.stdout;
    let files = String::from_utf8(files).ok()?;
    files.lines().map(PathBuf::from).find(|path| path.extension().is_some_and(|extension| extension == "jar"))
}
