//! Validates, redacts and encodes the events that walpost publishes.
//!
//! A [`Pipeline`] runs the configured steps around the router of one outbox. Like `walpost-core`, this crate does no
//! I/O: the caller reads schema files and keys, and fetches registered schemas.
//!
//! No error message contains a value from a payload, because messages go to logs and to the status page.
//!
//! # Design decisions
//!
//! - **Redact the payload column before the router reads it.** Paths then mean the same with every converter and
//!   envelope, and no later step sees the original.
//! - **Let a row whose schema is not cached fail as pending, and route it again on a timer.** The router stays
//!   synchronous, and the stream, replays, polling and comparisons need no registry code.
//! - **Write Avro from the JSON text, and use the Avro library only to parse schemas.** The library's own conversion
//!   ignores the schema, and a parsed number would lose a decimal's digits.

pub mod cloudevents;
pub mod contract;
pub mod freshness;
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
