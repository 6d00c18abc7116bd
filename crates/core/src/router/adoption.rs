//! Gives the rows of a formerly unlisted table the keys that the configured router would have given them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::outbox::Outbox;
use super::row_fields::RowFields;
use crate::dlq::{DeadLetter, ParkingKey, WalRow};
use crate::protocol::pgoutput::Message;

/// Takes the open dead letters of one table, oldest first.
#[derive(Debug)]
pub struct Adoption<'a> {
    outbox: &'a Outbox,
    fields: RowFields,
    /// The routes under which each key has dead letters.
    routes: BTreeMap<Bytes, Vec<Option<Bytes>>>,
}

impl<'a> Adoption<'a> {
    /// Starts with the outbox that now covers the table.
    #[must_use]
    pub fn new(outbox: &'a Outbox) -> Self {
        Self { outbox, fields: RowFields::new(&[outbox.clone()].into()), routes: BTreeMap::new() }
    }

    /// Returns the route under which a row of this key and route stays in order with the earlier ones.
    pub fn join(&mut self, key: &[u8], route: Option<&[u8]>) -> Option<Bytes> {
        let routes = self.routes.entry(Bytes::copy_from_slice(key)).or_default();
        let router = &self.outbox.router;
        let unroutable = routes.iter().find(|other| router.is_unroutable(other.as_deref()));
        let ordered = || routes.iter().find(|other| router.keeps_order(route, other.as_deref()));
        if let Some(earlier) = unroutable.or_else(ordered) {
            return earlier.clone();
        }
        let route = route.map(Bytes::copy_from_slice);
        routes.push(route.clone());
        route
    }

    /// Sets the event ID and the parking key. The replay of a damaged row reports the damage.
    pub fn adopt(&mut self, entry: &mut DeadLetter) {
        let Ok(Message::Relation(relation)) = &Message::parse(&entry.row.relation) else { return };
        let head = Arc::new(self.outbox.router.dead_letter_fields(entry.table.clone(), relation));
        let row = WalRow { head, commit_time: entry.commit_time, insert: entry.row.insert.clone() };
        entry.event_id = self.fields.event_id(&row);
        entry.parking_key = self.fields.key_texts(&row).map(|(key, route)| {
            let route = self.join(&key, route.as_deref());
            ParkingKey { table: entry.table.clone(), route, key }
        });
    }
}
