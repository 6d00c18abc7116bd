//! Shared servers for tests that do not disrupt them: a pool of PostgreSQL servers and one Kafka broker.
//!
//! A server starts when a test first asks for it and dies with the test process, unless the environment names a
//! running one. A test that stops, stalls or reconfigures a server starts its own.

use std::sync::{Mutex, OnceLock, PoisonError};

use super::{Kafka, KafkaEndpoint, Postgres, PostgresEndpoint, Result};

/// The environment variable with the superuser URL of a running PostgreSQL server to use instead of the pool.
pub const POSTGRES_VARIABLE: &str = "WALPOST_TEST_POSTGRES_URL";
/// The environment variable with the `bootstrap.servers` of a running broker to use as the shared one.
pub const KAFKA_VARIABLE: &str = "WALPOST_TEST_KAFKA";

/// A run creates thousands of partitions. A fixed heap with room for them avoids the full collections that grow one.
const BROKER_JVM: &[&str] =
    &["-Xms1g", "-Xmx1g", "-XX:+UseSerialGC", "-XX:+UseTransparentHugePages", "-XX:TieredStopAtLevel=1"];

/// Running servers that no thread is using.
static IDLE: Mutex<Vec<&'static PostgresEndpoint>> = Mutex::new(Vec::new());

/// The shared broker, and its process if this process started it.
static BROKER: OnceLock<(KafkaEndpoint, Option<Kafka>)> = OnceLock::new();

/// A thread's exclusive use of a server from the pool.
struct Lease(&'static PostgresEndpoint);

impl Lease {
    fn take() -> Self {
        let idle = IDLE.lock().unwrap_or_else(PoisonError::into_inner).pop();
        Self(idle.unwrap_or_else(|| {
            // Leaked on purpose: the server runs until this process exits.
            Box::leak(Box::new(Postgres::start().unwrap_or_else(|error| fail(&error)))).endpoint()
        }))
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        IDLE.lock().unwrap_or_else(PoisonError::into_inner).push(self.0);
    }
}

/// Returns a running PostgreSQL server, on which the test creates its own
/// [`fresh_database`](PostgresEndpoint::fresh_database).
///
/// The calling thread has the server to itself until it exits; then the next test reuses it. Tests that run in
/// parallel would slow each other down on one server, because creating a slot waits for the open transactions of all
/// databases, and every walsender reads the WAL of all databases.
///
/// # Panics
///
/// If the server cannot be started.
pub fn shared_postgres() -> &'static PostgresEndpoint {
    static EXTERNAL: OnceLock<Option<PostgresEndpoint>> = OnceLock::new();
    thread_local! {
        static LEASE: Lease = Lease::take();
    }
    let external = EXTERNAL.get_or_init(|| {
        let url = std::env::var(POSTGRES_VARIABLE).ok()?;
        Some(PostgresEndpoint::at(&url).expect("WALPOST_TEST_POSTGRES_URL must be a PostgreSQL URL"))
    });
    external.as_ref().unwrap_or_else(|| LEASE.with(|lease| lease.0))
}

/// Returns the broker that tests share. Each test creates its own topics.
///
/// # Panics
///
/// If the broker cannot be started. Every test that calls this then fails with the cause.
pub fn shared_kafka() -> &'static KafkaEndpoint {
    let (endpoint, _) = BROKER.get_or_init(|| {
        if let Ok(bootstrap) = std::env::var(KAFKA_VARIABLE) {
            return (KafkaEndpoint::at(&bootstrap), None);
        }
        let server = start_shared_kafka().unwrap_or_else(|error| fail(&error));
        (server.endpoint().clone(), Some(server))
    });
    endpoint
}

/// Starts a broker that all tests of a run can share.
///
/// # Errors
///
/// Same as [`KafkaBuilder::start`](super::KafkaBuilder::start).
pub fn start_shared_kafka() -> Result<Kafka> {
    // A pause must not make the only broker leave its cluster.
    Kafka::builder().jvm(BROKER_JVM).property("broker.session.timeout.ms", "600000").start()
}

/// Returns whether this is the shared broker, without starting it.
#[cfg(feature = "clients")]
pub(super) fn is_shared_kafka(kafka: &KafkaEndpoint) -> bool {
    BROKER.get().is_some_and(|(shared, _)| shared.bootstrap() == kafka.bootstrap())
}

/// Fails the test with a readable message, because it cannot run without its server.
#[expect(clippy::panic, reason = "only tests call this")]
fn fail(error: &super::Error) -> ! {
    panic!("cannot start a test server: {error}")
}
