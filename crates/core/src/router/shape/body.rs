//! Writes the JSON object that `[outbox.body]` defines.
//!
//! The payload's text is copied and never rewritten, so it keeps its nulls, long numbers and escapes.

use std::fmt;

use bytes::Bytes;
use serde::Deserializer as _;
use serde::de::{MapAccess, Visitor};
use serde_json::value::RawValue;

use super::cell::{ShapedCell, Value};
use super::joined::{Joined, Rendered};
use crate::codes;
use crate::diagnostics::row_error::RowError;
use crate::problem::Problem;
use crate::router::body::is_blank;
use crate::router::event::Event;
use crate::util::json_object;

/// The room for a member's name and value, unless that is the payload.
const USUAL_MEMBER_BYTES: usize = 64;

/// A [`Member`](super::Member) that is bound to a relation.
#[derive(Debug)]
pub(in crate::router) enum Node {
    Constant(String),
    Cell(ShapedCell),
    Joined(Joined),
    Object(Vec<Member>),
    List(Vec<Node>),
}

#[derive(Debug)]
pub(in crate::router) struct Member {
    name: String,
    /// The name in quotes, and the colon.
    label: String,
    value: Node,
}

/// Builds the bodies for the rows of one relation.
#[derive(Debug)]
pub(in crate::router) struct ShapedBody {
    members: Vec<Member>,
    payload: ShapedCell,
    merges_payload: bool,
    /// `route.tombstone.on.empty.payload`
    tombstone_on_empty: bool,
}

impl Node {
    pub(in crate::router) fn object(members: Vec<(String, Self)>) -> Self {
        Self::Object(labelled(members))
    }

    /// Appends the value. Returns `false`, and appends nothing, if it is optional and NULL.
    fn write(&self, event: &Event<'_>, out: &mut Vec<u8>) -> Result<bool, RowError> {
        match self {
            Self::Constant(json) => out.extend_from_slice(json.as_bytes()),
            Self::Cell(cell) => match cell.read(event)? {
                None if cell.is_optional => return Ok(false),
                None => out.extend_from_slice(b"null"),
                Some(Value::Json(json)) => out.extend_from_slice(&json),
                Some(Value::Text(text)) => {
                    write_string(&text, out).map_err(|problem| cell.column.subject_of(problem))?;
                }
            },
            Self::Joined(joined) => match joined.render(event)? {
                Rendered::Null(cell) if cell.is_optional => return Ok(false),
                Rendered::Null(_) => out.extend_from_slice(b"null"),
                Rendered::Text(text) => write_string(&text, out).map_err(|problem| {
                    RowError::new(Problem { what: format!("a part of a joined member {}", problem.what), ..problem })
                })?,
            },
            Self::Object(members) => {
                out.push(b'{');
                for member in members {
                    write_item(&member.label, &member.value, event, out)?;
                }
                close(b'}', out);
            }
            Self::List(elements) => {
                out.push(b'[');
                for element in elements {
                    write_item("", element, event, out)?;
                }
                close(b']', out);
            }
        }
        Ok(true)
    }
}

impl ShapedBody {
    pub(in crate::router) fn new(
        members: Vec<(String, Node)>,
        payload: ShapedCell,
        merges_payload: bool,
        tombstone_on_empty: bool,
    ) -> Self {
        Self { members: labelled(members), payload, merges_payload, tombstone_on_empty }
    }

    /// Returns a row's body. A NULL payload has none, so that it stays a tombstone.
    pub(in crate::router) fn bytes(&self, event: &Event<'_>) -> Result<Option<Bytes>, RowError> {
        let Some(payload) = self.payload.column.text(event)? else { return Ok(None) };
        if self.tombstone_on_empty && is_blank(payload) {
            return Ok(None);
        }
        let mut out = Vec::with_capacity(payload.len() + self.members.len() * USUAL_MEMBER_BYTES);
        out.push(b'{');
        if self.merges_payload {
            self.write_merged(event, &mut out)?;
        } else {
            for member in &self.members {
                write_item(&member.label, &member.value, event, &mut out)?;
            }
        }
        close(b'}', &mut out);
        // The limit on the pending records counts only their length.
        Ok(Some(out.into_boxed_slice().into()))
    }

    /// Appends the payload's members, except those that a listed one replaces, and then the listed ones.
    fn write_merged(&self, event: &Event<'_>, out: &mut Vec<u8>) -> Result<(), RowError> {
        let mut listed = Vec::new();
        let mut replaced = Vec::new();
        for member in &self.members {
            if write_item(&member.label, &member.value, event, &mut listed)? {
                replaced.push(member.name.as_bytes());
            }
        }
        let no_object =
            || self.payload.column.error(codes::PAYLOAD_NOT_JSON, "is not a JSON object, which merge_payload needs");
        let Some(Value::Json(payload)) = self.payload.read(event)? else { return Err(no_object()) };
        let mut parser = serde_json::Deserializer::from_slice(&payload);
        parser.deserialize_map(CopyMembers { replaced: &replaced, out }).map_err(|_| no_object())?;
        out.extend_from_slice(&listed);
        Ok(())
    }
}

fn labelled(members: Vec<(String, Node)>) -> Vec<Member> {
    let member = |(name, value): (String, Node)| {
        let label = format!("{}:", serde_json::Value::from(name.as_str()));
        Member { name, label, value }
    };
    members.into_iter().map(member).collect()
}

/// Appends a member or an element, and a comma. Returns `false` if it is left out.
fn write_item(label: &str, value: &Node, event: &Event<'_>, out: &mut Vec<u8>) -> Result<bool, RowError> {
    let start = out.len();
    out.extend_from_slice(label.as_bytes());
    if !value.write(event, out)? {
        out.truncate(start);
        return Ok(false);
    }
    out.push(b',');
    Ok(true)
}

/// Ends an object or an array, whose last item is followed by a comma.
fn close(bracket: u8, out: &mut Vec<u8>) {
    out.pop_if(|last| *last == b',');
    out.push(bracket);
}

/// Fails with a statement that has no subject yet.
fn write_string(text: &[u8], out: &mut Vec<u8>) -> Result<(), Problem> {
    let invalid = || Problem::new(codes::VALUE_UNREADABLE, "is not valid UTF-8, so it cannot be a JSON string");
    let text = std::str::from_utf8(text).map_err(|_| invalid())?;
    serde_json::to_writer(out, text).map_err(|_| invalid())
}

/// Appends the members of an object as they were written, each with a comma.
struct CopyMembers<'a> {
    replaced: &'a [&'a [u8]],
    out: &'a mut Vec<u8>,
}

impl<'de> Visitor<'de> for CopyMembers<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some((name, value)) = map.next_entry::<&RawValue, &RawValue>()? {
            // A name with half of a surrogate pair cannot be unescaped, and equals no listed name.
            let unescaped = json_object::value_of(name.get()).unwrap_or_default();
            if unescaped.is_some_and(|name| self.replaced.contains(&&*name)) {
                continue;
            }
            for part in [name.get(), ":", value.get(), ","] {
                self.out.extend_from_slice(part.as_bytes());
            }
        }
        Ok(())
    }
}
