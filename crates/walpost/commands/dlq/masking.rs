//! Hides the personal data of a dead letter before `walpost dlq show` prints it.

use bytes::{Bytes, BytesMut};
use walpost_core::connect::postgres_text::parse_bytea;
use walpost_core::dlq::DeadLetter;
use walpost_core::protocol::pgoutput::{Cell, Insert, Message, Tuple};
use walpost_core::router::own_headers::unique_id;
use walpost_core::router::{Router, Target};
use walpost_core::table::TableName;
use walpost_events::redact::{MASK, Redactor};

use crate::config::Settings;

/// The rules of an outbox that has any.
#[derive(Clone, Copy)]
pub(super) struct Masking<'a> {
    router: &'a Router,
    /// `None` if the command has no file. Any payload or header may then be personal data.
    redactor: Option<&'a Redactor>,
    /// A registry's schema may give a redacted field other names, which are unknown here.
    hides_payload: bool,
}

impl<'a> Masking<'a> {
    /// Returns a table's rules if it has any, and then prints a note that the output is masked.
    pub(super) fn announce(settings: &'a Settings, table: &TableName) -> Option<Self> {
        if settings.description().is_some() {
            complain!(
                "note: only the relay's file has the redaction rules, so {MASK} replaces the payload and the \
                       headers"
            );
            let mut outboxes = settings.all_outboxes().iter();
            let outbox = outboxes.clone().find(|outbox| outbox.table == *table).or(settings.pattern_of(table));
            return Some(Self {
                router: &outbox.or_else(|| outboxes.next())?.router,
                redactor: None,
                hides_payload: true,
            });
        }
        let (router, redactor) = settings.redaction(table)?;
        let hides_payload = redactor.has_paths() && settings.is_encoded(table);
        let shown = if hides_payload {
            format!(" and a schema registry, so {MASK} replaces the whole payload")
        } else {
            format!(", so the payload is the row's own, with {MASK} for whatever may be personal data")
        };
        complain!("note: this outbox has redaction rules{shown}; to see the original, query the outbox");
        Some(Self { router, redactor: Some(redactor), hides_payload })
    }

    /// Returns the text to show for a column. Only what a record would reveal is shown.
    pub(super) fn column(self, name: &str, text: &[u8]) -> Vec<u8> {
        let payload = self.router.source(&self.router.mapping().payload_column);
        if self.is_payload(name) {
            return payload.value(text).map_or_else(|| MASK.into(), |payload| self.payload(&payload));
        }
        if self.router.mapping().json_fields.iter().any(|field| field.column == name) {
            return MASK.into();
        }
        let mapping = self.router.mapping();
        if self.redactor.is_none()
            && ![&mapping.id_column, &mapping.route_column, &mapping.key_column].contains(&&name.to_owned())
        {
            return MASK.into();
        }
        let is_shown = self.is_read(name) && !self.becomes_redacted_header(name) && !self.holds_headers(name);
        if is_shown { text.to_vec() } else { MASK.into() }
    }

    fn is_payload(self, column: &str) -> bool {
        self.router.source(&self.router.mapping().payload_column).column() == Some(column)
    }

    fn payload(self, text: &[u8]) -> Vec<u8> {
        let Some(redactor) = self.redactor.filter(|_| !self.hides_payload) else { return MASK.into() };
        let is_bytea = text.starts_with(b"\\x");
        let bytes = if is_bytea { parse_bytea(text).ok() } else { None };
        let payload = bytes.as_deref().unwrap_or(text);
        redactor.masked(payload).unwrap_or_else(|_| MASK.into())
    }

    fn hides_header(self, name: &str) -> bool {
        self.redactor.is_none_or(|redactor| redactor.redacts_header(name))
    }

    fn is_read(self, column: &str) -> bool {
        let mut read = self.router.required_columns();
        read.extend(self.router.optional_columns());
        read.contains(&column)
    }

    fn becomes_redacted_header(self, column: &str) -> bool {
        let placements = &self.router.mapping().placements;
        let is_placed = placements.iter().any(|placed| match &placed.target {
            Target::Header(header) => placed.column == column && self.hides_header(header),
            _ => false,
        });
        let mut shaped = self.router.mapping().shape.headers.iter();
        is_placed
            || shaped.any(|(header, template)| template.names().any(|name| name == column) && self.hides_header(header))
    }

    fn holds_headers(self, column: &str) -> bool {
        let mapping = self.router.mapping();
        mapping.headers_column.as_deref() == Some(column) || mapping.trace_column.as_deref() == Some(column)
    }

    /// Masks the row, and replaces the record's value with the masked payload. The stored record cannot be trusted,
    /// because it may be older than the rules.
    pub(super) fn dead_letter(self, mut entry: DeadLetter) -> DeadLetter {
        let (insert, payload) = self.row(&entry).unwrap_or_default();
        entry.row.insert = insert;
        let Some(record) = &mut entry.record else { return entry };
        if let Some(value) = &mut record.value {
            *value = payload.unwrap_or_else(|| MASK.into());
        }
        record.headers.retain(|header| unique_id(header).is_none());
        for header in &mut record.headers {
            if let Some(value) = &mut header.value
                && self.hides_header(&header.name)
            {
                *value = MASK.into();
            }
        }
        entry
    }

    /// Returns the masked `Insert` message and its payload.
    fn row(self, entry: &DeadLetter) -> Option<(Bytes, Option<Bytes>)> {
        let Ok(Message::Relation(relation)) = &Message::parse(&entry.row.relation) else { return None };
        let Ok(Message::Insert(insert)) = &Message::parse(&entry.row.insert) else { return None };
        let mut texts = Vec::new();
        let mut payload = None;
        for (column, cell) in relation.columns.iter().zip(&insert.new.cells) {
            let text = cell.bytes().map(|text| self.column(column.name, text));
            if self.is_payload(column.name) {
                payload = text.clone().map(Bytes::from);
            }
            texts.push(text);
        }
        let mut masked = Tuple { cells: insert.new.cells.iter().take(texts.len()).copied().collect() };
        for (cell, text) in masked.cells.iter_mut().zip(&texts) {
            if let Some(text) = text {
                *cell = Cell::Text(text);
            }
        }
        let mut encoded = BytesMut::new();
        Message::Insert(Insert { relation: insert.relation, new: masked }).encode(&mut encoded);
        Some((encoded.freeze(), payload))
    }
}
