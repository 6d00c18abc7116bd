//! What the released [`Settings`](super::Settings) and [`Action`](super::Action) cannot hold.

use crate::delivery::attempts::RetryLimits;
use crate::delivery::throttle::RateLimit;
use crate::dlq::TableNames;
use crate::dlq::deferral::{Deferral, UnlistedTable};
use crate::table::name_lookup::{NameRequest, Rename};

/// The settings of [`Session::with_options`](super::Session::with_options). The defaults ask nothing more of a driver
/// than the released actions do.
#[derive(Debug, Clone)]
pub struct Options {
    /// The most records and bytes to publish in a second.
    pub rate_limit: RateLimit,
    /// A rejected record is retried within these limits before the dead-letter policy applies.
    pub retry_limits: RetryLimits,
    /// Whether the sink isolates keys, so that a failure need not stop the other keys.
    pub isolates_keys: bool,
    /// Whether the session waits for a stop request at its last position, and replays dead letters meanwhile.
    pub awaits_stop: bool,
    /// Whether it looks up the current names of tables. The driver must then answer each [`Request::LookUpName`].
    pub follows_renames: bool,
    /// The names under which the inventory's dead letters are stored, so that parking follows a rename.
    pub dlq_table_names: TableNames,
    /// What the DLQ store has found with its inventory.
    pub deferral: Deferral,
    /// The tables whose rows must not be skipped. A session that does not defer rows holds the stream at the first one.
    pub unlisted_tables: Vec<UnlistedTable>,
    /// An inventory of at most this many dead letters is cheap. For a larger DLQ, the session first asks only about
    /// the keys that appear to be empty.
    pub small_dlq: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            rate_limit: RateLimit::default(),
            retry_limits: RetryLimits::default(),
            isolates_keys: false,
            awaits_stop: false,
            follows_renames: false,
            dlq_table_names: TableNames::new(),
            deferral: Deferral::default(),
            unlisted_tables: Vec::new(),
            small_dlq: 500,
        }
    }
}

/// An output of [`Session::next_request`](super::Session::next_request).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Read a table's current name, and pass it to [`name_looked_up`](super::Session::name_looked_up). The stream is
    /// paused until then.
    LookUpName(NameRequest),
    /// Log a change of name.
    ReportRename(Rename),
}
