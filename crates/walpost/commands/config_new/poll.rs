//! Writes the sections that tell poll mode where a table keeps its state.

use walpost_core::connect::postgres_text::Kind;

use super::backfill::unpublished;
use super::draft::{Draft, listed};
use super::facts::Facts;
use super::file::Outbox;
use super::state::{self, Marking, State};
use super::status::{Meaning, Statuses};
use crate::operations::rows::tables::{is_timestamp, usual_time_column};

/// Writes `[poll]`. A file for WAL mode has it too, so that it is ready for a switch.
pub(super) fn write_settings(draft: &mut Draft, outbox: &Outbox<'_>, is_polling: bool) {
    let comment = match is_polling {
        true => "If the router reads a timestamp, a scheduled event carries its due time instead.",
        false => "Keeps the due time of a scheduled event in poll mode. WAL mode ignores this section.",
    };
    draft.section("[poll]", comment);
    draft.key("due_column", &free_name(outbox.facts, "due_at"));
    if is_polling && matches!(outbox.state, State::Deleted) {
        draft.comment("The library deletes its published rows too.");
        draft.key("after_publish", "delete");
    }
}

/// Writes `[poll.columns]`, and `[poll.statuses]` if the status column needs it.
pub(super) fn write_columns(draft: &mut Draft, outbox: &Outbox<'_>) {
    let facts = outbox.facts;
    draft.section("[poll.columns]", "`walpost init` adds the columns that the table lacks.");
    id(draft, outbox);
    let existing = existing_status(draft, outbox);
    let status = existing.map_or_else(|| free_name(facts, "status"), |(column, _)| column.to_owned());
    draft.key("status", &status);
    let is_time = |column: &str| is_timestamp(&facts.table, column);
    let of_library = outbox.library.and_then(|library| facts.resolve(library.state.as_ref()?.sent_at.as_ref()?));
    // Beside a new status column, an existing time would make published rows look pending.
    let sent_at = match existing {
        Some((column, Marking::Time)) => Some(column),
        // The time may belong to the application.
        Some(_) if matches!(outbox.state, State::Column { doubt: Some(_), .. }) => None,
        Some(_) => of_library.or(state::sent_time(facts)).filter(|column| is_time(column)),
        None => None,
    };
    match sent_at {
        Some(column) => draft.key("sent_at", column),
        None if facts.kind("sent_at").is_some() => draft.key("sent_at", "walpost_sent_at"),
        None => {}
    }
    let own_columns = [
        ("attempt_count", facts.is_integer("attempt_count")),
        ("next_attempt_at", is_time("next_attempt_at") && facts.is_nullable("next_attempt_at")),
        ("last_error", facts.kind("last_error") == Some(Kind::Text) && facts.is_nullable("last_error")),
        ("claim_token", facts.is_integer("claim_token")),
    ];
    for (key, is_usable) in own_columns {
        if facts.kind(key).is_some() && !is_usable {
            draft.key(key, &free_name(facts, key));
        }
    }
    if let Some((column, Marking::Values(statuses))) = existing {
        write_statuses(draft, facts, column, statuses);
    }
}

/// Returns this name, or a variant if the table already has such a column.
fn free_name(facts: &Facts, name: &str) -> String {
    if facts.kind(name).is_some() { format!("walpost_{name}") } else { name.to_owned() }
}

fn id(draft: &mut Draft, outbox: &Outbox<'_>) {
    let facts = outbox.facts;
    if let Some(serial) = &facts.serial {
        return draft.key("id", serial);
    }
    let has_time = outbox.mapping.time.is_some() || usual_time_column(&facts.table).is_some();
    let mut text =
        "no column comes from a sequence. `walpost init` adds this one, which rewrites the table.".to_owned();
    if facts.has_rows && !has_time {
        text += " No timestamp column orders the existing rows, so let the previous relay publish them first.";
    }
    draft.check(&text);
    draft.key("id", "walpost_id");
}

/// Returns the column that the poller can keep its status in. If there is none, it says what that means for old rows.
fn existing_status<'a>(draft: &mut Draft, outbox: &'a Outbox<'_>) -> Option<(&'a str, &'a Marking)> {
    const ALL_PENDING: &str = "A new status column makes all existing rows pending.";
    let is_shared = outbox.library.and_then(|library| library.state.as_ref()).is_some_and(|state| state.is_shared);
    match &outbox.state {
        State::Column { .. } if is_shared => {}
        State::Column { column, marking: marking @ (Marking::Flag | Marking::Time | Marking::Values(_)), doubt } => {
            let effect = format!("The relay overwrites \"{column}\", and prunes the rows that it marks as published.");
            match doubt {
                Some(doubt) => draft.decide("status", &format!("{doubt} {effect} Confirm or correct the column.")),
                None if outbox.library.is_none() => draft.check(&format!("only a relay may set the status. {effect}")),
                None => {}
            }
            return Some((column, marking));
        }
        State::Column { column, marking, .. } => {
            let condition = unpublished(outbox.facts, column, marking).unwrap_or_default();
            let text = format!(
                "poll mode cannot keep its status in \"{column}\". {ALL_PENDING} After `walpost init`, set it to \
                 'sent' where NOT ({condition})."
            );
            draft.decide("status", &text);
        }
        State::Unknown(reason) if outbox.facts.has_rows => {
            let text = format!(
                "{reason} {ALL_PENDING} Name the right column, or set the published rows to 'sent' after `walpost init`."
            );
            draft.decide("status", &text);
        }
        State::Unmarked if outbox.facts.has_rows => {
            draft.check(&format!("no column marks the published rows. {ALL_PENDING}"));
        }
        _ => {}
    }
    None
}

fn write_statuses(draft: &mut Draft, facts: &Facts, column: &str, statuses: &Statuses) {
    let first = |meaning: Meaning| statuses.with(&[meaning]).first().copied();
    let is_number = facts.is_integer(column);
    let mut doubts = Vec::from_iter(statuses.doubt(column));
    let mut invented = Vec::new();
    let mut value = |meaning: Meaning, word: &str, number: i64| {
        first(meaning).map(str::to_owned).unwrap_or_else(|| {
            let value = if is_number { unused_number(statuses, number) } else { in_same_case(statuses, word) };
            invented.push((meaning, value.clone()));
            value
        })
    };
    let pending = value(Meaning::Pending, "Pending", 0);
    let sent = value(Meaning::Sent, "Sent", 1);
    let dead = value(Meaning::Dead, "Failed", -1);
    // The poller reads the rows that have either of two values.
    let open = statuses.all.iter().filter(|status| matches!(status.meaning, Meaning::Pending | Meaning::Processing));
    let mut other_open = open.filter(|status| status.value != pending);
    let processing = other_open.next().map_or(pending.as_str(), |status| &status.value);
    let unread: Vec<&str> = other_open.filter(|status| status.is_used).map(|status| status.value.as_str()).collect();
    if !unread.is_empty() {
        doubts.push(format!("poll mode does not read the rows with {}.", listed(unread)));
    }
    if facts.has_nulls(column) {
        doubts.push(format!("poll mode does not read the rows with NULL in \"{column}\"."));
    }
    let new_values = listed(invented.iter().map(|(_, value)| value.as_str()));
    let is_invented = |meaning: Meaning| invented.iter().any(|(other, _)| *other == meaning);
    if doubts.is_empty() && is_invented(Meaning::Pending) {
        doubts.push("no row shows the status of a new event. With a wrong value, nothing is published.".to_owned());
    } else if statuses.is_closed && !invented.is_empty() {
        doubts.push(format!("the type or a constraint of \"{column}\" must also allow {new_values}."));
    } else if doubts.is_empty() && is_number && is_invented(Meaning::Sent) {
        doubts.push("no row shows the number of a published event.".to_owned());
    }
    draft.section("[poll.statuses]", "");
    if !doubts.is_empty() {
        draft.decide("statuses", &format!("{} Confirm or correct the values below.", doubts.join(" ")));
    } else if !invented.is_empty() {
        draft.check(&format!("no row has {new_values} yet. The application must be able to read such rows."));
    }
    if statuses.all.iter().any(|status| status.value == dead && status.is_used) {
        draft
            .check(&format!("each row with \"{dead}\" blocks its key until you replay or drop it with `walpost dlq`."));
    }
    for (key, value) in [("pending", pending.as_str()), ("processing", processing), ("sent", &sent), ("dead", &dead)] {
        draft.key(key, value);
    }
}

/// Returns the first number from `start` that has no meaning yet. The search moves away from zero.
fn unused_number(statuses: &Statuses, start: i64) -> String {
    let is_free = |number: &String| {
        statuses.all.iter().all(|status| status.value != *number || status.meaning == Meaning::Unknown)
    };
    let step = if start < 0 { -1 } else { 1 };
    (0..).map(|distance| (start + step * distance).to_string()).find(is_free).unwrap_or_default()
}

/// Spells a capitalised word like the column's other values.
fn in_same_case(statuses: &Statuses, word: &str) -> String {
    let example = statuses.all.first().map_or("", |status| status.value.as_str());
    match (example.contains(char::is_uppercase), example.contains(char::is_lowercase)) {
        (true, true) => word.to_owned(),
        (true, false) => word.to_uppercase(),
        (false, _) => word.to_lowercase(),
    }
}
