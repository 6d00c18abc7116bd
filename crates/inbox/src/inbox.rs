//! A consumer's name and policies, and the possible results for a message.

use std::collections::BTreeMap;

/// A consumer's name and policies. It holds no connection.
#[derive(Clone, Debug)]
pub struct Inbox {
    pub(crate) consumer: String,
    pub(crate) first_sequence: Option<i64>,
    pub(crate) on_gap: OnGap,
    pub(crate) on_unknown_version: OnUnknownVersion,
    pub(crate) prune_batch_rows: i32,
    versions: Option<Vec<i32>>,
    versions_by_type: BTreeMap<String, Vec<i32>>,
}

/// The result of receiving a message. In every case, commit the transaction and then the record's offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "process the message only if this is `Delivery::First`"]
#[non_exhaustive]
pub enum Delivery {
    /// The ID is new, and is now recorded. Process the message in the same transaction.
    First,
    /// The consumer has already processed this ID.
    Duplicate,
    /// The ID is unknown, but the aggregate has already passed this sequence number. The ID is not recorded.
    Stale,
    /// The schema version is unknown, and the policy is [`OnUnknownVersion::Skip`]. The ID is not recorded, but the
    /// aggregate's sequence advances.
    Skipped,
}

/// What happens to a message if earlier events of its aggregate are missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnGap {
    /// Fail with [`ErrorKind::SequenceGap`](crate::ErrorKind::SequenceGap), and abort the transaction.
    #[default]
    Fail,
    /// Process the message. If the missing events arrive later, they are [`Delivery::Stale`].
    Accept,
}

/// What happens to a message whose schema version the consumer does not know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnUnknownVersion {
    /// Fail with [`ErrorKind::UnknownVersion`](crate::ErrorKind::UnknownVersion), and abort the transaction.
    #[default]
    Fail,
    /// Return [`Delivery::Skipped`].
    Skip,
}

impl Inbox {
    /// Creates the inbox of a consumer, which accepts every schema version. All instances of a consumer must use the
    /// same name, such as their Kafka group ID. Consumers with different names each process every message.
    #[must_use]
    pub fn new(consumer: impl Into<String>) -> Self {
        Self {
            consumer: consumer.into(),
            first_sequence: Some(1),
            on_gap: OnGap::default(),
            on_unknown_version: OnUnknownVersion::default(),
            prune_batch_rows: 1000,
            versions: None,
            versions_by_type: BTreeMap::new(),
        }
    }

    /// Sets the schema versions that the consumer knows. Messages then need a `schema_version` header.
    #[must_use]
    pub fn known_versions(mut self, versions: &[i32]) -> Self {
        self.versions = Some(versions.to_vec());
        self
    }

    /// Sets the known schema versions of one event type. They replace [`Inbox::known_versions`] for that type.
    #[must_use]
    pub fn known_versions_of(mut self, event_type: impl Into<String>, versions: &[i32]) -> Self {
        self.versions_by_type.insert(event_type.into(), versions.to_vec());
        self
    }

    /// Sets the policy for unknown schema versions.
    #[must_use]
    pub fn on_unknown_version(mut self, policy: OnUnknownVersion) -> Self {
        self.on_unknown_version = policy;
        self
    }

    /// Sets the sequence number of an aggregate's first event. The default is 1. `None` accepts any number, for a
    /// consumer that starts in the middle of a topic.
    #[must_use]
    pub fn first_sequence(mut self, sequence: Option<i64>) -> Self {
        self.first_sequence = sequence;
        self
    }

    /// Sets the policy for gaps in an aggregate's sequence.
    #[must_use]
    pub fn on_gap(mut self, policy: OnGap) -> Self {
        self.on_gap = policy;
        self
    }

    /// Sets how many IDs `prune` deletes in one transaction. The default is 1,000.
    #[must_use]
    pub fn prune_batch_rows(mut self, rows: i32) -> Self {
        self.prune_batch_rows = rows;
        self
    }

    /// Returns the known versions of an event type, or `None` if every version is accepted.
    pub(crate) fn versions_of(&self, event_type: Option<&str>) -> Option<&[i32]> {
        let own = event_type.and_then(|event_type| self.versions_by_type.get(event_type));
        own.or(self.versions.as_ref()).map(Vec::as_slice)
    }
}
