//! Appends an outbox's JSON fields to each row, so that the rest of the router reads them like text columns.

use std::borrow::Cow;

use super::binding::{Binding, Slot};
use super::column::Column;
use super::event::Event;
use super::json_field::{Found, JsonField, Source};
use super::{Router, present};
use crate::codes;
use crate::diagnostics::route_error::RouteError;
use crate::diagnostics::row_error::RowError;
use crate::protocol::pgoutput::Cell;
use crate::record::Record;

/// The source of one appended column.
#[derive(Debug)]
pub(super) enum Extraction {
    Json(Slot<Column>, JsonField),
    /// The key of an outbox that has none, or a field that only the shape reads.
    Null,
}

impl Router {
    /// Returns where the value with this name comes from.
    #[must_use]
    pub fn source<'a>(&'a self, name: &'a str) -> Source<'a> {
        if self.mapping.is_keyless && name == self.mapping.key_column {
            return Source::Null;
        }
        let field = self.mapping.json_fields.iter().find(|field| field.name == name);
        field.map_or(Source::Column(name), Source::Json)
    }

    /// Returns whether the field with this name may be an object or an array.
    #[must_use]
    pub fn reads_as_document(&self, name: &str) -> bool {
        let containers = [&self.mapping.headers_column, &self.mapping.trace_column];
        name == self.mapping.payload_column || containers.iter().any(|column| column.as_deref() == Some(name))
    }

    /// Returns whether only templates use a name. They read a JSON field from its document themselves,
    /// so it may have any JSON type.
    #[must_use]
    pub fn is_only_in_shape(&self, name: &str) -> bool {
        let is_used_otherwise = self.required_names().contains(&name) || self.optional_names().any(|used| used == name);
        self.mapping.shape.names().contains(&name) && !is_used_otherwise
    }

    pub(crate) fn appends_columns(&self) -> bool {
        self.mapping.is_keyless || !self.mapping.json_fields.is_empty()
    }

    #[inline(never)]
    pub(super) fn route_extended(
        &self,
        extractions: &[Extraction],
        binding: &mut Binding,
        event: &Event<'_>,
    ) -> Result<Record, RouteError> {
        let values = self.extracted_values(extractions, event)?;
        self.route_complete(binding, &Event { cells: &extended(event.cells, &values), ..*event })
    }

    pub(super) fn extracted_values<'a>(
        &self,
        extractions: &[Extraction],
        event: &Event<'a>,
    ) -> Result<Vec<Option<Cow<'a, [u8]>>>, RowError> {
        let mut values = Vec::with_capacity(extractions.len());
        for extraction in extractions {
            values.push(match extraction {
                Extraction::Json(column, field) => self.extract(present(column)?, field, event)?,
                Extraction::Null => None,
            });
        }
        Ok(values)
    }

    fn extract<'a>(
        &self,
        column: &Column,
        field: &JsonField,
        event: &Event<'a>,
    ) -> Result<Option<Cow<'a, [u8]>>, RowError> {
        let name = &field.name;
        let found = column.text(event)?.map_or(Ok(Found::Nothing), |text| field.read(text));
        // A missing payload would otherwise become a tombstone, which deletes its key from a compacted topic.
        let is_required = [&self.mapping.payload_column, &self.mapping.id_column].contains(&name);
        let is_key = *name == self.mapping.key_column;
        let (code, problem) = match found {
            Ok(Found::Scalar(value)) => return Ok(Some(value)),
            Ok(Found::Container(value)) if self.reads_as_document(name) => return Ok(Some(value)),
            Ok(Found::Blank | Found::Nothing) if is_required => (codes::JSON_FIELD_MISSING, "has no value"),
            Ok(Found::Blank) if is_key => (codes::JSON_FIELD_INVALID, "is blank, so it has no value"),
            Ok(Found::Blank | Found::Nothing | Found::Null) => return Ok(None),
            Ok(Found::Container(_)) => {
                (codes::JSON_FIELD_INVALID, "has an object or an array instead of a single value")
            }
            Err(_) => (codes::JSON_FIELD_INVALID, "is not valid JSON, so it has no value"),
        };
        Err(column.error(code, &format!("{problem} for the field \"{name}\"")))
    }
}

/// Returns a row's cells, followed by the extracted values.
pub(super) fn extended<'a>(cells: &[Cell<'a>], values: &'a [Option<Cow<'_, [u8]>>]) -> Vec<Cell<'a>> {
    let mut cells = cells.to_vec();
    cells.extend(values.iter().map(|value| value.as_deref().map_or(Cell::Null, Cell::Text)));
    cells
}
