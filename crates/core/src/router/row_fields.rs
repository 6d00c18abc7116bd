//! Finds the ID, route and key of a pending row, for outboxes that have JSON fields or no key.
//!
//! A [`WalRow`] knows only the columns that contain them.

use std::sync::Arc;

use bytes::Bytes;

use super::Mapping;
use super::json_field::Source;
use super::outbox::{self, Outboxes};
use crate::dlq::{Cause, DeadLetter, KeyTexts, ParkingKey, WalRow};
use crate::position::Identity;
use crate::record::Record;
use crate::table::TableName;

/// The outboxes, which say how to read a row.
#[derive(Debug, Clone, Default)]
pub(crate) struct RowFields {
    outboxes: Outboxes,
    /// Whether any outbox reads less than a whole column.
    has_fields: bool,
}

impl RowFields {
    pub(crate) fn new(outboxes: &Outboxes) -> Self {
        let has_fields = outboxes.iter().any(|outbox| outbox.router.appends_columns());
        Self { outboxes: Arc::clone(outboxes), has_fields }
    }

    /// Returns whether a row's table may have had this name. After a dump and restore, its OID may have been that of
    /// another outbox.
    pub(crate) fn may_be_former_name(&self, name: &TableName, row: &WalRow) -> bool {
        let own = outbox::of_table(&self.outboxes, &row.head.table).map(|outbox| &outbox.table);
        outbox::of_table(&self.outboxes, name).is_none_or(|former| Some(&former.table) == own)
    }

    /// Returns whether a row, which has the route `own`, keeps its order with a row of its key and the route `other`.
    pub(crate) fn keeps_order(&self, row: &WalRow, own: Option<&[u8]>, other: Option<&[u8]>) -> bool {
        let outbox = || outbox::of_table(&self.outboxes, &row.head.table);
        own == other || outbox().is_some_and(|outbox| outbox.router.keeps_order(own, other))
    }

    /// Returns whether a row keeps its order with the rows of its key in other topics.
    pub(crate) fn orders_several_topics(&self, row: &WalRow) -> bool {
        outbox::of_table(&self.outboxes, &row.head.table).is_some_and(|outbox| outbox.router.orders_several_topics())
    }

    /// Returns whether the rows of two outboxes with these routes may have one topic. The tables of one pattern belong
    /// to different tenants, so their keys are unrelated.
    ///
    /// Only another file has the router of an unlisted table, which is therefore assumed to route like the other one.
    pub(crate) fn may_share_topic(
        &self,
        table: &TableName,
        route: Option<&[u8]>,
        other_table: &TableName,
        other_route: Option<&[u8]>,
    ) -> bool {
        let (one, other) =
            match (outbox::of_table(&self.outboxes, table), outbox::of_table(&self.outboxes, other_table)) {
                (Some(one), Some(other)) if one.table == other.table => return false,
                (Some(one), Some(other)) => (one, other),
                (Some(listed), None) | (None, Some(listed)) => (listed, listed),
                (None, None) => return route == other_route,
            };
        match (one.router.parked_topic(route), other.router.parked_topic(other_route)) {
            (Some(topic), Some(other_topic)) => topic == other_topic,
            _ => true,
        }
    }

    /// Returns whether a route of this table makes no legal topic.
    pub(crate) fn is_unroutable(&self, table: &TableName, route: Option<&[u8]>) -> bool {
        outbox::of_table(&self.outboxes, table).is_some_and(|outbox| outbox.router.is_unroutable(route))
    }

    /// Returns the key and route text, or `None` if the row has no key.
    pub(crate) fn key_texts(&self, row: &WalRow) -> Option<KeyTexts> {
        let (key, route) = row.key_texts()?;
        let key = self.value(row, |mapping| &mapping.key_column, key)?;
        let route = route.and_then(|route| self.value(row, |mapping| &mapping.route_column, route));
        Some((key, route))
    }

    pub(crate) fn event_id(&self, row: &WalRow) -> Option<String> {
        let id = self.value(row, |mapping| &mapping.id_column, row.id_text()?)?;
        Some(WalRow::shortened_id(&id))
    }

    pub(crate) fn dead_letter(
        &self,
        row: &WalRow,
        identity: Identity,
        cause: Cause,
        record: Option<Record>,
    ) -> DeadLetter {
        let mut dead_letter = row.to_dead_letter(identity, cause, record);
        if self.has_fields {
            let table = row.head.table.clone();
            dead_letter.parking_key = self.key_texts(row).map(|(key, route)| ParkingKey { table, route, key });
            dead_letter.event_id = self.event_id(row);
        }
        dead_letter
    }

    /// Returns the value that an option names, given the text of its column.
    fn value(&self, row: &WalRow, option: fn(&Mapping) -> &str, text: Bytes) -> Option<Bytes> {
        let outbox = self.has_fields.then(|| outbox::of_table(&self.outboxes, &row.head.table));
        let Some(outbox) = outbox.flatten() else { return Some(text) };
        match outbox.router.source(option(outbox.router.mapping())) {
            Source::Column(_) => Some(text),
            source => source.scalar(&text).map(|value| value.into_owned().into()),
        }
    }
}
