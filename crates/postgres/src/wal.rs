//! The replication stream, and the catalog queries that complement it.

pub(crate) mod slot;
pub mod describe;
pub mod stream;
