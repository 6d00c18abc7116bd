//! Selects an outbox's rows by the text of their columns.
//!
//! Table reads apply the same rules in SQL, and pruning relies on both giving the same result.

use super::binding::Slot;
use super::column::Column;
use super::event::Event;
use super::present;
use crate::diagnostics::route_error::RouteError;

/// A list of values that a column must have, or must not have. NULL is in no list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Filter {
    /// The name of a column or a JSON field.
    pub name: String,
    /// The values, none of which is empty.
    pub values: Vec<String>,
    /// Whether the listed values pass, as opposed to all others.
    pub includes: bool,
}

impl Filter {
    fn passes(&self, text: Option<&[u8]>) -> bool {
        let is_listed = self.values.iter().any(|value| Some(value.as_bytes()) == text);
        is_listed == self.includes
    }
}

/// A filter with its column in one relation.
#[derive(Debug)]
pub(super) struct BoundFilter {
    pub(super) filter: Filter,
    pub(super) column: Slot<Column>,
}

/// Fails unless the row passes all filters. A missing column rejects the row, because skipping it would lose it.
#[inline(never)]
pub(super) fn apply(filters: &[BoundFilter], event: &Event<'_>) -> Result<(), RouteError> {
    for BoundFilter { filter, column } in filters {
        if !filter.passes(present(column)?.text(event)?) {
            return Err(RouteError::Filtered);
        }
    }
    Ok(())
}
