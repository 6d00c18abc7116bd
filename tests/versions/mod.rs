//! Tests that start another version of PostgreSQL or Kafka, a standby or an upgrade.

mod kafka_3;
mod locks;
mod newest;
mod standby;
mod timeouts;
mod upgrade;
