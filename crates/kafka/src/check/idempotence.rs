//! Checks that the cluster allows idempotent writes. A client asks for its producer ID without writing anything.

use std::time::{Duration, Instant};

use walpost_core::codes;
use walpost_core::problem::finding::Finding;

use rdkafka::producer::Producer as _;

use crate::client::Client;
use crate::settings::Settings;

const LIMIT: Duration = Duration::from_secs(3);
const INTERVAL: Duration = Duration::from_millis(50);

/// Returns the settings for a client that [`finding`] can watch. Only its statistics show that it has a producer ID.
pub(super) fn observable(settings: &Settings) -> Settings {
    settings.with("statistics.interval.ms", &INTERVAL.as_millis().to_string())
}

/// Waits until a connected client has a producer ID, or was refused one.
pub(super) fn finding(client: &Client) -> Option<Finding> {
    let deadline = Instant::now() + LIMIT;
    while !client.context().has_producer_id() && Instant::now() < deadline {
        if let Some((_, reason)) = client.client().fatal_error() {
            let message = format!("the cluster refuses idempotent writes: {reason}");
            let remedy = "grant the principal Write on a topic or IdempotentWrite on the cluster, which on Amazon MSK \
                          is kafka-cluster:WriteDataIdempotently";
            return Some(Finding::error(codes::KAFKA_IDEMPOTENCE_REFUSED, "brokers", message, remedy));
        }
        std::thread::sleep(INTERVAL);
    }
    None
}
