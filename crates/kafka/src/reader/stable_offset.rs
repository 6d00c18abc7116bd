//! Waits for a partition's last stable offset to pass all records written so far.
//!
//! Relays share the checkpoint and DLQ topics. A `read_committed` consumer stops at the first record of any producer's
//! open transaction, and this relay's committed records may come after it. A caller that needs all of them first notes
//! the high watermark, then waits for the last stable offset to reach it. It does not wait for later writes, because
//! other relays may always have a transaction open.
//!
//! A caller that left its own transaction open must end it first, since this module only waits.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::client::run_in_background;
use crate::reader;
use crate::reader::{Client, ReadError};
use crate::settings::Settings;

/// How often to poll the last stable offset. A commit takes a few milliseconds.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Waits until no record written so far belongs to an open transaction. Returns whether it had to wait.
///
/// # Errors
/// Returns [`ReadError::Hidden`] if that takes longer than `limit`, or any other read error.
pub(crate) async fn await_open_transactions(
    settings: &Settings,
    topic: &str,
    partition: i32,
    limit: Duration,
) -> Result<bool, ReadError> {
    let owned_settings = settings.clone();
    let name = topic.to_owned();
    let (high_watermark, reader) = run_blocking(topic, move || {
        let reader = reader::connect_uncommitted(&owned_settings, None, &name)?;
        reader::partition_ids(&reader, &name, |id| id == partition)?;
        let high_watermark = reader::end_offset(&reader, &name, partition)?;
        run_in_background(move || drop(reader));
        let reader = reader::connect(&owned_settings, None, &name)?;
        reader::partition_ids(&reader, &name, |id| id == partition)?;
        Ok((high_watermark, BackgroundDrop::new(reader)))
    })
    .await?;
    let stable_offset = async || {
        let client = reader.client();
        let name = topic.to_owned();
        run_blocking(topic, move || reader::end_offset(&client, &name, partition)).await
    };
    wait_for(topic, high_watermark, limit, stable_offset).await
}

/// Blocks the thread until no record written so far, in any partition of the topic, belongs to an open transaction.
/// `servers` overrides the bootstrap servers in `settings`.
///
/// # Errors
/// Returns [`ReadError::Hidden`] if that takes longer than `limit`, or any other read error.
pub fn settle_topic(settings: &Settings, servers: Option<&str>, topic: &str, limit: Duration) -> Result<(), ReadError> {
    let uncommitted = reader::connect_uncommitted(settings, servers, topic)?;
    let committed = reader::connect(settings, servers, topic)?;
    reader::partition_ids(&committed, topic, |_| true)?;
    let since = std::time::Instant::now();
    for partition in reader::partition_ids(&uncommitted, topic, |_| true)? {
        let high_watermark = reader::end_offset(&uncommitted, topic, partition)?;
        loop {
            let offset = reader::end_offset(&committed, topic, partition)?;
            if offset >= high_watermark {
                break;
            }
            let waited = since.elapsed();
            if waited >= limit {
                return Err(ReadError::Hidden { topic: topic.to_owned(), offset, waited });
            }
            // Kafka does not signal the end of another producer's transaction, so poll.
            std::thread::sleep(POLL_INTERVAL);
        }
    }
    Ok(())
}

/// Polls the last stable offset until it reaches `high_watermark`. Returns whether it had to wait.
async fn wait_for(
    topic: &str,
    high_watermark: i64,
    limit: Duration,
    stable_offset: impl AsyncFn() -> Result<i64, ReadError>,
) -> Result<bool, ReadError> {
    let since = Instant::now();
    let mut has_waited = false;
    loop {
        let offset = stable_offset().await?;
        if offset >= high_watermark {
            return Ok(has_waited);
        }
        let waited = since.elapsed();
        if waited >= limit {
            return Err(ReadError::Hidden { topic: topic.to_owned(), offset, waited });
        }
        has_waited = true;
        // Kafka does not signal the end of another producer's transaction, so poll.
        sleep(POLL_INTERVAL).await;
    }
}

/// Runs blocking work off the event loop.
async fn run_blocking<T: Send + 'static>(
    topic: &str,
    work: impl FnOnce() -> Result<T, ReadError> + Send + 'static,
) -> Result<T, ReadError> {
    let task_failed = |_| ReadError::Kafka { topic: topic.to_owned(), reason: "the reader task exited".to_owned() };
    tokio::task::spawn_blocking(work).await.map_err(task_failed).flatten()
}

/// A consumer that is dropped in the background, because dropping it joins its threads.
struct BackgroundDrop(Option<Arc<Client>>);

impl BackgroundDrop {
    fn new(client: Client) -> Self {
        Self(Some(Arc::new(client)))
    }

    fn client(&self) -> Arc<Client> {
        Arc::clone(self.0.as_ref().expect("the client is taken only on drop"))
    }
}

impl Drop for BackgroundDrop {
    fn drop(&mut self) {
        let client = self.0.take();
        run_in_background(move || drop(client));
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Runs the wait against a scripted sequence of last stable offsets.
    async fn wait(high_watermark: i64, responses: &[i64], limit: Duration) -> Result<bool, ReadError> {
        let polls = Cell::new(0);
        let stable_offset = async || {
            let response = responses[polls.get().min(responses.len() - 1)];
            polls.set(polls.get() + 1);
            Ok(response)
        };
        wait_for("letters", high_watermark, limit, stable_offset).await
    }

    #[tokio::test]
    async fn waits_only_for_records_written_so_far() {
        let limit = Duration::from_secs(10);
        for (high_watermark, responses, has_waited) in [
            (0, &[0i64] as &[i64], false),
            (7, &[7], false),
            (7, &[9], false),
            (7, &[3, 5, 7], true),
            (7, &[3, 8], true),
        ] {
            assert_eq!(
                wait(high_watermark, responses, limit).await.unwrap(),
                has_waited,
                "{high_watermark} {responses:?}"
            );
        }
    }

    #[tokio::test]
    async fn timeout_is_retriable_and_names_the_blocked_offset() {
        let error = wait(7, &[3], Duration::ZERO).await.unwrap_err();
        assert!(error.is_retried());
        let message = error.to_string();
        assert!(
            ["[topic_blocked_by_transaction]", "letters", "offset 3"].iter().all(|part| message.contains(part)),
            "{message}"
        );
    }
}
