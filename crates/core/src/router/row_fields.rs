//! Finds the ID, route and key of a pending row, for outboxes that have JSON fields or no key.
//!
//! A [`WalRow`] knows only the columns that contain them.

use std::sync::Arc;

use bytes::Bytes;

use super::Options;
use super::json_field::Source;
use super::outbox::{Outbox, Outboxes};
use crate::dlq::{Cause, DeadLetter, KeyTexts, ParkingKey, WalRow};
use crate::position::Identity;
use crate::record::Record;

/// The outboxes, unless all of them read whole columns.
#[derive(Debug, Clone, Default)]
pub(crate) struct RowFields(Option<Outboxes>);

impl RowFields {
    pub(crate) fn new(outboxes: &Outboxes) -> Self {
        let has_fields = outboxes.iter().any(|outbox| outbox.router.appends_columns());
        Self(has_fields.then(|| Arc::clone(outboxes)))
    }

    /// Returns the route and key text, or `None` if the row has no key.
    pub(crate) fn key_texts(&self, row: &WalRow) -> Option<KeyTexts> {
        let (route, key) = row.key_texts()?;
        let key = self.value(row, |options| &options.table_field_event_key, key)?;
        let route = route.and_then(|route| self.value(row, |options| &options.route_by_field, route));
        Some((route, key))
    }

    pub(crate) fn event_id(&self, row: &WalRow) -> Option<String> {
        let id = self.value(row, |options| &options.table_field_event_id, row.id_text()?)?;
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
        if self.0.is_some() {
            let table = row.head.table.clone();
            dead_letter.parking_key = self.key_texts(row).map(|(route, key)| ParkingKey { table, route, key });
            dead_letter.event_id = self.event_id(row);
        }
        dead_letter
    }

    fn outbox(&self, row: &WalRow) -> Option<&Outbox> {
        let outboxes = self.0.as_ref()?;
        let table = &row.head.table;
        let by_pattern = || outboxes.iter().find(|outbox| outbox.matches(&table.schema, &table.table));
        outboxes.iter().find(|outbox| outbox.table == *table).or_else(by_pattern)
    }

    /// Returns the value that an option names, given the text of its column.
    fn value(&self, row: &WalRow, option: fn(&Options) -> &str, text: Bytes) -> Option<Bytes> {
        let Some(outbox) = self.outbox(row) else { return Some(text) };
        match outbox.router.source(option(outbox.router.options())) {
            Source::Column(_) => Some(text),
            source => source.scalar(&text).map(|value| value.into_owned().into()),
        }
    }
}
