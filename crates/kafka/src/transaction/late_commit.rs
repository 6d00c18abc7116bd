//! Detects a commit whose request may still reach the broker after the commit has succeeded.
//!
//! An `EndTxn` request names the producer epoch, but not the transaction, and librdkafka keeps its epoch between
//! transactions. A request that arrives late therefore commits whichever transaction is open then, possibly without its
//! checkpoint (KAFKA-17754). Only a new epoch makes the broker reject it.
//!
//! librdkafka repeats the request without telling its caller (`rd_kafka_txn_handle_EndTxn`), in three cases:
//!
//! - The broker answered with a temporary error. That request has arrived, so it is harmless.
//! - The connection was lost.
//! - The request timed out. The connection then closes too, unless the operator has changed `socket.max.fails`.
//!
//! It always waits for the retry backoff first (`rd_kafka_broker_buf_retry`), so a faster commit had one request.
//!
//! An abort needs no such check, because the sink always gets a new epoch before its next transaction.

use std::time::{Duration, Instant};

use rdkafka::producer::Producer as _;
use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::subject::Subject;

use crate::client::Client;
use crate::settings::Settings;

/// librdkafka shortens a backoff by up to this much (`RD_KAFKA_RETRY_JITTER_PERCENT`).
const JITTER_PERCENT: u32 = 20;

/// librdkafka's default for `socket.timeout.ms` is this much shorter than `transaction.timeout.ms`.
const TIMEOUT_MARGIN: Duration = Duration::from_millis(100);

/// How many requests a successful commit has sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Requests {
    /// The broker has answered each one.
    AllAnswered,
    /// One may be unanswered, and still on its way.
    MaybeUnanswered,
}

/// When a client repeats a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct RetryTimes {
    shortest_backoff: Duration,
    request_timeout: Duration,
}

impl RetryTimes {
    pub(super) fn of(settings: &Settings) -> Self {
        let backoff = settings.effective_duration("retry.backoff.ms") * (100 - JITTER_PERCENT) / 100;
        let longest_timeout = settings.transaction_timeout().saturating_sub(TIMEOUT_MARGIN);
        Self {
            shortest_backoff: backoff.min(settings.effective_duration("retry.backoff.max.ms")),
            request_timeout: settings.effective_duration("socket.timeout.ms").min(longest_timeout),
        }
    }

    /// The client does not say which of its connections has closed, so any of them counts.
    fn classify(self, duration: Duration, has_closed_connection: bool) -> Requests {
        let has_lost_request = has_closed_connection && duration >= self.shortest_backoff;
        if has_lost_request || duration >= self.request_timeout {
            Requests::MaybeUnanswered
        } else {
            Requests::AllAnswered
        }
    }
}

/// The state of a client just before a commit.
pub(super) struct CommitStart {
    at: Instant,
    closed_connections: u64,
}

impl CommitStart {
    pub(super) fn now(client: &Client) -> Self {
        Self { at: Instant::now(), closed_connections: client.context().closed_connections() }
    }

    /// Classifies the commit, which has just succeeded.
    pub(super) fn requests(&self, client: &Client, times: RetryTimes) -> Requests {
        let has_closed_connection = client.context().closed_connections() > self.closed_connections;
        times.classify(self.at.elapsed(), has_closed_connection)
    }
}

/// Returns the warning for a transaction that a request from outside this client has ended.
pub(super) fn ended_early(id: &str) -> Finding {
    let message = "Kafka rejected a record with INVALID_TXN_STATE, so its transaction had ended before walpost ended \
                   it. If that was a commit, consumers get the transaction's events twice";
    let hint = "look for duplicates from this time, and check whether a proxy in front of the brokers repeats requests";
    Finding::warning(
        codes::TRANSACTION_ENDED_EARLY,
        Subject::other(format!("transactional id \"{id}\"")),
        message,
        hint,
    )
}

#[cfg(test)]
mod tests {
    use super::Requests::{AllAnswered, MaybeUnanswered};
    use super::*;
    use crate::settings::tests::settings;

    #[test]
    fn request_may_be_unanswered_only_after_a_lost_connection_or_a_timeout() {
        for (properties, millis, has_closed_connection, expected) in [
            (&[] as &[_], 79, true, AllAnswered),
            (&[], 80, true, MaybeUnanswered),
            (&[], 50_000, false, AllAnswered),
            (&[], 59_900, false, MaybeUnanswered),
            (&[("retry.backoff.ms", "1")], 1, true, MaybeUnanswered),
            (&[("retry.backoff.max.ms", "10")], 10, true, MaybeUnanswered),
            (&[("socket.timeout.ms", "4000")], 4_000, false, MaybeUnanswered),
            (&[("transaction.timeout.ms", "3000")], 2_900, false, MaybeUnanswered),
        ] {
            let times = RetryTimes::of(&settings(properties));
            let requests = times.classify(Duration::from_millis(millis), has_closed_connection);
            assert_eq!(requests, expected, "{properties:?}, {millis} ms");
        }
    }
}
