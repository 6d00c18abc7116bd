//! Reads an outbox's JSON fields in SQL.

use walpost_core::router::Router;
use walpost_core::router::internal::Source;

use crate::client::error::Error;
use crate::client::identifier::{quote_identifier, quote_literal};
use crate::client::sql::Session;

pub(crate) const FUNCTIONS: &str = include_str!("../../../migrations/0021_json_text.sql");
pub(crate) const PURPOSE: &str = "creates the function walpost.json_text, which reads JSON fields in SQL";

/// Separates the steps of a [`column_path`]. No name in PostgreSQL contains it.
const SEPARATOR: &str = "\0";

/// Returns whether statements about an outbox's rows need `walpost.json_text`.
#[must_use]
pub fn needs_functions(router: &Router) -> bool {
    let options = router.options();
    let names = [&options.table_field_event_id, &options.table_field_event_key, &options.route_by_field];
    names.iter().any(|name| matches!(router.source(name), Source::Json(_)))
}

/// Returns whether `walpost.json_text` exists.
///
/// # Errors
/// The catalog cannot be read.
pub async fn has_functions(session: &Session) -> Result<bool, Error> {
    let exists = "SELECT EXISTS (SELECT FROM pg_proc JOIN pg_namespace AS schema ON schema.oid = pronamespace
                      WHERE nspname = 'walpost' AND proname = 'json_text')";
    Ok(session.text_row(exists).await?.is_true(0))
}

/// Returns a column's name, followed by the steps into it if `name` is a JSON field. This crate accepts the result
/// wherever it takes the name of the ID or key column, because those parameters were released as text.
#[must_use]
pub fn column_path(router: &Router, name: &str) -> String {
    match router.source(name) {
        Source::Json(field) => format!("{}{SEPARATOR}{}", field.column, field.steps.join(SEPARATOR)),
        Source::Column(_) | Source::Null => name.to_owned(),
    }
}

/// Returns the expression for a [`column_path`]. `qualifier` is empty, or a table's alias and a dot.
pub(crate) fn expression(qualifier: &str, path: &str) -> String {
    let mut parts = path.split(SEPARATOR);
    let column = format!("{qualifier}{}", quote_identifier(parts.next().unwrap_or_default()));
    let steps: Vec<String> = parts.map(quote_literal).collect();
    if steps.is_empty() { column } else { format!("walpost.json_text({column}, ARRAY[{}]::text[])", steps.join(", ")) }
}
