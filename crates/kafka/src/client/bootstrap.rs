//! Adds `bootstrap.servers` to a client again while no broker answers, because the client may have forgotten them.
//!
//! The controller fences a broker that pauses for longer than `broker.session.timeout.ms` or is shutting down. A fenced
//! broker omits itself from metadata responses, so the broker list is empty if all are fenced. librdkafka 2.16 then
//! forgets every broker, including the bootstrap servers (`rd_kafka_metadata_decommission_unavailable_brokers`). The
//! same response may stop the re-bootstrap timer (`rd_kafka_handle_Metadata`), and then the client never reconnects. A
//! new client would connect, but it would duplicate the old client's unacknowledged records.
//!
//! The re-bootstrap fixes of 2.16 do not cover this race: the stopped timer leaves `rk_rebootstrap_in_progress` set. To
//! reproduce it, answer some metadata requests with one topic and no broker; the client hangs after a few dozen.

use std::ffi::CString;
use std::time::Duration;

use tokio::time::Instant;
use tracing::debug;

use crate::client::Client;

/// The bounds of the wait before adding the servers again. The wait doubles, because the client keeps every list.
const FIRST_WAIT: Duration = Duration::from_secs(5);
const LONGEST_WAIT: Duration = Duration::from_secs(30);

/// The bootstrap servers, and when to add them again.
#[derive(Debug)]
pub(crate) struct Bootstrap {
    servers: CString,
    wait: Duration,
    due_at: Instant,
}

impl Bootstrap {
    pub(crate) fn new(servers: &str) -> Self {
        // Client creation has already failed if the list contains a NUL.
        let servers = CString::new(servers).unwrap_or_default();
        Self { servers, wait: FIRST_WAIT, due_at: Instant::now() + FIRST_WAIT }
    }

    /// Restarts the timer with the shortest wait.
    pub(crate) fn postpone(&mut self) {
        (self.wait, self.due_at) = (FIRST_WAIT, Instant::now() + FIRST_WAIT);
    }

    /// Adds the servers to the client if the timer has expired. A connected client does not use them.
    pub(crate) fn repeat_if_due(&mut self, client: &Client) {
        let now = Instant::now();
        if now < self.due_at {
            return;
        }
        self.wait = (2 * self.wait).min(LONGEST_WAIT);
        self.due_at = now + self.wait;
        debug!("no broker answers; adding bootstrap.servers to the client again");
        client.raw().add_brokers(&self.servers);
    }
}
