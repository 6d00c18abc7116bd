//! Unstable: only walpost's own crates may use this module, and any release can change it.

mod macros;

pub use crate::delivery::attempts::{RetryLimit, RetryLimits};
pub use crate::delivery::resender::Resender;
pub use crate::diagnostic::Diagnostic;
pub use crate::diagnostic::finding::{Finding, released};
pub use crate::diagnostic::hint::Hint;
pub use crate::diagnostic::text::{causes, leading_code};
pub use crate::diagnostics::finding::Severity;
pub use crate::diagnostics::route_error::{PendingSchema, RouteError};
pub use crate::router::internal::{TYPE_HEADER, unique_id};
pub use crate::util::counted::counted;
pub use crate::util::quotable::is_quotable;

/// The table of all error and log codes.
pub mod codes {
    pub use crate::codes::*;
}

/// The plan of periods, ranges and gaps.
pub mod continuity {
    pub use crate::continuity::*;
}

/// The rows that wait in the DLQ for a route or a file.
pub mod deferral {
    pub use crate::dlq::deferral::*;
    pub use crate::dlq::probes::Probes;
    pub use crate::router::adoption::Adoption;
}

/// The plan of a fill.
pub mod fill {
    pub use crate::fill::*;
}

/// The rules of `[guard]`.
pub mod guard {
    pub use crate::guard::*;
}

/// The commands that messages suggest.
pub mod hint {
    pub use crate::diagnostic::hint::{Part, command, set_config_file};
}

/// The conditions that the running relay shows until they end.
pub mod lasting {
    pub use crate::diagnostic::lasting::*;
    pub use crate::{internal_log_finding as log_finding, internal_raise as raise};
}

/// The pairing of rows and records.
pub mod matching {
    pub use crate::matching::*;
}

/// The rules of the automatic fill.
pub mod recovery {
    pub use crate::wal::recovery::*;
}

/// The state and the order of outbox rows.
pub mod rows {
    pub use crate::rows::*;
}

/// Kafka's rule for topic names.
pub mod topic_name {
    pub use crate::util::topic_name::*;
}

pub use crate::diagnostic::finding::TopicId;
pub use crate::poll::work_time::WorkTime;
