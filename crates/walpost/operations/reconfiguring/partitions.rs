//! Keeps each key in its partition until the operator confirms another number of partitions.
//!
//! For Kafka, the relay stores the count by which it hashes each topic's keys, and goes on publishing with that. For
//! other destinations the count is a setting, so a start with another one is refused.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::subject::Subject;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::observation::Observation;

use super::change::{self, Change};
use super::publisher::{previous, source};
use crate::config::Settings;

/// The counts by which the relay hashes the keys of each Kafka topic.
const OF_TOPICS: Observation<Counts> = Observation::new("partitions");

/// The setting `partitions` of another destination.
const OF_ADDRESS: Observation<u32> = Observation::new("address_partitions_1");

/// A number of partitions for each topic.
pub(crate) type Counts = BTreeMap<String, usize>;

/// A topic that has more partitions than its keys use. Its text is the name of that change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Added {
    pub(crate) topic: String,
    pub(crate) before: usize,
    pub(crate) now: usize,
}

impl Added {
    pub(crate) fn finding(&self) -> Finding {
        let Self { topic, before, now } = self;
        let message = format!(
            "the topic had {before} partitions and now has {now}. To keep each key in order, the relay still uses only \
             the first {before} for records with a key, so other producers now choose different partitions \
             for the same keys"
        );
        let hint = "pause the writers, and let the consumers catch up";
        let finding = Finding::warning(codes::TOPIC_PARTITIONS_CHANGED, Subject::topic(topic), message, hint);
        Change::new(self.to_string(), finding, "then, to use all partitions").finding
    }

    /// Stores the new count. Returns `false` if the keys do not use the count from which this change starts.
    pub(crate) async fn confirm(&self, sql: &sql::Session, settings: &Settings) -> Result<bool, PostgresError> {
        OF_TOPICS.replace_count(sql, &source(settings), &self.topic, Some(self.before), self.now).await
    }
}

impl fmt::Display for Added {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "partitions:{}:{}:{}", self.topic, self.before, self.now)
    }
}

impl FromStr for Added {
    type Err = ();

    fn from_str(name: &str) -> Result<Self, ()> {
        let parts: Vec<&str> = name.split(':').collect();
        let ["partitions", topic, before, now] = parts[..] else { return Err(()) };
        match (before.parse(), now.parse()) {
            (Ok(before), Ok(now)) if before < now => Ok(Self { topic: topic.to_owned(), before, now }),
            _ => Err(()),
        }
    }
}

/// Returns whether any record has a key. The others use added partitions at once.
pub(crate) fn has_keys(settings: &Settings) -> bool {
    settings.all_outboxes().iter().any(|outbox| !outbox.router.mapping().is_keyless)
}

/// Returns the change of `partitions`, the setting for `{partition}` in an address.
pub(super) async fn change_of_setting(
    sql: &sql::Session,
    settings: &Settings,
) -> Result<Option<Change>, PostgresError> {
    let Some(destination) = settings.destination() else { return Ok(None) };
    let now = destination.partitions();
    let before: u32 = OF_ADDRESS.load(sql, &source(settings)).await?.unwrap_or_default();
    // Adding or removing `{partition}` changes the destination, which has its own confirmation.
    if before == now || before == 0 || now == 0 {
        return Ok(None);
    }
    let message = format!(
        "the setting was {before} and is now {now}, so a consumer that has not caught up would read a key's new events \
         before its old ones"
    );
    let subject = format!("sink.{}.partitions", settings.sink_type());
    let hint = format!("set it to {before} again, or stop the relay and let the consumers catch up");
    let finding = Finding::error(codes::TOPIC_PARTITIONS_CHANGED, Subject::other(subject), message, hint);
    let name = change::name("partitions", &format!("{before} {now}"));
    Ok(Some(Change::new(name, finding, "then, to move the keys")))
}

/// Returns the counts by which the relay has last hashed its keys, in either mode.
pub(crate) async fn last_counts(sql: &sql::Session, settings: &Settings) -> Result<Counts, PostgresError> {
    if settings.kafka().is_none() {
        return Ok(Counts::new());
    }
    let Some(previous) = previous(sql, settings).await? else { return Ok(Counts::new()) };
    Ok(OF_TOPICS.load(sql, &previous.source).await?.unwrap_or_default())
}

/// Records the counts of a relay that is about to publish, and passes them to its producer.
pub(super) async fn adopt(sql: &sql::Session, settings: &Settings, last: &Counts) -> Result<(), PostgresError> {
    if let Some(destination) = settings.destination() {
        return OF_ADDRESS.store(sql, &source(settings), &destination.partitions()).await;
    }
    if !last.is_empty() && OF_TOPICS.load(sql, &source(settings)).await?.is_none() {
        OF_TOPICS.store(sql, &source(settings), last).await?;
    }
    apply(settings, last);
    Ok(())
}

/// Makes the producer of a command choose the same partitions as the relay.
pub(crate) async fn load(sql: &sql::Session, settings: &Settings) -> Result<(), PostgresError> {
    apply(settings, &last_counts(sql, settings).await?);
    Ok(())
}

/// Forgets the counts of a previous destination.
pub(super) async fn forget(sql: &sql::Session, settings: &Settings) -> Result<(), PostgresError> {
    OF_TOPICS.store(sql, &source(settings), &Counts::new()).await
}

#[cfg_attr(not(feature = "kafka"), allow(unused_variables, reason = "only Kafka has such counts"))]
fn apply(settings: &Settings, stored: &Counts) {
    #[cfg(feature = "kafka")]
    if let Some(kafka) = settings.kafka() {
        kafka.key_partitions().apply_stored(stored);
    }
}

/// Stores the counts that the producer has learned, and gives it those that an operator or another instance has stored.
#[cfg(feature = "kafka")]
pub(crate) async fn synchronize(sql: &sql::Session, settings: &Settings) -> Result<(), PostgresError> {
    let Some(kafka) = settings.kafka() else { return Ok(()) };
    for (topic, counts) in kafka.key_partitions().all() {
        if counts.stored != Some(counts.for_keys) {
            OF_TOPICS.replace_count(sql, &source(settings), &topic, counts.stored, counts.for_keys).await?;
        }
    }
    apply(settings, &OF_TOPICS.load(sql, &source(settings)).await?.unwrap_or_default());
    Ok(())
}

/// Asks the brokers which topics have more partitions than these counts.
pub(crate) async fn added(settings: &Settings, stored: &Counts) -> Vec<Added> {
    let current = match settings.kafka().filter(|_| !stored.is_empty() && has_keys(settings)) {
        #[cfg(feature = "kafka")]
        Some(kafka) => walpost_kafka::check::higher_counts(kafka, stored.clone()).await,
        _ => Counts::new(),
    };
    let mut added = Vec::new();
    for (topic, now) in current {
        if let Some(&before) = stored.get(&topic) {
            added.push(Added { topic, before, now });
        }
    }
    added
}
