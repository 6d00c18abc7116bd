//! Shows where two records differ.

use walpost_core::record::Record;
use walpost_kafka::Consumed;

use crate::compare::{self, Header, Part};

/// How many bytes are shown before the first difference, and in all.
const CONTEXT: usize = 20;
const LENGTH: usize = 70;

/// Returns two lines for each part: walpost's version and the topic's.
pub(super) fn describe(parts: &[Part], ours: &Record, theirs: &Consumed<'_>) -> String {
    let mut lines = Vec::new();
    for part in parts {
        let name = match part {
            Part::Key => "key",
            Part::Value => "value",
            Part::Headers => "headers",
            Part::Timestamp => "timestamp",
            Part::Partition => "partition",
        };
        let [our_text, their_text] = versions(part, ours, theirs);
        lines.push(format!("{name} from walpost: {our_text}"));
        lines.push(format!("{name} in the topic: {their_text}"));
    }
    lines.join("\n")
}

/// Returns walpost's version of a part, and the topic's.
fn versions(part: &Part, ours: &Record, theirs: &Consumed<'_>) -> [String; 2] {
    match part {
        Part::Key => excerpts([ours.key.as_deref(), theirs.key]),
        Part::Value => excerpts([ours.value.as_deref(), theirs.value]),
        Part::Headers => {
            let our_headers = joined(&compare::headers_of(ours));
            let their_headers = joined(&theirs.headers);
            excerpts([Some(&our_headers), Some(&their_headers)])
        }
        Part::Timestamp => [ours.timestamp_ms.to_string(), theirs.timestamp_ms.to_string()],
        Part::Partition => {
            let our_partition = ours.partition.unwrap_or(-1);
            [our_partition.to_string(), theirs.partition.to_string()]
        }
    }
}

/// Formats headers as `name=value, name=value`.
fn joined(headers: &[Header<'_>]) -> Vec<u8> {
    let mut text = Vec::new();
    for (name, value) in compare::comparable(headers) {
        if !text.is_empty() {
            text.extend_from_slice(b", ");
        }
        text.extend_from_slice(name.as_bytes());
        text.push(b'=');
        text.extend_from_slice(value.unwrap_or(b"(null)"));
    }
    text
}

/// Returns both values around their first difference, with unprintable bytes escaped.
fn excerpts(values: [Option<&[u8]>; 2]) -> [String; 2] {
    let [ours, theirs] = values.map(Option::unwrap_or_default);
    let pairs = ours.iter().zip(theirs);
    let equal_bytes = pairs.take_while(|(a, b)| a == b).count();
    let are_short = ours.len() <= LENGTH && theirs.len() <= LENGTH;
    let start = if are_short { 0 } else { equal_bytes.saturating_sub(CONTEXT) };
    values.map(|value| excerpt(value, start))
}

fn excerpt(value: Option<&[u8]>, start: usize) -> String {
    let Some(value) = value else { return "(null)".to_owned() };
    let end = value.len().min(start + LENGTH);
    let mut text = String::new();
    if start > 0 {
        text.push('…');
    }
    for &byte in &value[start..end] {
        match byte {
            b' '..=b'~' => text.push(char::from(byte)),
            _ => text += &format!("\\x{byte:02x}"),
        }
    }
    if end < value.len() {
        text.push('…');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_the_bytes_around_the_first_difference() {
        let (same, rest) = ("a".repeat(30), "z".repeat(60));
        let [ours, theirs] = [format!("{same}\x1b{rest}"), same.clone()];
        let expected = [format!("…{}\\x1b{}…", &same[10..], &rest[11..]), format!("…{}", &same[10..])];
        assert_eq!(excerpts([Some(ours.as_bytes()), Some(theirs.as_bytes())]), expected);
        assert_eq!(excerpts([None, Some(b"")]), ["(null)", ""]);
    }
}
