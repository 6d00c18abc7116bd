//! Configures a Kafka Connect worker and starts it for the first time.

use super::{Debezium, Layout, SERVER, spawn, wait_until_ready};
use crate::servers::daemon::{self, Daemon};
use crate::servers::install::install_dependencies;
use crate::servers::jars::LOGGING_TO_CONSOLE;
use crate::servers::process::Lifetime;
use crate::servers::scratch::{ServerDir, create_dir, write_file};
use crate::servers::{Need, Result, ports};

/// Default worker properties. A connector sets its own converters where they matter.
const PROPERTIES: &[(&str, &str)] = &[
    ("key.converter", "org.apache.kafka.connect.storage.StringConverter"),
    ("value.converter", "org.apache.kafka.connect.storage.StringConverter"),
    // Use the jars' service manifests, because scanning every class takes ten seconds.
    ("plugin.discovery", "service_load"),
];

const LOGGING: &str = "\
rootLogger.level = warn
logger.ready.name = org.apache.kafka.connect.runtime.Connect
logger.ready.level = info
logger.debezium.name = io.debezium
logger.debezium.level = warn
";

/// Builds a Kafka Connect worker. The defaults are string converters and Connect's own, long, offset flush interval.
#[derive(Clone, Debug)]
pub struct DebeziumBuilder {
    bootstrap: String,
    properties: Vec<(String, String)>,
    jvm: Option<&'static [&'static str]>,
    /// The contents of `connector.properties`.
    connector: Option<String>,
    is_distributed: bool,
}

impl DebeziumBuilder {
    pub(super) fn new(bootstrap: &str) -> Self {
        Self {
            bootstrap: bootstrap.to_owned(),
            properties: Vec::new(),
            jvm: None,
            connector: None,
            is_distributed: false,
        }
    }

    /// Adds a line to `worker.properties`, such as `("offset.flush.interval.ms", "500")`. The last value wins.
    #[must_use]
    pub fn property(mut self, name: &str, value: &str) -> Self {
        self.properties.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Replaces the default JVM options, which favour low memory use and fast startup.
    #[must_use]
    pub fn jvm(mut self, options: &'static [&'static str]) -> Self {
        self.jvm = Some(options);
        self
    }

    /// Runs the worker in distributed mode, which exactly-once delivery requires. Its topics start with `group`.
    #[must_use]
    pub fn distributed(mut self, group: &str) -> Self {
        self.is_distributed = true;
        for store in ["config", "offset", "status"] {
            self = self.property(&format!("{store}.storage.topic"), &format!("{group}-{store}"));
            self = self.property(&format!("{store}.storage.replication.factor"), "-1");
        }
        self.property("offset.storage.partitions", "1").property("group.id", group)
    }

    /// Sets a connector that starts whenever the worker does. `options` must include `name`.
    #[must_use]
    pub fn connector(mut self, options: &[(&str, &str)]) -> Self {
        self.connector = Some(options.iter().map(|(name, value)| format!("{name}={value}\n")).collect());
        self
    }

    /// Downloads Debezium if needed, starts the worker and waits until it is ready.
    ///
    /// # Errors
    ///
    /// Any error from [`install`](crate::servers::install()), [`Error::Ended`](crate::servers::Error::Ended) with the
    /// log if the worker rejects its properties, or [`Error::TimedOut`](crate::servers::Error::TimedOut) if it is not
    /// ready within two minutes.
    pub fn start(self) -> Result<Debezium> {
        install_dependencies(&[Need::Debezium])?;
        let dir = ServerDir::choose(None, "debezium")?;
        let layout = Layout::in_dir(dir.path());
        let layout = Layout { jvm: self.jvm.unwrap_or(layout.jvm), is_distributed: self.is_distributed, ..layout };
        if let Some(connector) = &self.connector {
            write_file(&layout.connector, connector)?;
        }
        create_dir(&layout.plugins)?;
        write_file(&layout.logging, &[LOGGING_TO_CONSOLE, LOGGING].concat())?;
        let (daemon, port) = self.first_start(&layout, dir.lifetime())?;
        Ok(Debezium { port, layout, daemon, dir })
    }

    fn first_start(&self, layout: &Layout, lifetime: Lifetime) -> Result<(Daemon, u16)> {
        daemon::first_start(SERVER, "Failed to bind", &layout.log, |_| {
            let port = ports::free()?;
            write_file(&layout.properties, &self.worker_properties(layout, port))?;
            let logged = layout.log_text().len();
            let mut process = spawn(layout, lifetime)?;
            let ready = wait_until_ready(layout, logged, &mut process);
            Ok((process, port, ready))
        })
    }

    fn worker_properties(&self, layout: &Layout, port: u16) -> String {
        let mut lines: Vec<String> = PROPERTIES.iter().map(|(name, value)| format!("{name}={value}")).collect();
        lines.push(format!("bootstrap.servers={}", self.bootstrap));
        lines.push(format!("listeners=http://127.0.0.1:{port}"));
        lines.push(format!("plugin.path={}", layout.plugins.display()));
        // A distributed worker would take this for a setting of its topic.
        if !self.is_distributed {
            lines.push(format!("offset.storage.file.filename={}", layout.offsets.display()));
        }
        lines.extend(self.properties.iter().map(|(name, value)| format!("{name}={value}")));
        lines.join("\n") + "\n"
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn caller_properties_come_last() {
        let builder = Debezium::builder("127.0.0.1:1").property("offset.flush.interval.ms", "500");
        let text = builder.worker_properties(&Layout::in_dir(Path::new("/f")), 2);
        assert!(text.ends_with("offset.flush.interval.ms=500\n"), "{text}");
        assert!(text.contains("listeners=http://127.0.0.1:2\n"), "{text}");
    }
}
