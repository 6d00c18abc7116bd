//! Validates, redacts and encodes the events that walpost publishes.
//!
//! A [`Pipeline`] runs the configured steps around the router of one outbox. Like `walpost-core`, this crate does no
//! I/O: the caller reads schema files and keys, and fetches registered schemas.
//!
//! No error message contains a value from a payload, because messages go to logs and to the status page.

pub mod cloudevents;
pub mod contract;
mod freshness;
mod json;
mod json_schema;
mod key;
mod pipeline;
pub mod redact;
pub mod registry;
mod spellings;
pub mod volatile;

pub use key::Key;
pub use pipeline::Pipeline;

/// Unstable: only the walpost binary may use this module, and any release can change it.
#[doc(hidden)]
pub mod internal {
    pub use crate::freshness::{Commit, Decision, Fetch, Outcome, Policy};
    pub use crate::redact::matches::{MAX_KINDS, Matches, Streaks, without_streaks};
}
