//! Looks up the partition counts of topics in the background, one topic at a time.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::time::Duration;

use rdkafka::producer::Producer as _;
use tracing::info;

use crate::client::Client;

/// The time limit for one lookup. A failed lookup is retried with the next record, or at the next refresh if a count is
/// already known.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A topic's index, and its partition count if the lookup succeeded.
pub(super) type Answer = (usize, Option<usize>);

/// A request for a topic's partition count. `known` is the previous count.
#[derive(Debug)]
pub(super) struct Lookup {
    pub(super) index: usize,
    pub(super) topic: Arc<str>,
    pub(super) known: Option<usize>,
}

/// The queue of lookups and the channel for their results.
#[derive(Debug, Default)]
pub(super) struct PartitionCounts {
    lookups: Vec<Lookup>,
    /// `Some` while a background task is running.
    answers: Option<Receiver<Answer>>,
}

impl PartitionCounts {
    /// Queues a lookup.
    pub(super) fn enqueue(&mut self, lookup: Lookup) {
        self.lookups.push(lookup);
    }

    /// Starts the queued lookups, unless earlier ones are still running.
    pub(super) fn start_lookups(&mut self, client: &Client) {
        if self.lookups.is_empty() || self.answers.is_some() {
            return;
        }
        let (sender, receiver) = channel();
        self.answers = Some(receiver);
        let (client, lookups) = (client.clone(), std::mem::take(&mut self.lookups));
        tokio::task::spawn_blocking(move || {
            for Lookup { index, topic, known } in lookups {
                let count = fetch_count(&client, &topic);
                if sender.send((index, count)).is_err() {
                    return;
                }
                // Log after sending, so that the message is already true for the next record.
                if let Some((before, partitions)) = known.zip(count).filter(|(known, count)| known != count) {
                    info!(
                        code = "topic_partitions_changed",
                        %topic,
                        before,
                        partitions,
                        "the topic's partition count has changed, so keys now map to different partitions"
                    );
                }
            }
        });
    }

    /// Returns the next result, if one has arrived.
    pub(super) fn next(&mut self) -> Option<Answer> {
        match self.answers.as_ref()?.try_recv() {
            Ok(answer) => Some(answer),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Disconnected) => {
                self.answers = None;
                None
            }
        }
    }

    #[cfg(test)]
    pub(super) fn take_lookups(&mut self) -> Vec<usize> {
        self.lookups.drain(..).map(|lookup| lookup.index).collect()
    }
}

fn fetch_count(client: &Client, topic: &str) -> Option<usize> {
    let metadata = client.client().fetch_metadata(Some(topic), TIMEOUT).ok()?;
    let found = metadata.topics().iter().find(|found| found.name() == topic && found.error().is_none())?;
    Some(found.partitions().len()).filter(|count| *count > 0)
}
