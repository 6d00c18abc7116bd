//! Runs Debezium with its Outbox Event Router in a Kafka Connect worker.

use anyhow::{Context as _, Result};
use walpost_testkit::servers::{Connectors, Database, Debezium, debezium_server, spawn_dependent};

use crate::contestant::Contestant;
use crate::machine;
use crate::network::Network;
use crate::outbox::{PUBLICATION, TABLE};
use crate::running::{Program, Running};
use crate::setup::Setup;

/// The JVM options of `connect-standalone.sh`.
const JVM: &[&str] =
    &["-Xms256M", "-Xmx2G", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35"];

/// The connector settings that make Debezium publish the same records as walpost.
const CONNECTOR: &[(&str, &str)] = &[
    ("connector.class", "io.debezium.connector.postgresql.PostgresConnector"),
    ("database.user", "postgres"),
    ("database.password", "postgres"),
    ("plugin.name", "pgoutput"),
    ("publication.name", PUBLICATION),
    ("publication.autocreate.mode", "disabled"),
    ("table.include.list", TABLE),
    ("snapshot.mode", "no_data"),
    ("extended.headers.enabled", "false"),
    ("transforms", "outbox"),
    ("transforms.outbox.type", "io.debezium.transforms.outbox.EventRouter"),
];

/// The goal that Debezium is tuned for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Tuning {
    None,
    Throughput,
    /// Throughput with enough buffer memory for a batch on each of a thousand partitions.
    Network,
    Latency,
}

/// A connector in the shared worker. Dropping it deletes the connector.
pub(crate) struct Connector {
    connectors: Connectors,
    name: String,
}

impl Drop for Connector {
    fn drop(&mut self) {
        // If this fails, the connector's session stays open, and the benchmark fails while waiting for it to end.
        let _ = self.connectors.remove(&self.name);
    }
}

impl Tuning {
    pub(crate) fn for_drain(network: Option<Network>) -> Self {
        network.map_or(Self::Throughput, |_| Self::Network)
    }

    fn options(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::None => &[],
            Self::Throughput => &[
                ("poll.interval.ms", "5"),
                ("max.batch.size", "8192"),
                ("max.queue.size", "32768"),
                ("producer.override.batch.size", "524288"),
                ("producer.override.linger.ms", "20"),
                ("producer.override.compression.type", "lz4"),
            ],
            Self::Network => &[
                ("poll.interval.ms", "5"),
                ("max.batch.size", "8192"),
                ("max.queue.size", "32768"),
                ("producer.override.batch.size", "131072"),
                ("producer.override.buffer.memory", "536870912"),
                ("producer.override.linger.ms", "100"),
                ("producer.override.compression.type", "lz4"),
            ],
            Self::Latency => &[("poll.interval.ms", "5"), ("producer.override.linger.ms", "0")],
        }
    }
}

/// Starts a connector that immediately streams from the turn's slot. It gets a new worker, except in the network
/// workloads.
pub(crate) fn start(setup: &Setup<'_>, tuning: Tuning) -> Result<Running> {
    let database = &setup.outbox.database;
    let (slot, port, route) = (setup.slot(PUBLICATION), database.endpoint().port().to_string(), setup.route());
    let per_turn = [
        ("name", slot.as_str()),
        ("topic.prefix", &slot),
        ("slot.name", &slot),
        ("database.hostname", database.endpoint().host()),
        ("database.port", &port),
        ("database.dbname", database.name()),
        ("transforms.outbox.route.topic.replacement", &route),
    ];
    let options = [CONNECTOR, &per_turn, tuning.options()].concat();
    if setup.network.is_none() {
        return Ok(Running::Peer(start_worker(setup, Some(&options))?.into()));
    }
    let shared = match setup.contestant {
        Contestant::DebeziumExactlyOnce => &setup.testbed.transactional_worker,
        _ => &setup.testbed.worker,
    };
    let worker = match shared.get() {
        Some(worker) => worker,
        None => start_worker(setup, None).map(|worker| shared.get_or_init(|| worker))?,
    };
    let connectors = worker.connectors();
    connectors.put(&slot, &options)?;
    Ok(Running::Connector(Connector { connectors, name: slot }))
}

/// Starts Debezium Server on a slot, with these properties for its sink.
pub(crate) fn start_server(database: &Database, slot: &str, sink: Vec<(String, String)>) -> Result<Program> {
    let port = database.endpoint().port().to_string();
    let source = [
        ("topic.prefix", slot),
        ("slot.name", slot),
        ("database.hostname", database.endpoint().host()),
        ("database.port", &port),
        ("database.dbname", database.name()),
        ("offset.storage", "org.apache.kafka.connect.storage.MemoryOffsetBackingStore"),
        ("poll.interval.ms", "5"),
    ];
    let mut properties = sink;
    for (name, value) in [CONNECTOR, &source].concat() {
        let prefix = if name.starts_with("transforms") { "debezium" } else { "debezium.source" };
        properties.push((format!("{prefix}.{name}"), value.to_owned()));
    }
    for (name, value) in [("value", "json"), ("schemas.enable", "false")] {
        properties.push((format!("debezium.format.{name}"), value.to_owned()));
    }
    Ok(spawn_dependent(debezium_server(&properties)?)?.into())
}

fn start_worker(setup: &Setup<'_>, connector: Option<&[(&str, &str)]>) -> Result<Debezium> {
    let mut builder = Debezium::builder(&setup.bootstrap()).jvm(JVM);
    if setup.contestant == Contestant::DebeziumExactlyOnce {
        builder = builder.distributed("connect").property("exactly.once.source.support", "enabled");
    }
    let worker = connector.into_iter().fold(builder, |builder, options| builder.connector(options)).start()?;
    let pid = worker.identity().context("Kafka Connect has exited")?.pid();
    setup.testbed.peer.get_or_init(|| describe(pid));
    Ok(worker)
}

fn describe(pid: u32) -> String {
    let program = machine::java_program(pid, &["debezium-connector-postgres-", "connect-runtime-"]);
    let [throughput, network, latency] =
        [Tuning::Throughput, Tuning::Network, Tuning::Latency].map(|tuning| machine::settings(tuning.options()));
    format!("{program}. Tuned for throughput: {throughput}; for network drains: {network}; for latency: {latency}")
}
