//! Derives the settings of the core session from the configuration.

use std::time::Duration;
use walpost_core::pause::Paused;

use walpost_core::wal::{feedback, session};

use super::Settings;
#[cfg(feature = "kafka")]
use super::{Store, TransactionLimits};

/// The maximum time between two standby status updates.
const MAX_STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// The minimum number of status updates per `wal_sender_timeout`, so that one late update does not end the connection.
const STATUS_UPDATES_PER_TIMEOUT: u32 = 4;

impl Settings {
    /// Returns the settings that the core session needs.
    #[must_use]
    pub(crate) fn session(&self) -> session::Settings {
        let silence_timeout = self.source.wal_sender_timeout;
        session::Settings {
            max_records: self.limits.in_flight_records,
            max_bytes: self.limits.in_flight_bytes,
            feedback: feedback::Settings {
                checkpoint_interval: self.checkpoint.interval,
                checkpoint_events: self.checkpoint.events,
                idle_interval: self.checkpoint.idle.interval,
                idle_bytes: self.checkpoint.idle.bytes,
                idle_age: self.checkpoint.idle.max_age,
                status_interval: MAX_STATUS_INTERVAL.min(silence_timeout / STATUS_UPDATES_PER_TIMEOUT),
                retry_initial: self.retry.initial,
                retry_ceiling: self.retry.max,
            },
            retry_initial: self.retry.initial,
            retry_ceiling: self.retry.max,
            silence_timeout,
            drain_timeout: self.stop_timeout,
            stop_at: None,
            paused: Paused::default(),
            transactions: self.transaction_limits(),
            dlq_policy: self.dead_letter.policy.clone(),
            rate_limit: self.limits().rate(),
            retry_limits: self.retry.limits,
            isolates_keys: self.destination().is_some(),
            topic_limits: self.topic_limits.clone(),
            addresses_by_key: self.dead_letter.addresses_by_key,
            follows_renames: true,
            ..session::Settings::default()
        }
    }

    /// Returns whether the rows of a waiting topic form one queue in the DLQ. Otherwise they are deferred by key, if at all.
    pub(crate) fn has_topic_queues(&self) -> bool {
        self.dead_letter.defers && !self.orders_across_topics()
    }

    pub(crate) fn orders_across_topics(&self) -> bool {
        self.all_outboxes().iter().any(|outbox| outbox.router.mapping().orders_across_topics)
    }

    pub(crate) fn has_several_topics(&self) -> bool {
        let mut topics = self.all_outboxes().iter().map(|outbox| outbox.router.only_topic());
        let first = topics.next().flatten();
        first.is_none() || topics.any(|topic| topic != first)
    }

    /// Returns whether a failed row, or one that is deferred by key, parks its key in several topics.
    pub(crate) fn orders_several_topics(&self) -> bool {
        self.all_outboxes().iter().any(|outbox| outbox.router.orders_several_topics())
    }

    /// Returns the limits of a Kafka transaction, or `None` unless the checkpoint store is `kafka`.
    #[cfg(feature = "kafka")]
    fn transaction_limits(&self) -> Option<session::TransactionLimits> {
        let Store::Kafka(kafka) = self.checkpoint.store() else { return None };
        let TransactionLimits { interval, events, bytes } = self.checkpoint.transaction_limits;
        let timeout = kafka.transaction_timeout();
        Some(session::TransactionLimits { interval, max_records: events, max_bytes: bytes, timeout })
    }

    /// Returns `None`, because a build without Kafka has no transactions.
    #[cfg(not(feature = "kafka"))]
    fn transaction_limits(&self) -> Option<session::TransactionLimits> {
        None
    }
}
