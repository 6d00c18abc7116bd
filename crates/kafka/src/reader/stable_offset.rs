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
const INTERVAL: Duration = Duration::from_millis(50);

/// Waits until no record written so far belongs to an open transaction. Returns whether it had to wait.
///
/// # Errors
/// Returns [`ReadError::Hidden`] if that takes longer than `limit`, or any other read error.
pub(crate) async fn settle(
    settings: &Settings,
    topic: &str,
    partition: i32,
    limit: Duration,
) -> Result<bool, ReadError> {
    let (given, name) = (settings.clone(), topic.to_owned());
    let (written, reader) = beside(topic, move || {
        let reader = reader::connect_to_undecided(&given, None, &name)?;
        reader::partitions_of(&reader, &name, |id| id == partition)?;
        let written = reader::end_of(&reader, &name, partition)?;
        run_in_background(move || drop(reader));
        let reader = reader::connect(&given, None, &name)?;
        reader::partitions_of(&reader, &name, |id| id == partition)?;
        Ok((written, Reader::new(reader)))
    })
    .await?;
    let decided = async || {
        let (client, name) = (reader.client(), topic.to_owned());
        beside(topic, move || reader::end_of(&client, &name, partition)).await
    };
    wait_for(topic, written, limit, decided).await
}

/// Blocks the thread until no record written so far, in any partition of the topic, belongs to an open transaction.
/// `servers` overrides the bootstrap servers in `settings`.
///
/// # Errors
/// Returns [`ReadError::Hidden`] if that takes longer than `limit`, or any other read error.
pub fn settle_topic(settings: &Settings, servers: Option<&str>, topic: &str, limit: Duration) -> Result<(), ReadError> {
    let of_all = reader::connect_to_undecided(settings, servers, topic)?;
    let of_decided = reader::connect(settings, servers, topic)?;
    reader::partitions_of(&of_decided, topic, |_| true)?;
    let since = std::time::Instant::now();
    for partition in reader::partitions_of(&of_all, topic, |_| true)? {
        let written = reader::end_of(&of_all, topic, partition)?;
        loop {
            let offset = reader::end_of(&of_decided, topic, partition)?;
            if offset >= written {
                break;
            }
            let waited = since.elapsed();
            if waited >= limit {
                return Err(ReadError::Hidden { topic: topic.to_owned(), offset, waited });
            }
            // Kafka does not signal the end of another producer's transaction, so poll.
            std::thread::sleep(INTERVAL);
        }
    }
    Ok(())
}

/// Polls the last stable offset until it reaches `written`. Returns whether it had to wait.
async fn wait_for(
    topic: &str,
    written: i64,
    limit: Duration,
    decided: impl AsyncFn() -> Result<i64, ReadError>,
) -> Result<bool, ReadError> {
    let since = Instant::now();
    let mut has_waited = false;
    loop {
        let offset = decided().await?;
        if offset >= written {
            return Ok(has_waited);
        }
        let waited = since.elapsed();
        if waited >= limit {
            return Err(ReadError::Hidden { topic: topic.to_owned(), offset, waited });
        }
        has_waited = true;
        // Kafka does not signal the end of another producer's transaction, so poll.
        sleep(INTERVAL).await;
    }
}

/// Runs blocking work off the event loop.
async fn beside<T: Send + 'static>(
    topic: &str,
    work: impl FnOnce() -> Result<T, ReadError> + Send + 'static,
) -> Result<T, ReadError> {
    let lost = |_| ReadError::Kafka { topic: topic.to_owned(), reason: "the reader task exited".to_owned() };
    tokio::task::spawn_blocking(work).await.map_err(lost).flatten()
}

/// A consumer that is dropped in the background, because dropping it joins its threads.
struct Reader(Option<Arc<Client>>);

impl Reader {
    fn new(client: Client) -> Self {
        Self(Some(Arc::new(client)))
    }

    fn client(&self) -> Arc<Client> {
        Arc::clone(self.0.as_ref().expect("the client is taken only on drop"))
    }
}

impl Drop for Reader {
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
    async fn wait(written: i64, answers: &[i64], limit: Duration) -> Result<bool, ReadError> {
        let asked = Cell::new(0);
        let decided = async || {
            let answer = answers[asked.get().min(answers.len() - 1)];
            asked.set(asked.get() + 1);
            Ok(answer)
        };
        wait_for("letters", written, limit, decided).await
    }

    #[tokio::test]
    async fn waits_only_for_records_written_so_far() {
        let limit = Duration::from_secs(10);
        for (written, answers, has_waited) in [
            (0, &[0i64] as &[i64], false),
            (7, &[7], false),
            (7, &[9], false),
            (7, &[3, 5, 7], true),
            (7, &[3, 8], true),
        ] {
            assert_eq!(wait(written, answers, limit).await.unwrap(), has_waited, "{written} {answers:?}");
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
