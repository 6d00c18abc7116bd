//! Runs real servers without containers: PostgreSQL from system packages, Kafka and Debezium from their jars.
//!
//! The tests check what happens when a server stops, stalls or crashes. Each server is therefore a real process that
//! accepts signals and has its own data, ports and log. Three rules keep the machine clean:
//!
//! 1. The kernel kills a server when the process that started it exits for any reason (`PR_SET_PDEATHSIG`).
//! 2. Server data lives under one temporary directory per process. A cleanup shell removes it after the process exits.
//! 3. Only a server built with `kept` outlives its parent. Its [`Identity`] lets another process find it later.
//!
//! There are no fixed sleeps. Every wait has a condition and a timeout, and a timeout returns an [`Error`] with the
//! tail of the server's log.
//!
//! Nothing is supervised: a server that has exited stays down until the test restarts it.

mod account;
#[cfg(feature = "browser")]
mod browser;
mod buildah;
mod cache;
mod certificates;
mod daemon;
mod debezium;
mod debezium_server;
#[cfg(feature = "clients")]
mod discard;
mod disk;
mod error;
mod examples;
mod install;
mod jars;
mod kafka;
mod kdc;
mod kubernetes;
mod patroni;
mod pgbouncer;
pub(crate) mod ports;
mod postgres;
mod process;
mod prometheus;
#[cfg(feature = "clients")]
mod registry;
mod releases;
mod scratch;
#[cfg(feature = "clients")]
mod service;
mod shared;
mod toolchains;
mod tools;
mod versions;
mod wait;

pub use account::{is_root, temporary_folder};
#[cfg(feature = "browser")]
pub use browser::Browser;
pub use buildah::{Buildah, Container};
pub use cache::{lock, services_folder};
pub use certificates::{Certificates, ClientCertificate};
#[cfg(feature = "clients")]
pub use debezium::{Connectors, Task};
pub use debezium::{Debezium, DebeziumBuilder};
pub use debezium_server::debezium_server;
#[cfg(feature = "clients")]
pub use discard::OwnedTopics;
pub use disk::SmallDisk;
pub use error::Error;
pub use examples::{Example, Language, Library, Program};
pub use install::{
    Need, PROGRAMS_VARIABLE, is_program, kafka_jars, kafka_tool, missing_packages, namastack_class_path,
};
pub use jars::{elasticmq_class_path, flyway_class_path, perf_test_class_path};
pub use kafka::{Kafka, KafkaBuilder, KafkaEndpoint};
#[cfg(feature = "clients")]
pub use kafka::{KafkaUser, Operation, Resource, Right};
pub use kdc::Kdc;
pub use kubernetes::ApiServer;
pub use patroni::Patroni;
pub use pgbouncer::PgBouncer;
pub use ports::free as free_port;
pub use postgres::{
    Authentication, Database, OLD_CLUSTER_VARIABLE, Postgres, PostgresBuilder, PostgresEndpoint, Row, Stop,
};
pub use process::{Identity, Signal, dependent, signal_group, spawn_dependent};
#[cfg(feature = "clients")]
pub(crate) use process::{run, tail};
pub use prometheus::Prometheus;
#[cfg(feature = "clients")]
pub use registry::{Apicurio, Outage, Schema, StubRegistry};
pub use releases::released_binary;
pub use scratch::{Scratch, sweep};
#[cfg(feature = "clients")]
pub(crate) use service::Service;
pub use shared::{KAFKA_VARIABLE, POSTGRES_VARIABLE, shared_kafka, shared_postgres, start_shared_kafka};
pub use tools::Tool;
pub use versions::{postgres_of, postgres_versions};
pub use wait::{Patience, wait_until};

/// The result of a server operation.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Downloads any missing servers, and reports that on stderr.
///
/// # Errors
///
/// [`Error::Missing`] with the names of the missing system packages, or [`Error::Command`] if Maven cannot
/// download the jars.
pub fn install(needs: &[Need]) -> Result<()> {
    install::install_dependencies(needs)?;
    if needs.contains(&Need::Kafka) {
        kafka::archive::create_if_missing()?;
    }
    Ok(())
}
