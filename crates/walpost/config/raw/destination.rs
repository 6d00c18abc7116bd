//! Reads and describes `[sink.TYPE]`, by the keys that the destination declares.

use toml::Spanned;
use toml::de::{DeTable, DeValue};
use walpost_sink::{Kind, ValueType};

use super::{Key, Section, header_place};
use crate::config::field::Field;
use crate::config::finding::Place;
use crate::config::reader::{TomlReader, join};
use crate::config::value::{Millis, Properties, Property, Text, Value, parse_choice, to_property_string};
use crate::destinations::{self, SinkType};

impl Value for SinkType {
    const KIND: &'static str = destinations::NAMES;

    fn read(value: &Spanned<DeValue<'_>>, key: &str, reader: &mut TomlReader<'_>) -> Option<Self> {
        let text = Text::read(value, key, reader)?;
        parse_choice(&text.value, &destinations::choices()).map_err(|reason| reader.error(key, value, reason)).ok()
    }

    fn show(&self) -> String {
        format!("{:?}", self.word())
    }
}

/// One value or a list of values, joined with commas.
pub(in crate::config) struct List(Text);

impl Value for List {
    const KIND: &'static str = "value or list of values";

    fn read(value: &Spanned<DeValue<'_>>, key: &str, reader: &mut TomlReader<'_>) -> Option<Self> {
        let unexpanded = to_property_string(value, key, reader)?;
        Some(Self(Text { value: reader.expand(&unexpanded, key, value)?, unexpanded }))
    }

    fn show(&self) -> String {
        self.0.show()
    }
}

/// The section of one destination.
pub(in crate::config) struct Options {
    pub(in crate::config) kind: &'static Kind,
    /// `sink.TYPE`
    pub(in crate::config) key: String,
    /// `None` if the configuration lacks the section.
    pub(in crate::config) place: Option<Place>,
    pub(in crate::config) values: Vec<(ValueType, Property)>,
}

impl Options {
    pub(super) fn read(kind: &'static Kind, sink: Option<&DeTable<'_>>, reader: &mut TomlReader<'_>) -> Self {
        let section = join("sink", kind.name);
        let table = sink.and_then(|sink| reader.section(sink, &section));
        if let Some(table) = table {
            reader.reject_unknown(table, &section, &kind.keys().map(|key| key.name).collect::<Vec<_>>());
        }
        let mut values = Vec::new();
        for key in kind.keys() {
            values.extend(read_key(table, &section, key, reader).into_iter().map(|property| (key.value, property)));
        }
        Self { kind, key: section, place: sink.and_then(|sink| header_place(sink, kind.name, reader)), values }
    }
}

/// Returns a key's value as text, or all values of a nested section.
fn read_key(
    table: Option<&DeTable<'_>>,
    section: &str,
    key: &walpost_sink::Key,
    reader: &mut TomlReader<'_>,
) -> Vec<Property> {
    let name = key.name;
    let number = |number: u64| Some(Text::from(number.to_string().as_str()));
    let (text, place) = match key.value {
        ValueType::Text | ValueType::Url | ValueType::Secret | ValueType::File => {
            let field = Field::read(table, section, name, None, reader);
            (field.value, field.place)
        }
        ValueType::Urls | ValueType::Secrets | ValueType::List => {
            let field = Field::read(table, section, name, None, reader);
            (field.value.map(|List(text)| text), field.place)
        }
        ValueType::Flag { default } => {
            let field = Field::read(table, section, name, default, reader);
            (Some(Text::from(field.value.to_string().as_str())), field.place)
        }
        ValueType::Number { default, .. } => {
            let field = Field::read(table, section, name, default, reader);
            (number(field.value), field.place)
        }
        ValueType::OptionalNumber { .. } => {
            let field = Field::read(table, section, name, None, reader);
            (field.value.and_then(number), field.place)
        }
        ValueType::Millis { default, .. } => {
            let field = Field::read(table, section, name, Millis(default), reader);
            (number(field.value.0), field.place)
        }
        ValueType::Section => {
            let nested = Field::read(table, section, name, Properties::<true>::default(), reader).value.0;
            return nested.into_iter().map(|inner| Property { name: join(name, &inner.name), ..inner }).collect();
        }
    };
    Vec::from_iter(text.map(|Text { value, unexpanded }| Property { name: name.to_owned(), value, unexpanded, place }))
}

pub(super) fn describe(kind: &'static Kind) -> Section {
    let describe_key = |key: &walpost_sink::Key| {
        let unset = None::<Text>.show();
        let (kind, default) = match key.value {
            ValueType::Text | ValueType::Url | ValueType::Secret | ValueType::File => (Text::KIND, unset),
            ValueType::Urls | ValueType::Secrets | ValueType::List => (List::KIND, unset),
            ValueType::Flag { default } => (bool::KIND, default.show()),
            ValueType::Number { default, .. } => (u64::KIND, default.show()),
            ValueType::OptionalNumber { .. } => (u64::KIND, unset),
            ValueType::Millis { default, .. } => (Millis::KIND, default.show()),
            ValueType::Section => (Properties::<true>::KIND, unset),
        };
        Key { name: key.name, kind, default, doc: key.doc, samples: key.samples }
    };
    Section { header: kind.header, doc: kind.doc, keys: kind.keys().map(describe_key).collect() }
}
