//! Finds out what the absence of a record proves in each topic.

use std::collections::BTreeMap;
use std::time::Duration;

use walpost_kafka::TopicReader;
use walpost_kafka::internal::{Removals, removals, topic_exists};

use crate::compare::read_error;
use crate::config::settings::{Settings, Sink};
use crate::exit::{CommandError, Exit};

/// The rows that Kafka may have had and removed.
#[derive(Debug, Default)]
pub(super) struct Unverifiable {
    /// By topic, the time of the latest such row, in Unix milliseconds.
    pub(super) until: BTreeMap<u32, i64>,
    /// The reason for each topic.
    pub(super) notes: Vec<String>,
}

/// A mistyped topic must not look like one without a difference.
pub(super) fn require_existing(reader: &TopicReader, named: &[String]) -> Result<(), CommandError> {
    for topic in named {
        if !topic_exists(reader, topic).map_err(|error| read_error(&error))? {
            let message = format!("[topic_missing] the topic \"{topic}\" does not exist; correct --topic");
            return Err(CommandError::with_message(Exit::Usage, message));
        }
    }
    Ok(())
}

pub(super) async fn unverifiable(
    reader: &TopicReader,
    settings: &Settings,
    topics: &BTreeMap<u32, String>,
    margin: Duration,
) -> Result<Unverifiable, CommandError> {
    let mut unverifiable = Unverifiable::default();
    let Sink::Kafka(kafka) = settings.sink() else { return Ok(unverifiable) };
    let margin_ms = i64::try_from(margin.as_millis()).unwrap_or(i64::MAX);
    for (number, topic) in topics {
        let (until, cause) = match removals(reader, kafka, topic).await.map_err(|error| read_error(&error))? {
            Removals::None => continue,
            Removals::Before(time_ms) => (time_ms.saturating_add(margin_ms), "Kafka has deleted its older records"),
            Removals::Compacted => (i64::MAX, "that topic is compacted"),
            Removals::Unknown => (i64::MAX, "without the DescribeConfigs ACL, compaction cannot be ruled out"),
        };
        unverifiable.until.insert(*number, until);
        unverifiable.notes.push(format!(
            "[reconcile_unverifiable] an event that is not in {topic} may still have been published: {cause}; \
             --publish-missing leaves such events out, because an old event could replace a newer one"
        ));
    }
    Ok(unverifiable)
}
