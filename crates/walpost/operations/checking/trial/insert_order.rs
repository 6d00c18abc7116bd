//! Notices an ORM that sorts the inserts of one transaction by their random IDs, as EF Core does.
//!
//! walpost publishes a transaction's events in the order of their inserts. A previous relay may have read them by their
//! times instead, so that the sorting did no harm. Rows that share a transaction and a key show it: they were written
//! in the order of their IDs, and their times disagree with that order.

use std::collections::BTreeMap;

use walpost_core::codes;
use walpost_core::connect::postgres_text::Kind;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::subject::Subject;
use walpost_core::router::outbox::Outbox;
use walpost_postgres::admin::inspect::Table;
use walpost_postgres::sample::SampledRow;

use super::rows::Sample;
use crate::config::Settings;
use crate::operations::checking::status_words::{is_mark_name, means_sent};
use crate::operations::rows::tables::{self, is_timestamp};

/// The system columns with a row's transaction, its statement in that transaction, and its place in the table.
const TRANSACTION: &str = "xmin";
const STATEMENT: &str = "cmin";
const PLACE: &str = "ctid";

/// With fewer shuffled keys, the order of the IDs may be chance.
const MIN_SHUFFLED: usize = 3;

/// Where a row stands among the writes of its transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Write {
    statement: u64,
    page: u64,
    slot: u64,
}

struct Insert<'a> {
    write: Write,
    id: &'a str,
    time: &'a str,
}

/// Returns the columns that [`finding`] needs beside the router's. There are none if the table cannot show the order.
pub(super) fn further_columns<'a>(settings: &'a Settings, outbox: &'a Outbox, shape: &'a Table) -> Vec<&'a str> {
    let Some(time) = time_column(settings, outbox, shape) else { return Vec::new() };
    let mut columns = vec![time, TRANSACTION, STATEMENT, PLACE];
    columns.extend(mark_columns(shape));
    columns
}

/// Returns the column of the insert time, if the events have random IDs and the role may read every column.
fn time_column<'a>(settings: &'a Settings, outbox: &'a Outbox, shape: &'a Table) -> Option<&'a str> {
    let id = &outbox.router.mapping().id_column;
    if shape.kind_of(id) != Some(Kind::Uuid) || !shape.is_readable {
        return None;
    }
    tables::time_column(settings, outbox, shape, None).unwrap_or_default()
}

/// Returns the columns in which a relay may have marked a row.
fn mark_columns(shape: &Table) -> impl Iterator<Item = &str> {
    let names = shape.columns.iter().map(|column| column.name.as_str());
    names.filter(|name| is_mark_name(name) || name.eq_ignore_ascii_case("status") || name.eq_ignore_ascii_case("state"))
}

/// An update gives a row another transaction and place, which say nothing about its insert.
fn is_marked(sample: &Sample<'_>, row: &SampledRow) -> bool {
    mark_columns(sample.shape).any(|column| {
        let value = sample.cell(row, column);
        value.is_some_and(|value| is_timestamp(sample.shape, column) || value == "t" || means_sent(value))
    })
}

/// Warns if the sample shows such an ORM.
pub(super) fn finding(settings: &Settings, sample: &Sample<'_>) -> Option<Finding> {
    let time = time_column(settings, sample.outbox, sample.shape)?;
    let mapping = sample.outbox.router.mapping();
    let mut groups: BTreeMap<(&str, &str), Vec<Insert<'_>>> = BTreeMap::new();
    for row in sample.rows.iter().filter(|row| !is_marked(sample, row)) {
        let cell = |column: &str| sample.cell(row, column);
        let (Some(transaction), Some(key)) = (cell(TRANSACTION), cell(&mapping.key_column)) else {
            continue;
        };
        let (Some(id), Some(time)) = (cell(&mapping.id_column), cell(time)) else { continue };
        let write = Write::parse(cell(STATEMENT)?, cell(PLACE)?)?;
        groups.entry((transaction, key)).or_default().push(Insert { write, id, time });
    }
    let mut shuffled = 0;
    for inserts in groups.values_mut() {
        inserts.sort_by_key(|insert| insert.write);
        if !inserts.is_sorted_by_key(|insert| insert.id) {
            return None;
        }
        // The text of a time sorts like the time, because the session prints all of them in one zone.
        shuffled += usize::from(!inserts.is_sorted_by_key(|insert| insert.time));
    }
    let message = format!(
        "the application inserts the events of one transaction in the order of their IDs, and walpost publishes them \
         in that order. For {shuffled} keys in {}, that is not the order of column \"{time}\"",
        sample.description
    );
    let hint = "insert each event with a statement of its own, or generate IDs that increase within a transaction";
    let subject = Subject::outbox(&sample.outbox.table);
    (shuffled >= MIN_SHUFFLED).then(|| Finding::warning(codes::ROWS_INSERTED_OUT_OF_ORDER, subject, message, hint))
}

impl Write {
    /// Parses the text of `cmin`, and that of `ctid`, such as `(7,3)`.
    fn parse(statement: &str, place: &str) -> Option<Self> {
        let (page, slot) = place.trim_matches(['(', ')']).split_once(',')?;
        Some(Self { statement: statement.parse().ok()?, page: page.parse().ok()?, slot: slot.parse().ok()? })
    }
}
