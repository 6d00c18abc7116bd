//! The built-in sinks, and the selection of the configured sink.
//!
//! Two sinks need no broker and live here: `stdout`, for inspecting what a relay publishes, and `null`, for benchmarks.
//! A broker's sink lives in its own crate and implements the same trait.

pub(crate) mod line;
pub(crate) mod null;
mod selected;
pub(crate) mod stdout;

pub(crate) use null::Null;
pub(crate) use selected::{SelectedSink, Transactional};
pub(crate) use stdout::Stdout;
