//! PostgreSQL's logical replication protocol: LSNs, stream frames and pgoutput messages.

pub mod frame;
pub mod lsn;
pub mod pgoutput;
