//! Finds the conventions of a hand-written outbox that walpost would not follow, such as cancelled rows.

use walpost_postgres::internal::sample::is_zero_time;

use super::draft::Draft;
use super::facts::{Facts, normalized};
use super::file::Outbox;
use super::state::{Marking, State};
use crate::operations::rows::tables::{is_timestamp, usual_time_column};
use crate::wall_clock::wall_clock;

/// How the name of a time starts before which a row must not be published.
const SCHEDULES: &str = "available schedule due visible notbefore runat deliverat deliverafter sendat sendafter \
                         publishat publishafter processat processafter next retryat retryafter";

/// How the name of a column starts that is set if a row must never be published.
const CANCELLATIONS: &str = "cancel iscancel deleted isdeleted discarded";

pub(super) fn write(draft: &mut Draft, outbox: &Outbox<'_>, is_polling: bool, with_backfill: bool) {
    if outbox.library.is_some() {
        return;
    }
    let facts = outbox.facts;
    let mut doubts = Vec::new();
    for column in facts.columns() {
        let is_named = |starts: &str| starts.split(' ').any(|start| normalized(column).starts_with(start));
        if is_named(SCHEDULES) && is_timestamp(&facts.table, column) {
            match schedule(facts, column, is_polling) {
                Some(text) if has_future_time(facts, column) => doubts.push(text),
                Some(text) => draft.check(&text),
                None => {}
            }
        } else if is_named(CANCELLATIONS) && facts.values(column).iter().any(|value| !matches!(*value, "f" | "0")) {
            doubts.push(format!("walpost publishes a row even if \"{column}\" is set."));
        }
    }
    if let State::Column { column, marking: Marking::Time, .. } = &outbox.state
        && (is_polling || with_backfill)
    {
        doubts.extend(false_mark(facts, column));
    }
    if !doubts.is_empty() {
        draft.decide("rows", &doubts.join(" "));
    }
}

fn has_future_time(facts: &Facts, column: &str) -> bool {
    let now = wall_clock().to_rfc3339().replace('T', " ");
    facts.values(column).iter().any(|time| **time > *now)
}

fn schedule(facts: &Facts, column: &str, is_polling: bool) -> Option<String> {
    if !is_polling || column != "next_attempt_at" || !facts.is_nullable(column) {
        return Some(format!(
            "walpost does not wait for the time in \"{column}\". Poll mode does, if next_attempt_at under \
             [poll.columns] names a nullable column."
        ));
    }
    (!facts.is_integer("attempt_count")).then(|| {
        format!(
            "later events overtake a row that waits for \"{column}\", unless it counts as a retry. Name the column \
             with its attempts as attempt_count under [poll.columns]."
        )
    })
}

/// Describes values of the column for the time of publication that the application seems to have written.
fn false_mark(facts: &Facts, column: &str) -> Option<String> {
    if facts.values(column).into_iter().any(is_zero_time) {
        return Some(format!("walpost skips the rows with a zero time in \"{column}\". Set it to NULL."));
    }
    let inserted = usual_time_column(&facts.table).filter(|inserted| *inserted != column)?;
    let is_copy = !facts.values(column).is_empty() && facts.cells(column) == facts.cells(inserted);
    is_copy.then(|| format!("\"{column}\" always equals \"{inserted}\", so every row would count as published."))
}
