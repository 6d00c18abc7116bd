//! Reads `[outbox.include]` and `[outbox.exclude]`.

use toml::Spanned;
use toml::de::DeValue;

use super::field::Field;
use super::overrides;
use super::problems::wrong_type;
use super::reader::{TomlReader, join, type_name};
use super::value::{Names, Properties, Text, Value, to_property_string};

/// The listed texts of each column or JSON field.
#[derive(Default)]
pub(super) struct Conditions(pub(super) Vec<(String, Field<Vec<String>>)>);

impl Value for Conditions {
    const KIND: &'static str = Properties::<true>::KIND;

    fn read(value: &Spanned<DeValue<'_>>, key: &str, reader: &mut TomlReader<'_>) -> Option<Self> {
        let DeValue::Table(table) = value.get_ref() else {
            let found = type_name(value.get_ref());
            let reason = wrong_type(format!("expected a section with a line for each column, found {found}"))
                .hint("write it like { region = \"eu\", version = [2, 3] }");
            reader.error(key, value, reason);
            return None;
        };
        // Each entry is read even after an error, so that all errors are reported at once.
        let mut conditions = Vec::new();
        for (name, value) in table {
            let key = join(key, name.get_ref());
            let place = reader.place(name);
            let texts = read_list(value, &key, reader);
            conditions.push(texts.map(|value| (name.get_ref().to_string(), Field { key, value, place })));
        }
        conditions.into_iter().collect::<Option<_>>().map(Self)
    }

    fn show(&self) -> String {
        "none".to_owned()
    }
}

fn read_list(value: &Spanned<DeValue<'_>>, key: &str, reader: &mut TomlReader<'_>) -> Option<Vec<String>> {
    match value.get_ref() {
        DeValue::Array(elements) => {
            let spellings = Vec::from_iter(elements.iter().map(|element| read_spellings(element, key, reader)));
            Some(spellings.into_iter().collect::<Option<Vec<_>>>()?.concat())
        }
        DeValue::String(_) if overrides::place(value).is_some() => Names::read(value, key, reader).map(|names| names.0),
        _ => read_spellings(value, key, reader),
    }
}

/// Returns each text that a row can have for a value.
fn read_spellings(value: &Spanned<DeValue<'_>>, key: &str, reader: &mut TomlReader<'_>) -> Option<Vec<String>> {
    match value.get_ref() {
        DeValue::String(_) => Text::read(value, key, reader).map(|text| vec![text.value]),
        DeValue::Integer(_) => to_property_string(value, key, reader).map(|number| vec![number]),
        // PostgreSQL writes a boolean column as `t` or `f`, but a JSON field has `true` or `false`.
        DeValue::Boolean(true) => Some(vec!["t".to_owned(), "true".to_owned()]),
        DeValue::Boolean(false) => Some(vec!["f".to_owned(), "false".to_owned()]),
        other => {
            let reason = wrong_type(format!("expected a string, an integer or a boolean, found {}", type_name(other)))
                .hint("a filter compares exact text; to read a value inside a JSON column, name it in json_fields");
            reader.error(key, value, reason);
            None
        }
    }
}
