//! Finds the unique indexes that admit a new row only after a relay has marked an earlier one as published.
//!
//! `UNIQUE (aggregate_id) WHERE published_at IS NULL` allows one unpublished row for each aggregate. WAL mode never sets
//! that column, so each later insert fails, or `ON CONFLICT DO NOTHING` skips it. Neither reaches the stream, so only
//! the catalog can show the problem.
//!
//! [`marker`] recognises the columns that a previous relay may have set, and [`predicate`] reads what an index asks of
//! them. Both only guess, so the result is a warning, unless the rows or the configuration show that the column is the
//! marker. A comment on the index overrules them all.

mod marker;
mod predicate;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::severity::Severity;
use walpost_core::table::TableName;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect::unique_indexes::{self, Category, Column, IndexedTable, UniqueIndex};
use walpost_postgres::client::sql;

use self::marker::Marker;
use self::predicate::{Condition, Test};
use crate::config::Settings;

/// An index whose comment contains this text is never reported.
const EXEMPTION: &str = "walpost: ignore";

/// The first indexes stand for those of the other partitions, and the first tables for the other tenants.
const MAX_NAMED_INDEXES: usize = 3;
const MAX_FINDINGS: usize = 5;

/// How walpost uses an outbox's columns.
#[derive(Debug)]
pub(crate) struct Usage<'a> {
    /// The columns that make up an event. They are no markers.
    pub(crate) event_columns: Vec<&'a str>,
    pub(crate) key_column: Option<&'a str>,
    pub(crate) marking: Marking,
    /// The condition by which a backfill selects the rows that the previous relay has not published.
    pub(crate) backfill_condition: Option<&'a str>,
}

/// What walpost does to a row that it has published.
#[derive(Debug)]
pub(crate) enum Marking {
    /// Nothing, as in WAL mode.
    Nothing,
    Deletes,
    /// It sets two columns. `sent` is the new status, unless that column is a boolean or a time.
    Sets {
        status: String,
        sent: String,
        sent_at: String,
    },
}

/// The indexes of one outbox that need a marker which walpost does not set.
#[derive(Debug)]
pub(crate) struct Obstacle<'a> {
    first: &'a UniqueIndex,
    /// The column that the first index needs.
    marker: &'a str,
    others: Vec<&'a UniqueIndex>,
    is_polling: bool,
    /// Whether only the column's name or type suggests that it is a marker.
    pub(crate) is_guess: bool,
}

/// Returns a finding for each of the first outboxes that have such an index. `is_wanted` selects the outboxes. A guess
/// is only a warning.
pub(crate) async fn findings(
    sql: &sql::Session,
    settings: &Settings,
    is_wanted: impl Fn(&TableName) -> bool,
) -> Result<Vec<Finding>, PostgresError> {
    let outboxes = settings.outboxes();
    let names: Vec<&TableName> = outboxes.iter().map(|outbox| &outbox.table).filter(|name| is_wanted(name)).collect();
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let tables = unique_indexes::read(sql, &names).await?;
    let backfills = settings.backfills();
    let mut findings = Vec::new();
    for outbox in outboxes.iter() {
        let Some(table) = tables.get(&outbox.table) else { continue };
        let backfill = backfills.iter().find(|backfill| backfill.table == outbox.table);
        let usage = Usage {
            event_columns: outbox.router.required_columns(),
            key_column: Some(&outbox.router.mapping().key_column),
            marking: Marking::of(settings),
            backfill_condition: backfill.and_then(|backfill| backfill.selection.condition.as_deref()),
        };
        if let Some(problem) = Obstacle::find(sql, &outbox.table, table, &usage).await? {
            let subject = Subject::outbox(&outbox.table);
            let severity = if problem.is_guess { Severity::Warning } else { Severity::Error };
            findings.push(Finding::new(
                severity,
                codes::INDEX_NEEDS_MARKER,
                subject,
                problem.message(),
                problem.hint(),
            ));
        }
    }
    findings.sort_by_key(|finding| Reverse(finding.severity()));
    findings.truncate(MAX_FINDINGS);
    Ok(findings)
}

impl Marking {
    fn of(settings: &Settings) -> Self {
        if !settings.is_polling() {
            return Self::Nothing;
        }
        let poll = settings.poll();
        if poll.deletes {
            return Self::Deletes;
        }
        Self::Sets {
            status: poll.columns.status.clone(),
            sent: poll.statuses.sent.clone(),
            sent_at: poll.columns.sent_at.clone(),
        }
    }
}

impl Usage<'_> {
    /// Returns whether the configuration takes this column for the mark of a published row.
    fn names(&self, column: &str) -> bool {
        let is_set =
            matches!(&self.marking, Marking::Sets { status, sent_at, .. } if status == column || sent_at == column);
        is_set || self.backfill_condition.is_some_and(|condition| predicate::mentions(condition, column))
    }
}

impl<'a> Obstacle<'a> {
    pub(crate) async fn find(
        sql: &sql::Session,
        name: &TableName,
        table: &'a IndexedTable,
        usage: &Usage<'_>,
    ) -> Result<Option<Self>, PostgresError> {
        let may_be_marker =
            |column: &&Column| column.generated_from.is_empty() && !usage.event_columns.contains(&column.name.as_str());
        let markers = marker::among(&Vec::from_iter(table.columns.iter().filter(may_be_marker)));
        let mut shown = Vec::new();
        let mut guessed = Vec::new();
        let mut shown_by_rows = BTreeMap::new();
        for index in &table.indexes {
            let Some(marker) = Analysis::new(index, &table.columns).unset_marker(&markers, usage) else { continue };
            let column = marker.column.name.as_str();
            let may_be_shown = marker.may_be_shown_by_rows(index);
            if may_be_shown && !shown_by_rows.contains_key(column) {
                let values = unique_indexes::first_values(sql, name, column).await?;
                shown_by_rows.insert(column, marker.is_shown_by(&values));
            }
            if usage.names(column) || (may_be_shown && shown_by_rows[column]) {
                shown.push((index, column));
            } else {
                guessed.push((index, column));
            }
        }
        let is_guess = shown.is_empty();
        let mut indexes = if is_guess { guessed } else { shown }.into_iter();
        let Some((first, marker)) = indexes.next() else { return Ok(None) };
        let others = indexes.map(|(index, _)| index).collect();
        Ok(Some(Self { first, marker, others, is_polling: !matches!(usage.marking, Marking::Nothing), is_guess }))
    }

    pub(crate) fn message(&self) -> String {
        let index = &self.first.name;
        let marker = self.marker;
        let omission = if self.is_polling { "poll mode marks rows differently" } else { "WAL mode marks no rows" };
        let mut message = match self.is_guess {
            true => format!(
                "the index {index} depends on \"{marker}\", which looks like a previous relay's mark for a published \
                 row, but {omission}. If it is that, inserts will fail, or ON CONFLICT DO NOTHING will drop their \
                 events"
            ),
            false => format!(
                "the index {index} rejects a new row until \"{marker}\" marks the conflicting row as published, but \
                 {omission}. Such inserts fail, or ON CONFLICT DO NOTHING drops their events"
            ),
        };
        if !self.others.is_empty() {
            let named = self.others.iter().take(MAX_NAMED_INDEXES).map(|index| index.name.as_str());
            message += &format!(". The same goes for {}", Vec::from_iter(named).join(", "));
        }
        if self.others.len() > MAX_NAMED_INDEXES {
            message += &format!(" and {} more", self.others.len() - MAX_NAMED_INDEXES);
        }
        message
    }

    pub(crate) fn hint(&self) -> Hint {
        let UniqueIndex { name, drop_statement, .. } = self.first;
        let marker = self.marker;
        let polling = match self.is_polling {
            true => format!("make [poll.columns] and [poll.statuses] set \"{marker}\" as the index expects"),
            false => format!("use poll mode with \"{marker}\" as its status column"),
        };
        let fix = format!("{polling}, or remove the index from each ON CONFLICT clause and run: ");
        let dismiss = Hint::new(format!("if the index does not rely on a relay to set \"{marker}\", run: "))
            .sql(format!("COMMENT ON INDEX {name} IS '{EXEMPTION}'"));
        match self.is_guess {
            true => dismiss.also(Hint::new(format!("otherwise {fix}")).sql(drop_statement)),
            false => Hint::new(fix).sql(drop_statement).also(dismiss),
        }
    }
}

/// One index, and the columns that decide whether two rows conflict in it.
struct Analysis<'a> {
    index: &'a UniqueIndex,
    columns: &'a [Column],
    conditions: Vec<Condition>,
    /// The columns that it reads through an expression or a generated column.
    computed_from: Vec<&'a String>,
}

impl<'a> Analysis<'a> {
    fn new(index: &'a UniqueIndex, columns: &'a [Column]) -> Self {
        let conditions = index.predicate.as_deref().map(predicate::conditions).unwrap_or_default();
        let mut computed_from = Vec::from_iter(&index.expression_columns);
        for column in columns {
            let is_in_key = index.keys.contains(&column.name) || index.expression_columns.contains(&column.name);
            if is_in_key || conditions.iter().any(|condition| condition.reads(&column.name)) {
                computed_from.extend(&column.generated_from);
            }
        }
        Self { index, columns, conditions, computed_from }
    }

    /// Returns the marker that the index needs, unless walpost ends a row's conflicts itself.
    fn unset_marker<'m>(&self, markers: &'m [Marker<'a>], usage: &Usage<'_>) -> Option<&'m Marker<'a>> {
        let is_exempt = self.index.comment.as_ref().is_some_and(|comment| comment.contains(EXEMPTION));
        if is_exempt || self.has_unrepeated_key(usage) || self.is_released_by(&usage.marking) {
            return None;
        }
        if markers.iter().any(|marker| self.ignores_new_rows(marker)) {
            return None;
        }
        markers.iter().find(|marker| self.needs(marker))
    }

    /// Returns whether the server gives each row its own value in a key column.
    fn has_unrepeated_key(&self, usage: &Usage<'_>) -> bool {
        let is_fresh = |default: &String| predicate::functions(default).iter().any(|name| is_generator(name));
        for column in self.columns.iter().filter(|column| self.index.keys.contains(&column.name)) {
            let is_computed = column.default.as_ref().filter(|default| predicate::constant(default).is_none());
            // The application supplies the record's key, whatever its default is.
            if usage.key_column != Some(&column.name) && (column.is_identity || is_computed.is_some_and(is_fresh)) {
                return true;
            }
        }
        false
    }

    /// Returns whether a row that walpost has published no longer conflicts with a new one.
    fn is_released_by(&self, marking: &Marking) -> bool {
        let (status, sent, sent_at) = match marking {
            Marking::Nothing => return false,
            Marking::Deletes => return true,
            Marking::Sets { status, sent, sent_at } => (status, sent, sent_at),
        };
        let has_values = self.columns.iter().any(|column| column.name == *status && column.category == Category::Other);
        let holds_when_sent = |condition: &Condition| match &condition.test {
            Some(Test::IsNotNull) => true,
            Some(Test::In(values)) if has_values && condition.reads(status) => values.contains(sent),
            Some(Test::NotIn(values)) if has_values && condition.reads(status) => !values.contains(sent),
            _ => false,
        };
        [status, sent_at].into_iter().any(|column| {
            let leaves_index = self.conditions_on(column).any(|condition| !holds_when_sent(condition));
            leaves_index || self.index.keys.contains(column) || self.computed_from.contains(&column)
        })
    }

    /// Returns whether the marker's first value keeps a row from conflicting, as in `WHERE published_at IS NOT NULL`.
    fn ignores_new_rows(&self, marker: &Marker<'_>) -> bool {
        let name = &marker.column.name;
        let has_null_key = self.index.keys.contains(name) && marker.starts_as_null() && !self.index.are_nulls_equal;
        let mut tests = self.conditions_on(name).filter_map(|condition| condition.test.as_ref());
        has_null_key || tests.any(|test| !marker.may_pass_when_new(test))
    }

    /// Returns whether setting the marker can end a row's conflicts.
    fn needs(&self, marker: &Marker<'_>) -> bool {
        let name = &marker.column.name;
        let always_holds =
            |condition: &Condition| condition.test.as_ref().is_some_and(|test| marker.passes_when_published(test));
        let is_key = self.index.keys.contains(name) && !marker.is_guessed;
        is_key || self.computed_from.contains(&name) || !self.conditions_on(name).all(always_holds)
    }

    fn conditions_on(&self, column: &str) -> impl Iterator<Item = &Condition> {
        self.conditions.iter().filter(move |condition| condition.reads(column))
    }
}

/// Returns whether a function returns a new value each time. `uuid_generate_v5` and `uuid_nil` do not.
fn is_generator(function: &str) -> bool {
    let is_repeatable = ["v3", "v5", "_nil"].iter().any(|ending| function.ends_with(ending));
    function == "nextval" || (function.contains("uuid") && !is_repeatable)
}
