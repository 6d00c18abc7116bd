//! Writes `[outbox.backfill]`, with a condition that leaves out the published rows.

use walpost_postgres::client::identifier::{quote_identifier, quote_literal};

use super::draft::{Draft, listed};
use super::file::Outbox;
use super::state::{Marking, State};
use super::status::{Meaning, Statuses};

/// Writes the section. `question` asks the user to confirm its rows.
pub(super) fn write(draft: &mut Draft, outbox: &Outbox<'_>, question: Option<&str>) {
    draft.section("[outbox.backfill]", "Publishes the existing rows once, before streaming starts.");
    match outbox.order_column() {
        Some(column) => draft.key("order_by", column),
        None => {
            draft.is_incomplete = true;
            let text = "no column shows the order of the events. Name one, as in order_by = \"created_at\".";
            draft.decide("order_by", text);
        }
    }
    if let Some(question) = question {
        draft.decide("where", &format!("{question} Make `where` select the rows that are not published yet."));
    }
    if let Some(State { marking: Marking::Values(statuses), .. }) = &outbox.state {
        let failed = statuses.with(&[Meaning::Dead, Meaning::Unknown]);
        if !failed.is_empty() {
            draft.check(&format!("the backfill also publishes the rows with the status {}.", listed(failed)));
        }
    }
    if let Some(condition) = condition(outbox) {
        draft.comment("walpost never sets this column. With `where`, it also prunes no row from before the slot.");
        draft.key("where", &condition);
    }
}

/// Returns the SQL condition for a row that is not published, unless that is every row.
pub(super) fn condition(outbox: &Outbox<'_>) -> Option<String> {
    let State { column, marking } = outbox.state.as_ref()?;
    let name = quote_identifier(column);
    let condition = match marking {
        Marking::Flag => format!("{name} IS NOT TRUE"),
        Marking::Time => format!("{name} IS NULL"),
        Marking::Values(statuses) => unfinished(outbox, column, statuses)?,
    };
    Some(match outbox.library.and_then(|library| library.state.as_ref()?.condition.as_ref()) {
        Some(further) => format!("{condition} AND {further}"),
        None => condition,
    })
}

/// Excludes the finished rows, because listing the others could lose an event.
fn unfinished(outbox: &Outbox<'_>, column: &str, statuses: &Statuses) -> Option<String> {
    let name = quote_identifier(column);
    let literal = |value: &str| if outbox.facts.is_integer(column) { value.to_owned() } else { quote_literal(value) };
    let finished: Vec<String> = statuses.with(&[Meaning::Sent, Meaning::Skipped]).into_iter().map(literal).collect();
    if finished.is_empty() {
        return None;
    }
    let condition = format!("{name} NOT IN ({})", finished.join(", "));
    Some(if outbox.facts.is_nullable(column) { format!("({name} IS NULL OR {condition})") } else { condition })
}
