//! Selects an outbox's rows by the text of their columns.
//!
//! Table reads apply the same rules in SQL, and pruning relies on both giving the same result.

use super::binding::Slot;
use super::column::Column;
use super::event::Event;
use super::present;
use crate::connect::postgres_text::Kind;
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
    /// Whether the column must have a type with one spelling for each value, and the values must have that spelling.
    pub checks_type: bool,
}

impl Filter {
    /// Returns why no row of a column of this kind could have one of the values.
    pub(super) fn misspelling(&self, kind: Kind) -> Option<String> {
        let has = |value: &str| self.values.iter().any(|listed| listed == value);
        let is_integer = |value: &str| value.parse::<i64>().is_ok_and(|number| number.to_string() == value);
        // The file's `true` stands for both `t` and `true`.
        let is_boolean = |value: &str| match value {
            "true" => has("t"),
            "false" => has("f"),
            _ => matches!(value, "t" | "f"),
        };
        let (is_valid, remedy): (&dyn Fn(&str) -> bool, _) = match kind {
            Kind::Boolean => (&is_boolean, "write true or false without quotes, or \"t\" or \"f\""),
            Kind::Uuid => (&is_uuid, "write a UUID in lower case, with its hyphens"),
            _ if kind.is_integer() => (&is_integer, "write an integer without a leading zero or plus sign"),
            _ => return None,
        };
        let value = self.values.iter().find(|value| !is_valid(value))?;
        Some(format!("no value of the type {kind} has the text {value:?}; {remedy}"))
    }

    fn passes(&self, text: Option<&[u8]>) -> bool {
        let is_listed = self.values.iter().any(|value| Some(value.as_bytes()) == text);
        is_listed == self.includes
    }
}

fn is_uuid(text: &str) -> bool {
    let is_digit_or_hyphen = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f' | b'-');
    text.bytes().all(is_digit_or_hyphen) && text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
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
