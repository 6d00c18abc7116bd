//! Consumes all partitions from the beginning and counts each record in the census as it arrives.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;

use super::Error;
use crate::checker::Census;
use crate::clock::now_ms;
use crate::consumer::{self, Client, Consumer, Peek};
use crate::servers::wait_until;

/// The consumer seeks again on a partition that has made no progress for this long, because a client can hang forever
/// after a broker restart.
const STALL_LIMIT: Duration = Duration::from_secs(15);

/// A running consumer of the outbox topics.
pub(super) struct TopicReader {
    census: Arc<Mutex<Census>>,
    is_stopping: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
    /// Queries end offsets with `read_committed`.
    committed: Client,
    /// Queries end offsets with `read_uncommitted`, which includes open Kafka transactions.
    uncommitted: Client,
    peek: Peek,
    partitions: Vec<(String, i32)>,
}

impl TopicReader {
    /// Starts reading the topics, each of which has `partitions` partitions.
    pub(super) fn start(bootstrap: &str, topics: &[String], partitions: i32) -> Result<Self, Error> {
        let names: Vec<&str> = topics.iter().map(String::as_str).collect();
        let mut consumer = Consumer::of_topics(bootstrap, &names)?;
        let (census, is_stopping) = (Arc::new(Mutex::new(Census::default())), Arc::new(AtomicBool::new(false)));
        let (counted, stopping) = (Arc::clone(&census), Arc::clone(&is_stopping));
        let numbered = |topic: &String| (0..partitions).map(|partition| (topic.clone(), partition)).collect::<Vec<_>>();
        let partitions: Vec<(String, i32)> = topics.iter().flat_map(numbered).collect();
        let mut progress = Progress::of(&partitions);
        let thread = thread::spawn(move || {
            while !stopping.load(Ordering::Relaxed) {
                let (records, now) = (consumer.take(), now_ms());
                let mut census = counted.lock().unwrap_or_else(PoisonError::into_inner);
                records.iter().for_each(|record| census.count(record, now));
                let stalled = progress.stalled(&census);
                drop(census);
                for (topic, partition, position) in stalled {
                    // If this fails, the next check tries again.
                    let _ = consumer.read_on_from(&topic, partition, position);
                }
            }
        });
        let client_with = |isolation: &str| {
            let client =
                Client::new(ClientConfig::new().set("bootstrap.servers", bootstrap).set("isolation.level", isolation));
            client.map_err(|source| consumer::Error::Kafka { doing: "create a consumer".to_owned(), source })
        };
        let (committed, uncommitted) = (client_with("read_committed")?, client_with("read_uncommitted")?);
        let peek = Peek::new(bootstrap)?;
        Ok(Self { census, is_stopping, thread: Some(thread), committed, uncommitted, peek, partitions })
    }

    pub(super) fn census(&self) -> MutexGuard<'_, Census> {
        self.census.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the census for another thread to update.
    pub(super) fn shared_census(&self) -> Arc<Mutex<Census>> {
        Arc::clone(&self.census)
    }

    /// Waits until every record that the broker holds now has been counted.
    pub(super) fn read_to_end(&self, limit: Duration) -> Result<(), Error> {
        for (topic, partition) in &self.partitions {
            let mut end = None;
            let waiting_for = format!("the end of {topic}/{partition} to be read");
            wait_until(&waiting_for, limit, || {
                end = end.or_else(|| self.committed.end_of(topic, *partition).ok());
                let position = self.census().position(topic, *partition);
                let is_past_last_record = || !self.peek.has_record_from(topic, *partition, position);
                end.is_some_and(|end| position >= end || is_past_last_record())
            })
            .map_err(|error| {
                let position = self.census().position(topic, *partition);
                Error::Undone(format!("{error}; the reader is at offset {position}, and the end is {end:?}"))
            })?;
        }
        Ok(())
    }

    /// Returns the number of records that the broker has written, including uncommitted ones and transaction markers.
    pub(super) fn written(&self) -> i64 {
        let end = |(topic, partition): &(String, i32)| self.uncommitted.end_of(topic, *partition).unwrap_or(0);
        self.partitions.iter().map(end).sum()
    }

    /// Stops reading and returns the census.
    pub(super) fn finish(mut self) -> Census {
        self.end();
        std::mem::take(&mut self.census())
    }

    fn end(&mut self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // If the thread panicked, it has already printed its message.
            let _ = thread.join();
        }
    }
}

/// The position of each partition at the last check.
struct Progress {
    positions: Vec<(String, i32, i64)>,
    checked_at: Instant,
}

impl Progress {
    fn of(partitions: &[(String, i32)]) -> Self {
        let positions = partitions.iter().map(|(topic, partition)| (topic.clone(), *partition, -1)).collect();
        Self { positions, checked_at: Instant::now() }
    }

    /// Returns the partitions that have not advanced since the last check, with their positions. Returns none if the
    /// next check is not due yet.
    fn stalled(&mut self, census: &Census) -> Vec<(String, i32, i64)> {
        if self.checked_at.elapsed() < STALL_LIMIT {
            return Vec::new();
        }
        self.checked_at = Instant::now();
        let mut stalled = Vec::new();
        for (topic, partition, before) in &mut self.positions {
            let position = census.position(topic, *partition);
            if position == *before {
                stalled.push((topic.clone(), *partition, position));
            }
            *before = position;
        }
        stalled
    }
}

impl Drop for TopicReader {
    fn drop(&mut self) {
        self.end();
    }
}
