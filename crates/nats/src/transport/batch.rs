//! Publishes the waiting events of a busy key as an atomic batch (ADR-50), if its stream allows that.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};

use tokio::sync::Semaphore;
use tokio::time::timeout;
use walpost_sink::{Message, SendError, lock};

use super::message::Outgoing;
use super::session::Unanswered;
use super::subjects::Subjects;
use super::{Ack, JetStream};

/// A batch takes two round trips, and the server stages it.
pub(super) const MIN_MESSAGES: usize = 8;

/// By default, a stream takes 50 batches at a time, each with up to 1,000 messages.
const MAX_MESSAGES: usize = 500;
const MAX_OPEN: usize = 8;

const MAX_KNOWN_TOPICS: usize = 10_000;

const ATOMIC_DISABLED: u32 = 10174;

pub(super) struct Batches {
    permits: Semaphore,
    /// The topics whose streams take no batches. A new connection tries again.
    unsupported: Mutex<HashSet<Arc<str>>>,
}

impl Default for Batches {
    fn default() -> Self {
        Self { permits: Semaphore::new(MAX_OPEN), unsupported: Mutex::default() }
    }
}

impl Batches {
    pub(super) fn max_messages(&self, topic: &str) -> usize {
        let unsupported = lock(&self.unsupported);
        if unsupported.len() >= MAX_KNOWN_TOPICS || unsupported.contains(topic) { 1 } else { MAX_MESSAGES }
    }
}

impl JetStream {
    /// Returns how many of the later messages are stored.
    pub(super) async fn publish_run(&self, first: &Message, later: &[Message]) -> Result<usize, SendError> {
        // A key does not wait for a permit, because the open batches may be those of a stream that is down.
        let Ok(permit) = self.batches.permits.try_acquire() else { return self.publish(first).await.map(|()| 0) };
        match self.publish_batch(first, later).await {
            Ok(Some(stored)) => return Ok(stored),
            Ok(None) | Err(Unanswered::TooLarge) => drop(permit),
            Err(cause) => return Err(self.explain(&self.options.subjects.of(&first.record)?, cause).await),
        }
        // One duplicate or bad message fails a whole batch, so this run goes one at a time.
        self.publish(first).await?;
        for (stored, message) in later.iter().enumerate() {
            if self.publish(message).await.is_err() {
                return Ok(stored);
            }
        }
        Ok(later.len())
    }

    /// Returns `None` if the batch was refused.
    async fn publish_batch(&self, first: &Message, later: &[Message]) -> Result<Option<usize>, Unanswered> {
        let topic = &first.record.topic;
        let session = &self.session;
        // The last token of an inbox is unique.
        let id = session.client.new_inbox().replace("_INBOX.", "");
        let mut messages =
            numbered(&self.options.subjects, &id, std::iter::once(first).chain(later)).unwrap_or_default().into_iter();
        let Some((opening, mut closing)) = messages.next().zip(messages.next_back()) else { return Ok(None) };
        closing.headers.insert("Nats-Batch-Commit", "1");

        // A server before 2.12 stores the first message on its own, and must not get the others yet.
        let answer = session.request(&opening.subject.clone(), opening).await?;
        if !answer.is_empty() {
            let ack = Ack::parse(&answer);
            if ack.error.as_ref().is_none_or(|error| error.err_code == ATOMIC_DISABLED) {
                lock(&self.batches.unsupported).insert(Arc::clone(topic));
            }
            return Ok(ack.is_stored().then_some(0));
        }
        for Outgoing { subject, headers, payload } in messages {
            let queued = session.client.publish_with_headers(subject, headers, payload);
            if timeout(self.options.timeout, queued).await.map_err(|_| Unanswered::TimedOut)?.is_err() {
                return Ok(None);
            }
        }
        let ack = Ack::parse(&session.request(&closing.subject.clone(), closing).await?);
        Ok((ack.is_stored() && ack.count == later.len() + 1).then_some(later.len()))
    }
}

fn numbered<'a>(
    subjects: &Subjects,
    id: &str,
    messages: impl Iterator<Item = &'a Message>,
) -> Result<Vec<Outgoing>, SendError> {
    let mut batch = Vec::new();
    for message in messages {
        let mut message = Outgoing::new(subjects, message)?;
        message.headers.insert("Nats-Batch-Id", id);
        message.headers.insert("Nats-Batch-Sequence", (batch.len() + 1).to_string());
        batch.push(message);
    }
    Ok(batch)
}
