//! Unstable: only walpost's own crates may use this module, and any release can change it.

/// Kafka's rule for topic names.
pub mod topic_name {
    pub use crate::util::topic_name::*;
}
