//! Starts an extra client in the background, and connects it to the leaders in use.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rdkafka::error::KafkaResult;
use rdkafka::producer::Producer as _;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::oneshot::{Receiver, channel};

use crate::client::context::Context;
use crate::client::{Client, creation_error_message, run_in_background};
use crate::settings::Settings;

/// The time limit for reaching one broker.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The time limit of the first metadata request, which doubles with each attempt. A client connects only on demand, and
/// ignores a demand that follows another too closely, so a single long wait could be in vain.
const FIRST_ATTEMPT: Duration = Duration::from_millis(100);

/// A topic's name and a partition's number.
type Partition = (Arc<str>, i32);

/// A client that is ready for batches.
pub(super) struct Started {
    pub(super) client: Client,
    /// The number of brokers in the cluster.
    pub(super) brokers: usize,
}

/// A start in progress. Dropping it discards the client.
pub(super) struct Starting(Receiver<Result<Started, String>>);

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
    pub(super) fn outcome(&mut self) -> Option<Result<Started, String>> {
        match self.0.try_recv() {
            Ok(outcome) => Some(outcome),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Closed) => Some(Err("the thread that starts it has exited".to_owned())),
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

fn start(settings: &Settings, context: Context, partitions: &[Partition]) -> Result<Started, String> {
    let settings = settings.with("allow.auto.create.topics", "false");
    let client = Client::new(&settings, context).map_err(|error| creation_error_message(&error))?;
    let connected = connect(&client, partitions);
    // This is how the client reports that it was refused a producer ID.
    if let Some((_, reason)) = client.client().fatal_error() {
        return Err(reason);
    }
    match connected {
        Ok(brokers) => Ok(Started { client, brokers }),
        Err(error) => Err(client.context().last_error().unwrap_or_else(|| error.to_string())),
    }
}

/// Returns the number of brokers. A request for offsets goes to the leader, and the ACL `Write` implies its `Describe`.
fn connect(client: &Client, partitions: &[Partition]) -> KafkaResult<usize> {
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
