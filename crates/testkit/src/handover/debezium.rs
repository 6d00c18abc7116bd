//! The Debezium instance that hands over, set up as in production, with its connector configuration in a file.

use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::json;

use super::{End, Error, LIMIT, Layout, Scenario, Stage};
use crate::consumer::Consumer;
use crate::relay::{Ended, Walpost};
use crate::servers::{Debezium, Scratch, Task, tail};

/// The offset flush interval: short enough that some records are confirmed, and long enough that some are not.
const FLUSH_MS: &str = "4000";

/// A running Debezium and its configuration files.
pub(super) struct Predecessor {
    debezium: Debezium,
    directory: Scratch,
}

impl Predecessor {
    /// Starts Debezium, lets it create its slot and publication, and waits until it is streaming.
    pub(super) fn start(stage: &Stage, scenario: &Scenario) -> Result<Self, Error> {
        let debezium =
            Debezium::builder(stage.kafka.bootstrap()).property("offset.flush.interval.ms", FLUSH_MS).start()?;
        let predecessor = Self { debezium, directory: Scratch::new("connector")? };
        let options = options(stage, scenario);
        predecessor.write(scenario.name(), &options)?;
        let connectors = predecessor.debezium.connectors();
        connectors.put(scenario.name(), &options)?;
        if let Task::Failed(trace) = connectors.wait_for_task(scenario.name(), LIMIT)? {
            return Err(debezium_failed(trace));
        }
        scenario.wait_until_slot_is("t")?;
        Ok(predecessor)
    }

    /// Waits until Debezium has published `count` records.
    pub(super) fn publish(&self, consumer: &mut Consumer, count: usize) -> Result<(), Error> {
        let Err(error) = consumer.read_count(count, LIMIT) else { return Ok(()) };
        Err(debezium_failed(format_args!("{error}; its log:\n{}", tail(&self.debezium.log()))))
    }

    pub(super) fn end(&mut self, end: End) -> Result<(), Error> {
        match end {
            End::Stopped => self.debezium.stop(LIMIT).map(drop)?,
            End::Killed => self.debezium.kill9()?,
        }
        Ok(())
    }

    /// Returns the path of the offsets file.
    pub(super) fn offsets(&self) -> String {
        self.debezium.offsets().display().to_string()
    }

    /// Runs `walpost import debezium` on Debezium's files, and returns the configuration that it prints.
    pub(super) fn imported(&self, program: &Path) -> Result<String, Error> {
        let mut import = Command::new(program);
        import.args(["import", "debezium"]).arg(self.connector()).arg(self.debezium.properties());
        let output = import.current_dir(self.directory.path()).stdin(Stdio::null()).output();
        let output = output.map_err(Error::io("run walpost import debezium"))?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        Err(Error::Undone(format!("`walpost import debezium` failed ({}):\n{stderr}", output.status)))
    }

    /// Runs that command with the relay's file, and with these options for the position.
    pub(super) fn import_position(&self, walpost: &Walpost, options: &[&str]) -> Result<Ended, Error> {
        let connector = self.connector().display().to_string();
        let worker = self.debezium.properties().display().to_string();
        Ok(walpost.call(&[&["import", "debezium", &connector, &worker], options].concat())?)
    }

    fn connector(&self) -> PathBuf {
        self.directory.path().join("connector.json")
    }

    /// Writes the connector file in the format of Connect's REST API.
    fn write(&self, name: &str, options: &[(String, String)]) -> Result<(), Error> {
        let config: serde_json::Map<_, _> = options.iter().map(|(key, value)| (key.clone(), json!(value))).collect();
        let text = json!({ "name": name, "config": config }).to_string();
        fs::write(self.connector(), text).map_err(Error::io("write the connector file"))
    }
}

/// Returns the error for a Debezium that did not publish or whose task failed.
fn debezium_failed(reason: impl Display) -> Error {
    Error::Undone(format!("Debezium failed: {reason}"))
}

fn options(stage: &Stage, scenario: &Scenario) -> Vec<(String, String)> {
    let endpoint = stage.postgres.endpoint();
    let (port, route) = (endpoint.port().to_string(), scenario.outbox.route());
    let publication_mode = if scenario.layout == Layout::Plain { "filtered" } else { "all_tables" };
    let tables = if scenario.layout == Layout::Partitioned { "public.outbox_.*" } else { scenario.outbox.table() };
    let options = [
        ("connector.class", "io.debezium.connector.postgresql.PostgresConnector"),
        ("tasks.max", "1"),
        ("database.hostname", endpoint.host()),
        ("database.port", &port),
        ("database.user", "postgres"),
        ("database.password", "postgres"),
        ("database.dbname", scenario.name()),
        ("topic.prefix", scenario.name()),
        ("plugin.name", "pgoutput"),
        ("slot.name", scenario.name()),
        ("publication.name", scenario.name()),
        ("publication.autocreate.mode", publication_mode),
        ("table.include.list", tables),
        ("snapshot.mode", "no_data"),
        ("tombstones.on.delete", "false"),
        ("extended.headers.enabled", "false"),
        ("key.converter", "org.apache.kafka.connect.storage.StringConverter"),
        ("value.converter", "org.apache.kafka.connect.storage.StringConverter"),
        ("transforms", "outbox"),
        ("transforms.outbox.type", "io.debezium.transforms.outbox.EventRouter"),
        ("transforms.outbox.route.topic.replacement", &route),
    ];
    options.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}
