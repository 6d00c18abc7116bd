//! Writes `[outbox.backfill]`, with a condition that leaves out the published rows.

use walpost_postgres::client::identifier::{quote_identifier, quote_literal};

use super::draft::{Draft, listed};
use super::facts::Facts;
use super::file::Outbox;
use super::state::{Marking, State};
use super::status::{Meaning, Statuses};
use crate::operations::rows::tables::usual_time_column;

/// Writes the section. Unless it is requested, it is a comment, and appears only for a table with rows.
pub(super) fn write(draft: &mut Draft, outbox: &Outbox<'_>, is_requested: bool) {
    if is_requested {
        draft.section("[outbox.backfill]", "Publishes the existing rows once, before streaming starts.");
        keys(draft, outbox, Draft::decide);
    } else if outbox.facts.has_rows && order_by(outbox).is_some() {
        let mut disabled = Draft::default();
        disabled.raw("[outbox.backfill]");
        keys(&mut disabled, outbox, |draft, _, text| draft.check(text));
        draft.raw("");
        draft.comment("To publish the existing rows too, uncomment this section.");
        draft.append_disabled(&disabled);
    }
}

/// `doubt` reports what cannot be guessed.
fn keys(draft: &mut Draft, outbox: &Outbox<'_>, doubt: fn(&mut Draft, &str, &str)) {
    match order_by(outbox) {
        Some(column) => draft.key("order_by", column),
        None => {
            draft.is_incomplete = true;
            doubt(
                draft,
                "order_by",
                "no column shows the order of the events. Name one, as in order_by = \"created_at\".",
            );
        }
    }
    let set_where = |reason: &str| format!("{reason} Make `where` select the rows that are not published yet.");
    let (column, marking, column_doubt) = match &outbox.state {
        State::Column { column, marking, doubt } => (column, marking, doubt),
        State::Deleted => return,
        State::Unmarked => {
            return draft.check("no column marks the published rows, so the backfill publishes all rows.");
        }
        State::Unknown(reason) => return doubt(draft, "where", &set_where(reason)),
    };
    if let Some(reason) = column_doubt {
        doubt(draft, "where", &set_where(reason));
    } else if let Marking::Values(statuses) = marking {
        let failed = statuses.with(&[Meaning::Dead]);
        if let Some(reason) = statuses.doubt(column) {
            doubt(draft, "where", &set_where(&reason));
        } else if !failed.is_empty() {
            draft.check(&format!("the backfill also publishes the rows with the status {}.", listed(failed)));
        }
    }
    let Some(mut condition) = unpublished(outbox.facts, column, marking) else { return };
    if let Some(further) = outbox.library.and_then(|library| library.state.as_ref()?.condition.as_ref()) {
        condition = format!("{condition} AND {further}");
    }
    draft.comment("walpost never sets this column. With `where`, it also prunes no row from before the slot.");
    draft.key("where", &condition);
}

fn order_by<'a>(outbox: &'a Outbox<'_>) -> Option<&'a str> {
    let Outbox { facts, mapping, .. } = outbox;
    let integer_key = facts.primary_key().filter(|key| facts.is_integer(key));
    let number = mapping.order_by.as_deref().or(facts.serial.as_deref()).or(integer_key);
    number.or(mapping.time.as_deref()).or(usual_time_column(&facts.table))
}

/// Returns the SQL condition for a row that is not published.
pub(super) fn unpublished(facts: &Facts, column: &str, marking: &Marking) -> Option<String> {
    let name = quote_identifier(column);
    Some(match marking {
        Marking::Flag => format!("{name} IS NOT TRUE"),
        Marking::InvertedFlag => format!("{name} IS NOT FALSE"),
        Marking::OtherTime if facts.is_integer(column) => format!("coalesce({name}, 0) = 0"),
        Marking::Time | Marking::OtherTime => format!("{name} IS NULL"),
        Marking::Values(statuses) => return unpublished_status(facts, column, statuses),
    })
}

fn unpublished_status(facts: &Facts, column: &str, statuses: &Statuses) -> Option<String> {
    let name = quote_identifier(column);
    let list = |values: Vec<&str>| {
        let literal = |value: &str| if facts.is_integer(column) { value.to_owned() } else { quote_literal(value) };
        values.into_iter().map(literal).collect::<Vec<_>>().join(", ")
    };
    let finished = statuses.with(&[Meaning::Sent, Meaning::Skipped]);
    let open = statuses.with(&[Meaning::Pending, Meaning::Processing, Meaning::Dead]);
    // Excluding the finished rows loses no event, but it needs the value that means sent.
    let condition = if !statuses.with(&[Meaning::Sent]).is_empty() {
        format!("{name} NOT IN ({})", list(finished))
    } else if !open.is_empty() {
        format!("{name} IN ({})", list(open))
    } else {
        return None;
    };
    Some(if facts.is_nullable(column) { format!("({name} IS NULL OR {condition})") } else { condition })
}
