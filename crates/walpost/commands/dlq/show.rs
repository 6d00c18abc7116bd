//! Formats one dead letter as text for `walpost dlq show`.

use walpost_core::dlq::DeadLetter;
use walpost_core::dlq::admin::{CauseKind, Listed, State};
use walpost_core::problem::hint::Hint;
use walpost_core::protocol::pgoutput::{Cell, Message};
use walpost_core::record::Record;
use walpost_core::router::own_headers::TYPE_HEADER;

use super::reason::ShownReason;
use super::table::{age, printable};
use crate::config::Settings;

/// The maximum number of payload bytes to print.
const PAYLOAD_BYTES: usize = 2 << 10;

/// The maximum number of bytes to print for a column, key or header.
const VALUE_BYTES: usize = 200;

/// Returns the lines that describe the dead letter, its record and its row. `payload_bytes` is the size of the
/// payload before it was masked.
pub(super) fn lines(settings: &Settings, listed: &Listed, entry: &DeadLetter, payload_bytes: usize) -> Vec<Hint> {
    let mut lines = metadata_lines(settings, listed);
    if let Some(record) = &entry.record {
        lines.extend(record_lines(record));
        match record.value.as_deref() {
            None if entry.row.reference.is_some() || is_cleared(listed, entry) => {
                lines.push("  payload:    not kept".into());
            }
            None => lines.push("  payload:    none (tombstone)".into()),
            Some(payload) => lines.extend(payload_lines(payload, payload_bytes, listed.id)),
        }
    }
    if is_cleared(listed, entry) {
        lines.push("row:        removed when it was sent".into());
        return lines;
    }
    lines.extend(row_lines(entry).into_iter().map(Hint::new));
    if entry.row.reference.is_some() {
        lines.push(
            Hint::new(format!(
                "kept:       a reference only; to read the full row from {}, if it still exists, run: ",
                printable(&entry.table.to_string())
            ))
            .walpost(format!("dlq show {} --fetch", listed.id)),
        );
    }
    lines
}

/// Returns whether the row could not be routed, and a replay would use the stored copy without `--changed`.
pub(super) fn may_need_correction(listed: &Listed, entry: &DeadLetter) -> bool {
    let is_unroutable = entry.record.is_none() && listed.state == State::Waiting && listed.cause == CauseKind::Row;
    is_unroutable && entry.row.reference.is_none()
}

/// Returns whether this is a deferred row, or one behind it, whose content was removed when it was sent.
pub(super) fn is_cleared(listed: &Listed, entry: &DeadLetter) -> bool {
    listed.state == State::Sent && entry.row.insert.is_empty()
}

fn metadata_lines(settings: &Settings, listed: &Listed) -> Vec<Hint> {
    let text =
        |text: &Option<String>| text.as_deref().map_or_else(|| "none".to_owned(), |text| value(Some(text.as_bytes())));
    let reason = ShownReason::of(settings, listed).to_line();
    let stored = &listed.stored;
    let mut lines = vec![
        Hint::new(format!("dlq entry:  {}", listed.id)),
        Hint::new(format!("state:      {}", listed.name())),
        Hint::new(format!("cause:      {}: ", super::table::shown_cause(listed.cause))).append(reason),
    ];
    let details = [
        format!(
            "added:      {} ({} ago), tried {}, last attempt {}",
            stored.first_at.to_rfc3339(),
            age(listed.age.unwrap_or_default()),
            times(listed.attempts),
            stored.last_at.to_rfc3339()
        ),
        format!("outbox:     {}", printable(&listed.outbox.to_string())),
        format!("event id:   {}", text(&listed.event_id)),
        format!("route:      {}", text(&listed.route)),
        format!("key:        {}", text(&listed.key)),
        format!("committed:  {}", stored.commit_time.to_rfc3339()),
        format!(
            "position:   insert {} of the transaction that commits at {} on timeline {}",
            stored.ordinal, stored.commit_lsn, stored.timeline
        ),
    ];
    lines.extend(details.map(Hint::new));
    if let Some(by) = &stored.marked_by {
        let at = stored.marked_at.map(|at| format!("{} ", at.to_rfc3339())).unwrap_or_default();
        lines.push(format!("marked:     {at}by {}", printable(by)).into());
    }
    if let Some(at) = stored.ended_at {
        lines.push(format!("ended:      {}", at.to_rfc3339()).into());
    }
    lines
}

fn times(count: i64) -> String {
    if count == 1 { "once".to_owned() } else { format!("{count} times") }
}

fn record_lines(record: &Record) -> Vec<Hint> {
    let partition = record.partition.map_or_else(|| "chosen by key".to_owned(), |partition| partition.to_string());
    let fields = [
        "record:".to_owned(),
        format!("  topic:      {}", printable(&record.topic)),
        format!("  partition:  {partition}"),
        format!("  key:        {}", value(record.key.as_deref())),
        format!("  timestamp:  {} ms since 1970 (UTC)", record.timestamp_ms),
    ];
    let mut lines = Vec::from(fields.map(Hint::new));
    // The relay added that header for itself, and it is never sent.
    for header in record.headers.iter().filter(|header| *header.name != *TYPE_HEADER) {
        lines.push(format!("  header:     {} = {}", printable(&header.name), value(header.value.as_deref())).into());
    }
    lines
}

/// Formats the start of the payload as one escaped line, so that it cannot imitate the report's own lines.
fn payload_lines(payload: &[u8], real_bytes: usize, id: i64) -> Vec<Hint> {
    let shown = payload.get(..PAYLOAD_BYTES).unwrap_or(payload);
    let cut = if shown.len() < payload.len() {
        Hint::new(format!(", showing the first {}; to see all of it, run: ", shown.len()))
            .walpost(format!("dlq show {id} --payload"))
    } else {
        Hint::default()
    };
    let heading = Hint::new(format!("  payload:    {real_bytes} bytes")).append(cut);
    vec![heading, Hint::new(format!("    {}", printable(&text_or_hex(shown))))]
}

/// Returns the whole payload, line by line, with control characters escaped.
pub(super) fn payload_for_terminal(payload: &[u8]) -> Vec<String> {
    text_or_hex(payload).split('\n').map(printable).collect()
}

fn row_lines(entry: &DeadLetter) -> Vec<String> {
    let Some(cells) = cells(entry) else {
        return vec!["row:        cannot be decoded".to_owned()];
    };
    let column = |(name, bytes): NamedCell<'_>| format!("  {}: {}", printable(name), value(bytes));
    std::iter::once("row:".to_owned()).chain(cells.into_iter().map(column)).collect()
}

/// A column's name and its value.
type NamedCell<'a> = (&'a str, Option<&'a [u8]>);

/// Returns the row's columns in order, or only its key columns if the dead letter stores a reference. Returns `None` if
/// the stored row is not valid pgoutput.
pub(super) fn cells(entry: &DeadLetter) -> Option<Vec<NamedCell<'_>>> {
    let Ok(Message::Relation(relation)) = &Message::parse(&entry.row.relation) else { return None };
    let Ok(Message::Insert(insert)) = &Message::parse(&entry.row.insert) else { return None };
    let cells = relation.columns.iter().zip(&insert.new.cells);
    let is_kept = |(_, cell): &(_, &Cell<'_>)| **cell != Cell::Unchanged;
    Some(cells.filter(is_kept).map(|(column, cell)| (column.name, cell.bytes())).collect())
}

/// Formats a value on one line, truncated to `VALUE_BYTES`.
pub(super) fn value(bytes: Option<&[u8]>) -> String {
    let Some(bytes) = bytes else { return "NULL".to_owned() };
    match bytes.get(..VALUE_BYTES) {
        Some(start) if bytes.len() > VALUE_BYTES => {
            format!("{}… ({} bytes)", printable(&text_or_hex(start)), bytes.len())
        }
        _ => printable(&text_or_hex(bytes)),
    }
}

/// Formats valid UTF-8 as text, dropping an incomplete final character. Formats anything else in `bytea` hex format.
pub(in crate::commands) fn text_or_hex(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) => text.to_owned(),
        Err(error) if error.error_len().is_none() => {
            String::from_utf8_lossy(bytes.get(..error.valid_up_to()).unwrap_or_default()).into_owned()
        }
        Err(_) => format!("\\x{}", hex::encode(bytes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terminal_payload_keeps_newlines_and_escapes_other_controls() {
        assert_eq!(payload_for_terminal(b"a\x1b[2J\nb\r"), [r"a\u{1b}[2J", r"b\r"]);
    }

    #[test]
    fn values_are_text_or_hex_and_truncated_when_long() {
        let long = "ä".repeat(150);
        for (bytes, expected) in [
            (None, "NULL".to_owned()),
            (Some(&b""[..]), String::new()),
            (Some("größe\n".as_bytes()), r"größe\n".to_owned()),
            (Some(b"\xff\x00"), r"\xff00".to_owned()),
            (Some(long.as_bytes()), format!("{}… (300 bytes)", "ä".repeat(100))),
        ] {
            assert_eq!(value(bytes), expected);
        }
        // Valid text followed by an incomplete character.
        assert_eq!(text_or_hex(b"ab\xc3"), "ab");
    }
}
