//! Reads the configuration of topics with `DescribeConfigs`.

use std::time::Duration;

use rdkafka::admin::{AdminOptions, ConfigResource, ResourceSpecifier};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::settings::Settings;

/// Returns the configuration of each topic, or `None` if the request fails. A topic that the principal may not describe
/// has no entries, because rdkafka drops the error of a single resource.
pub(crate) async fn describe(settings: &Settings, topics: &[String], timeout: Duration) -> Option<Vec<ConfigResource>> {
    let settings = settings.clone();
    let topics = topics.to_vec();
    let (sender, receiver) = oneshot::channel();
    // A thread owns the client until the request has ended, even if the caller is cancelled, because rdkafka leaks an
    // unfinished request. Dropping the client also blocks for up to 100 ms.
    tokio::task::spawn_blocking(move || {
        let Ok(admin) = super::admin(&settings) else { return };
        let resources: Vec<_> = topics.iter().map(|topic| ResourceSpecifier::Topic(topic)).collect();
        let options = AdminOptions::new().request_timeout(Some(timeout));
        let described = Handle::current().block_on(admin.describe_configs(&resources, &options));
        let _ = sender.send(described);
    });
    let described = receiver.await.ok()?.ok()?;
    Some(described.into_iter().flatten().collect())
}

pub(crate) fn value_of(config: &ConfigResource, name: &str) -> Option<String> {
    config.get(name).and_then(|entry| entry.value.clone())
}

/// Returns the command that changes a setting of a topic.
pub(crate) fn alter_command(settings: &Settings, topic: &str, change: &str) -> String {
    format!(
        "kafka-configs.sh --bootstrap-server {} --alter --entity-type topics --entity-name {topic} --add-config \
         {change}",
        settings.servers_argument()
    )
}
