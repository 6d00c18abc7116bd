//! Shows the records that a stream would produce, without delivering or checkpointing anything.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::catalog::{Catalog, Lookup};
use crate::diagnostics::route_error::RouteError;
use crate::position::{Identity, NO_TIMELINE, Timeline};
use crate::protocol::lsn::Lsn;
use crate::protocol::pgoutput::{Message, ParseError};
use crate::record::Record;
use crate::router::event::Event;
use crate::router::outbox::Outboxes;
use crate::table::TableName;
use crate::table::description::Description;
use crate::time::Timestamp;

/// Routes the events of a stream.
#[derive(Debug)]
pub struct Preview {
    catalog: Catalog,
    commit: (Identity, Timestamp),
}

impl Preview {
    /// Creates a preview that knows no relations yet.
    #[must_use]
    pub fn new(outboxes: Outboxes) -> Self {
        let identity = Identity { timeline: NO_TIMELINE, commit_lsn: Lsn::INVALID, ordinal: 0 };
        Self { catalog: Catalog::new(outboxes), commit: (identity, Timestamp::default()) }
    }

    /// Gives the events their positions, because they come from a stream on this timeline.
    #[must_use]
    pub fn on_timeline(mut self, timeline: Timeline) -> Self {
        self.commit.0.timeline = timeline;
        self
    }

    /// Recognizes these outboxes by their OIDs, also under an earlier name.
    #[must_use]
    pub fn with_relations(self, names: BTreeMap<u32, TableName>) -> Self {
        Self { catalog: self.catalog.with_relations(names), ..self }
    }

    /// Returns the OID of the outbox that must be [described](Self::described) before the next message.
    #[must_use]
    pub fn undescribed(&self) -> Option<u32> {
        self.catalog.awaited().map(|(relation, _)| relation)
    }

    /// Supplies the description of an outbox.
    pub fn described(&mut self, relation: u32, description: &Description) {
        self.catalog.described(relation, description);
    }

    /// Applies a pgoutput message. If it is an event, returns its record or the reason why it has none.
    ///
    /// # Errors
    /// The message is not valid pgoutput.
    pub fn apply(&mut self, frame: &Bytes) -> Result<Option<Result<Record, RouteError>>, ParseError> {
        let (identity, commit_time) = self.commit;
        match &Message::parse(frame)? {
            Message::Begin(begin) => {
                self.commit = (Identity { commit_lsn: begin.final_lsn, ordinal: 0, ..identity }, begin.commit_time);
            }
            Message::Relation(relation) => drop(self.catalog.learn(relation)),
            Message::Type(message) => self.catalog.learn_type(message),
            Message::Insert(insert) => {
                let event = Event { identity, commit_time, cells: &insert.new.cells, frame };
                let routed = match self.catalog.outbox_of(insert.relation) {
                    Some(Lookup::Outbox { outbox, binding, .. }) => Some(outbox.router.route(binding, &event)),
                    _ => None,
                };
                return Ok(self.count(routed));
            }
            Message::Logical(message) if message.is_transactional() => {
                if let Some(outbox) = self.catalog.message_outbox(message.prefix) {
                    let routed = self.catalog.route_message(outbox, (message.content, frame), self.commit);
                    return Ok(self.count(routed.map(|(record, _)| record)));
                }
            }
            _ => {}
        }
        Ok(None)
    }

    /// Sets the commit time of the next rows, which were read from a table.
    pub fn set_commit_time(&mut self, time: Timestamp) {
        self.commit.1 = time;
    }

    /// Advances the ordinal as a session does. A pending event is applied again, so it keeps its ordinal.
    fn count(&mut self, routed: Option<Result<Record, RouteError>>) -> Option<Result<Record, RouteError>> {
        let (identity, _) = &mut self.commit;
        if !matches!(routed, Some(Err(RouteError::Pending(_)))) {
            identity.ordinal += 1;
        }
        routed
    }
}
