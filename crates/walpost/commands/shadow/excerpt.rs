//! Shows where two records differ.

use walpost_core::record::Record;
use walpost_kafka::Consumed;

use crate::compare::{self, Header, Part};

/// How many bytes are shown before the first difference, and in all.
const CONTEXT: usize = 20;
const LENGTH: usize = 70;

/// Returns two lines for each part: walpost's version and the topic's.
pub(super) fn describe(parts: &[Part], ours: &Record, theirs: &Consumed<'_>) -> String {
    let lines = |part: &Part| {
        let (name, [ours, theirs]) = match part {
            Part::Key => ("key", excerpts([ours.key.as_deref(), theirs.key])),
            Part::Value => ("value", excerpts([ours.value.as_deref(), theirs.value])),
            Part::Headers => {
                let (ours, theirs) = (joined(&compare::headers_of(ours)), joined(&theirs.headers));
                ("headers", excerpts([Some(&ours), Some(&theirs)]))
            }
            Part::Timestamp => ("timestamp", [ours.timestamp_ms, theirs.timestamp_ms].map(|time| time.to_string())),
            Part::Partition => ("partition", [ours.partition.unwrap_or(-1), theirs.partition].map(|at| at.to_string())),
        };
        format!("{name} from walpost: {ours}\n{name} in the topic: {theirs}")
    };
    parts.iter().map(lines).collect::<Vec<_>>().join("\n")
}

fn joined(headers: &[Header<'_>]) -> Vec<u8> {
    let text = |(name, value): Header<'_>| [name.as_bytes(), b"=", value.unwrap_or(b"(null)")].concat();
    compare::comparable(headers).into_iter().map(text).collect::<Vec<_>>().join(&b", "[..])
}

/// Returns both values around their first difference, with unprintable bytes escaped.
fn excerpts(values: [Option<&[u8]>; 2]) -> [String; 2] {
    let [ours, theirs] = values.map(Option::unwrap_or_default);
    let same = ours.iter().zip(theirs).take_while(|(a, b)| a == b).count();
    let start = if ours.len().max(theirs.len()) <= LENGTH { 0 } else { same.saturating_sub(CONTEXT) };
    values.map(|value| {
        let Some(value) = value else { return "(null)".to_owned() };
        let end = value.len().min(start + LENGTH);
        let dots = |is_cut| if is_cut { "…" } else { "" };
        let escaped = |byte: &u8| {
            if matches!(byte, b' '..=b'~') { char::from(*byte).to_string() } else { format!("\\x{byte:02x}") }
        };
        format!(
            "{}{}{}",
            dots(start > 0),
            value[start..end].iter().map(escaped).collect::<String>(),
            dots(end < value.len())
        )
    })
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
