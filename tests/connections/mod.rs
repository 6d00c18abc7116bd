//! Authentication, TLS, poolers and the replication engines.

mod engine;
mod front;
mod idle_kafka;
mod platforms;
mod pooled_sessions;
mod pooler;
mod security;
