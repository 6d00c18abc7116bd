//! A name with placeholders, such as a routing key.

use std::borrow::Cow;
use std::fmt;

use sha2::{Digest as _, Sha256};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::record::Record;
use walpost_core::router::own_headers::TYPE_HEADER;
use walpost_core::util::options::OptionError;

use crate::{Key, SendError, ValueType, Values};

/// The key for the number of partitions.
pub const PARTITIONS_KEY: Key = Key {
    name: "partitions",
    value: ValueType::Number { default: 0, max: 1024 },
    is_required: false,
    samples: ["8", "16"],
    doc: &["The number of partitions. Required with `{partition}`. See [Addresses](destinations.md#addresses)."],
};

/// What a record fills in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Placeholder {
    /// Its topic.
    Topic,
    /// Its key.
    Key,
    /// Its event's type.
    Type,
    /// A hash of its key.
    Partition,
}

impl Placeholder {
    /// All of them.
    pub const ALL: &[Self] = &[Self::Topic, Self::Key, Self::Type, Self::Partition];

    /// Returns how a template spells it.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            Self::Topic => "{topic}",
            Self::Key => "{key}",
            Self::Type => "{type}",
            Self::Partition => "{partition}",
        }
    }
}

/// Returns whether a key of a destination makes the records need their type.
#[must_use]
pub fn uses_type(key: &str, value: &str) -> bool {
    matches!(key, "url" | "routing_key" | "subject") && value.contains(Placeholder::Type.text())
}

/// Returns whether a key of a destination makes the address depend on a record's key.
#[must_use]
pub fn uses_key(key: &str, value: &str) -> bool {
    let has_placeholder = [Placeholder::Key, Placeholder::Partition].iter().any(|one| value.contains(one.text()));
    matches!(key, "url" | "routing_key" | "subject" | "stream") && has_placeholder
}

/// A name in which placeholders stand for parts of a record.
#[derive(Debug, Clone)]
pub struct Template {
    start: String,
    /// Each placeholder, and the text after it.
    rest: Vec<(Placeholder, String)>,
    partitions: u32,
}

impl Template {
    /// Parses the value of an option that may contain these placeholders. `values` is its section.
    ///
    /// # Errors
    /// It has other braces, or only one of `{partition}` and `partitions` is set.
    pub fn parse(
        option: &'static str,
        text: &str,
        allowed: &[Placeholder],
        values: &Values,
    ) -> Result<Self, OptionError> {
        let unknown = || {
            let names: Vec<&str> = allowed.iter().map(|placeholder| placeholder.text()).collect();
            OptionError::new(option, format!("it has an unknown placeholder; use only {}", names.join(", ")))
        };
        let mut parts = text.split('{');
        let start = parts.next().unwrap_or_default().to_owned();
        let mut rest = Vec::new();
        for part in parts {
            let after = |placeholder: &Placeholder| {
                Some((*placeholder, part.strip_prefix(&placeholder.text()[1..])?.to_owned()))
            };
            rest.push(allowed.iter().find_map(after).ok_or_else(unknown)?);
        }
        if text.matches('}').count() != rest.len() {
            return Err(unknown());
        }
        let template = Self { start, rest, partitions: values.number(PARTITIONS_KEY.name) };
        match (template.has(Placeholder::Partition), template.partitions) {
            (true, 0) => {
                let reason =
                    Problem::new(codes::CONFIG_MISSING_KEY, "{partition} needs a number").hint("set partitions");
                Err(OptionError::new(option, reason))
            }
            (false, 1..) if allowed.contains(&Placeholder::Partition) => {
                let reason = Problem::new(codes::CONFIG_CONFLICT, "this key has no effect")
                    .hint(format!("write {{partition}} in {option}"));
                Err(OptionError::new(PARTITIONS_KEY.name, reason))
            }
            _ => Ok(template),
        }
    }

    /// Returns the name, unless it depends on the record.
    #[must_use]
    pub fn fixed(&self) -> Option<&str> {
        self.rest.is_empty().then_some(&self.start)
    }

    /// Returns whether the name has this placeholder.
    #[must_use]
    pub fn has(&self, placeholder: Placeholder) -> bool {
        self.rest.iter().any(|(other, _)| *other == placeholder)
    }

    /// Fills in a topic, and leaves the other placeholders.
    #[must_use]
    pub fn for_topic(&self, topic: &str) -> String {
        let mut name = self.start.clone();
        for (placeholder, after) in &self.rest {
            name += if *placeholder == Placeholder::Topic { topic } else { placeholder.text() };
            name += after;
        }
        name
    }

    /// Fills in a topic and each of its partitions, and leaves the other placeholders.
    #[must_use]
    pub fn all_for_topic(&self, topic: &str) -> Vec<String> {
        (0..self.partitions.max(1)).map(|number| self.for_partition(topic, number)).collect()
    }

    /// Fills in a topic and a partition, and leaves the other placeholders.
    #[must_use]
    pub fn for_partition(&self, topic: &str, number: u32) -> String {
        self.for_topic(topic).replace(Placeholder::Partition.text(), &number.to_string())
    }

    /// Returns a record's partition, or 0 if the name has none.
    #[must_use]
    pub fn partition_of(&self, record: &Record) -> u32 {
        if self.partitions == 0 {
            return 0;
        }
        partition(record.key.as_deref().or_else(|| header(record, "id")).unwrap_or_default(), self.partitions)
    }

    /// Fills in a record. `escape` turns a value into text that means nothing to the destination.
    ///
    /// # Errors
    /// The record has no type, or `escape` refuses a value.
    pub fn fill(
        &self,
        record: &Record,
        escape: impl Fn(&[u8]) -> Result<Cow<'_, str>, &'static str>,
    ) -> Result<String, SendError> {
        let mut name = self.start.clone();
        for (placeholder, after) in &self.rest {
            let value = match placeholder {
                Placeholder::Topic => Ok(Cow::from(&*record.topic)),
                Placeholder::Key => escape(record.key.as_deref().unwrap_or_default()),
                Placeholder::Type => header(record, TYPE_HEADER).ok_or("is NULL").and_then(&escape),
                Placeholder::Partition => Ok(self.partition_of(record).to_string().into()),
            };
            name +=
                &value.map_err(|cause| SendError::unfit(&format!("its value for {} {cause}", placeholder.text())))?;
            name += after;
        }
        Ok(name)
    }
}

fn header<'a>(record: &'a Record, name: &str) -> Option<&'a [u8]> {
    record.headers.iter().rfind(|header| *header.name == *name)?.value.as_deref()
}

/// The manual states this function, so it must not change in a later release.
fn partition(key: &[u8], partitions: u32) -> u32 {
    u32::from_be_bytes(Sha256::digest(key).first_chunk().copied().unwrap_or_default()) % partitions
}

impl fmt::Display for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.for_topic(Placeholder::Topic.text()))
    }
}

#[cfg(test)]
mod tests {
    use walpost_core::record::Header;

    use super::*;
    use crate::message::tests::record;

    fn parse(text: &str, partitions: &str) -> Result<Template, OptionError> {
        Template::parse("name", text, Placeholder::ALL, &[("partitions", partitions)].into())
    }

    #[test]
    fn values_stay_text_and_the_partition_is_that_of_the_manual() {
        let template = parse("{topic}.{key}.{type}.{partition}", "1000").unwrap();
        let fill = |record: &Record| template.fill(record, |value| Ok(String::from_utf8_lossy(value)));
        let mut record = record(1, "abc");
        assert!(fill(&record).unwrap_err().message.to_string().contains("{type} is NULL"));
        record.headers.push(Header { name: TYPE_HEADER.into(), value: Some("{key}".into()) });
        // The SHA-256 hash of "abc" starts with ba7816bf, which is 3128432319.
        assert_eq!(fill(&record).unwrap(), "orders.abc.{key}.319");
        assert_eq!(parse("{topic}:{partition}", "2").unwrap().all_for_topic("t"), ["t:0", "t:1"]);
    }

    #[test]
    fn unknown_and_incomplete_placeholders_are_refused() {
        for (text, partitions) in [("{other}", "0"), ("{topic", "0"), ("a}", "0"), ("{partition}", "0"), ("{key}", "2")]
        {
            assert!(parse(text, partitions).is_err(), "{text}");
        }
    }
}
