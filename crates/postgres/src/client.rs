//! Connections to PostgreSQL: settings, TLS, authentication, SQL and replication sessions, and error classes.

pub mod connection;
pub mod error;
pub mod identifier;
pub mod long_reads;
pub(crate) mod planner;
pub(crate) mod protection;
pub(crate) mod replication;
pub(crate) mod server_time;
pub(crate) mod socket;
pub mod sql;
pub(crate) mod text_file;
pub(crate) mod tls;
pub(crate) mod warnings;
