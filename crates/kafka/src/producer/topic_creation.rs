//! Creates a missing event topic.

use std::time::Duration;

use rdkafka::admin::{AdminOptions, NewTopic, TopicReplication};
use rdkafka::types::RDKafkaErrorCode as Code;
use tracing::{info, warn};

use crate::settings::Settings;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Creates a topic if the settings have a rule for it, and returns whether it exists now. Blocks the thread, which must
/// belong to the runtime's blocking pool.
pub(super) fn create(settings: &Settings, topic: &str) -> bool {
    let Some(group) = settings.topic_creation().and_then(|rules| rules.group_of(topic)) else { return false };
    let new = NewTopic::new(topic, group.partitions, TopicReplication::Fixed(group.replication_factor));
    let new = group.config.iter().fold(new, |new, (name, value)| new.set(name, value));
    let options = AdminOptions::new().request_timeout(Some(TIMEOUT)).operation_timeout(Some(TIMEOUT));
    let response = crate::client::admin(settings)
        .and_then(|admin| tokio::runtime::Handle::current().block_on(admin.create_topics([&new], &options)));
    let reason = match response.map(|results| results.into_iter().find_map(Result::err)) {
        Ok(None) => {
            info!(code = "topic_created", topic, "created the topic with the settings of [sink.topic_creation]");
            return true;
        }
        Ok(Some((_, Code::TopicAlreadyExists))) => return true,
        Ok(Some((_, code))) => code.to_string(),
        Err(error) => error.to_string(),
    };
    warn!(
        code = "topic_create_failed",
        topic, reason, "cannot create the topic; check [sink.topic_creation] and the Create ACL, or create it yourself"
    );
    false
}
