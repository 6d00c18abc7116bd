//! Parses `table.fields.additional.placement`, a comma-separated list of `column:header|partition|envelope[:alias]`.

use std::sync::Arc;

/// Where an additional column goes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement {
    /// The column.
    pub column: String,
    /// Where its value goes.
    pub target: Target,
}

/// The place of an additional column in the record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// A header with this name.
    Header(Arc<str>),
    /// The partition number.
    Partition,
    /// An envelope field with this name.
    Envelope(Arc<str>),
}

impl Placement {
    /// Parses the list as Debezium does. It ignores whitespace around each part, trailing commas, an empty alias, and
    /// the alias of a partition.
    ///
    /// # Errors
    /// Returns a message that names the invalid entry. (Debezium accepts an unknown placement at startup and then fails
    /// on every row.)
    pub fn parse_list(text: &str) -> Result<Vec<Self>, String> {
        let mut entries: Vec<&str> = text.split(',').collect();
        while entries.len() > 1 && entries.last().is_some_and(|last| last.trim().is_empty()) {
            entries.pop();
        }
        entries.into_iter().enumerate().map(|(index, entry)| Self::parse(entry, index + 1)).collect()
    }

    fn parse(entry: &str, number: usize) -> Result<Self, String> {
        let parts: Vec<&str> = entry.split(':').map(str::trim).collect();
        let (column, place, alias) = match parts.as_slice() {
            [column, place] => (*column, *place, ""),
            [column, place, alias] => (*column, *place, *alias),
            _ => {
                return Err(format!(
                    "entry {number} (\"{}\") is malformed; write column:placement[:alias]",
                    entry.trim()
                ));
            }
        };
        if column.is_empty() {
            return Err(format!("entry {number} (\"{}\") has no column name", entry.trim()));
        }
        let name = || Arc::from(if alias.is_empty() { column } else { alias });
        let target = match place.to_ascii_lowercase().as_str() {
            "header" => Target::Header(name()),
            "partition" => Target::Partition,
            "envelope" => Target::Envelope(name()),
            _ => {
                return Err(format!(
                    "unknown placement \"{place}\" in entry {number} (\"{}\"); write header, partition or envelope",
                    entry.trim()
                ));
            }
        };
        Ok(Self { column: column.to_owned(), target })
    }

    pub(super) fn is_envelope(&self) -> bool {
        matches!(self.target, Target::Envelope(_))
    }
}

#[cfg(test)]
mod tests {
    use super::{Placement, Target};

    fn header(column: &str, name: &str) -> Placement {
        Placement { column: column.to_owned(), target: Target::Header(name.into()) }
    }

    #[test]
    fn parses_entries_like_debezium() {
        let partition = Placement { column: "part".to_owned(), target: Target::Partition };
        let envelope = Placement { column: "type".to_owned(), target: Target::Envelope("kind".into()) };
        let cases = [
            ("type:header", vec![header("type", "type")]),
            ("type:header:eventType", vec![header("type", "eventType")]),
            ("type:HEADER", vec![header("type", "type")]),
            ("type:header:", vec![header("type", "type")]),
            ("type:header: my alias ", vec![header("type", "my alias")]),
            ("type:header,", vec![header("type", "type")]),
            (" type : HEADER : eventType , id:header,", vec![header("type", "eventType"), header("id", "id")]),
            ("id:header,id:header", vec![header("id", "id"), header("id", "id")]),
            ("Type:header", vec![header("Type", "Type")]),
            ("part:partition", vec![partition.clone()]),
            ("part:Partition:foo", vec![partition]),
            ("type:envelope:kind", vec![envelope]),
        ];
        for (text, expected) in cases {
            assert_eq!(Placement::parse_list(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn errors_name_the_invalid_entry() {
        let cases = [
            ("", "entry 1"),
            ("type", "entry 1 (\"type\")"),
            ("type:header:a:b", "entry 1 (\"type:header:a:b\")"),
            (":header", "has no column name"),
            ("id:header,type:foo", "\"foo\" in entry 2"),
            ("id:header,,type:header", "entry 2"),
            ("type:headr", "header, partition or envelope"),
        ];
        for (text, expected) in cases {
            let error = Placement::parse_list(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
