//! Routes logical decoding messages (`pg_logical_emit_message`) like rows.
//!
//! A message's content is a JSON object, whose members take the place of columns. Its dead letter stores a row of four
//! columns: the id, the route and the key, which the DLQ needs, and the whole content, from which a replay routes the
//! message again.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use crate::codes;
use crate::connect::postgres_text::oid;
use crate::diagnostics::route_error::RouteError;
use crate::diagnostics::row_error::RowError;
use crate::dlq::{RowLayout, WalRow};
use crate::position::Identity;
use crate::problem::Problem;
use crate::protocol::pgoutput::{Cell, Column, Insert, Message, Relation, Tuple};
use crate::record::Record;
use crate::router::event::Event;
use crate::router::outbox::Outbox;
use crate::router::{Binding, Target};
use crate::table::description::Description;
use crate::time::Timestamp;
use crate::util::json_object::{MAX_MEMBERS, Member, members};

/// The routing state of one message outbox.
#[derive(Debug)]
pub(super) struct MessageRouter {
    /// The members that the binding reads, and whether a message must have them.
    columns: Vec<(String, bool)>,
    binding: Binding,
    layout: Arc<RowLayout>,
}

/// The position and the commit time of a message.
pub(crate) type Commit = (Identity, Timestamp);

impl MessageRouter {
    pub(super) fn new(outbox: &Outbox) -> Self {
        let router = &outbox.router;
        let required = router.required_columns();
        let mut columns: Vec<(String, bool)> = Vec::new();
        for name in required.iter().copied().chain(router.optional_columns()) {
            if columns.iter().all(|(known, _)| known != name) {
                let optional = [&router.mapping().headers_column, &router.mapping().trace_column];
                let is_optional = optional.iter().any(|column| column.as_deref() == Some(name));
                columns.push((name.to_owned(), required.contains(&name) && !is_optional));
            }
        }
        let typed = columns.iter().map(|(name, _)| (name.as_str(), type_of(name, outbox)));
        let binding = router.bind(&relation(outbox, typed), &Description::default());
        let stored = relation(outbox, ["id", "route", "key", "content"].map(|name| (name, oid::TEXT)));
        let layout = RowLayout {
            table: outbox.table.clone(),
            relation: encoded(&Message::Relation(stored)),
            id: Some(0),
            route: Some(1),
            key: Some(2),
        };
        Self { columns, binding, layout: Arc::new(layout) }
    }

    /// Routes a message whose `content` is part of `frame`. Also returns the row for its dead letter.
    pub(super) fn route(
        &mut self,
        outbox: &Outbox,
        (content, frame): (&[u8], &Bytes),
        (identity, commit_time): Commit,
    ) -> (Result<Record, RouteError>, WalRow) {
        let parsed = members(content);
        let found = parsed.as_deref().unwrap_or_default();
        let mapping = outbox.router.mapping();
        let stored = [&mapping.id_column, &mapping.route_column, &mapping.key_column];
        let stored = stored.into_iter().map(|name| outbox.router.source(name).column());
        let stored = stored.map(|name| name.and_then(|name| cell(found, name)).unwrap_or(Cell::Null));
        let new = Tuple { cells: stored.chain([Cell::Text(content)]).collect() };
        let insert = encoded(&Message::Insert(Insert { relation: 0, new }));
        let row = WalRow { head: Arc::clone(&self.layout), commit_time, insert };
        let record = self.cells(outbox, parsed.as_deref()).map_err(RouteError::from).and_then(|cells| {
            let event = Event { identity, commit_time, cells: &cells, frame };
            outbox.router.route(&mut self.binding, &event)
        });
        (record, row)
    }

    fn cells<'a>(&self, outbox: &Outbox, members: Option<&'a [Member<'_>]>) -> Result<Vec<Cell<'a>>, RowError> {
        let error = |problem: String| {
            RowError::new(Problem::new(
                codes::MESSAGE_INVALID,
                format!("a message with the prefix {:?} {problem}", outbox.table.table),
            ))
        };
        let members =
            members.ok_or_else(|| error(format!("is not a JSON object with at most {MAX_MEMBERS} members")))?;
        let cell = |(name, is_required): &(String, bool)| match cell(members, name) {
            None if *is_required => Err(error(format!("has no member \"{name}\""))),
            found => Ok(found.unwrap_or(Cell::Null)),
        };
        self.columns.iter().map(cell).collect()
    }
}

/// Returns the last member with this name, as `jsonb` would.
fn cell<'a>(members: &'a [Member<'_>], name: &str) -> Option<Cell<'a>> {
    let (_, value) = members.iter().rfind(|(found, _)| found == name)?;
    Some(value.as_ref().map_or(Cell::Null, |value: &Cow<'_, [u8]>| Cell::Text(value)))
}

/// Returns the column type that a member stands for, which depends on its role.
fn type_of(name: &str, outbox: &Outbox) -> u32 {
    let mapping = outbox.router.mapping();
    let mut placements = mapping.placements.iter();
    let is_partition = placements.any(|placed| placed.column == name && matches!(placed.target, Target::Partition));
    if name == mapping.payload_column {
        oid::JSON
    } else if mapping.timestamp_column.as_deref() == Some(name) {
        oid::INT8
    } else if is_partition || mapping.schema_version_column.as_deref() == Some(name) {
        oid::INT4
    } else {
        oid::TEXT
    }
}

fn relation<'a>(outbox: &'a Outbox, columns: impl IntoIterator<Item = (&'a str, u32)>) -> Relation<'a> {
    let columns = columns.into_iter().map(|(name, type_id)| Column { flags: 0, name, type_id, type_modifier: -1 });
    let namespace = &outbox.table.schema;
    let name = &outbox.table.table;
    Relation { id: 0, namespace, name, replica_identity: b'n', columns: columns.collect() }
}

fn encoded(message: &Message<'_>) -> Bytes {
    let mut bytes = BytesMut::new();
    message.encode(&mut bytes);
    bytes.freeze()
}
