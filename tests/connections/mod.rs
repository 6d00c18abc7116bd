//! Authentication, TLS, poolers and the replication engines.

mod engine;
mod idle_kafka;
mod platforms;
mod pooler;
mod security;
