//! Reads an outbox's JSON fields, and applies its filters, in SQL.

use walpost_core::router::Router;
use walpost_core::router::filter::Filter;
use walpost_core::router::json_field::Source;

use crate::client::identifier::{quote_identifier, quote_literal};

/// A column, or a value inside a JSON column.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ColumnPath {
    /// The column's name.
    pub column: String,
    /// The member names and array indexes that lead to the value. A whole column has none.
    steps: Vec<String>,
}

impl ColumnPath {
    /// Returns the place of the value that the router's mapping calls `name`.
    #[must_use]
    pub fn of(router: &Router, name: &str) -> Self {
        match router.source(name) {
            Source::Json(field) => Self { column: field.column.clone(), steps: field.steps.clone() },
            Source::Column(_) | Source::Null => Self::whole(name),
        }
    }

    /// Returns the place of a whole column.
    #[must_use]
    pub fn whole(column: &str) -> Self {
        Self { column: column.to_owned(), steps: Vec::new() }
    }

    /// Returns the column's name, unless the value is inside that column.
    #[must_use]
    pub fn as_column(&self) -> Option<&str> {
        self.is_column().then_some(&self.column)
    }

    pub(crate) fn is_column(&self) -> bool {
        self.steps.is_empty()
    }
}

/// Returns whether statements about an outbox's rows need `walpost.json_text`.
#[must_use]
pub fn needs_functions(router: &Router) -> bool {
    let mapping = router.mapping();
    let names = [&mapping.id_column, &mapping.key_column, &mapping.route_column];
    let filtered = mapping.filters.iter().map(|filter| &filter.name);
    names.into_iter().chain(filtered).any(|name| matches!(router.source(name), Source::Json(_)))
}

/// Returns the condition that a row passes a filter. Stored coverage contains this text, so it must not change.
#[must_use]
pub fn filter_condition(router: &Router, filter: &Filter) -> String {
    let value = expression("", &ColumnPath::of(router, &filter.name));
    let operator = if filter.includes { "IN" } else { "NOT IN" };
    let literals: Vec<String> = filter.values.iter().map(|value| quote_literal(value)).collect();
    // `format` calls the type's output function, like pgoutput, and turns NULL into empty text, which no list has.
    format!("format('%s', {value}) COLLATE \"C\" {operator} ({})", literals.join(", "))
}

/// Returns the expression for a path. `qualifier` is empty, or a table's alias and a dot.
pub(crate) fn expression(qualifier: &str, path: &ColumnPath) -> String {
    let column = format!("{qualifier}{}", quote_identifier(&path.column));
    if path.is_column() {
        return column;
    }
    let steps = Vec::from_iter(path.steps.iter().map(|step| quote_literal(step)));
    format!("walpost.json_text({column}, ARRAY[{}]::text[])", steps.join(", "))
}

/// Returns the SQL expression for the event ID of the row `o`, as a dead letter stores it.
pub(crate) fn event_id(path: &ColumnPath) -> String {
    // `format` calls the type's output function, like pgoutput. A dead letter keeps 100 characters of its ID.
    format!("left(format('%s', {}), 100)", expression("o.", path))
}
