//! Looks up a topic's `max.message.bytes` after the broker has rejected a record for its size, because the broker's
//! error does not include the limit.

use std::time::Duration;

use rdkafka::types::RDKafkaErrorCode as Code;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::Reported;
use crate::client::topic_configs;
use crate::settings::Settings;

/// How long delivery reports wait for the lookup.
const TIMEOUT: Duration = Duration::from_secs(1);
/// A limit is reused for one burst of rejections only, because the operator is likely to change it next.
const REUSE_FOR: Duration = Duration::from_secs(2);
/// After a failed lookup, such as for a missing ACL, rejections are reported without the limit for this long.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct SizeLimit {
    last: Option<Lookup>,
    running: Option<JoinHandle<Lookup>>,
}

#[derive(Debug)]
struct Lookup {
    topic: String,
    limit: Option<String>,
    expires_at: Instant,
}

impl SizeLimit {
    /// Looks up the limit of the first topic that rejected one of these records for its size. Cancel-safe.
    pub(super) async fn refresh(&mut self, settings: &Settings, reports: &[Reported]) {
        let mut errors = reports.iter().filter_map(|report| report.outcome.as_ref().err());
        let Some(error) = errors.find(|error| error.code == Code::MessageSizeTooLarge) else { return };
        let is_current =
            |last: &Lookup| Instant::now() < last.expires_at && (last.topic == error.topic || last.limit.is_none());
        if self.last.as_ref().is_some_and(is_current) {
            return;
        }
        let start = || tokio::spawn(look_up(settings.clone(), error.topic.clone()));
        self.last = self.running.get_or_insert_with(start).await.ok();
        self.running = None;
    }

    /// Returns the topic's `max.message.bytes`, if it has just been looked up.
    pub(super) fn of(&self, topic: &str) -> Option<&str> {
        self.last.as_ref().filter(|last| last.topic == topic && Instant::now() < last.expires_at)?.limit.as_deref()
    }
}

async fn look_up(settings: Settings, topic: String) -> Lookup {
    let configs = topic_configs::describe(&settings, std::slice::from_ref(&topic), TIMEOUT).await;
    let limit = configs.and_then(|configs| topic_configs::value_of(configs.first()?, "max.message.bytes"));
    let expires_at = Instant::now() + if limit.is_some() { REUSE_FOR } else { PAUSE_AFTER_FAILURE };
    Lookup { topic, limit, expires_at }
}
