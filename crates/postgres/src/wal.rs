//! The replication stream, and the catalog queries that complement it.

pub mod describe;
pub mod stream;
