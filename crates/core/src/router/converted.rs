//! Converts a column into the bytes of a key, header or value.
//!
//! If the converter would leave the text unchanged, as for strings and integers, the result is a slice of the frame and
//! nothing is parsed. Any other column is first parsed into a Connect value.

use bytes::Bytes;

use super::column::Column;
use crate::connect::Value;
use crate::connect::column::ColumnType;
use crate::connect::convert::{ConvertError, Converter, Prepared};
use crate::diagnostics::row_error::RowError;
use crate::router::event::Event;

/// A column together with the converter prepared for its type.
#[derive(Debug)]
pub(super) struct ConvertedColumn {
    column: Column,
    column_type: ColumnType,
    converter: Prepared,
    /// Whether the converter's output equals the column's text.
    is_passthrough: bool,
    /// The output for NULL: the column's DEFAULT, or the converter's null.
    null: Result<Option<Bytes>, ConvertError>,
}

impl ConvertedColumn {
    /// Prepares the converter. Returns the column and the reason if the converter does not support its type.
    pub(super) fn new(
        column: Column,
        column_type: ColumnType,
        converter: &Converter,
    ) -> Result<Self, (Column, String)> {
        let converter = match converter.prepare(Some(column_type.schema())) {
            Ok(prepared) => prepared,
            Err(reason) => return Err((column, reason)),
        };
        let is_passthrough = converter.passes(column_type.text_form());
        let null = converter.convert(&column_type.null());
        Ok(Self { column, column_type, converter, is_passthrough, null })
    }

    pub(super) fn column(&self) -> &Column {
        &self.column
    }

    /// Returns the converter's output for this row.
    pub(super) fn bytes(&self, event: &Event<'_>) -> Result<Option<Bytes>, RowError> {
        match self.column.text(event)? {
            Some(text) if self.is_passthrough => Ok(Some(event.bytes_of(text))),
            Some(text) => self.convert(&self.column.value(&self.column_type, text, event)?),
            None => self.null.clone().map_err(|error| self.column.conversion_error(&error)),
        }
    }

    /// Returns whether the column's text is published unchanged, without parsing.
    pub(super) fn is_passthrough(&self) -> bool {
        self.is_passthrough
    }

    /// Returns the row's value. See [`Column::value_or_default`].
    pub(super) fn value(&self, event: &Event<'_>) -> Result<Value, RowError> {
        self.column.value_or_default(&self.column_type, event)
    }

    pub(super) fn convert(&self, value: &Value) -> Result<Option<Bytes>, RowError> {
        self.converter.convert(value).map_err(|error| self.column.conversion_error(&error))
    }
}
