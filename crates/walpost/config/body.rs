//! Reads `[outbox.body]`.

use crate::config::problems::{out_of_range, wrong_type};
use toml::Spanned;
use toml::de::{DeTable, DeValue};
use walpost_core::router::shape::Member;
use walpost_core::router::template::Template;

use super::reader::{TomlReader, join, type_name};
use super::value::{Properties, Text, Value, to_property_string};

/// The members of `[outbox.body]`, in the order of the file.
#[derive(Clone, Default)]
pub(super) struct Body(pub(super) Vec<(String, Member)>);

impl Value for Body {
    const KIND: &'static str = Properties::<true>::KIND;

    fn read(value: &Spanned<DeValue<'_>>, key: &str, reader: &mut TomlReader<'_>) -> Option<Self> {
        let DeValue::Table(table) = value.get_ref() else {
            let found = type_name(value.get_ref());
            reader.error(key, value, wrong_type(format!("expected the section [outbox.body], found {found}")));
            return None;
        };
        read_members(table, key, reader).map(Self)
    }

    fn show(&self) -> String {
        "none".to_owned()
    }
}

fn read_members(table: &DeTable<'_>, key: &str, reader: &mut TomlReader<'_>) -> Option<Vec<(String, Member)>> {
    let mut entries = Vec::from_iter(table);
    entries.sort_by_key(|(name, _)| name.span().start);
    // Each member is read even after an error, so that all errors are reported at once.
    let mut members = Vec::new();
    for (name, value) in entries {
        let member = read_member(value, &join(key, name.get_ref()), reader);
        members.push(member.map(|member| (name.get_ref().to_string(), member)));
    }
    members.into_iter().collect()
}

fn read_member(value: &Spanned<DeValue<'_>>, key: &str, reader: &mut TomlReader<'_>) -> Option<Member> {
    let string = |text: &str| Member::Constant(serde_json::Value::from(text).to_string());
    match value.get_ref() {
        DeValue::String(_) => {
            let text = Text::read(value, key, reader)?;
            let template = Template::parse(&text.value).map_err(|reason| reader.error(key, value, reason)).ok()?;
            Some(match template.constant() {
                Some(text) => string(text),
                None => Member::Template(template),
            })
        }
        DeValue::Integer(_) | DeValue::Boolean(_) => to_property_string(value, key, reader).map(Member::Constant),
        DeValue::Float(float) => {
            let digits = float.as_str().trim_start_matches('+').replace('_', "");
            if serde_json::from_str::<serde_json::Number>(&digits).is_err() {
                reader.error(key, value, out_of_range("JSON has no such number").hint("write it as a string"));
                return None;
            }
            Some(Member::Constant(digits))
        }
        DeValue::Datetime(time) => Some(string(&time.to_string())),
        DeValue::Table(table) => read_members(table, key, reader).map(Member::Object),
        DeValue::Array(elements) => {
            let elements = Vec::from_iter(elements.iter().map(|element| read_member(element, key, reader)));
            elements.into_iter().collect::<Option<_>>().map(Member::List)
        }
    }
}
