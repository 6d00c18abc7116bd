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
            follows_renames: true,
            ..session::Settings::default()
        }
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
