//! Reads an outbox's JSON fields, and applies its filters, in SQL.

use walpost_core::router::Router;
use walpost_core::router::filter::Filter;
use walpost_core::router::json_field::Source;

use crate::client::identifier::{quote_identifier, quote_literal};

/// Separates the steps of a [`column_path`]. No name in PostgreSQL contains it.
const SEPARATOR: &str = "\0";

/// Returns whether statements about an outbox's rows need `walpost.json_text`.
#[must_use]
pub fn needs_functions(router: &Router) -> bool {
    let mapping = router.mapping();
    let names = [&mapping.id_column, &mapping.key_column, &mapping.route_column];
    let filtered = router.mapping().filters.iter().map(|filter| &filter.name);
    names.into_iter().chain(filtered).any(|name| matches!(router.source(name), Source::Json(_)))
}

/// Returns the condition that a row passes a filter. Stored coverage contains this text, so it must not change.
#[must_use]
pub fn filter_condition(router: &Router, filter: &Filter) -> String {
    let value = expression("", &column_path(router, &filter.name));
    let operator = if filter.includes { "IN" } else { "NOT IN" };
    let literals: Vec<String> = filter.values.iter().map(|value| quote_literal(value)).collect();
    // `format` calls the type's output function, like pgoutput, and turns NULL into empty text, which no list has.
    format!("format('%s', {value}) COLLATE \"C\" {operator} ({})", literals.join(", "))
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

/// Returns whether a [`column_path`] names a whole column.
pub(crate) fn is_column(path: &str) -> bool {
    !path.contains(SEPARATOR)
}

/// Returns the column in which a [`column_path`] starts.
pub(crate) fn column_of(path: &str) -> &str {
    path.split(SEPARATOR).next().unwrap_or(path)
}

/// Returns the expression for a [`column_path`]. `qualifier` is empty, or a table's alias and a dot.
pub(crate) fn expression(qualifier: &str, path: &str) -> String {
    let mut parts = path.split(SEPARATOR);
    let column = format!("{qualifier}{}", quote_identifier(parts.next().unwrap_or_default()));
    let steps: Vec<String> = parts.map(quote_literal).collect();
    if steps.is_empty() { column } else { format!("walpost.json_text({column}, ARRAY[{}]::text[])", steps.join(", ")) }
}

/// Returns the SQL expression for the event ID of the row `o`, as a dead letter stores it.
pub(crate) fn event_id(column: &str) -> String {
    // `format` calls the type's output function, like pgoutput. A dead letter keeps 100 characters of its ID.
    format!("left(format('%s', {}), 100)", expression("o.", column))
}
