//! Deletes the topics of finished tests from the shared broker.
//!
//! Thousands of leftover partitions would slow down every later test, because consumers list all topics. One thread
//! deletes them in batches, so that no test waits for it.

use std::fmt;
use std::sync::LazyLock;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::Duration;

use super::KafkaEndpoint;
use super::shared::{is_shared_kafka, shared_kafka};

/// How long the thread collects finished tests before it lists the topics.
const BATCH_INTERVAL: Duration = Duration::from_secs(10);

type Selector = Box<dyn Fn(&str) -> bool + Send + Sync>;

static QUEUE: LazyLock<Sender<Selector>> = LazyLock::new(|| {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || delete_in_batches(&receiver));
    sender
});

/// Some topics of the shared broker, which are deleted soon after this value is dropped.
pub struct OwnedTopics(Option<Selector>);

impl OwnedTopics {
    /// Takes the topics whose names `is_owned` accepts. Takes none from a broker that a test started for itself.
    #[must_use]
    pub fn new(kafka: &KafkaEndpoint, is_owned: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        let selector: Selector = Box::new(is_owned);
        Self(is_shared_kafka(kafka).then_some(selector))
    }
}

impl fmt::Debug for OwnedTopics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OwnedTopics").finish_non_exhaustive()
    }
}

impl Drop for OwnedTopics {
    fn drop(&mut self) {
        if let Some(selector) = self.0.take() {
            // The thread runs until the process exits.
            let _ = QUEUE.send(selector);
        }
    }
}

fn delete_in_batches(queue: &Receiver<Selector>) {
    while let Ok(first) = queue.recv() {
        let mut selectors = vec![first];
        thread::sleep(BATCH_INTERVAL);
        selectors.extend(queue.try_iter());
        // After a failure the topics stay, which only costs time.
        let Ok(mut topics) = shared_kafka().topics() else { continue };
        topics.retain(|topic| selectors.iter().any(|is_owned| is_owned(topic)));
        if !topics.is_empty() {
            let _ = shared_kafka().request_deletion(&topics);
        }
    }
}
