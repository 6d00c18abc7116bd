//! Compiles and runs `Relay.java`, a Spring Boot application that publishes through namastack outbox.

use std::fs::{self, File};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use walpost_testkit::servers::{Scratch, dependent, namastack_class_path, spawn_dependent, wait_until};

use super::PRODUCER;
use crate::meter::peak_mb_of;
use crate::running::Program;
use crate::setup::Setup;
use crate::{TIMEOUT, machine};

pub(super) const TABLE: &str = "outbox_record";

/// The ID under which namastack registers the application's handler.
const HANDLER: &str = "Relay#publish(java.lang.String,io.namastack.outbox.handler.OutboxRecordMetadata)";

const JVM: &[&str] = &["-Xms256M", "-Xmx2G", "-XX:+UseParallelGC"];

/// By default, namastack processes ten keys every two seconds. A handler waits for each record's acknowledgement, so
/// only many threads can fill a Kafka batch.
const TUNING: &[(&str, &str)] = &[
    ("namastack.outbox.polling.batch-size", "10000"),
    ("namastack.outbox.polling.fixed.interval", "25ms"),
    ("namastack.outbox.processing.executor-core-pool-size", "64"),
    ("namastack.outbox.processing.executor-max-pool-size", "64"),
    ("spring.datasource.hikari.maximum-pool-size", "10"),
    ("producer.linger.ms", "5"),
];

/// The running application. Dropping it kills the JVM.
pub(crate) struct Namastack {
    program: Program,
    directory: Scratch,
}

/// Returns namastack's own schema from its jar, so that a backlog can be loaded before the application starts.
pub(super) fn schema() -> Result<String> {
    let (class_path, directory) = (namastack_class_path()?, Scratch::new("namastack")?);
    let jar = class_path.split(':').find(|jar| jar.contains("/namastack-outbox-jdbc-"));
    let (jar, file) = (jar.context("cannot find namastack's JDBC jar")?, "schema/postgres/outbox-tables.sql");
    run(Command::new("jar").args(["--extract", "--file", jar, file]).current_dir(directory.path()))?;
    fs::read_to_string(directory.path().join(file)).context("cannot read namastack's schema")
}

/// Returns an INSERT of the rows that `Outbox.schedule` would write for `events`. The record's context holds the
/// headers. The partition's hash function differs, which does not matter to a single instance.
pub(super) fn insert(events: &str) -> String {
    format!(
        "INSERT INTO {TABLE} (id, status, record_key, record_type, payload, context, created_at, failure_count,
                              next_retry_at, partition_no, handler_id)
         SELECT id, 'NEW', key, 'java.lang.String', to_json(payload::text),
                headers || jsonb_build_object('id', id, 'event_type', 'OrderPlaced', 'schema_version', '1',
                                              'correlation_id', NULL, 'causation_id', NULL),
                clock_timestamp(), 0, now(), hashtext(key) & 255, '{HANDLER}'
         FROM (SELECT gen_random_uuid() AS id, * FROM {events}) AS records"
    )
}

impl Namastack {
    /// Starts the application and waits until it is ready.
    pub(super) fn start(setup: &Setup<'_>) -> Result<Self> {
        let (class_path, directory) = (namastack_class_path()?, Scratch::new("namastack")?);
        let path = directory.path();
        fs::write(path.join("Relay.java"), include_str!("Relay.java"))?;
        fs::write(path.join("application.properties"), properties(setup)?)?;
        run(Command::new("javac").args(["-proc:none", "-cp", &class_path, "Relay.java"]).current_dir(path))?;
        let (mut java, log) = (dependent("java"), File::create(path.join("log"))?);
        java.args(JVM).args(["-cp", &format!(".:{class_path}"), "Relay"]).current_dir(path);
        java.stdout(log.try_clone()?).stderr(log);
        let namastack = Self { program: spawn_dependent(java)?.into(), directory };
        let is_ready = || namastack.log().contains("Started Relay");
        let has_exited = || peak_mb_of(namastack.pid()).is_none();
        wait_until("namastack to start", TIMEOUT, || is_ready() || has_exited()).with_context(|| namastack.log())?;
        ensure!(is_ready(), "namastack exited during startup:\n{}", namastack.log());
        setup.testbed.namastack.get_or_init(|| {
            let jars = ["namastack-outbox-core-", "spring-boot-starter-jdbc-", "kafka-clients-"];
            format!("{}. Tuned: {}", machine::java_program(namastack.pid(), &jars), machine::settings(TUNING))
        });
        Ok(namastack)
    }

    pub(super) fn pid(&self) -> u32 {
        self.program.pid()
    }

    pub(super) fn log(&self) -> String {
        fs::read_to_string(self.directory.path().join("log")).unwrap_or_default()
    }
}

fn properties(setup: &Setup<'_>) -> Result<String> {
    let (database, server) = (setup.outbox.database.name(), setup.outbox.database.endpoint());
    let mut lines = vec![
        format!("spring.datasource.url=jdbc:postgresql://{}:{}/{database}", server.host(), server.port()),
        "spring.datasource.username=postgres".to_owned(),
        format!("topic={}", setup.topics()?.name("order0")),
        format!("producer.bootstrap.servers={}", setup.bootstrap()),
    ];
    lines.extend(PRODUCER.iter().map(|(name, value)| format!("producer.{name}={value}")));
    lines.extend(TUNING.iter().map(|(name, value)| format!("{name}={value}")));
    Ok(lines.join("\n"))
}

fn run(command: &mut Command) -> Result<()> {
    let name = command.get_program().display().to_string();
    let output = command.output().with_context(|| format!("cannot run {name}"))?;
    ensure!(output.status.success(), "{name} failed ({}):\n{}", output.status, String::from_utf8_lossy(&output.stderr));
    Ok(())
}
