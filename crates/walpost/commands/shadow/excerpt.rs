//! Shows where two records differ.

use walpost_core::record::Record;
use walpost_kafka::Consumed;

use super::Shadow;
use super::json::{Json, Mismatch};
use crate::compare::{self, Header, Part};

/// How many bytes are shown before the first difference, and in all.
const CONTEXT: usize = 20;
const LENGTH: usize = 70;

const HIDDEN: &str = "hidden, because an outbox has redaction rules";

/// The parts of the other relay's record.
pub(super) struct Theirs<'a> {
    pub(super) partition: i32,
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
    pub(super) headers: Vec<Header<'a>>,
    pub(super) timestamp_ms: i64,
}

impl<'a> Theirs<'a> {
    pub(super) fn of(record: &Consumed<'a>) -> Self {
        let Consumed { partition, key, value, timestamp_ms, .. } = *record;
        Self { partition, key, value, headers: record.headers.clone(), timestamp_ms }
    }
}

/// Shows differences as the options say.
#[derive(Clone, Copy)]
pub(super) struct Excerpts<'a> {
    pub(super) options: &'a Shadow,
    /// The other relay's records can have the values that walpost redacts.
    pub(super) hides_values: bool,
}

impl Excerpts<'_> {
    /// Returns two lines for each part: walpost's version and the topic's.
    pub(super) fn describe(self, parts: &[Part], ours: &Record, theirs: &Theirs<'_>) -> String {
        let mut lines = Vec::new();
        for part in parts {
            let (name, [our_text, their_text]) = match part {
                Part::Key => ("key".to_owned(), excerpts([ours.key.as_deref(), theirs.key])),
                Part::Value => self.values([ours.value.as_deref(), theirs.value]),
                Part::Headers => ("headers".to_owned(), self.headers([&compare::headers_of(ours), &theirs.headers])),
                Part::Timestamp => {
                    ("timestamp".to_owned(), [ours.timestamp_ms, theirs.timestamp_ms].map(|time| time.to_string()))
                }
                Part::Partition => {
                    let partitions = [ours.partition.unwrap_or(-1), theirs.partition];
                    ("partition".to_owned(), partitions.map(|partition| partition.to_string()))
                }
            };
            lines.push(format!("{name} from walpost: {our_text}"));
            lines.push(format!("{name} in the topic: {their_text}"));
        }
        if parts.contains(&Part::Value)
            && let [Some(ours), Some(theirs)] = self.documents([ours.value.as_deref(), theirs.value])
            && ours == theirs
        {
            lines.push("the values are equal as JSON; to compare them that way, add --as-json".to_owned());
        }
        lines.join("\n")
    }

    fn documents(self, values: [Option<&[u8]>; 2]) -> [Option<Json>; 2] {
        values.map(|value| Json::parse(value?, &self.options.ignored_members))
    }

    /// Returns the name of what differs, and both versions of it.
    fn values(self, values: [Option<&[u8]>; 2]) -> (String, [String; 2]) {
        if let [Some(ours), Some(theirs)] = self.documents(values)
            && let Some(Mismatch { path, sides }) = ours.mismatch(&theirs)
        {
            let text = |side: Option<&Json>| match side {
                None => "(missing)".to_owned(),
                Some(json) if self.hides_values => format!("({}, {HIDDEN})", json.kind()),
                Some(json) => json.text(),
            };
            let [ours, theirs] = sides.map(text);
            let name = format!("value at {}", excerpt(Some(path.as_bytes()), 0));
            return (name, excerpts([Some(ours.as_bytes()), Some(theirs.as_bytes())]));
        }
        let hidden = |value: Option<&[u8]>| format!("({} bytes, {HIDDEN})", value.unwrap_or_default().len());
        ("value".to_owned(), if self.hides_values { values.map(hidden) } else { excerpts(values) })
    }

    fn headers(self, sides: [&[Header<'_>]; 2]) -> [String; 2] {
        let has_id = compare::header(sides[1], compare::ID_HEADER).is_some();
        let [ours, theirs] = sides.map(|headers| {
            let mut headers = if has_id { compare::comparable(headers) } else { compare::foreign_headers(headers) };
            for (_, value) in headers.iter_mut().filter(|_| self.hides_values) {
                *value = Some(b"(hidden)");
            }
            if headers.is_empty() { b"(none)".to_vec() } else { joined(&headers) }
        });
        excerpts([Some(&ours), Some(&theirs)])
    }
}

/// Formats headers as `name=value, name=value`.
fn joined(headers: &[Header<'_>]) -> Vec<u8> {
    let mut text = Vec::new();
    for (name, value) in headers {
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
