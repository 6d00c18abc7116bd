//! Decides whether and how a fill recovers a gap.
//!
//! The preview, the fill by hand and the automatic fill call [`plan()`] with the facts that they have read. The
//! [`forecast()`] calls it with the facts that a failover could leave.

mod concern;
mod facts;
pub mod forecast;
pub mod plan;
#[cfg(test)]
mod simulation;

pub use concern::*;
pub use facts::*;
pub use forecast::*;
pub use plan::*;
