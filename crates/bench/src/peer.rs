//! Runs Debezium with its Outbox Event Router in a standalone Kafka Connect worker.

use anyhow::{Context as _, Result};
use walpost_testkit::servers::Debezium;

use crate::machine;
use crate::outbox::{PUBLICATION, TABLE};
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
    Latency,
}

impl Tuning {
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
            Self::Latency => &[("poll.interval.ms", "5"), ("producer.override.linger.ms", "0")],
        }
    }
}

/// Starts a Kafka Connect worker whose connector immediately streams from the turn's slot.
pub(crate) fn start(setup: &Setup<'_>, tuning: Tuning) -> Result<Debezium> {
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
    let debezium = Debezium::builder(setup.testbed.kafka.bootstrap()).jvm(JVM).connector(&options).start()?;
    let pid = debezium.identity().context("Kafka Connect has exited")?.pid();
    setup.testbed.peer.get_or_init(|| describe(pid));
    Ok(debezium)
}

fn describe(pid: u32) -> String {
    let program = machine::java_program(pid, &["debezium-connector-postgres-", "connect-runtime-"]);
    let [throughput, latency] = [Tuning::Throughput, Tuning::Latency].map(|tuning| machine::settings(tuning.options()));
    format!("{program}. Tuned for throughput: {throughput}; for latency: {latency}")
}
