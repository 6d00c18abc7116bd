//! Decides the outcome for each event, from the entries that share its identity.

use std::collections::BTreeMap;

use walpost_core::internal::matching::{Pairing, pair};
use walpost_core::wal::inserts::RowKey;
use walpost_postgres::internal::erased::ErasedIds;

use super::Reconcile;
use super::buckets::{self, Buckets, Entry, Source};
use crate::backends::dlq_admin::EventIds;
use crate::compare::{Difference, Kind, Report};
use crate::exit::{CommandError, Exit};
use crate::operations::tables::Readable;
use crate::progress;

const KINDS: [Kind; 10] = [
    Kind::Matching,
    Kind::InFlight,
    Kind::DeadLettered,
    Kind::Erased,
    Kind::Missing,
    Kind::Unverifiable,
    Kind::Duplicated,
    Kind::Unknown,
    Kind::Altered,
    Kind::Unpublishable,
];

/// The most rows that may share a topic and an ID. It keeps the matching linear.
const MAX_ROWS_PER_ID: usize = 100;

pub(super) struct Matcher<'a> {
    pub(super) tables: &'a [Readable],
    pub(super) topics: BTreeMap<u32, String>,
    pub(super) dead_letters: EventIds,
    /// The erased events of each table.
    pub(super) erased: Vec<ErasedIds>,
    /// By topic, the time in Unix milliseconds up to which a row without a record may still have been published.
    pub(super) unverifiable_until: BTreeMap<u32, i64>,
    pub(super) options: &'a Reconcile,
}

pub(super) struct Matched {
    pub(super) report: Report,
    /// With `--publish-missing`, the missing rows by the index of their table.
    pub(super) missing: BTreeMap<u32, Vec<RowKey>>,
}

impl Matcher<'_> {
    pub(super) fn run(&self, buckets: &mut Buckets) -> Result<Matched, CommandError> {
        let mut matched = Matched { report: Report::new(&KINDS, &self.options.ignored), missing: BTreeMap::new() };
        matched.report.topics = self.topics.values().cloned().collect();
        matched.report.topics.sort();
        let _spinner = progress::wait("comparing");
        for index in 0..buckets::COUNT {
            for entries in buckets.load(index)?.chunk_by(|a, b| a.fingerprint.identity == b.fingerprint.identity) {
                self.decide(entries, &mut matched)?;
            }
        }
        Ok(matched)
    }

    fn decide(&self, entries: &[Entry], matched: &mut Matched) -> Result<(), CommandError> {
        let has = |source| entries.iter().any(|entry| entry.source == source);
        let (records, rows): (Vec<&Entry>, Vec<&Entry>) = entries
            .iter()
            .filter(|entry| !matches!(entry.source, Source::OtherRow | Source::InFlight | Source::Replay))
            .partition(|entry| matches!(entry.source, Source::Record { .. }));
        if let Some(row) = rows.get(MAX_ROWS_PER_ID) {
            let message = format!(
                "[reconcile_id_not_unique] cannot match rows with records: over {MAX_ROWS_PER_ID} rows have the id \
                 {:?}; set table.field.event.id to a unique column",
                row.label
            );
            return Err(CommandError::with_message(Exit::Configuration, message));
        }
        let is_in_flight = has(Source::InFlight);
        let is_known = is_in_flight || has(Source::OtherRow);
        let is_same = |row: &Entry, record: &Entry| {
            row.fingerprint.differences(&record.fingerprint, &self.options.ignored).is_empty()
        };
        pair(&rows, records, is_same, |pairing| match pairing {
            Pairing::Matching => matched.report.add(Kind::Matching, Difference::default),
            Pairing::Altered { row, record } => {
                matched.report.add(Kind::Altered, || self.difference(Some(row), Some(record)));
            }
            Pairing::Duplicated { row, record } => {
                matched.report.add(Kind::Duplicated, || self.difference(Some(row), Some(record)));
            }
            Pairing::RowOnly(_) if has(Source::Replay) => matched.report.add(Kind::Matching, Difference::default),
            Pairing::RowOnly(row) => self.without_record(row, is_in_flight, matched),
            Pairing::RecordOnly(record) => {
                let needs_row = matches!(record.source, Source::Record { needs_row: true, .. });
                if needs_row && !is_known {
                    matched.report.add(Kind::Unknown, || self.difference(None, Some(record)));
                }
            }
        });
        Ok(())
    }

    fn without_record(&self, row: &Entry, is_in_flight: bool, matched: &mut Matched) {
        let ids = self.table_of(row).and_then(|readable| self.dead_letters.get(&readable.table.name));
        let kind = match row.source {
            _ if ids.is_some_and(|ids| ids.contains(&row.label)) => Kind::DeadLettered,
            _ if self.is_erased(row) => Kind::Erased,
            _ if is_in_flight => Kind::InFlight,
            Source::Row { time_ms, .. }
                if self.unverifiable_until.get(&row.topic).is_some_and(|until| time_ms <= *until) =>
            {
                Kind::Unverifiable
            }
            Source::Row { table, key, .. } => {
                matched.missing.entry(table).or_default().extend(self.options.publishes.map(|_| key));
                Kind::Missing
            }
            _ => Kind::Unpublishable,
        };
        matched.report.add(kind, || self.difference(Some(row), None));
    }

    fn is_erased(&self, row: &Entry) -> bool {
        table_index(row).and_then(|index| self.erased.get(index)).is_some_and(|erased| erased.contains(&row.label))
    }

    fn table_of(&self, row: &Entry) -> Option<&Readable> {
        self.tables.get(table_index(row)?)
    }

    fn difference(&self, row: Option<&Entry>, record: Option<&Entry>) -> Difference {
        let parts =
            |(row, record): (&Entry, &Entry)| row.fingerprint.differences(&record.fingerprint, &self.options.ignored);
        let offset =
            |record: &Entry| if let Source::Record { offset, .. } = record.source { Some(offset) } else { None };
        Difference {
            event_id: row.or(record).map(|entry| entry.label.clone()).unwrap_or_default(),
            outbox: row.and_then(|row| self.table_of(row)).map(|readable| readable.table.name.to_string()),
            topic: row.or(record).and_then(|entry| self.topics.get(&entry.topic)).cloned(),
            partition: record.and_then(|record| record.fingerprint.partition),
            offset: record.and_then(offset),
            parts: row.zip(record).map(parts).unwrap_or_default(),
            detail: None,
        }
    }
}

fn table_index(row: &Entry) -> Option<usize> {
    let (Source::Row { table, .. } | Source::BadRow { table }) = row.source else { return None };
    usize::try_from(table).ok()
}
