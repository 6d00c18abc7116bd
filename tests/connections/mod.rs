//! Authentication, TLS, poolers and the replication engines.

mod engine;
mod platforms;
mod pooler;
mod security;
