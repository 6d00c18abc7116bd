//! Routes many stored rows of one relation, without looking at that relation again for each.

use std::sync::Arc;

use bytes::Bytes;

use super::{Catalog, is_described};
use crate::connect::postgres_text::oid;
use crate::diagnostics::route_error::RouteError;
use crate::dlq::{DeadLetter, Row, RowLayout};
use crate::protocol::pgoutput::{Insert, Message};
use crate::record::Record;
use crate::router::event::Event;
use crate::router::outbox::{self, Outbox, Outboxes};
use crate::router::{Binding, Input, Mapping};
use crate::table::description::Description;

/// `FirstGenbkiObjectId`. The types below it are built in.
const FIRST_OWN_TYPE: u32 = 10_000;

/// How to read the stored rows with one `Relation` message.
#[derive(Debug)]
pub(crate) struct StoredLayout {
    pub(crate) head: Arc<RowLayout>,
    /// Whether a configured outbox says which column has the key.
    pub(crate) has_known_key: bool,
    /// Whether the rows cannot be routed again, so that their stored records are sent.
    pub(crate) needs_records: bool,
    description: Description,
    binding: Option<Binding>,
}

impl Catalog {
    /// Returns the layout of the rows with this dead letter's table and relation.
    pub(crate) fn stored_layout(&self, dead_letter: &DeadLetter, description: &Description) -> StoredLayout {
        let table = dead_letter.table.clone();
        let unknown = RowLayout { table, relation: dead_letter.row.relation.clone(), id: None, route: None, key: None };
        let mut layout = StoredLayout {
            head: Arc::new(unknown),
            has_known_key: false,
            needs_records: true,
            description: description.clone(),
            binding: None,
        };
        let outbox = outbox::of_table(&self.outboxes, &dead_letter.table);
        let (Some(outbox), Ok(Message::Relation(relation))) = (outbox, Message::parse(&dead_letter.row.relation))
        else {
            return layout;
        };
        layout.head = Arc::new(outbox.router.dead_letter_fields(dead_letter.table.clone(), &relation));
        layout.has_known_key = true;
        if outbox.input() == Input::Messages {
            layout.needs_records = false;
        } else if is_described(&relation, description) {
            layout.needs_records = false;
            layout.binding = Some(outbox.router.bind(&self.with_base_types(relation, description), description));
        }
        layout
    }

    /// Like [`reroute`](Self::reroute), for a dead letter with this layout.
    pub(crate) fn route_stored(
        &self,
        dead_letter: &DeadLetter,
        layout: &mut StoredLayout,
    ) -> Result<Record, RouteError> {
        if let Some(binding) = &mut layout.binding
            && let Some(outbox) = outbox::of_table(&self.outboxes, &dead_letter.table)
            && let Ok(Message::Insert(insert)) = &Message::parse(&dead_letter.row.insert)
        {
            return route(outbox, binding, dead_letter, insert);
        }
        self.reroute(dead_letter, &layout.description)
    }
}

/// Finds the topics that a changed configuration gives stored rows. It needs no description, so it works before a session.
#[derive(Debug)]
pub struct StoredTopics {
    catalog: Catalog,
    /// The last relation and its binding.
    last: Option<(Bytes, Binding)>,
}

impl StoredTopics {
    /// Starts with the current outboxes.
    #[must_use]
    pub fn new(outboxes: Outboxes) -> Self {
        Self { catalog: Catalog::new(outboxes), last: None }
    }

    /// Returns a text that changes with every setting that decides whether a row is published, and in which topic.
    #[must_use]
    pub fn routing(&self) -> String {
        let mut lines = Vec::new();
        for Outbox { table, router } in self.catalog.outboxes.iter() {
            let Mapping { route_column, route_regex, topic_replacement, regex_router, route_mapping, .. } =
                router.mapping();
            let Mapping { shape, json_fields, filters, .. } = router.mapping();
            let topic = (route_column, route_regex, topic_replacement, regex_router, route_mapping, &shape.topic);
            lines.push(format!("{table} {topic:?} {json_fields:?} {filters:?}"));
        }
        lines.join("\n")
    }

    /// Returns a row's topic, unless it has none now.
    pub fn topic_of(&mut self, dead_letter: &DeadLetter) -> Option<Arc<str>> {
        let Row { relation, insert, .. } = &dead_letter.row;
        let outbox = outbox::of_table(&self.catalog.outboxes, &dead_letter.table)?;
        if outbox.input() == Input::Messages {
            return Some(self.catalog.reroute(dead_letter, &Description::default()).ok()?.topic);
        }
        if self.last.as_ref().is_none_or(|(last, _)| last != relation) {
            let Ok(Message::Relation(mut parsed)) = Message::parse(relation) else { return None };
            // The text of an enum or a domain is all that a topic needs.
            for column in parsed.columns.iter_mut().filter(|column| column.type_id >= FIRST_OWN_TYPE) {
                column.type_id = oid::TEXT;
            }
            self.last = Some((relation.clone(), outbox.router.bind(&parsed, &Description::default())));
        }
        let (_, binding) = self.last.as_mut()?;
        let Ok(Message::Insert(parsed)) = &Message::parse(insert) else { return None };
        outbox.router.topic_of_row(binding, &event_of(dead_letter, parsed))
    }
}

fn event_of<'a>(dead_letter: &'a DeadLetter, insert: &'a Insert<'_>) -> Event<'a> {
    Event {
        identity: dead_letter.identity,
        commit_time: dead_letter.commit_time,
        cells: &insert.new.cells,
        frame: &dead_letter.row.insert,
    }
}

pub(super) fn route(
    outbox: &Outbox,
    binding: &mut Binding,
    dead_letter: &DeadLetter,
    insert: &Insert<'_>,
) -> Result<Record, RouteError> {
    let event = event_of(dead_letter, insert);
    let record = outbox.router.route(binding, &event)?;
    binding.reject_scheduled(&event, dead_letter.commit_time)?;
    Ok(record)
}
