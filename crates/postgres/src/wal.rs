//! The replication stream, and the catalog queries that complement it.

pub mod describe;
pub(crate) mod report;
pub(crate) mod slot;
pub mod stream;
pub(crate) mod streaming;
pub mod temporary;
