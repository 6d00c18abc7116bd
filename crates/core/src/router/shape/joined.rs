//! Renders a template for a row.

use bytes::Bytes;

use super::cell::{ShapedCell, Value};
use crate::codes::{self, Code};
use crate::diagnostics::row_error::RowError;
use crate::position::{Identity, NO_TIMELINE};
use crate::router::event::Event;

/// The room for a usual topic, key or header.
const USUAL_BYTES: usize = 64;

/// A [`Template`](crate::router::template::Template) that is bound to a relation. Its cells are all text.
#[derive(Debug)]
pub(in crate::router) struct Joined(pub(in crate::router) Vec<JoinedPart>);

#[derive(Debug)]
pub(in crate::router) enum JoinedPart {
    Text(String),
    Cell(ShapedCell),
    Position,
    Transaction,
}

/// A template's result for one row.
pub(super) enum Rendered<'j> {
    Text(Vec<u8>),
    /// The first part that is NULL.
    Null(&'j ShapedCell),
}

impl Joined {
    pub(super) fn render(&self, event: &Event<'_>) -> Result<Rendered<'_>, RowError> {
        let Identity { commit_lsn, ordinal, .. } = event.identity;
        let mut out = Vec::with_capacity(USUAL_BYTES);
        for part in &self.0 {
            match part {
                JoinedPart::Text(text) => out.extend_from_slice(text.as_bytes()),
                JoinedPart::Cell(cell) => match cell.read(event)? {
                    Some(Value::Text(text) | Value::Json(text)) => out.extend_from_slice(&text),
                    None => return Ok(Rendered::Null(cell)),
                },
                // The fixed width lets consumers compare the values as text. The timeline is left out, because it
                // changes if a row is read again after a failover.
                JoinedPart::Position => out.extend(format!("{:016X}-{ordinal:016X}", commit_lsn.get()).bytes()),
                JoinedPart::Transaction => out.extend(format!("{:016X}", commit_lsn.get()).bytes()),
            }
        }
        Ok(Rendered::Text(out))
    }

    /// Returns the value of a header, which a NULL part leaves out.
    pub(in crate::router) fn header(&self, event: &Event<'_>) -> Result<Option<Bytes>, RowError> {
        // A column that stands alone needs no copy.
        if let [JoinedPart::Cell(cell)] = &self.0[..] {
            return cell.bytes(event);
        }
        // A row that was read from its table has no position. Its identity only orders it among such rows.
        let is_position = |part: &JoinedPart| matches!(part, JoinedPart::Position | JoinedPart::Transaction);
        if event.identity.timeline == NO_TIMELINE && self.0.iter().any(is_position) {
            return Ok(None);
        }
        Ok(match self.render(event)? {
            Rendered::Text(text) => Some(text.into_boxed_slice().into()),
            Rendered::Null(_) => None,
        })
    }

    /// Returns a key. `{key|optional}`, which stands alone, gives none for NULL and for an empty text.
    pub(in crate::router) fn key(&self, event: &Event<'_>) -> Result<Option<Bytes>, RowError> {
        if let [JoinedPart::Cell(cell)] = &self.0[..] {
            return Ok(cell.bytes(event)?.filter(|key| !key.is_empty()));
        }
        Ok(Some(self.required(event, codes::KEY_NULL, "key")?.into_boxed_slice().into()))
    }

    /// Returns the text of a topic or a key, which is its `purpose`. A NULL part fails the row with this code.
    pub(in crate::router) fn required(
        &self,
        event: &Event<'_>,
        code: Code,
        purpose: &str,
    ) -> Result<Vec<u8>, RowError> {
        match self.render(event)? {
            Rendered::Text(text) => Ok(text),
            Rendered::Null(cell) => Err(cell.column.error(code, &format!("is NULL, so the row has no {purpose}"))),
        }
    }
}
