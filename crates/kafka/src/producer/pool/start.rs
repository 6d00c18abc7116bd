//! Starts an extra client in the background, connects it to the leaders in use, and waits for its producer ID.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::producer::Producer as _;
use rdkafka::types::RDKafkaErrorCode as Code;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::oneshot::{Receiver, channel};

use crate::client::context::Context;
use crate::client::{Client, creation_problem, run_in_background};
use crate::settings::Settings;

/// The time limit for reaching one broker, and for getting a producer ID.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The time limit of the first metadata request, which doubles with each attempt. A client connects only on demand, and
/// ignores a demand that follows another too closely, so a single long wait could be in vain.
const FIRST_ATTEMPT: Duration = Duration::from_millis(100);

/// How often to check whether the client has its producer ID.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A topic's name and a partition's number.
type Partition = (Arc<str>, i32);

/// A client that is ready for batches.
pub(super) struct Started {
    pub(super) client: Client,
    /// The number of brokers in the cluster.
    pub(super) brokers: usize,
}

/// Why a client did not start. The text is the cause.
pub(super) enum StartError {
    /// A broker closed or ignored a new connection, as it does at a limit on connections.
    NoConnection(String),
    Other(String),
}

/// A start in progress. Dropping it discards the client.
pub(super) struct Starting(Receiver<Result<Started, StartError>>);

impl Starting {
    /// Creates a client, and connects it to the leaders of these partitions.
    pub(super) fn new(settings: Settings, context: Context, partitions: Vec<Partition>) -> Self {
        let (sender, receiver) = channel();
        tokio::task::spawn_blocking(move || {
            // The receiver is gone if the pool has retired its extra clients in the meantime.
            let _ = sender.send(start(&settings, context, &partitions));
        });
        Self(receiver)
    }

    /// Returns the client or the cause of the failure, once the start has ended.
    pub(super) fn outcome(&mut self) -> Option<Result<Started, StartError>> {
        match self.0.try_recv() {
            Ok(outcome) => Some(outcome),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Closed) => Some(Err(thread_exited())),
        }
    }
}

impl Drop for Starting {
    fn drop(&mut self) {
        self.0.close();
        if let Ok(Ok(started)) = self.0.try_recv() {
            // Dropping a client blocks.
            run_in_background(move || drop(started));
        }
    }
}

fn start(settings: &Settings, context: Context, partitions: &[Partition]) -> Result<Started, StartError> {
    let settings = settings.with("allow.auto.create.topics", "false");
    // The spare client sends nothing. It only shows that the brokers have room for another client besides the new one.
    let spare_settings = settings.with("enable.idempotence", "false").with("enable.gapless.guarantee", "false");
    let spare = create(&spare_settings, context.for_extra_client())?;
    // Only the debug lines show a producer ID. The statistics do too, but they could not be turned off afterwards.
    let debug = settings.get("debug");
    let client = create(&settings.with("debug", &format!("{debug},eos")), context)?;

    let brokers = thread::scope(|scope| {
        let spare_connected = scope.spawn(|| connect(&spare, partitions));
        let brokers = connect(&client, partitions)?;
        spare_connected.join().map_err(|_| thread_exited())??;
        Ok(brokers)
    })?;
    await_producer_id(&client)?;
    if debug.is_empty() {
        client.raw().stop_debugging_eos();
    }
    Ok(Started { client, brokers })
}

fn create(settings: &Settings, context: Context) -> Result<Client, StartError> {
    Client::new(settings, context).map_err(|error| StartError::Other(creation_problem(&error).without_code()))
}

fn thread_exited() -> StartError {
    StartError::Other("the thread that starts it has exited".to_owned())
}

/// A client without a producer ID accepts records, but sends none.
fn await_producer_id(client: &Client) -> Result<(), StartError> {
    let deadline = Instant::now() + TIMEOUT;
    while !client.context().has_producer_id() {
        check_fatal_error(client)?;
        if Instant::now() >= deadline {
            let cause = format!("the brokers gave it no producer ID within {} s", TIMEOUT.as_secs());
            return Err(StartError::Other(cause));
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// A fatal error is how the client reports that it may not have a producer ID.
fn check_fatal_error(client: &Client) -> Result<(), StartError> {
    match client.client().fatal_error() {
        Some((_, reason)) => Err(StartError::Other(reason)),
        None => Ok(()),
    }
}

/// Connects a client to the leaders of the partitions, and returns the number of brokers.
fn connect(client: &Client, partitions: &[Partition]) -> Result<usize, StartError> {
    let reached = reach_leaders(client, partitions);
    check_fatal_error(client)?;
    reached.map_err(|error| match client.context().last_error() {
        Some(cause) if client.context().login_failure().is_some() => StartError::Other(cause),
        Some(cause) => StartError::NoConnection(cause),
        None if is_unanswered(&error) => StartError::NoConnection(error.to_string()),
        None => StartError::Other(error.to_string()),
    })
}

/// Returns whether no broker answered. librdkafka does not report every connection that a broker closes.
fn is_unanswered(error: &KafkaError) -> bool {
    let code = error.rdkafka_error_code();
    matches!(code, Some(Code::BrokerTransportFailure | Code::AllBrokersDown | Code::OperationTimedOut))
}

/// Returns the number of brokers. A request for offsets goes to the leader, and the ACL `Write` implies its `Describe`.
fn reach_leaders(client: &Client, partitions: &[Partition]) -> KafkaResult<usize> {
    let mut brokers = 0;
    for (topic, partition) in partitions {
        brokers = count_brokers(client, topic)?;
        client.client().fetch_watermarks(topic, *partition, TIMEOUT)?;
    }
    Ok(brokers)
}

fn count_brokers(client: &Client, topic: &str) -> KafkaResult<usize> {
    let deadline = Instant::now() + TIMEOUT;
    let mut limit = FIRST_ATTEMPT;
    loop {
        match client.client().fetch_metadata(Some(topic), limit) {
            Ok(metadata) => return Ok(metadata.brokers().len()),
            Err(error) if Instant::now() + limit >= deadline => return Err(error),
            Err(_) => limit *= 2,
        }
    }
}

#[cfg(test)]
mod tests {
    use rdkafka::mocking::MockCluster;
    use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};

    use super::*;
    use crate::settings::Limits;

    #[test]
    fn client_starts_only_with_a_producer_id() {
        let cluster = MockCluster::new(1).unwrap();
        cluster.create_topic("orders", 1, 1).unwrap();
        let servers = cluster.bootstrap_servers();
        let limits = Limits { records: 10, bytes: 1 << 20 };
        let settings = Settings::from_properties([("bootstrap.servers", servers.as_str())], limits).unwrap();
        let start_client = || start(&settings, Context::quiet(&settings), &[(Arc::from("orders"), 0)]);

        let loading = RDKafkaRespErr::RD_KAFKA_RESP_ERR_COORDINATOR_LOAD_IN_PROGRESS;
        cluster.request_errors(RDKafkaApiKey::InitProducerId, &[loading; 200]);
        assert!(matches!(start_client(), Err(StartError::Other(_))));

        cluster.clear_request_errors(RDKafkaApiKey::InitProducerId);
        assert!(start_client().is_ok());
    }
}
