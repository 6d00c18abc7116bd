//! A configuration value together with its key and its position in the file.

use toml::de::DeTable;

use super::finding::Place;
use super::reader::{TomlReader, join};
use super::value::Value;

/// The value of one key. Holds the default if the key is absent or its value is invalid.
pub(super) struct Field<T> {
    pub(super) value: T,
    /// The full key, such as `source.slot`.
    pub(super) key: String,
    /// The key's position, or `None` if the file does not set it.
    pub(super) place: Option<Place>,
}

impl<T> Field<T> {
    pub(super) fn is_set(&self) -> bool {
        self.place.is_some()
    }
}

impl<T: Value> Field<T> {
    /// Reads the key `name` from a section, falling back to `default`.
    pub(super) fn read(
        table: Option<&DeTable<'_>>,
        section: &str,
        name: &str,
        default: T,
        reader: &mut TomlReader<'_>,
    ) -> Self {
        let key = join(section, name);
        let entry = table.and_then(|table| table.iter().find(|(key, _)| key.get_ref() == name));
        let Some((toml_key, value)) = entry else { return Self { value: default, key, place: None } };
        let place = reader.place(toml_key);
        let value = T::read(value, &key, reader).unwrap_or(default);
        Self { value, key, place }
    }
}
