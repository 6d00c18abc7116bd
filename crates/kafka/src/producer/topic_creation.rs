//! Creates a missing event topic.

use tracing::{info, warn};

use crate::client::create_topic::{NewTopic, Refusal};
use crate::settings::Settings;

/// Creates a topic if the settings have a rule for it, and returns whether it exists now. Blocks the thread.
pub(super) fn create(settings: &Settings, topic: &str) -> bool {
    let Some(group) = settings.topic_creation().and_then(|rules| rules.group_of(topic)) else { return false };
    let config = group.config.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    let new =
        NewTopic { name: topic, partitions: group.partitions, replication_factor: group.replication_factor, config };
    let outcome = new.create(settings);
    match &outcome {
        Ok(true) => {
            info!(code = "topic_created", topic, "created the topic with the settings of [sink.topic_creation]");
        }
        Ok(false) => {}
        Err(Refusal { reason, .. }) => warn!(
            code = "topic_create_failed",
            topic,
            reason,
            "cannot create the topic; check [sink.topic_creation] and the Create ACL, or create it yourself"
        ),
    }
    outcome.is_ok()
}
