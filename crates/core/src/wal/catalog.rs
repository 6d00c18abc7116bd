//! Maps the relations in the replication stream to configured outboxes, and their columns to roles.
//!
//! The server sends a `Relation` message, which gives the relation's *shape*, before its first row on each connection
//! and again after each change. A catalog lasts for one connection, so it never keeps a shape from an earlier one.
//!
//! The shape is not enough to route rows. For each `Relation` message of an outbox, the catalog also requests a
//! [`Description`] with the details that pgoutput does not send. The relation is unknown until that arrives, so no row
//! is read with a stale or incomplete shape. The caller must not process frames meanwhile (see
//! [`Catalog::is_awaiting`]).
//!
//! The WAL has the name that a table had when the row was written. An outbox is therefore matched by name, or else by
//! its current OID. This includes the rows written before the table was renamed or moved to another schema. Patterns
//! come last, so a table that has its own outbox never matches one. The name in the WAL can also be stale; see
//! [`names`].
//!
//! Before a `Relation` message, the server sends a `Type` message for each column type that is not built in. For a
//! domain, that message names the base type, which the catalog uses if the domain has been dropped since.

mod messages;
mod names;
mod shape;
mod stored_rows;
mod unlisted;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use messages::MessageRouter;
use names::Names;
use shape::Shape;
pub(crate) use stored_rows::StoredLayout;
pub use stored_rows::StoredTopics;
use unlisted::Unlisted;

use crate::codes;
use crate::connect::postgres_text::oid;
use crate::diagnostics::route_error::RouteError;
use crate::diagnostics::row_error::RowError;
use crate::dlq::{DeadLetter, RowLayout, WalRow};
use crate::problem::Problem;
use crate::protocol::pgoutput::{Column, Message, Relation, Type};
use crate::record::Record;
use crate::router::outbox::{self, Outbox, Outboxes};
use crate::router::row_fields::RowFields;
use crate::router::{Binding, Input};
use crate::table::TableName;
use crate::table::description::Description;

/// The relations and types that the server has sent on one connection.
#[derive(Debug)]
pub struct Catalog {
    outboxes: Outboxes,
    /// The name of each outbox at the start of the connection, by OID.
    names: BTreeMap<u32, TableName>,
    current_names: Names,
    relations: BTreeMap<u32, Entry>,
    /// The base type of each domain, if it is a supported built-in type.
    bases: BTreeMap<u32, u32>,
    /// The outbox that awaits its description. There is at most one, because the stream pauses meanwhile.
    undescribed: Option<Undescribed>,
    /// The outboxes that read logical decoding messages, each with its index in the configuration.
    messages: Vec<(usize, MessageRouter)>,
    pub(super) unlisted: Unlisted,
}

/// A known relation.
#[derive(Debug)]
enum Entry {
    /// An outbox: its index in the configuration, its column roles, and the layout for its dead letters.
    Outbox(usize, Box<Binding>, Arc<RowLayout>),
    Other,
}

/// An outbox that has a shape but no description yet.
#[derive(Debug)]
struct Undescribed {
    /// Its index in the configuration.
    index: usize,
    shape: Shape,
    /// Whether the description has been requested.
    is_requested: bool,
}

/// The result of looking up a relation.
#[derive(Debug)]
pub enum Lookup<'a> {
    /// A configured outbox.
    Outbox {
        /// Its configuration.
        outbox: &'a Outbox,
        /// Its column roles on this connection.
        binding: &'a mut Binding,
        /// The data that its dead letters share.
        head: &'a Arc<RowLayout>,
    },
    /// A published table that is not a configured outbox.
    Other,
}

impl Catalog {
    /// Creates a catalog that knows no relations yet.
    #[must_use]
    pub fn new(outboxes: Outboxes) -> Self {
        let of_messages = outboxes.iter().enumerate().filter(|(_, outbox)| outbox.input() == Input::Messages);
        Self {
            messages: of_messages.map(|(index, outbox)| (index, MessageRouter::new(outbox))).collect(),
            outboxes,
            names: BTreeMap::new(),
            current_names: Names::default(),
            relations: BTreeMap::new(),
            bases: BTreeMap::new(),
            undescribed: None,
            unlisted: Unlisted::default(),
        }
    }

    /// Maps these OIDs to outboxes, regardless of the table names in the WAL.
    #[must_use]
    pub fn with_relations(self, names: BTreeMap<u32, TableName>) -> Self {
        Self { names, ..self }
    }

    /// Handles a `Relation` message, which replaces the relation's previous shape. An outbox stays unknown until
    /// [`described`](Self::described) is called.
    ///
    /// Returns the outbox's name if the relation was an outbox but no longer is, because the table was renamed.
    pub fn learn(&mut self, relation: &Relation<'_>) -> Option<TableName> {
        debug_assert!(!self.is_awaiting(), "the stream must pause while a description is outstanding");
        // The server sends an empty name for `pg_catalog` (`logicalrep_write_namespace` in proto.c).
        let schema = if relation.namespace.is_empty() { "pg_catalog" } else { relation.namespace };
        let name = TableName { schema: schema.to_owned(), table: relation.name.to_owned() };
        let current_name = self.names.get(&relation.id);
        let by_oid = || self.outboxes.iter().position(|outbox| Some(&outbox.table) == current_name);
        let by_pattern = || self.outboxes.iter().position(|outbox| outbox.matches(schema, relation.name));
        let index = self.outboxes.iter().position(|outbox| outbox.table == name).or_else(by_oid).or_else(by_pattern);
        // A table that is an outbox only by its current name repeats its earlier name after any other change.
        let is_renamed = !self.current_names.was_sent_as(relation.id, &name);
        if index.is_some() && matches!(self.relations.get(&relation.id), Some(Entry::Other)) {
            self.current_names.report_adoption(name.clone());
        }
        self.unlisted.learn(relation, &name);
        self.watch(relation, name, index);
        match index {
            Some(index) => {
                self.relations.remove(&relation.id);
                self.undescribed = Some(Undescribed { index, shape: Shape::of(relation), is_requested: false });
                None
            }
            None => match self.relations.insert(relation.id, Entry::Other) {
                Some(Entry::Outbox(_, _, head)) if is_renamed => Some(head.table.clone()),
                Some(_) | None => None,
            },
        }
    }

    /// Requests a new description of an outbox whose shape has not changed. Returns whether one is now awaited.
    pub(crate) fn describe_again(&mut self, relation: u32) -> bool {
        let Some(Entry::Outbox(index, _, head)) = self.relations.get(&relation) else { return false };
        let Ok(Message::Relation(shape)) = &Message::parse(&head.relation) else { return false };
        self.undescribed = Some(Undescribed { index: *index, shape: Shape::of(shape), is_requested: false });
        true
    }

    /// Returns whether an outbox awaits its description.
    #[must_use]
    pub fn is_awaiting(&self) -> bool {
        self.undescribed.is_some()
    }

    /// Returns whether a description must be requested. Returns `true` only once for each request.
    pub fn take_describe_request(&mut self) -> bool {
        self.undescribed.as_mut().is_some_and(|awaited| !std::mem::replace(&mut awaited.is_requested, true))
    }

    /// Returns the OID and name of the outbox that awaits its description.
    #[must_use]
    pub fn awaited(&self) -> Option<(u32, &TableName)> {
        let Undescribed { index, shape, .. } = self.undescribed.as_ref()?;
        Some((shape.id, &self.outboxes.get(*index)?.table))
    }

    /// Completes an outbox with its description. Ignores a description that is not awaited.
    pub fn described(&mut self, relation: u32, description: &Description) {
        let Some(Undescribed { index, shape, .. }) = self.undescribed.take_if(|awaited| awaited.shape.id == relation)
        else {
            return;
        };
        let message = self.with_base_types(shape.as_relation(), description);
        if let Some(outbox) = self.outboxes.get(index) {
            let binding = outbox.router.bind(&message, description);
            let table = match outbox.input() {
                Input::Pattern => TableName { schema: message.namespace.to_owned(), table: message.name.to_owned() },
                Input::Table | Input::Messages => outbox.table.clone(),
            };
            let head = outbox.router.dead_letter_fields(table, &shape.as_relation());
            self.relations.insert(relation, Entry::Outbox(index, Box::new(binding), Arc::new(head)));
        }
    }

    /// Routes a dead letter's row with the current configuration, which may have been corrected since it failed.
    /// `description` is the current description of the row's relation.
    ///
    /// Falls back to the stored record if the row is corrupt, its outbox is no longer configured, or its columns have
    /// changed.
    ///
    /// # Errors
    /// Fails if the row still cannot be routed.
    pub fn reroute(&self, dead_letter: &DeadLetter, description: &Description) -> Result<Record, RouteError> {
        let relation = Message::parse(&dead_letter.row.relation);
        // A parked row of a renamed table is stored under the former name.
        let by_name_in_wal = || {
            let Ok(Message::Relation(relation)) = &relation else { return None };
            let name = TableName { schema: relation.namespace.to_owned(), table: relation.name.to_owned() };
            outbox::of_table(&self.outboxes, &name)
        };
        let Some(outbox) = outbox::of_table(&self.outboxes, &dead_letter.table).or_else(by_name_in_wal) else {
            let reason = Problem::new(
                codes::OUTBOX_NOT_CONFIGURED,
                format!("{} is no longer a configured outbox", dead_letter.table),
            );
            return dead_letter.record.clone().ok_or_else(|| RowError::new(reason).into());
        };
        // The stored record may be older than the transform's rules or the filters, and so contain what they keep out.
        let has_rules = outbox.router.has_transform() || !outbox.router.mapping().filters.is_empty();
        let stored = if has_rules { None } else { dead_letter.record.as_ref() };
        let insert = Message::parse(&dead_letter.row.insert);
        let (Ok(Message::Relation(relation)), Ok(Message::Insert(insert))) = (relation, &insert) else {
            let reason = Problem::new(codes::DLQ_ENTRY_DAMAGED, "cannot parse the row stored in the dead letter");
            return stored.cloned().ok_or_else(|| RowError::new(reason).into());
        };
        if outbox.input() == Input::Messages {
            let content = insert.new.cells.last().and_then(|cell| cell.bytes()).unwrap_or_default();
            let commit = (dead_letter.identity, dead_letter.commit_time);
            return MessageRouter::new(outbox).route(outbox, (content, &dead_letter.row.insert), commit).0;
        }
        if let Some(record) = stored
            && !is_described(&relation, description)
        {
            return Ok(record.clone());
        }
        let mut binding = outbox.router.bind(&self.with_base_types(relation, description), description);
        stored_rows::route(outbox, &mut binding, dead_letter, insert)
    }

    pub(crate) fn row_fields(&self) -> RowFields {
        RowFields::new(&self.outboxes)
    }

    /// Returns the position among the message outboxes of the one with this prefix.
    pub(crate) fn message_outbox(&self, prefix: &[u8]) -> Option<usize> {
        let has_prefix = |outbox: &Outbox| outbox.table.table.as_bytes() == prefix;
        self.messages.iter().position(|(index, _)| self.outboxes.get(*index).is_some_and(has_prefix))
    }

    /// Routes the `content` of a message, which is part of `frame`. Also returns the row for its dead letter.
    pub(crate) fn route_message(
        &mut self,
        outbox: usize,
        (content, frame): (&[u8], &Bytes),
        commit: messages::Commit,
    ) -> Option<(Result<Record, RouteError>, WalRow)> {
        let (index, router) = self.messages.get_mut(outbox)?;
        Some(router.route(self.outboxes.get(*index)?, (content, frame), commit))
    }

    /// Handles a `Type` message, which names a type that is not built in, or the base type of a domain
    /// (`logicalrep_write_typ` in proto.c). An empty namespace means `pg_catalog`.
    pub fn learn_type(&mut self, message: &Type<'_>) {
        match oid::of_name(message.name) {
            Some(base) if message.namespace.is_empty() => self.bases.insert(message.id, base),
            _ => self.bases.remove(&message.id),
        };
    }

    /// Replaces domains that the description lacks, because they were dropped, with the base types from the stream.
    fn with_base_types<'r>(&self, mut relation: Relation<'r>, description: &Description) -> Relation<'r> {
        for column in &mut relation.columns {
            if description.type_of(column.type_id).is_none()
                && let Some(base) = self.bases.get(&column.type_id)
            {
                column.type_id = *base;
            }
        }
        relation
    }

    /// Looks up a relation. Returns `None` if the server has not sent its shape or it is not described yet.
    pub fn outbox_of(&mut self, relation: u32) -> Option<Lookup<'_>> {
        Some(match self.relations.get_mut(&relation)? {
            Entry::Outbox(index, binding, head) => Lookup::Outbox { outbox: self.outboxes.get(*index)?, binding, head },
            Entry::Other => Lookup::Other,
        })
    }
}

/// Returns whether the description has every column of the relation, with the same name and type.
///
/// A column can be missing or different if the table was dropped, if the OID belongs to another table in a copied
/// database, or if the column's type was dropped. Converting the row could then give a different result than the first
/// time.
fn is_described(relation: &Relation<'_>, description: &Description) -> bool {
    let is_known = |column: &Column<'_>| {
        description.column(column.name).is_some_and(|described| described.type_id == column.type_id)
    };
    relation.columns.iter().all(is_known)
}

#[cfg(test)]
mod tests;
