//! The fields that `[sink.redis.fields]` gives an entry.

use walpost_core::record::Record;
use walpost_core::util::options::OptionError;
use walpost_sink::Values;

pub(super) const HEADER_PREFIX: &str = "header:";

/// The part of a record that a field holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Source {
    Topic,
    Key,
    Value,
    Header(String),
}

impl Source {
    /// Parses the name that a field has by default.
    pub(super) fn parse(name: &str) -> Option<Self> {
        Some(match name {
            "id" => Self::Header(name.to_owned()),
            "topic" => Self::Topic,
            "key" => Self::Key,
            "value" => Self::Value,
            _ => Self::Header(name.strip_prefix(HEADER_PREFIX).filter(|header| !header.is_empty())?.to_owned()),
        })
    }

    /// Returns this part of a record, unless it is null. Of the headers with one name, the last counts.
    fn of<'a>(&self, record: &'a Record) -> Option<&'a [u8]> {
        match self {
            Self::Topic => Some(record.topic.as_bytes()),
            Self::Key => record.key.as_deref(),
            Self::Value => record.value.as_deref(),
            Self::Header(name) => {
                let named = record.headers.iter().filter(|header| *header.name == **name);
                named.rev().find_map(|header| header.value.as_deref())
            }
        }
    }
}

/// The name and the source of each field, in order.
#[derive(Debug)]
pub(super) struct NamedFields(Vec<(String, Source)>);

impl NamedFields {
    /// Returns `None` if the entries have the default fields.
    pub(super) fn new(values: &Values) -> Result<Option<Self>, OptionError> {
        let mut fields = Vec::new();
        for (name, source) in values.ordered_section("fields") {
            let invalid = |reason: String| OptionError::new(format!("fields.{name}"), reason);
            if name.is_empty() || name.contains(char::is_control) {
                return Err(invalid("write a name without control characters".to_owned()));
            }
            let unknown = || invalid(format!("{source:?} is not id, topic, key, value or header:NAME"));
            fields.push((name.to_owned(), Source::parse(source).ok_or_else(unknown)?));
        }
        let fields = Self(fields);
        match fields.0.first() {
            None => Ok(None),
            Some(_) if fields.has(&Source::Value) => Ok(Some(fields)),
            Some((first, _)) => Err(OptionError::new(
                format!("fields.{first}"),
                "no field would have the event's payload; add one such as payload = \"value\"",
            )),
        }
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    pub(super) fn has(&self, wanted: &Source) -> bool {
        self.0.iter().any(|(_, source)| source == wanted)
    }

    pub(super) fn has_header(&self, wanted: &str) -> bool {
        self.0.iter().any(|(_, source)| matches!(source, Source::Header(name) if name == wanted))
    }

    pub(super) fn source_of(&self, field: &str) -> Option<&Source> {
        self.0.iter().find(|(name, _)| name == field).map(|(_, source)| source)
    }

    /// Returns the fields of a record. A null part has no field.
    pub(super) fn of<'a>(&'a self, record: &'a Record) -> impl Iterator<Item = (&'a str, &'a [u8])> + Clone {
        self.0.iter().filter_map(|(name, source)| Some((name.as_str(), source.of(record)?)))
    }
}
