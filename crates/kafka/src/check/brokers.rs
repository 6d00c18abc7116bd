//! Checks the list of brokers that the cluster advertises.

use std::net::{TcpStream, ToSocketAddrs as _};

use rdkafka::producer::Producer as _;
use walpost_core::codes;
use walpost_core::problem::finding::Finding;

use super::LIMIT_WHEN_DOWN;
use crate::client::Client;
use crate::settings::Settings;

/// Returns the brokers' own addresses. A client uses the bootstrap address only to learn those.
pub(super) fn advertised_addresses(client: &Client) -> Option<Vec<String>> {
    // The response lists the brokers whether or not this topic exists.
    let metadata = client.client().fetch_metadata(Some("walpost-check"), LIMIT_WHEN_DOWN).ok()?;
    Some(metadata.brokers().iter().map(|broker| format!("{}:{}", broker.host(), broker.port())).collect())
}

/// Returns the first of these brokers that accepts no connection.
pub(super) fn first_unreachable(brokers: &[String], settings: &Settings) -> Option<String> {
    let is_unreachable = |broker: &&String| {
        let mut addresses = broker.to_socket_addrs().into_iter().flatten();
        settings.servers() != *broker
            && !addresses.any(|address| TcpStream::connect_timeout(&address, LIMIT_WHEN_DOWN).is_ok())
    };
    brokers.iter().find(is_unreachable).cloned()
}

/// Warns if the brokers would refuse to create a topic. It is no error, because the metadata leaves out a broker that
/// is down.
pub(super) fn too_few_for_new_topics(brokers: usize, settings: &Settings) -> Option<Finding> {
    let replicas = settings.topic_creation()?.most_replicas()?;
    if replicas <= brokers {
        return None;
    }
    let message =
        format!("a new topic needs {replicas} brokers for its replicas, but the cluster shows only {brokers}");
    let remedy = "start the other brokers, or lower the replication factor in [sink.topic_creation]";
    Some(Finding::warning(codes::TOPIC_CREATE_FAILED, "brokers", message, remedy))
}
