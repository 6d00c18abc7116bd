//! Keeps in `walpost.publisher` what a relay has seen, so that a later start or a command can compare with it.

use serde::Serialize;
use serde::de::DeserializeOwned;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::identifier::quote_literal;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::publisher;

use super::publisher::source;
use crate::config::Settings;

// These names are part of a stored format.
pub(in crate::operations) const UPDATES: &str = "updates_1";
pub(in crate::operations) const REDACTIONS: &str = "redactions_1";

pub(in crate::operations) async fn load<T: DeserializeOwned>(
    sql: &sql::Session,
    settings: &Settings,
    name: &str,
) -> Result<Option<T>, PostgresError> {
    publisher::observed(sql, &source(settings), name).await
}

pub(in crate::operations) async fn store(
    sql: &sql::Session,
    settings: &Settings,
    name: &str,
    value: &(impl Serialize + Sync),
) -> Result<(), PostgresError> {
    publisher::observe(sql, &source(settings), name, value).await
}

/// Returns the SQL by which an operator dismisses a warning that rests on an observation.
pub(in crate::operations) fn reset_statement(settings: &Settings, name: &str) -> String {
    let source = quote_literal(&source(settings));
    format!("UPDATE walpost.publisher SET observed = observed - '{name}' WHERE source = {source}")
}
