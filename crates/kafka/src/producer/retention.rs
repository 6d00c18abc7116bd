//! Warns when a topic acknowledges records that its retention is about to delete.
//!
//! Kafka deletes a log segment once its newest timestamp is older than `retention.ms`. A record from a backlog or a
//! backfill can therefore be deleted minutes after it was written.
//!
//! A fresh record costs one comparison. Only an old one starts the task that reads the topic's settings.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use rdkafka::admin::{ConfigResource, OwnedResourceSpecifier};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout, timeout_at};

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::lasting::{Lifetime, raise};

use crate::client::inbox::Slot;
use crate::client::topic_configs::{self, alter_command, subject_of, value_of};
use crate::settings::Settings;

/// A record is fresh up to this age.
const FRESH: Duration = Duration::from_secs(5);

/// If the retention is unknown, records from this age on cause a warning. Few topics keep records for less.
const OLD_IF_UNKNOWN: Duration = Duration::from_hours(1);

/// The time limit for one lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The shortest time between two rounds of checks. It lets the topics of a backlog share a lookup.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long the result of a lookup is reused.
const REUSE_FOR: Duration = Duration::from_mins(1);

/// The shortest time between two warnings about one topic.
const WARNING_INTERVAL: Duration = Duration::from_mins(10);

/// Compares the age of acknowledged batches with the retention of their topics.
#[derive(Debug, Default)]
pub(super) struct RetentionWatch {
    /// The batch in flight of each queue.
    batches: Vec<SentBatch>,
    task: Option<(UnboundedSender<OldBatch>, JoinHandle<()>)>,
}

#[derive(Debug, Clone, Copy, Default)]
struct SentBatch {
    topic: usize,
    oldest_timestamp_ms: i64,
}

#[derive(Debug)]
struct OldBatch {
    topic: Arc<str>,
    /// The age of its oldest record when the broker acknowledged it.
    age: Duration,
}

impl RetentionWatch {
    /// Notes the timestamp of a record that was passed to the client.
    pub(super) fn on_sent(&mut self, slot: Slot, topic: usize, timestamp_ms: i64) {
        if slot.queue >= self.batches.len() {
            self.batches.resize(slot.queue + 1, SentBatch::default());
        }
        let batch = &mut self.batches[slot.queue];
        if slot.position == 0 || timestamp_ms < batch.oldest_timestamp_ms {
            *batch = SentBatch { topic, oldest_timestamp_ms: timestamp_ms };
        }
    }

    /// Returns the topic and the age of a queue's batch, unless all its records are fresh.
    pub(super) fn old_batch(&self, queue: usize, now_ms: i64) -> Option<(usize, Duration)> {
        let batch = self.batches.get(queue)?;
        let age = Duration::from_millis(now_ms.saturating_sub(batch.oldest_timestamp_ms).try_into().ok()?);
        (age > FRESH).then_some((batch.topic, age))
    }

    /// Checks in the background whether the topic keeps records of this age.
    pub(super) fn check(&mut self, settings: &Settings, topic: Arc<str>, age: Duration) {
        let (sender, _) = self.task.get_or_insert_with(|| {
            let (sender, batches) = unbounded_channel();
            (sender, tokio::spawn(watch(settings.clone(), batches)))
        });
        // The task runs until the sender is dropped.
        let _ = sender.send(OldBatch { topic, age });
    }

    /// Waits for the outstanding checks, so that a short command logs its warnings before it exits.
    pub(super) async fn finish(self) {
        let Some((sender, task)) = self.task else { return };
        drop(sender);
        // One lookup may be running, and one more may follow.
        let _ = timeout(2 * LOOKUP_TIMEOUT + CHECK_INTERVAL, task).await;
    }
}

/// When a topic deletes records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expiry {
    /// When their timestamps are this old.
    After(Duration),
    /// Never because of the timestamps that walpost sets.
    Never,
    /// The topic's settings cannot be read.
    Unknown,
}

impl Expiry {
    fn of(setting: impl Fn(&str) -> Option<String>) -> Self {
        let is_compact_only = setting("cleanup.policy").is_some_and(|policy| !policy.contains("delete"));
        let uses_broker_time = setting("message.timestamp.type").as_deref() == Some("LogAppendTime");
        if is_compact_only || uses_broker_time {
            return Self::Never;
        }
        match setting("retention.ms").and_then(|millis| millis.parse::<i64>().ok()).map(u64::try_from) {
            Some(Ok(millis)) => Self::After(Duration::from_millis(millis)),
            // -1 means no limit.
            Some(Err(_)) => Self::Never,
            None => Self::Unknown,
        }
    }

    /// Returns whether a record of this age has at most a tenth of the retention left, or may have.
    fn threatens(self, age: Duration) -> bool {
        match self {
            Self::After(retention) => age >= retention - retention / 10,
            Self::Never => false,
            Self::Unknown => age >= OLD_IF_UNKNOWN,
        }
    }
}

/// The state of the background task.
struct Checker {
    settings: Settings,
    /// The result of each topic's last lookup, and its time.
    expiries: HashMap<Arc<str>, (Expiry, Instant)>,
    warned_at: HashMap<Arc<str>, Instant>,
}

async fn watch(settings: Settings, mut batches: UnboundedReceiver<OldBatch>) {
    let mut checker = Checker { settings, expiries: HashMap::new(), warned_at: HashMap::new() };
    let mut next_check_at = Instant::now();
    while let Some(first) = batches.recv().await {
        let mut ages = BTreeMap::from([(first.topic, first.age)]);
        while let Ok(Some(batch)) = timeout_at(next_check_at, batches.recv()).await {
            let age = ages.entry(batch.topic).or_default();
            *age = batch.age.max(*age);
        }
        checker.check(ages).await;
        next_check_at = Instant::now() + CHECK_INTERVAL;
    }
}

impl Checker {
    /// Warns about each topic that will soon delete a record of the given age.
    async fn check(&mut self, mut ages: BTreeMap<Arc<str>, Duration>) {
        self.warned_at.retain(|_, warned_at| warned_at.elapsed() < WARNING_INTERVAL);
        self.expiries.retain(|_, (_, read_at)| read_at.elapsed() < REUSE_FOR);
        ages.retain(|topic, _| !self.warned_at.contains_key(topic));
        let unread = ages.keys().filter(|topic| !self.expiries.contains_key(*topic));
        self.look_up(unread.map(ToString::to_string).collect()).await;
        for (topic, age) in ages {
            let expiry = self.expiries.get(&topic).map_or(Expiry::Unknown, |(expiry, _)| *expiry);
            if expiry.threatens(age) {
                self.warn(&topic, age, expiry);
                self.warned_at.insert(topic, Instant::now());
            }
        }
    }

    async fn look_up(&mut self, topics: Vec<String>) {
        if topics.is_empty() {
            return;
        }
        let configs = topic_configs::describe(&self.settings, &topics, LOOKUP_TIMEOUT).await.unwrap_or_default();
        let now = Instant::now();
        self.expiries.extend(topics.into_iter().map(|topic| (topic.into(), (Expiry::Unknown, now))));
        for config @ ConfigResource { specifier, .. } in &configs {
            if let OwnedResourceSpecifier::Topic(topic) = specifier {
                self.expiries.insert(topic.as_str().into(), (Expiry::of(|name| value_of(config, name)), now));
            }
        }
    }

    fn warn(&self, topic: &str, age: Duration, expiry: Expiry) {
        let age_ms = age.as_millis();
        let subject = subject_of(topic);
        let remedy = Hint::new("raise retention.ms, or make the topic use the broker's clock: ")
            .shell(alter_command(&self.settings, topic, "message.timestamp.type=LogAppendTime"))
            .text(". Records that Kafka has already deleted must be published again");
        let finding = if let Expiry::After(retention) = expiry {
            let message = format!(
                "the topic has retention.ms = {}, and received records whose timestamps are {age_ms} ms old, so Kafka \
                 may delete them before consumers read them",
                retention.as_millis()
            );
            Finding::warning(codes::RECORDS_EXPIRING, subject, message, remedy)
        } else {
            let message = format!(
                "the topic received records whose timestamps are {age_ms} ms old, and walpost cannot read its \
                 retention.ms"
            );
            let hint = Hint::new(
                "grant DescribeConfigs on the topic. If retention.ms is shorter, Kafka may delete the records before \
                 consumers read them, so ",
            );
            Finding::warning(codes::TOPIC_RETENTION_UNKNOWN, subject, message, hint.append(remedy))
        };
        raise!(finding, Lifetime::HOUR, topic, age_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_deletion_by_record_time_threatens_old_records() {
        let hour = ("retention.ms", "3600000");
        for (settings, minutes, expected) in [
            (&[hour][..], 53, false),
            (&[hour], 54, true),
            (&[hour, ("cleanup.policy", "compact,delete")], 61, true),
            (&[hour, ("cleanup.policy", "compact")], 61, false),
            (&[hour, ("message.timestamp.type", "LogAppendTime")], 61, false),
            (&[("retention.ms", "-1")], 61, false),
            (&[], 59, false),
            (&[], 61, true),
        ] {
            let value = |name: &str| settings.iter().find(|(key, _)| *key == name).map(|(_, text)| text.to_string());
            assert_eq!(Expiry::of(value).threatens(Duration::from_mins(minutes)), expected, "{settings:?} {minutes}");
        }
    }

    #[test]
    fn batch_is_as_old_as_its_oldest_record() {
        let mut watch = RetentionWatch::default();
        for (timestamps, expected) in
            [([99_000, 40_000, 98_000], Some(60)), ([99_000, 96_000, 97_000], None), ([200_000; 3], None)]
        {
            for (position, timestamp_ms) in timestamps.into_iter().enumerate() {
                watch.on_sent(Slot { queue: 2, position }, 7, timestamp_ms);
            }
            assert_eq!(watch.old_batch(2, 100_000), expected.map(|seconds| (7, Duration::from_secs(seconds))));
        }
    }
}
