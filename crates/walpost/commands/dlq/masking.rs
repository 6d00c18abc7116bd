//! Hides the personal data of a dead letter before `walpost dlq show` prints it.

use bytes::{Bytes, BytesMut};
use walpost_core::connect::postgres_text::parse_bytea;
use walpost_core::dlq::DeadLetter;
use walpost_core::protocol::pgoutput::{Cell, Insert, Message, Tuple};
use walpost_core::router::{Router, Target};
use walpost_core::table::TableName;
use walpost_events::redact::{MASK, Redactor};

use crate::config::Settings;

/// The rules of an outbox that has any.
#[derive(Clone, Copy)]
pub(super) struct Masking<'a> {
    router: &'a Router,
    redactor: &'a Redactor,
}

impl<'a> Masking<'a> {
    /// Returns a table's rules if it has any, and then prints a note that the output is masked.
    pub(super) fn announce(settings: &'a Settings, table: &TableName) -> Option<Self> {
        let (router, redactor) = settings.redaction(table)?;
        complain!(
            "note: this outbox has redaction rules, so the payload is the row's own, with {MASK} for whatever may be \
             personal data; to see the original, query the outbox"
        );
        Some(Self { router, redactor })
    }

    /// Returns the text to show for a column. Only what a record would reveal is shown.
    pub(super) fn column(self, name: &str, text: &[u8]) -> Vec<u8> {
        let (options, extensions) = (self.router.options(), self.router.extensions());
        if name == options.table_field_event_payload {
            let bytes = text.starts_with(b"\\x").then(|| parse_bytea(text).ok()).flatten();
            return self.redactor.masked(bytes.as_deref().unwrap_or(text)).unwrap_or_else(|_| MASK.into());
        }
        let mut placements = options.table_fields_additional_placement.iter().filter(|placed| placed.column == name);
        let is_redacted = placements
            .any(|placed| matches!(&placed.target, Target::Header(header) if self.redactor.redacts_header(header)));
        let is_read =
            self.router.required_columns().into_iter().chain(self.router.optional_columns()).any(|read| read == name);
        let has_headers =
            [&extensions.headers_column, &extensions.trace_column].map(Option::as_deref).contains(&Some(name));
        if is_read && !is_redacted && !has_headers { text.to_vec() } else { MASK.into() }
    }

    /// Masks the row, and replaces the record's value with the masked payload. The stored record cannot be trusted,
    /// because it may be older than the rules.
    pub(super) fn dead_letter(self, mut entry: DeadLetter) -> DeadLetter {
        let (insert, payload) = self.row(&entry).unwrap_or_default();
        entry.row.insert = insert;
        if let Some(record) = &mut entry.record {
            record.value = record.value.as_ref().map(|_| payload.unwrap_or_else(|| MASK.into()));
            for header in record.headers.iter_mut().filter(|header| self.redactor.redacts_header(&header.name)) {
                header.value = header.value.as_ref().map(|_| MASK.into());
            }
        }
        entry
    }

    /// Returns the masked `Insert` message and its payload.
    fn row(self, entry: &DeadLetter) -> Option<(Bytes, Option<Bytes>)> {
        let Ok(Message::Relation(relation)) = &Message::parse(&entry.row.relation) else { return None };
        let Ok(Message::Insert(insert)) = &Message::parse(&entry.row.insert) else { return None };
        let columns = || relation.columns.iter().zip(&insert.new.cells);
        let texts: Vec<_> = columns().map(|(column, cell)| Some(self.column(column.name, cell.bytes()?))).collect();
        let cells = columns().zip(&texts).map(|((_, cell), text)| text.as_deref().map_or(*cell, Cell::Text));
        let mut encoded = BytesMut::new();
        Message::Insert(Insert { relation: insert.relation, new: Tuple { cells: cells.collect() } })
            .encode(&mut encoded);
        let name = &self.router.options().table_field_event_payload;
        let payload = columns().zip(texts).find(|((column, _), _)| column.name == name).and_then(|(_, text)| text);
        Some((encoded.freeze(), payload.map(Bytes::from)))
    }
}
