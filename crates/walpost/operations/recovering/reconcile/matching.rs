//! Decides the outcome for each event, from the entries that share its identity.

use std::collections::BTreeMap;

use walpost_core::codes;
use walpost_core::matching::{Pairing, pair};
use walpost_core::problem::Problem;
use walpost_core::rows::State;
use walpost_core::table::TableName;
use walpost_core::wal::inserts::RowKey;

use super::Reconcile;
use super::buckets::{self, Buckets, Entry, Source};

use crate::compare::{Difference, Kind, Report};
use crate::exit::{CommandError, Exit};
use crate::operations::recovering::continuity::checklist::Checklist;
use crate::operations::rows::state::TableStates;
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
    pub(super) tables: Vec<(TableName, TableStates)>,
    pub(super) topics: BTreeMap<u32, String>,

    /// By topic, the time in Unix milliseconds up to which a row without a record may still have been published.
    pub(super) unverifiable_until: BTreeMap<u32, i64>,
    pub(super) options: &'a Reconcile,
    pub(super) checklist: Checklist,
}

pub(crate) struct Matched {
    pub(crate) report: Report,
    /// With `--publish-missing`, the missing rows by the index of their table.
    pub(crate) missing: BTreeMap<u32, Vec<RowKey>>,
    /// The rows of the open gaps. Those that are in the topics or in the DLQ are ticked.
    pub(crate) checklist: Checklist,
}

impl Matcher<'_> {
    pub(super) fn run(&self, buckets: &mut Buckets) -> Result<Matched, CommandError> {
        let mut matched = Matched {
            report: Report::new(&KINDS, &self.options.ignored),
            missing: BTreeMap::new(),
            checklist: self.checklist.clone(),
        };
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
            .filter(|entry| {
                !matches!(entry.source, Source::OtherRow | Source::InFlight | Source::Replay | Source::Earlier)
            })
            .partition(|entry| matches!(entry.source, Source::Record { .. }));
        if let Some(row) = rows.get(MAX_ROWS_PER_ID) {
            let problem = Problem::new(codes::RECONCILE_ID_NOT_UNIQUE, "cannot match rows with records")
                .cause(format!("over {MAX_ROWS_PER_ID} rows have the id {:?}", row.label))
                .hint("set id_column to a unique column");
            return Err(CommandError::new(Exit::Configuration, problem));
        }
        let is_in_flight = has(Source::InFlight);
        let is_pending = |row: &&Entry| row.row().is_some_and(|row| row.in_table.state() == State::Pending);
        let is_known = is_in_flight || has(Source::OtherRow) || rows.iter().any(is_pending);
        let is_same = |row: &Entry, record: &Entry| {
            row.fingerprint.differences(&record.fingerprint, &self.options.ignored).is_empty()
        };
        // A record of the period is read again with the earlier ones, and may belong to another row with this ID.
        let has_earlier_record = |row: &Entry| {
            let count = |wanted: fn(Source) -> bool| {
                entries.iter().filter(|entry| wanted(entry.source) && is_same(row, entry)).count()
            };
            count(|source| source == Source::Earlier) > count(|source| matches!(source, Source::Record { .. }))
        };
        let mut unverified: Vec<&Entry> = Vec::new();
        pair(&rows, records, is_same, |pairing| match pairing {
            Pairing::Matching => matched.report.add(Kind::Matching, Difference::default),
            Pairing::Altered { row, record } => {
                unverified.push(row);
                matched.report.add(Kind::Altered, || self.difference(Some(row), Some(record)));
            }
            Pairing::Duplicated { row, record } => {
                matched.report.add(Kind::Duplicated, || self.difference(Some(row), Some(record)));
            }
            Pairing::RowOnly(row) if has(Source::Replay) || has_earlier_record(row) => {
                matched.report.add(Kind::Matching, Difference::default);
            }
            Pairing::RowOnly(row) => {
                unverified.push(row);
                self.without_record(row, is_in_flight, matched);
            }
            Pairing::RecordOnly(record) => {
                let needs_row = matches!(record.source, Source::Record { needs_row: true, .. });
                if needs_row && !is_known {
                    matched.report.add(Kind::Unknown, || self.difference(None, Some(record)));
                }
            }
        });
        for row in &rows {
            let has_record = unverified.iter().all(|other| !std::ptr::eq(*other, *row));
            self.tick(row, has_record, &mut matched.checklist);
        }
        Ok(())
    }

    fn tick(&self, entry: &Entry, has_record: bool, checklist: &mut Checklist) {
        let Some((row, (table, states))) = entry.row().zip(self.table_of(entry)) else { return };
        if has_record || states.reason(&entry.label, row.in_table).has_reached_the_dlq() {
            checklist.tick(table, &entry.label);
        }
    }

    fn without_record(&self, entry: &Entry, is_in_flight: bool, matched: &mut Matched) {
        let Some((row, (_, states))) = entry.row().zip(self.table_of(entry)) else { return };
        let is_unverifiable = self.unverifiable_until.get(&entry.topic).is_some_and(|until| row.time_ms <= *until);
        let kind = match states.reason(&entry.label, row.in_table).state() {
            State::Dead | State::Parked | State::Dropped => Kind::DeadLettered,
            State::Erased => Kind::Erased,
            State::Filtered => return,
            State::Pending => Kind::InFlight,
            State::Published | State::Unproven if is_in_flight => Kind::InFlight,
            _ if matches!(entry.source, Source::BadRow(_)) => Kind::Unpublishable,
            _ if is_unverifiable => Kind::Unverifiable,
            _ => {
                matched.missing.entry(row.table).or_default().extend(self.options.publishes.map(|_| row.key));
                Kind::Missing
            }
        };
        matched.report.add(kind, || self.difference(Some(entry), None));
    }

    fn table_of(&self, entry: &Entry) -> Option<&(TableName, TableStates)> {
        self.tables.get(usize::try_from(entry.row()?.table).ok()?)
    }

    fn difference(&self, row: Option<&Entry>, record: Option<&Entry>) -> Difference {
        let parts =
            |(row, record): (&Entry, &Entry)| row.fingerprint.differences(&record.fingerprint, &self.options.ignored);
        let offset =
            |record: &Entry| if let Source::Record { offset, .. } = record.source { Some(offset) } else { None };
        Difference {
            event_id: row.or(record).map(|entry| entry.label.clone()).unwrap_or_default(),
            outbox: row.and_then(|row| self.table_of(row)).map(|(name, _)| name.to_string()),
            topic: row.or(record).and_then(|entry| self.topics.get(&entry.topic)).cloned(),
            partition: record.and_then(|record| record.fingerprint.partition),
            offset: record.and_then(offset),
            parts: row.zip(record).map(parts).unwrap_or_default(),
            detail: None,
        }
    }
}
