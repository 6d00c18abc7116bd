//! Tests the inbox against a real PostgreSQL, through both drivers and as plain SQL.

#![allow(clippy::unwrap_used, clippy::panic, reason = "tests and their shared helpers fail by panicking")]

mod concurrency;
mod decrypt;
mod driver;
mod install;
mod latency;
mod plain_sql;
mod prune;
mod receive;
