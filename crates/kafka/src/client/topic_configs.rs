//! Reads the configuration of topics with `DescribeConfigs`.

use std::time::Duration;

use rdkafka::admin::{AdminOptions, ConfigResource, ResourceSpecifier};

use crate::settings::Settings;

/// Returns the configuration of each topic, or `None` if the request fails. A topic that the principal may not describe
/// has no entries, because rdkafka drops the error of a single resource.
pub(crate) async fn describe(settings: &Settings, topics: &[String], timeout: Duration) -> Option<Vec<ConfigResource>> {
    let admin = super::admin(settings).ok()?;
    let resources: Vec<ResourceSpecifier<'_>> = topics.iter().map(|topic| ResourceSpecifier::Topic(topic)).collect();
    let described = admin.describe_configs(&resources, &AdminOptions::new().request_timeout(Some(timeout))).await;
    // Dropping the client joins its thread, which may sleep for 100 ms.
    tokio::task::spawn_blocking(move || drop(admin));
    Some(described.ok()?.into_iter().flatten().collect())
}

pub(crate) fn value_of(config: &ConfigResource, name: &str) -> Option<String> {
    config.get(name).and_then(|entry| entry.value.clone())
}
