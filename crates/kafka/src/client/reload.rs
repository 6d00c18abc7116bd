//! Builds a new client when a TLS or password file changes.
//!
//! librdkafka reads certificates and keys once, when a client is created. The replacement is created in the background
//! while the old client keeps working, so a half-written file or a certificate without its new key does no harm.

use std::os::unix::fs::MetadataExt as _;
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::time::Duration;

use rdkafka::producer::Producer as _;
use tokio::time::{Instant, sleep_until};

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting::{self, Lifetime, raise};

use crate::client::{Client, creation_problem};
use crate::settings::Settings;

/// The subject of a finding about the files.
const SUBJECT: &str = "sink.kafka";

const INTERVAL: Duration = Duration::from_secs(1);

/// The version of each file that the settings name; `None` for a missing file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FileVersions(Vec<Option<Version>>);

/// The inode changes when a file or a symbolic link is replaced, as in a Kubernetes secret volume. The status change
/// time covers writes in place and corrected permissions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Version {
    inode: u64,
    size: u64,
    changed_at: (i64, i64),
}

impl FileVersions {
    pub(crate) fn read(settings: &Settings) -> Self {
        let version = |path| {
            let file = std::fs::metadata(path).ok()?;
            Some(Version { inode: file.ino(), size: file.size(), changed_at: (file.ctime(), file.ctime_nsec()) })
        };
        Self(settings.files().map(version).collect())
    }
}

enum Outcome {
    Created(Client),
    Unusable(FileVersions),
}

/// Polls the files.
pub(crate) struct Reload {
    /// `None` if the settings name no file.
    poll_at: Option<Instant>,
    /// The background check. It disconnects without an outcome if nothing has changed.
    running: Option<Receiver<Outcome>>,
    /// Versions that librdkafka has rejected, so that the warning is logged once.
    unusable: Option<FileVersions>,
}

impl Reload {
    pub(crate) fn new(settings: &Settings) -> Self {
        let poll_at = settings.files().next().map(|_| Instant::now() + INTERVAL);
        Self { poll_at, running: None, unusable: None }
    }

    /// Waits until the next [`poll`](Self::poll) is due. Cancel-safe.
    pub(crate) async fn tick(&mut self) {
        let Some(poll_at) = self.poll_at else { return std::future::pending().await };
        sleep_until(poll_at).await;
        self.poll_at = Some(Instant::now() + INTERVAL);
    }

    /// Returns a client that has read newer files than `current`, or else starts the next background check.
    pub(crate) fn poll(&mut self, settings: &Settings, current: &Client) -> Option<Client> {
        match self.running.as_ref().map(Receiver::try_recv) {
            Some(Err(TryRecvError::Empty)) => return None,
            Some(Ok(Outcome::Created(client))) => {
                self.running = None;
                return Some(client);
            }
            Some(Ok(Outcome::Unusable(versions))) => self.unusable = Some(versions),
            Some(Err(TryRecvError::Disconnected)) | None => {}
        }
        let (sender, receiver) = channel();
        self.running = Some(receiver);
        let settings = settings.clone();
        let context = current.context().successor();
        let loaded = current.file_versions().clone();
        let unusable = self.unusable.clone();
        tokio::task::spawn_blocking(move || {
            let versions = FileVersions::read(&settings);
            if versions == loaded {
                return lasting::clear(codes::KAFKA_TLS_FILES_UNUSABLE, SUBJECT);
            }
            if unusable.as_ref() == Some(&versions) {
                return;
            }
            let outcome = Client::new(&settings, context).map_or_else(
                |error| {
                    let message = "cannot load the changed TLS or password files, so the previous ones stay in use";
                    let finding =
                        Finding::warning(codes::KAFKA_TLS_FILES_UNUSABLE, SUBJECT, message, "correct the files");
                    raise!(finding.cause(creation_problem(&error)), Lifetime::UntilCleared);
                    Outcome::Unusable(versions)
                },
                Outcome::Created,
            );
            // The receiver is gone if the producer was reset or closed in the meantime.
            let _ = sender.send(outcome);
        });
        None
    }

    /// Discards the background check, because the producer has a new client.
    pub(crate) fn cancel(&mut self) {
        if let Some(running) = self.running.take() {
            // The channel may hold a client, and dropping a client blocks.
            tokio::task::spawn_blocking(move || drop(running));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use rdkafka::mocking::MockCluster;
    use tokio::time::timeout;
    use walpost_core::diagnostics::failure::Class;
    use walpost_core::port::{Delivery, Refusal, Sink as _, Ticket};
    use walpost_core::position::{Identity, Timeline};
    use walpost_core::protocol::lsn::Lsn;
    use walpost_core::record::{Headers, Record};

    use super::*;
    use crate::{Limits, Producer};

    const LIMIT: Duration = Duration::from_secs(60);

    /// The mock has no TLS. A plaintext client ignores the file, but the producer still watches it.
    fn settings_with_file(servers: &str, label: &str) -> (Settings, PathBuf) {
        let path = std::env::temp_dir().join(format!("walpost-reload-{label}-{}", std::process::id()));
        std::fs::write(&path, "old").unwrap();
        let limits = Limits { records: 10, bytes: 16 << 20 };
        let settings = Settings::from_properties([("bootstrap.servers", servers)], limits).unwrap();
        (settings.with("ssl.certificate.location", path.to_str().unwrap()), path)
    }

    fn record() -> Record {
        Record {
            identity: Identity { timeline: Timeline(1), commit_lsn: Lsn::new(1), ordinal: 0 },
            topic: "orders".into(),
            key: None,
            value: None,
            headers: Headers::new(),
            timestamp_ms: 1,
            is_dated_by_row: false,
            partition: None,
        }
    }

    /// Drives the producer until the condition holds, and returns the deliveries.
    async fn drive(producer: &mut Producer, is_done: impl Fn(&Producer, &[Delivery]) -> bool) -> Vec<Delivery> {
        let (deadline, mut deliveries) = (Instant::now() + LIMIT, Vec::new());
        while !is_done(producer, &deliveries) {
            assert!(Instant::now() < deadline, "{deliveries:?}");
            let _ = timeout(Duration::from_millis(50), producer.next_deliveries(&mut deliveries)).await;
        }
        deliveries
    }

    #[tokio::test]
    async fn changed_file_is_loaded_when_only_one_leader_is_silent() {
        let cluster = MockCluster::new(2).unwrap();
        cluster.create_topic("orders", 1, 1).unwrap();
        cluster.partition_leader("orders", 0, Some(2)).unwrap();
        cluster.broker_down(2).unwrap();
        let (settings, path) = settings_with_file(&cluster.bootstrap_servers(), "leader");
        let mut producer = Producer::new(settings).unwrap();
        producer.publish(Ticket(0), &record()).unwrap();
        std::fs::write(&path, "renewed").unwrap();

        let withdrawn = drive(&mut producer, |_, deliveries| !deliveries.is_empty()).await;
        assert_eq!(withdrawn[0].outcome.as_ref().unwrap_err().class, Class::Withdrawn);
        std::fs::remove_file(path).unwrap();
    }

    #[tokio::test]
    async fn changed_file_withdraws_stuck_records() {
        let cluster = MockCluster::new(1).unwrap();
        cluster.create_topic("orders", 1, 1).unwrap();
        cluster.broker_down(-1).unwrap();
        let (settings, path) = settings_with_file(&cluster.bootstrap_servers(), "stuck");
        let mut producer = Producer::new(settings.clone()).unwrap();
        producer.publish(Ticket(0), &record()).unwrap();
        std::fs::write(&path, "renewed").unwrap();

        let withdrawn = drive(&mut producer, |_, deliveries| !deliveries.is_empty()).await;
        assert_eq!(withdrawn[0].outcome.as_ref().unwrap_err().class, Class::Withdrawn);
        producer.reset().await.unwrap();
        assert_eq!(*producer.client().file_versions(), FileVersions::read(&settings));
        cluster.broker_up(-1).unwrap();
        producer.publish(Ticket(1), &record()).unwrap();
        assert_eq!(drive(&mut producer, |_, deliveries| !deliveries.is_empty()).await[0].outcome, Ok(()));
        std::fs::remove_file(path).unwrap();
    }

    #[tokio::test]
    async fn replaced_transactional_client_rejects_records_until_reset() {
        let cluster = MockCluster::new(1).unwrap();
        cluster.broker_down(-1).unwrap();
        let (settings, path) = settings_with_file(&cluster.bootstrap_servers(), "transactional");
        let mut producer = Producer::new(settings.in_transactions("walpost-relay").unwrap()).unwrap();
        std::fs::write(&path, "renewed").unwrap();
        let renewed = FileVersions::read(&settings);

        drive(&mut producer, |producer, _| *producer.client().file_versions() == renewed).await;
        let refused = producer.publish(Ticket(0), &record());
        assert!(matches!(&refused, Err(Refusal::Failed(failure)) if failure.class == Class::Withdrawn), "{refused:?}");
        std::fs::remove_file(path).unwrap();
    }
}
