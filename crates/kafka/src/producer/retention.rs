//! Keeps a topic's retention from deleting an old record on arrival.
//!
//! Kafka deletes a log segment once its newest timestamp is older than `retention.ms`. A record from a backlog, a
//! backfill or the DLQ could therefore be deleted minutes after it was written. A topic can also reject old timestamps.
//! So a record that has used up half of either time gets the time of sending, and its own time in a header. One that grows
//! old inside the producer causes a warning.
//!
//! A fresh record costs one comparison. Only an old one makes the producer read the topic's settings.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use walpost_core::codes;
use walpost_core::port::Refusal;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::lasting::{Lifetime, raise};
use walpost_core::problem::subject::Subject;
use walpost_core::record::Header;

use super::Producer;
use super::expiries::{Expiries, Expiry};
use crate::client::Client;
use crate::client::classify::now_ms;
use crate::client::inbox::Slot;
use crate::client::message::{Message, TIMESTAMP_HEADER};
use crate::client::topic_configs::alter_command;
use crate::settings::Settings;

/// A record is fresh up to this age.
const FRESH: Duration = Duration::from_secs(5);

/// From this age on, a record waits until its topic's retention is read. Brokers apply it only every five minutes.
const WAIT_FROM: Duration = Duration::from_mins(1);

/// The shortest time between two warnings about one topic.
const WARNING_INTERVAL: Duration = Duration::from_mins(10);

impl Producer {
    /// Gives a message the current time if its topic would delete it early, or reject it.
    ///
    /// # Errors
    /// [`Refusal::Full`] until a lookup has ended.
    pub(super) fn redate(&mut self, topic: usize, message: &mut Message) -> Result<(), Refusal> {
        if !self.settings.redates() {
            return Ok(());
        }
        let now_ms = now_ms();
        let Some(age) = age_unless_fresh(message.timestamp_ms, now_ms) else { return Ok(()) };
        let name = self.counts.shared_name(topic);
        let Some(expiry) = self.retention.expiries.get(&name) else {
            // The lookup of the partitions comes first, because it may create the topic.
            if self.batcher.partition_count(topic).is_some() || (age >= WAIT_FROM && self.counts.confirm(topic)) {
                self.retention.expiries.request(&name);
            }
            if age < WAIT_FROM {
                return Ok(());
            }
            self.awaits_lookup = true;
            return Err(Refusal::Full);
        };
        if needs_new_time(expiry, age) {
            let own_time = message.timestamp_ms.to_string();
            message.headers.push(Header { name: TIMESTAMP_HEADER.into(), value: Some(own_time.into()) });
            message.timestamp_ms = now_ms;
            message.is_dated_by_row = false;
        }
        Ok(())
    }
}

fn age_unless_fresh(timestamp_ms: i64, now_ms: i64) -> Option<Duration> {
    let age = Duration::from_millis(now_ms.saturating_sub(timestamp_ms).try_into().ok()?);
    (age > FRESH).then_some(age)
}

fn needs_new_time(expiry: Expiry, age: Duration) -> bool {
    expiry.lifetime().is_some_and(|lifetime| age > lifetime / 2)
}

/// Returns the topic's retention, if a record of this age has at most a tenth of it left.
fn nearly_over(expiry: Expiry, age: Duration) -> Option<Duration> {
    let Expiry::Known { retention, .. } = expiry else { return None };
    retention.filter(|retention| age >= *retention - *retention / 10)
}

/// Compares the age of acknowledged batches with the retention of their topics.
#[derive(Debug, Default)]
pub(super) struct RetentionWatch {
    pub(super) expiries: Expiries,
    /// The batch in flight of each queue.
    batches: Vec<SentBatch>,
    /// The greatest age of an acknowledged record, for each topic that is being looked up.
    unchecked: HashMap<Arc<str>, Duration>,
    warned_at: HashMap<Arc<str>, Instant>,
}

#[derive(Debug, Clone, Copy, Default)]
struct SentBatch {
    topic: usize,
    oldest_timestamp_ms: i64,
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
        Some((batch.topic, age_unless_fresh(batch.oldest_timestamp_ms, now_ms)?))
    }

    /// Warns, now or after a lookup, if the topic will soon delete an acknowledged record of this age.
    pub(super) fn check(&mut self, settings: &Settings, topic: Arc<str>, age: Duration) {
        match self.expiries.get(&topic) {
            Some(expiry) if expiry != Expiry::Unseen => self.warn_if_needed(settings, topic, age, expiry),
            _ => {
                self.expiries.request(&topic);
                let greatest = self.unchecked.entry(topic).or_default();
                *greatest = age.max(*greatest);
            }
        }
    }

    /// Waits for the end of a lookup, and makes the checks that have waited for it. Cancel-safe.
    pub(super) async fn next_lookup(&mut self, settings: &Settings) {
        self.expiries.next().await;
        for (topic, age) in std::mem::take(&mut self.unchecked) {
            match self.expiries.get(&topic) {
                Some(expiry) => self.warn_if_needed(settings, topic, age, expiry),
                None => self.check(settings, topic, age),
            }
        }
    }

    /// Waits for the outstanding checks, so that a short command logs its warnings before it exits.
    pub(super) async fn finish(&mut self, settings: &Settings, client: &Client) {
        while !self.unchecked.is_empty() && self.expiries.is_pending() {
            self.expiries.start(client);
            self.next_lookup(settings).await;
        }
    }

    fn warn_if_needed(&mut self, settings: &Settings, topic: Arc<str>, age: Duration, expiry: Expiry) {
        if let Some(retention) = nearly_over(expiry, age)
            && self.warned_at.get(&topic).is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
        {
            warn(settings, &topic, age, retention);
            self.warned_at.insert(topic, Instant::now());
        }
    }
}

fn warn(settings: &Settings, topic: &str, age: Duration, retention: Duration) {
    let age_ms = age.as_millis();
    let subject = Subject::topic(topic);
    let remedy = Hint::new("raise retention.ms, or make the topic use the broker's clock: ")
        .shell(alter_command(settings, topic, "message.timestamp.type=LogAppendTime"))
        .text(". Records that Kafka has already deleted must be published again");
    let message = format!(
        "the topic has retention.ms = {}, and received records whose timestamps are {age_ms} ms old, so Kafka may delete \
         them before consumers read them",
        retention.as_millis()
    );
    let finding = Finding::warning(codes::RECORDS_EXPIRING, subject, message, remedy);
    raise!(finding, Lifetime::HOUR, topic, age_ms);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_time_comes_at_half_of_the_retention_and_the_warning_near_its_end() {
        let hour = Expiry::Known { retention: Some(Duration::from_hours(1)), age_limit: None };
        for (expiry, minutes, expected) in [
            (hour, 30, (false, false)),
            (hour, 31, (true, false)),
            (hour, 54, (true, true)),
            (Expiry::Known { retention: None, age_limit: None }, 100_000, (false, false)),
            (Expiry::Known { retention: None, age_limit: Some(Duration::from_hours(1)) }, 59, (true, false)),
            (Expiry::Hidden, 59, (false, false)),
            (Expiry::Hidden, 100_000, (true, false)),
            (Expiry::Unseen, 100_000, (true, false)),
        ] {
            let age = Duration::from_mins(minutes);
            assert_eq!(
                (needs_new_time(expiry, age), nearly_over(expiry, age).is_some()),
                expected,
                "{expiry:?} {minutes}"
            );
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
