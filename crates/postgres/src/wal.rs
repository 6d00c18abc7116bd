//! The replication stream, and the catalog queries that complement it.

pub mod describe;
#[doc(hidden)]
pub mod report;
#[doc(hidden)]
pub mod slot;
pub mod stream;
#[doc(hidden)]
pub mod streaming;
pub mod temporary;
pub mod visibility;
