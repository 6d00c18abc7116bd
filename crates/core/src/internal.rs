//! Unstable: only walpost's own crates may use this module, and any release can change it.

pub use crate::diagnostic::Diagnostic;

/// The table of all error and log codes.
pub mod codes {
    pub use crate::codes::*;
}

/// Kafka's rule for topic names.
pub mod topic_name {
    pub use crate::util::topic_name::*;
}
