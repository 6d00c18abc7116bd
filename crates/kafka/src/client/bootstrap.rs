//! Tells a client of `bootstrap.servers` again when nothing is heard, for it may know of no broker any more.
//!
//! A broker that its controller has fenced (after a pause of more than `broker.session.timeout.ms`, or on its way down) leaves itself out of the metadata,
//! and where all are fenced it names none. librdkafka 2.16 then forgets every broker, those of the bootstrap too
//! (`rd_kafka_metadata_decommission_unavailable_brokers`), and the same answer may stop the timer that was to bring these back
//! (`rd_kafka_handle_Metadata`). Such a client never connects again. A new one would, but it would repeat what the old one had sent and not heard of.
//!
//! The re-bootstrap fixes of 2.16 do not cover this race: the stopped timer leaves `rk_rebootstrap_in_progress` set.
//! To reproduce it, answer some metadata requests with one topic and no broker; the client hangs after a few dozen.

use std::ffi::CString;
use std::time::Duration;

use tokio::time::Instant;
use tracing::debug;

use crate::client::Client;

/// How long nothing may be heard at first, and at most. The wait grows, for the client keeps every list that it is given.
const FIRST_WAIT: Duration = Duration::from_secs(5);
const LONGEST_WAIT: Duration = Duration::from_secs(30);

/// The servers, and when to tell of them.
#[derive(Debug)]
pub(crate) struct Bootstrap {
    servers: CString,
    wait: Duration,
    due_at: Instant,
}

impl Bootstrap {
    pub(crate) fn new(servers: &str) -> Self {
        // With a NUL in them there would be no client.
        let servers = CString::new(servers).unwrap_or_default();
        Self { servers, wait: FIRST_WAIT, due_at: Instant::now() + FIRST_WAIT }
    }

    /// Silence counts from now on.
    pub(crate) fn postpone(&mut self) {
        (self.wait, self.due_at) = (FIRST_WAIT, Instant::now() + FIRST_WAIT);
    }

    /// A client that has a connection makes no use of it.
    pub(crate) fn repeat_if_due(&mut self, client: &Client) {
        let now = Instant::now();
        if now < self.due_at {
            return;
        }
        self.wait = (2 * self.wait).min(LONGEST_WAIT);
        self.due_at = now + self.wait;
        debug!("nothing is heard of Kafka; the client is told of bootstrap.servers again");
        client.raw().add_brokers(&self.servers);
    }
}
