//! The types of configuration values: how each is parsed, and how the reference page shows it.
//!
//! A number, boolean or choice may also be written as a string, so that it can come from an environment variable.

use std::time::Duration;

use crate::config::problems::{out_of_range, wrong_type};
use toml::Spanned;
use toml::de::{DeTable, DeValue};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::util::nearest::nearest;

use super::finding::Place;
use super::reader::{TomlReader, type_name};
use super::{overrides, spelling};

/// The most keys that one section of properties may have. librdkafka has about 200 properties.
const MAX_PROPERTIES: usize = 1000;

/// A type that a configuration key can have.
pub(super) trait Value: Sized {
    /// The name of the type on the reference page.
    const KIND: &'static str;

    /// Parses a TOML value. Returns `None` after recording at least one error.
    fn read(value: &Spanned<DeValue<'_>>, key: &str, reader: &mut TomlReader<'_>) -> Option<Self>;

    /// Formats the value in TOML syntax.
    fn show(&self) -> String;
}

/// A string with its references expanded.
#[derive(Clone)]
pub(super) struct Text {
    pub(super) value: String,
    /// The string before expansion. Anyone who can read the file can read a password in it.
    pub(super) unexpanded: String,
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        Self { value: text.to_owned(), unexpanded: text.to_owned() }
    }
}

impl Value for Text {
    const KIND: &'static str = "string";

    fn read(value: &Spanned<DeValue<'_>>, key: &str, reader: &mut TomlReader<'_>) -> Option<Self> {
        match value.get_ref() {
            DeValue::String(unexpanded) => Some(Self {
                value: reader.expand(unexpanded, key, value)?,
                unexpanded: unexpanded.clone().into_owned(),
            }),
            other => {
                reader.error(key, value, wrong_type(format!("expected a quoted string, found {}", type_name(other))));
                None
            }
        }
    }

    fn show(&self) -> String {
        format!("{:?}", self.value)
    }
}

impl<T: Value> Value for Option<T> {
    const KIND: &'static str = T::KIND;

    fn read(value: &Spanned<DeValue<'_>>, key: &str, reader: &mut TomlReader<'_>) -> Option<Self> {
        T::read(value, key, reader).map(Some)
    }

    fn show(&self) -> String {
        self.as_ref().map_or_else(|| "none".to_owned(), T::show)
    }
}

impl Value for bool {
    const KIND: &'static str = "`true` or `false`";

    fn read(value: &Spanned<DeValue<'_>>, key: &str, reader: &mut TomlReader<'_>) -> Option<Self> {
        let boolean = |value: &DeValue<'_>| value.as_bool();
        scalar(value, key, reader, boolean, |text| text.to_ascii_lowercase().parse().ok(), "expected true or false")
    }

    fn show(&self) -> String {
        self.to_string()
    }
}

impl Value for u64 {
    const KIND: &'static str = "number";

    fn read(value: &Spanned<DeValue<'_>>, key: &str, reader: &mut TomlReader<'_>) -> Option<Self> {
        let expected = "expected a non-negative integer";
        scalar(value, key, reader, whole_number, |text| text.parse().ok(), expected)
    }

    fn show(&self) -> String {
        self.to_string()
    }
}

fn whole_number(value: &DeValue<'_>) -> Option<u64> {
    let integer = value.as_integer()?;
    u64::from_str_radix(integer.as_str(), integer.radix()).ok()
}

/// Reads a scalar that is either a native TOML value or a string that may contain references.
fn scalar<T>(
    value: &Spanned<DeValue<'_>>,
    key: &str,
    reader: &mut TomlReader<'_>,
    from_toml: impl FnOnce(&DeValue<'_>) -> Option<T>,
    from_text: impl FnOnce(&str) -> Option<T>,
    expected: &str,
) -> Option<T> {
    let read = match value.get_ref() {
        DeValue::String(text) => from_text(reader.expand(text, key, value)?.trim()),
        other => from_toml(other),
    };
    if read.is_none() {
        reader.error(key, value, wrong_type(expected));
    }
    read
}

/// A number of milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Millis(pub(super) u64);

impl From<Millis> for Duration {
    fn from(millis: Millis) -> Self {
        Self::from_millis(millis.0)
    }
}

impl Value for Millis {
    const KIND: &'static str = "milliseconds";

    fn read(value: &Spanned<DeValue<'_>>, key: &str, reader: &mut TomlReader<'_>) -> Option<Self> {
        let expected = "expected a whole number of milliseconds, or a string such as \"5s\" (ms, s, m, h, d)";
        let text = |text: &str| text.parse().ok().or_else(|| spelling::duration_millis(text));
        scalar(value, key, reader, whole_number, text, expected).map(Self)
    }

    fn show(&self) -> String {
        self.0.to_string()
    }
}

/// A number of bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Size(pub(super) u64);

impl Size {
    const KIB: u64 = 1 << 10;
    const MIB: u64 = 1 << 20;
    const GIB: u64 = 1 << 30;

    pub(super) const fn mib(count: u64) -> Self {
        Self(count * Self::MIB)
    }

    /// Parses a size such as `16MiB`, `16 MiB` or `16777216`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        spelling::size_bytes(text).map(Self)
    }
}

impl Value for Size {
    const KIND: &'static str = "size";

    fn read(value: &Spanned<DeValue<'_>>, key: &str, reader: &mut TomlReader<'_>) -> Option<Self> {
        let expected = "expected a number of bytes, or a string such as \"16MiB\" (B, kB, MB, GB, KiB, MiB, GiB)";
        scalar(value, key, reader, |value| whole_number(value).map(Self), Self::parse, expected)
    }

    fn show(&self) -> String {
        for (unit, factor) in [("GiB", Self::GIB), ("MiB", Self::MIB), ("KiB", Self::KIB)] {
            if self.0 >= factor && self.0.is_multiple_of(factor) {
                return format!("\"{}{unit}\"", self.0 / factor);
            }
        }
        self.0.to_string()
    }
}

/// One name or a list of names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Names(pub(super) Vec<String>);

impl Value for Names {
    const KIND: &'static str = "string or list of strings";

    fn read(value: &Spanned<DeValue<'_>>, key: &str, reader: &mut TomlReader<'_>) -> Option<Self> {
        match value.get_ref() {
            DeValue::Array(elements) => {
                let names: Vec<_> = elements.iter().map(|element| Text::read(element, key, reader)).collect();
                let names: Option<Vec<_>> = names.into_iter().collect();
                Some(Self(names?.into_iter().map(|name| name.value).collect()))
            }
            DeValue::String(list) if overrides::place(value).is_some() => {
                Some(Self(list.split(',').map(|name| name.trim().to_owned()).collect()))
            }
            _ => Text::read(value, key, reader).map(|name| Self(vec![name.value])),
        }
    }

    fn show(&self) -> String {
        match self.0.as_slice() {
            [one] => format!("{one:?}"),
            names => format!("{names:?}"),
        }
    }
}

/// An option defined by librdkafka, Debezium or Kafka Connect.
#[derive(Clone)]
pub(super) struct Property {
    pub(super) name: String,
    pub(super) value: String,
    /// The value before expansion.
    pub(super) unexpanded: String,
    pub(super) place: Option<Place>,
}

/// A section of third-party options. The names are passed through, and the crate that owns them validates them. If
/// `INTERPOLATED` is true, all references are expanded; otherwise only `${env:…}` and `${file:…}` are.
#[derive(Clone, Default)]
pub(super) struct Properties<const INTERPOLATED: bool>(pub(super) Vec<Property>);

impl<const INTERPOLATED: bool> Value for Properties<INTERPOLATED> {
    const KIND: &'static str = "section";

    fn read(value: &Spanned<DeValue<'_>>, key: &str, reader: &mut TomlReader<'_>) -> Option<Self> {
        let DeValue::Table(table) = value.get_ref() else {
            reader.error(
                key,
                value,
                wrong_type(format!("expected the section [{key}], found {}", type_name(value.get_ref()))),
            );
            return None;
        };
        let mut properties = Self::default();
        properties.collect(table, "", key, reader);
        if properties.0.len() > MAX_PROPERTIES {
            reader.error(
                key,
                value,
                format!("the section has more than {MAX_PROPERTIES} keys; remove the unused ones"),
            );
            return None;
        }
        properties.0.sort_by_key(|property| property.place);
        Some(properties)
    }

    fn show(&self) -> String {
        "none".to_owned()
    }
}

impl<const INTERPOLATED: bool> Properties<INTERPOLATED> {
    /// Adds the keys of a table. TOML parses an unquoted dotted key as nested tables, so this flattens them into one
    /// name.
    fn collect(&mut self, table: &DeTable<'_>, prefix: &str, section: &str, reader: &mut TomlReader<'_>) {
        for (toml_key, value) in table {
            if self.0.len() > MAX_PROPERTIES || reader.findings.is_full() {
                return;
            }
            let name = super::reader::join(prefix, toml_key.get_ref());
            if let DeValue::Table(nested) = value.get_ref() {
                self.collect(nested, &name, section, reader);
                continue;
            }
            let key = format!("{section}.\"{name}\"");
            let Some(unexpanded) = to_property_string(value, &key, reader) else { continue };
            let expanded = if INTERPOLATED {
                reader.expand(&unexpanded, &key, value)
            } else {
                reader.expand_prefixed(&unexpanded, &key, value)
            };
            let Some(value) = expanded else { continue };
            // A variable overrides the file, even if the file spells the name as nested keys.
            if overrides::place(toml_key).is_some() {
                self.0.retain(|earlier| earlier.name != name);
            } else if self.0.iter().any(|earlier| earlier.name == name && overrides::is_variable(earlier.place)) {
                continue;
            } else if self.0.iter().any(|earlier| earlier.name == name) {
                reader.error(
                    &key,
                    toml_key,
                    Problem::new(codes::CONFIG_DUPLICATE, "this key is set twice, with and without quotes")
                        .hint("remove one"),
                );
                continue;
            }
            let place = reader.place(toml_key);
            self.0.push(Property { name, value, unexpanded, place });
        }
    }
}

/// Converts a TOML value to the string that a properties file would contain. Joins a list with commas.
pub(super) fn to_property_string(
    value: &Spanned<DeValue<'_>>,
    key: &str,
    reader: &mut TomlReader<'_>,
) -> Option<String> {
    match value.get_ref() {
        DeValue::String(text) => Some(text.clone().into_owned()),
        DeValue::Integer(integer) => match i64::from_str_radix(integer.as_str(), integer.radix()) {
            Ok(number) => Some(number.to_string()),
            Err(_) => {
                reader.error(key, value, out_of_range("this number is too large"));
                None
            }
        },
        DeValue::Float(float) => Some(float.as_str().to_owned()),
        DeValue::Boolean(boolean) => Some(boolean.to_string()),
        DeValue::Array(elements) if !elements.iter().any(|element| element.get_ref().is_array()) => {
            let elements: Vec<_> = elements.iter().map(|element| to_property_string(element, key, reader)).collect();
            Some(elements.into_iter().collect::<Option<Vec<_>>>()?.join(","))
        }
        other @ (DeValue::Array(_) | DeValue::Datetime(_) | DeValue::Table(_)) => {
            let found = type_name(other);
            reader.error(
                key,
                value,
                wrong_type(format!("expected a string, a number, a boolean or a flat list, found {found}")),
            );
            None
        }
    }
}

/// Returns the choice that matches `text`, or an error that lists all choices.
pub(super) fn parse_choice<T: Copy>(text: &str, choices: &[(&'static str, T)]) -> Result<T, String> {
    if let Some((_, choice)) = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(text.trim())) {
        return Ok(*choice);
    }
    let names: Vec<_> = choices.iter().map(|(name, _)| *name).collect();
    let all = names.join(", ");
    Err(match nearest(text, names) {
        Some(suggestion) => format!("{text:?} is not one of {all}; did you mean {suggestion:?}?"),
        None => format!("{text:?} is not one of {all}"),
    })
}

/// Defines an enum whose variants are the keywords that a key accepts, and implements [`Value`] for it.
macro_rules! choice {
    (
        $(#[$attribute:meta])*
        $visibility:vis enum $name:ident ($kind:literal) {
            $( $(#[$variant_attribute:meta])* $variant:ident = $word:literal, )+
        }
    ) => {
        $(#[$attribute])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        $visibility enum $name {
            $( $(#[$variant_attribute])* $variant, )+
        }

        impl $name {
            /// Returns the keyword of this variant in the configuration file.
            #[must_use]
            $visibility const fn word(self) -> &'static str {
                match self {
                    $( Self::$variant => $word, )+
                }
            }
        }

        impl $crate::config::value::Value for $name {
            const KIND: &'static str = $kind;

            fn read(
                value: &toml::Spanned<toml::de::DeValue<'_>>,
                key: &str,
                reader: &mut $crate::config::reader::TomlReader<'_>,
            ) -> Option<Self> {
                let text = $crate::config::value::Text::read(value, key, reader)?;
                match $crate::config::value::parse_choice(&text.value, &[$( ($word, Self::$variant), )+]) {
                    Ok(choice) => Some(choice),
                    Err(reason) => {
                        reader.error(key, value, reason);
                        None
                    }
                }
            }

            fn show(&self) -> String {
                format!("{:?}", self.word())
            }
        }
    };
}
pub(super) use choice;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_sizes_with_and_without_unit() {
        let cases = [
            ("0", Some(0)),
            ("16777216", Some(16 << 20)),
            ("16MiB", Some(16 << 20)),
            ("16 MiB", Some(16 << 20)),
            ("1GiB", Some(1 << 30)),
            ("2KiB", Some(2048)),
            ("2kB", Some(2000)),
            ("3MB", Some(3_000_000)),
            ("1GB", Some(1_000_000_000)),
            ("7B", Some(7)),
            ("", None),
            ("MiB", None),
            ("-1", None),
            ("1.5MiB", Some(3 << 19)),
            ("1.000kB", None),
            ("16Mi", Some(16 << 20)),
            ("16mib", Some(16 << 20)),
            ("16M", None),
            ("16MiB ", Some(16 << 20)),
            ("99999999999999999999", None),
            ("99999999999GiB", None),
        ];
        for (text, bytes) in cases {
            assert_eq!(Size::parse(text), bytes.map(Size), "{text:?}");
        }
    }

    #[test]
    fn shows_sizes_in_largest_exact_unit() {
        for (size, shown) in
            [(Size::mib(16), "\"16MiB\""), (Size(1 << 30), "\"1GiB\""), (Size(1000), "1000"), (Size(0), "0")]
        {
            assert_eq!(size.show(), shown);
        }
    }
}
