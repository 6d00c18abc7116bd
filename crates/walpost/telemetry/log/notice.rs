//! What the log for people needs to know about the events that it puts into its own words.

use std::error::Error;
use std::net::SocketAddr;

use walpost_core::codes::Code;
use walpost_core::problem::logged;

/// The typed content of a log event.
#[derive(Debug, Clone)]
pub(crate) enum Notice {
    Starting {
        outboxes: Vec<String>,
        destination: String,
    },
    /// The HTTP server listens at this address.
    Listening(SocketAddr),
    /// The first login to the destination has ended.
    DestinationChecked {
        is_usable: bool,
    },
    /// An event has become a dead letter.
    EventFailed {
        event_id: Option<String>,
        /// Distinguishes the events that have no ID.
        number: i128,
    },
}

impl Notice {
    /// Returns the value of the log event's field `code`.
    pub(crate) fn with_code(self, code: Code) -> Box<dyn Error> {
        logged::attach(code.name(), self)
    }
}
