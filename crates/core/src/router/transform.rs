//! The hook through which an outbox's events are validated, redacted and encoded.

use std::fmt::Debug;
use std::sync::Arc;

use super::binding::Binding;
use super::column::Column;
use super::event::Event;
use super::{Router, body, present};
use crate::codes;
use crate::connect::postgres_text::{Kind, parse_bytea};
use crate::diagnostics::route_error::RouteError;
use crate::diagnostics::row_error::RowError;
use crate::problem::Problem;
use crate::protocol::pgoutput::Cell;
use crate::record::Record;
use crate::time::Timestamp;

/// Runs around the router for each row of an outbox. It must not block.
pub trait Transform: Debug + Send + Sync {
    /// Returns the columns that it reads besides the ID and the payload.
    fn columns(&self) -> Columns<'_>;

    /// Returns the record for an event.
    ///
    /// # Errors
    /// The event cannot be published. After [`RouteError::Pending`], the same event is passed again.
    fn apply(&self, event: &Attributes<'_>, route: &mut Route<'_>) -> Result<Record, RouteError>;
}

/// Builds the router's record, from another payload if it is given one.
pub type Route<'a> = dyn FnMut(Option<&[u8]>) -> Result<Record, RowError> + 'a;

/// The columns that a transform reads. Each name comes with whether the table must have the column.
#[derive(Debug, Clone, Copy, Default)]
pub struct Columns<'a> {
    /// The event's type.
    pub event_type: Option<(&'a str, bool)>,
    /// The version of the payload's schema.
    pub version: Option<(&'a str, bool)>,
}

/// The values that a transform reads. Each is `None` if its column is NULL or missing.
#[derive(Debug, Clone, Copy, Default)]
pub struct Attributes<'a> {
    /// The event ID.
    pub id: Option<&'a [u8]>,
    /// The event's type.
    pub event_type: Option<&'a [u8]>,
    /// The version of the payload's schema.
    pub version: Option<&'a [u8]>,
    /// The payload's text, or the bytes of a `bytea`. An empty payload that becomes a tombstone is `None` too.
    pub payload: Option<&'a [u8]>,
    /// When the event's transaction committed.
    pub commit_time: Timestamp,
}

/// The columns of [`Attributes`] in one relation.
#[derive(Debug)]
pub(super) struct AttributeColumns {
    pub(super) id: Column,
    pub(super) payload: Column,
    pub(super) event_type: Option<Column>,
    pub(super) version: Option<Column>,
}

impl Router {
    /// Runs `transform` for every row.
    #[must_use]
    pub fn with_transform(self, transform: Arc<dyn Transform>) -> Self {
        Self { transform: Some(transform), ..self }
    }

    /// Removes the transform.
    #[must_use]
    pub fn without_transform(self) -> Self {
        Self { transform: None, ..self }
    }

    /// Returns whether the router has a transform.
    #[must_use]
    pub fn has_transform(&self) -> bool {
        self.transform.is_some()
    }

    /// Returns the transform's columns that are required, or those that are not.
    pub(super) fn transform_columns(&self, are_required: bool) -> impl Iterator<Item = &str> {
        let Columns { event_type, version } =
            self.transform.as_ref().map(|transform| transform.columns()).unwrap_or_default();
        let columns = event_type.into_iter().chain(version);
        columns.filter(move |(_, is_required)| *is_required == are_required).map(|(name, _)| name)
    }

    #[inline(never)]
    pub(super) fn route_transformed(
        &self,
        transform: &dyn Transform,
        binding: &mut Binding,
        event: &Event<'_>,
    ) -> Result<Record, RouteError> {
        let columns = binding
            .attributes
            .clone()
            .ok_or_else(|| RowError::new(Problem::new(codes::UNEXPECTED, "the row has another binding")))?;
        let AttributeColumns { id, payload: column, event_type, version } = present(&*columns)?;
        let mut route = |event: &Event<'_>| Self::record::<RowError>(binding, event);
        let text = |column: &Option<Column>| column.as_ref().map_or(Ok(None), |column| column.text(event));
        let is_bytea = column.kind == Kind::Bytea;
        let bytes = if is_bytea { column.parse(event, parse_bytea)? } else { None };
        let is_tombstone = |text: &[u8]| self.mapping.empty_payload_is_tombstone && body::is_blank(text);
        let attributes = Attributes {
            id: id.text(event)?,
            event_type: text(event_type)?,
            version: text(version)?,
            payload: bytes.as_deref().or(column.text(event)?.filter(|text| !is_tombstone(text))),
            commit_time: event.commit_time,
        };
        transform.apply(&attributes, &mut |payload| {
            let Some(payload) = payload else { return route(event) };
            let hex = is_bytea.then(|| bytea_text(payload));
            let mut cells = event.cells.to_vec();
            if let Some(cell) = cells.get_mut(column.index) {
                *cell = Cell::Text(hex.as_ref().map_or(payload, String::as_bytes));
            }
            route(&Event { cells: &cells, ..*event })
        })
    }
}

/// Formats bytes as the server sends a `bytea`.
fn bytea_text(bytes: &[u8]) -> String {
    format!("\\x{}", hex::encode(bytes))
}
