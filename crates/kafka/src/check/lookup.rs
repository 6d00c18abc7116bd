//! Asks the brokers whether a topic is missing or denied. A producer takes seconds to report the same.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use walpost_core::codes;
use walpost_core::problem::Problem;

use super::check_topic;
use crate::client::Client;
use crate::client::context::Context;
use crate::settings::Settings;

const TIMEOUT: Duration = Duration::from_secs(1);

/// Looks up topics with a client of its own, which it creates on first use.
#[derive(Clone)]
pub struct TopicLookup(Arc<(Settings, OnceLock<Option<Client>>)>);

impl TopicLookup {
    /// Returns `None` if the first record of a missing topic creates it.
    #[must_use]
    pub fn new(settings: &Settings) -> Option<Self> {
        let creates_topics = settings.topic_creation().is_some() || settings.creates_topics();
        (!creates_topics).then(|| Self(Arc::new((settings.clone(), OnceLock::new()))))
    }

    /// Returns why a topic accepts no records, if the brokers say so within a second.
    pub async fn refusal(&self, topic: &str) -> Option<Problem> {
        let shared = Arc::clone(&self.0);
        let topic = topic.to_owned();
        let look_up = move || {
            let (settings, client) = &*shared;
            let client = client.get_or_init(|| Client::new(settings, Context::new(settings)).ok()).as_ref()?;
            let finding = check_topic(client, settings, &topic, Instant::now() + TIMEOUT).err()?;
            let refusals = [codes::TOPIC_MISSING, codes::TOPIC_NOT_AUTHORIZED];
            refusals.contains(&finding.code).then(|| finding.problem.of_topic(topic))
        };
        tokio::task::spawn_blocking(look_up).await.ok().flatten()
    }
}

impl std::fmt::Debug for TopicLookup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TopicLookup").finish_non_exhaustive()
    }
}
