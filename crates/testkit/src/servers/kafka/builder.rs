//! Configures a Kafka broker and starts it for the first time.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fmt, fs};

use super::{Kafka, KafkaEndpoint, Layout, SERVER, archive, spawn, wait_until_ready};
use crate::servers::daemon::{self, Daemon};
use crate::servers::install::{SMALL_JVM, install_dependencies};
use crate::servers::jars::LOGGING_TO_CONSOLE;
use crate::servers::process::{Lifetime, run};
use crate::servers::scratch::{ServerDir, write_file};
use crate::servers::{Certificates, Error, Need, Result, SmallDisk, ports};

/// Any 16 bytes in URL-safe base64 are a valid cluster id.
const CLUSTER_ID: &str = "d2FscG9zdC10ZXN0cyEhIQ";

/// Defaults for a self-contained single node with as few internal partitions as possible.
const PROPERTIES: &[(&str, &str)] = &[
    ("process.roles", "broker,controller"),
    ("node.id", "1"),
    ("controller.listener.names", "CONTROLLER"),
    ("inter.broker.listener.name", "PLAINTEXT"),
    ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,PROXIED:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL:SASL_SSL"),
    ("auto.create.topics.enable", "false"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("offsets.topic.replication.factor", "1"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.replication.factor", "1"),
    ("transaction.state.log.min.isr", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("share.coordinator.state.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    // Tests write records with old timestamps, which retention would delete at its next check. The first check has its
    // own delay, 30 seconds by default.
    ("log.initial.task.delay.ms", "0"),
    ("log.retention.check.interval.ms", "86400000"),
    ("num.network.threads", "2"),
    ("num.io.threads", "4"),
    ("log.cleaner.dedupe.buffer.size", "16777216"),
];

const LOGGING: &str = "\
rootLogger.level = info
logger.config.name = org.apache.kafka.common.config
logger.config.level = warn
logger.server.name = kafka.server.KafkaConfig
logger.server.level = warn
";

/// Builds a broker. See [`Kafka::builder`] for the defaults.
#[derive(Clone, Default)]
pub struct KafkaBuilder {
    properties: Vec<(String, String)>,
    jvm: Option<&'static [&'static str]>,
    scram: Option<Credentials>,
    proxy: Option<u16>,
    cluster_id: Option<&'static str>,
    kept: Option<PathBuf>,
    /// The controller's port, if another broker is the controller.
    controller: Option<u16>,
    is_controller_only: bool,
    is_kafka_3: bool,
}

#[derive(Clone)]
struct Credentials {
    user: String,
    password: String,
}

/// Omits the password.
impl fmt::Debug for KafkaBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = self.scram.as_ref().map(|scram| &scram.user);
        f.debug_struct("KafkaBuilder")
            .field("properties", &self.properties)
            .field("jvm", &self.jvm)
            .field("scram", &user)
            .field("proxy", &self.proxy)
            .field("kept", &self.kept)
            .field("controller", &self.controller)
            .field("is_controller_only", &self.is_controller_only)
            .field("is_kafka_3", &self.is_kafka_3)
            .finish()
    }
}

/// The ports chosen for one start attempt.
struct Ports {
    plain: u16,
    controller: u16,
    sasl: Option<u16>,
    proxied: Option<u16>,
}

impl KafkaBuilder {
    /// Gives the cluster another ID than the one that all test clusters share.
    #[must_use]
    pub fn cluster_id(mut self, id: &'static str) -> Self {
        self.cluster_id = Some(id);
        self
    }

    /// Adds a line to `server.properties`, such as `("message.max.bytes", "1000")`. The last value wins.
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

    /// Adds a `SASL_SSL` listener with SCRAM-SHA-256 and SCRAM-SHA-512, and a user with credentials for both. The
    /// certificate is valid for `localhost` and `127.0.0.1`.
    #[must_use]
    pub fn scram(mut self, user: &str, password: &str) -> Self {
        self.scram = Some(Credentials { user: user.to_owned(), password: password.to_owned() });
        self
    }

    /// Adds a plaintext listener that advertises the local `port`. A proxy must listen there and forward to
    /// [`Kafka::proxied_port`].
    #[must_use]
    pub fn proxied_by(mut self, port: u16) -> Self {
        self.proxy = Some(port);
        self
    }

    /// Makes the node a controller that serves no clients.
    #[must_use]
    pub fn controller_only(mut self) -> Self {
        self.is_controller_only = true;
        self
    }

    /// Selects Kafka 3.5.2, which is downloaded on first use.
    #[must_use]
    pub fn kafka_3(mut self) -> Self {
        self.is_kafka_3 = true;
        self
    }

    /// Joins the cluster of `first`, which is the controller. The default node id is 2.
    #[must_use]
    pub fn beside(mut self, first: &Kafka) -> Self {
        self.controller = Some(first.controller);
        self
    }

    /// Stores the data in `dir` and keeps the broker running after this process exits. The caller must stop it.
    #[must_use]
    pub fn kept(mut self, dir: &Path) -> Self {
        self.kept = Some(dir.to_owned());
        self
    }

    /// Installs Kafka if needed, formats the storage, starts the broker and waits until it is ready.
    ///
    /// # Errors
    ///
    /// Any error from [`install`](crate::servers::install()), [`Error::Ended`] with the log if the broker rejects its
    /// properties, or [`Error::TimedOut`] if it is not ready within two minutes.
    pub fn start(self) -> Result<Kafka> {
        install_kafka()?;
        self.start_installed(&[])
    }

    /// Like [`KafkaBuilder::start`], but stores the data on `disk`.
    ///
    /// # Errors
    ///
    /// Same as [`KafkaBuilder::start`].
    pub fn start_on(self, disk: &SmallDisk) -> Result<Kafka> {
        install_kafka()?;
        let dir = ServerDir::choose(self.kept.as_deref(), "kafka")?;
        let layout = Layout::in_dir(dir.path()).with_data_on(disk);
        self.start_at(dir, layout, &[])
    }

    /// Starts the broker with extra JVM `options`, and skips the installation check.
    pub(super) fn start_installed(self, options: &[String]) -> Result<Kafka> {
        let dir = ServerDir::choose(self.kept.as_deref(), "kafka")?;
        let layout = Layout::in_dir(dir.path());
        self.start_at(dir, layout, options)
    }

    fn start_at(self, dir: ServerDir, layout: Layout, options: &[String]) -> Result<Kafka> {
        let layout = Layout { jvm: self.jvm.unwrap_or(layout.jvm), is_kafka_3: self.is_kafka_3, ..layout };
        write_file(&layout.logging, &[LOGGING_TO_CONSOLE, LOGGING].concat())?;
        let certificates = self.make_certificates(dir.path())?;
        let (daemon, ports) = self.first_start(&layout, certificates.as_ref(), dir.lifetime(), options)?;
        let endpoint = KafkaEndpoint::at(&format!("127.0.0.1:{}", ports.plain));
        let sasl_bootstrap = ports.sasl.map(|port| format!("127.0.0.1:{port}"));
        let Ports { proxied: proxied_port, controller, .. } = ports;
        Ok(Kafka { endpoint, sasl_bootstrap, proxied_port, controller, certificates, layout, daemon, dir })
    }

    fn make_certificates(&self, dir: &Path) -> Result<Option<Certificates>> {
        if self.scram.is_none() {
            return Ok(None);
        }
        let certificates = Certificates::make(dir)?;
        // Kafka expects the key and the certificate in one file.
        let read = |path: &Path| fs::read_to_string(path).map_err(Error::io(format_args!("read {}", path.display())));
        write_file(&keystore(dir), &(read(&certificates.key)? + &read(&certificates.certificate)?))?;
        Ok(Some(certificates))
    }

    fn first_start(
        &self,
        layout: &Layout,
        certificates: Option<&Certificates>,
        lifetime: Lifetime,
        options: &[String],
    ) -> Result<(Daemon, Ports)> {
        daemon::first_start(SERVER, "Address already in use", &layout.log, |is_first| {
            if !is_first {
                // Formatted storage records the controller's port, which changes with each attempt.
                let removed = fs::remove_dir_all(&layout.data);
                removed.map_err(Error::io("remove the data of a broker that did not start"))?;
            }
            let ports = self.choose_ports()?;
            write_file(&layout.properties, &self.server_properties(layout, &ports, certificates))?;
            self.format(layout)?;
            let logged = layout.log_text().len();
            let mut process = spawn(layout, lifetime, options)?;
            let ready = wait_until_ready(layout, logged, &mut process);
            Ok((process, ports, ready))
        })
    }

    fn choose_ports(&self) -> Result<Ports> {
        let sasl = self.scram.as_ref().map(|_| ports::free()).transpose()?;
        let proxied = self.proxy.map(|_| ports::free()).transpose()?;
        let controller = self.controller.map_or_else(ports::free, Ok)?;
        Ok(Ports { plain: ports::free()?, controller, sasl, proxied })
    }

    fn server_properties(&self, layout: &Layout, ports: &Ports, certificates: Option<&Certificates>) -> String {
        let Ports { plain, controller, sasl, proxied } = ports;
        let listener =
            |name: &str, port: Option<u16>| port.map(|port| format!(",{name}://127.0.0.1:{port}")).unwrap_or_default();
        let direct = format!("PLAINTEXT://127.0.0.1:{plain}{}", listener("SASL", *sasl));
        let (listeners, advertised) =
            (direct.clone() + &listener("PROXIED", *proxied), direct + &listener("PROXIED", self.proxy));
        let mut lines: Vec<String> = PROPERTIES.iter().map(|(name, value)| format!("{name}={value}")).collect();
        match self.controller {
            None => lines.push(format!("listeners={listeners},CONTROLLER://127.0.0.1:{controller}")),
            Some(_) => {
                lines.extend(["process.roles=broker", "node.id=2"].map(str::to_owned));
                lines.push(format!("listeners={listeners}"));
            }
        }
        lines.push(format!("advertised.listeners={advertised}"));
        if self.is_controller_only {
            lines.push("process.roles=controller".to_owned());
            lines.extend(
                ["listeners", "advertised.listeners"].map(|name| format!("{name}=CONTROLLER://127.0.0.1:{controller}")),
            );
        }
        let quorum = if self.is_kafka_3 { "voters=1@" } else { "bootstrap.servers=" };
        lines.push(format!("controller.quorum.{quorum}127.0.0.1:{controller}"));
        lines.push(format!("log.dirs={}", layout.data.display()));
        if let Some(certificates) = certificates {
            lines.extend(sasl_properties(certificates));
        }
        lines.extend(self.properties.iter().map(|(name, value)| format!("{name}={value}")));
        lines.join("\n") + "\n"
    }

    fn format(&self, layout: &Layout) -> Result<()> {
        let mut format = Command::new("env");
        format.args(&layout.java).args(layout.java_arguments(SMALL_JVM, "kafka.tools.StorageTool")?);
        format
            .args(["format", "--cluster-id", self.cluster_id.unwrap_or(CLUSTER_ID), "--config"])
            .arg(&layout.properties);
        if self.controller.is_none() && !self.is_kafka_3 {
            format.arg("--standalone");
        }
        if let Some(Credentials { user, password }) = &self.scram {
            for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
                format.arg("--add-scram").arg(format!("{mechanism}=[name={user},password={password}]"));
            }
        }
        run(format, "kafka-storage format").map(drop)
    }
}

fn install_kafka() -> Result<()> {
    install_dependencies(&[Need::Kafka])?;
    archive::create_if_missing()
}

fn keystore(dir: &Path) -> PathBuf {
    dir.join("keystore.pem")
}

fn sasl_properties(certificates: &Certificates) -> Vec<String> {
    let dir = certificates.key.parent().unwrap_or(Path::new(""));
    let login = "org.apache.kafka.common.security.scram.ScramLoginModule required;";
    vec![
        "sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512".to_owned(),
        format!("listener.name.sasl.scram-sha-256.sasl.jaas.config={login}"),
        format!("listener.name.sasl.scram-sha-512.sasl.jaas.config={login}"),
        "listener.name.sasl.ssl.keystore.type=PEM".to_owned(),
        format!("listener.name.sasl.ssl.keystore.location={}", keystore(dir).display()),
        "listener.name.sasl.ssl.truststore.type=PEM".to_owned(),
        format!("listener.name.sasl.ssl.truststore.location={}", certificates.authority.display()),
    ]
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn caller_properties_come_last() {
        let ports = Ports { plain: 1, controller: 2, sasl: None, proxied: None };
        let builder = Kafka::builder().property("num.io.threads", "9");
        let text = builder.server_properties(&Layout::in_dir(Path::new("/f")), &ports, None);
        let last = text.lines().rfind(|line| line.starts_with("num.io.threads=")).unwrap();
        assert_eq!(last, "num.io.threads=9");
        assert!(!text.contains("SASL://"), "{text}");
    }

    #[test]
    fn proxied_listener_advertises_the_proxy_port() {
        let ports = Ports { plain: 1, controller: 2, sasl: None, proxied: Some(3) };
        let text = Kafka::builder().proxied_by(4).server_properties(&Layout::in_dir(Path::new("/f")), &ports, None);
        for line in [
            "listeners=PLAINTEXT://127.0.0.1:1,PROXIED://127.0.0.1:3,CONTROLLER://127.0.0.1:2",
            "advertised.listeners=PLAINTEXT://127.0.0.1:1,PROXIED://127.0.0.1:4",
        ] {
            assert!(text.lines().any(|found| found == line), "{text}");
        }
    }

    #[test]
    fn debug_output_omits_password() {
        let shown = format!("{:?}", Kafka::builder().scram("relay", "pearl"));
        assert!(shown.contains("relay") && !shown.contains("pearl"), "{shown}");
    }

    #[test]
    fn error_names_rejected_property() {
        let error = Kafka::builder().property("log.retention.bytes", "many").start().unwrap_err();
        assert!(error.to_string().contains("log.retention.bytes"), "{error}");
    }

    #[test]
    #[ignore = "slow: extends frozen_or_killed_broker_receives_every_row_once"]
    fn restarts_after_stop_and_kill_and_exits_on_drop() {
        let mut kafka = Kafka::start().unwrap();
        let first = kafka.identity().unwrap();
        kafka.stop(Duration::from_secs(60)).unwrap();
        assert!(!first.is_alive());
        kafka.start_again().unwrap();
        let second = kafka.identity().unwrap();
        kafka.kill9().unwrap();
        assert!(!second.is_alive() && kafka.identity().is_none());
        kafka.start_again().unwrap();
        let third = kafka.identity().unwrap();
        kafka.sigstop().unwrap();
        drop(kafka);
        assert!(!third.is_alive());
    }
}
