//! Asks which of the existing rows are published, and counts what the proposed answer would do to them.
//!
//! No name or value proves that. An application may set `published_at` itself, and a previous relay may have given up
//! on a row, or have waited for its time.

use walpost_core::connect::postgres_text::Kind;
use walpost_postgres::admin::discovery::{self, Conditions, Counts};
use walpost_postgres::client::identifier::{quote_identifier, quote_literal};
use walpost_postgres::client::sql::Session;
use walpost_postgres::{Error, set_up};

use super::backfill;
use super::draft::listed;
use super::file::{Outbox, Request};
use super::poll::{self, StatusValues};
use super::state::{Marking, State};
use crate::config::time_zone;

/// Returns the text of the DECIDE comment, unless the file publishes no existing row or their states are known.
pub(super) async fn question(
    sql: &Session,
    outbox: &Outbox<'_>,
    request: &Request<'_>,
) -> Result<Option<String>, Error> {
    if !request.is_polling && !request.with_backfill {
        return Ok(None);
    }
    let Some(doubt) = doubt(sql, outbox, request).await? else { return Ok(None) };
    let (proposal, conditions) = if request.is_polling { when_polled(outbox) } else { when_backfilled(outbox) };
    let mut sentences = vec![doubt, format!("The proposal: {proposal}.")];
    let order = outbox.time_column().or(outbox.order_column().filter(|column| outbox.facts.is_integer(column)));
    sentences.push(match discovery::count(sql, &outbox.facts.name, &conditions, order).await? {
        Some(counts) => consequences(&counts, order, request.is_polling),
        None => format!("The rows could not be counted. Those that would go out match: {}.", conditions.pending),
    });
    let unused = outbox.unused_columns(request);
    if !unused.is_empty() {
        sentences.push(format!("walpost ignores {}, even if they delay, cancel or give up a row.", listed(unused)));
    }
    Ok(Some(sentences.join(" ")))
}

/// Returns why the states of the rows are not known.
async fn doubt(sql: &Session, outbox: &Outbox<'_>, request: &Request<'_>) -> Result<Option<String>, Error> {
    let facts = outbox.facts;
    let Some(library) = outbox.library else {
        // This table of walpost has no state, and a backfill of it can only mean all rows.
        let is_own = facts.table.columns == set_up::reference_table().columns;
        let is_clear = (request.is_polling && poll::is_debezium_table(facts))
            || (is_own && !(request.is_polling && facts.has_rows));
        return Ok((!is_clear).then(|| "walpost cannot know which rows are published.".to_owned()));
    };
    let Some(state) = &outbox.state else { return Ok(library.unknown_state.clone().filter(|_| facts.has_rows)) };
    if let Marking::Values(statuses) = &state.marking {
        return Ok(statuses.doubt(&state.column));
    }
    let condition = library.state.as_ref().and_then(|state| state.condition.as_ref());
    let Some(condition) = condition.filter(|_| request.is_polling) else { return Ok(None) };
    let mut given_up = when_polled(outbox).1;
    given_up.pending += &format!(" AND NOT ({condition})");
    let counts = discovery::count(sql, &facts.name, &given_up, None).await?;
    let doubt = format!("poll mode also publishes the rows that {} has given up.", library.name);
    Ok(counts.is_none_or(|counts| counts.pending > 0).then_some(doubt))
}

fn when_backfilled(outbox: &Outbox<'_>) -> (String, Conditions) {
    let Some(pending) = backfill::condition(outbox) else { return all_pending() };
    let proposal = format!("only the rows with {pending} are unpublished");
    (proposal, Conditions { sent: format!("({pending}) IS NOT TRUE"), pending, dead: "false".to_owned() })
}

fn when_polled(outbox: &Outbox<'_>) -> (String, Conditions) {
    let (proposal, mut conditions) = outbox.state.as_ref().map_or_else(all_pending, |state| by_state(outbox, state));
    if poll::is_usable(outbox.facts, "next_attempt_at") {
        let is_local = outbox.facts.kind("next_attempt_at") == Some(Kind::Timestamp);
        let zone = outbox.zone().and_then(time_zone::find);
        let zone = quote_literal(zone.as_ref().map_or("UTC", |zone| zone.name()));
        let now = if is_local { format!("now() AT TIME ZONE {zone}") } else { "now()".to_owned() };
        conditions.pending += &format!(" AND coalesce(next_attempt_at <= {now}, true)");
    }
    (proposal, conditions)
}

fn all_pending() -> (String, Conditions) {
    let conditions = Conditions { pending: "true".to_owned(), sent: "false".to_owned(), dead: "false".to_owned() };
    ("no column marks the published rows".to_owned(), conditions)
}

fn by_state(outbox: &Outbox<'_>, state: &State) -> (String, Conditions) {
    let column = quote_identifier(&state.column);
    let mut conditions = all_pending().1;
    conditions.sent = match &state.marking {
        Marking::Flag => format!("{column} IS TRUE"),
        Marking::Time => format!("{column} IS NOT NULL"),
        Marking::Values(statuses) => {
            let StatusValues { pending, processing, sent, dead } =
                StatusValues::of(outbox.facts, &state.column, statuses);
            conditions.pending =
                format!("{column}::text IN ({}, {})", quote_literal(&pending), quote_literal(&processing));
            conditions.dead = format!("{column}::text = {}", quote_literal(&dead));
            format!("{column}::text = {}", quote_literal(&sent))
        }
    };
    conditions.pending += &format!(" AND NOT ({})", conditions.sent);
    let mut written = vec![state.column.as_str()];
    written.extend(poll::sent_at(outbox).filter(|time| *time != state.column));
    let proposal = format!(
        "a row is published if {}. The relay overwrites {}, so nothing else may mark a row",
        conditions.sent.replace("::text", ""),
        listed(written)
    );
    (proposal, conditions)
}

fn consequences(counts: &Counts, order: Option<&str>, is_polling: bool) -> String {
    let Counts { all, pending, sent, dead, oldest } = counts;
    let mut text = format!("Rows that would go out now: {pending} of {all}");
    if let Some((column, value)) = order.zip(oldest.as_ref()) {
        text += &format!(", the oldest with \"{column}\" = {value}");
    }
    let consequence = if is_polling { "could be pruned" } else { "are never sent" };
    text += &format!(". Rows that would count as published, and {consequence}: {sent}.");
    if *dead > 0 {
        text += &format!(" Rows that would count as failed, and hold back the later rows of their keys: {dead}.");
    }
    let others = all - pending - sent - dead;
    if others > 0 {
        text += &format!(" Rows that would wait for their time, or whose status the relay ignores: {others}.");
    }
    text
}
