//! The replication stream, and the catalog queries that complement it.

pub mod describe;
pub mod report;
pub mod slot;
pub mod stream;
pub mod streaming;
pub mod temporary;
pub mod visibility;
