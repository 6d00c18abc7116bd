//! Reads `[outbox.body]`, and the placeholders in it and in `[outbox.headers]`.

use crate::config::problems::{out_of_range, wrong_type};
use toml::Spanned;
use toml::de::{DeTable, DeValue};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::router::shape::{Placeholder, Template};

use super::reader::{TomlReader, join, type_name};
use super::value::{Properties, Text, Value, to_property_string};

/// What a string in the body or a header stands for.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Content {
    Constant(String),
    Column(Placeholder),
}

impl Content {
    /// Parses one placeholder, or a constant in which braces are doubled.
    pub(super) fn parse(text: &str) -> Result<Self, Problem> {
        let inner = text.strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
        if let Some(inner) = inner.filter(|inner| !inner.contains(['{', '}'])) {
            let placeholder =
                parse_placeholder(inner).map_err(|reason| Problem::new(codes::PLACEHOLDER_INVALID, reason))?;
            return Ok(Self::Column(placeholder));
        }
        if text.replace("{{", "").replace("}}", "").contains(['{', '}']) {
            let reason =
                Problem::new(codes::PLACEHOLDER_INVALID, "a placeholder must be the whole value, as in \"{order_id}\"")
                    .hint("to join texts, write the result into a column. For a literal brace, write {{ or }}");
            return Err(reason);
        }
        Ok(Self::Constant(text.replace("{{", "{").replace("}}", "}")))
    }
}

fn parse_placeholder(inner: &str) -> Result<Placeholder, String> {
    let mut parts = inner.split('|').map(str::trim);
    let name = parts.next().unwrap_or_default();
    if name.is_empty() || name.contains('\0') {
        return Err("the placeholder names no column; write it like \"{order_id}\", or {{}} for two braces".to_owned());
    }
    if name.ends_with("()") {
        return Err(format!(
            "{name:?} is not a column. There is no clock and no random value, because a retry must get the same bytes; \
             use the row's own time or ID"
        ));
    }
    let mut placeholder = Placeholder { name: name.to_owned(), is_text: false, is_optional: false };
    for modifier in parts {
        match modifier {
            "text" => placeholder.is_text = true,
            "optional" => placeholder.is_optional = true,
            _ => return Err(format!("{modifier:?} is not a modifier; the only ones are |text and |optional")),
        }
    }
    Ok(placeholder)
}

/// The members of `[outbox.body]`, in the order of the file.
#[derive(Clone, Default)]
pub(super) struct Body(pub(super) Vec<(String, Template)>);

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

fn read_members(table: &DeTable<'_>, key: &str, reader: &mut TomlReader<'_>) -> Option<Vec<(String, Template)>> {
    let mut entries = Vec::from_iter(table);
    entries.sort_by_key(|(name, _)| name.span().start);
    // Each member is read even after an error, so that all errors are reported at once.
    let mut members = Vec::new();
    for (name, value) in entries {
        let template = read_template(value, &join(key, name.get_ref()), reader);
        members.push(template.map(|template| (name.get_ref().to_string(), template)));
    }
    members.into_iter().collect()
}

fn read_template(value: &Spanned<DeValue<'_>>, key: &str, reader: &mut TomlReader<'_>) -> Option<Template> {
    let string = |text: String| Template::Constant(serde_json::Value::from(text).to_string());
    match value.get_ref() {
        DeValue::String(_) => {
            let text = Text::read(value, key, reader)?;
            match Content::parse(&text.value).map_err(|reason| reader.error(key, value, reason)).ok()? {
                Content::Constant(text) => Some(string(text)),
                Content::Column(placeholder) => Some(Template::Column(placeholder)),
            }
        }
        DeValue::Integer(_) | DeValue::Boolean(_) => to_property_string(value, key, reader).map(Template::Constant),
        DeValue::Float(float) => {
            let digits = float.as_str().trim_start_matches('+').replace('_', "");
            if serde_json::from_str::<serde_json::Number>(&digits).is_err() {
                reader.error(key, value, out_of_range("JSON has no such number").hint("write it as a string"));
                return None;
            }
            Some(Template::Constant(digits))
        }
        DeValue::Datetime(time) => Some(string(time.to_string())),
        DeValue::Table(table) => read_members(table, key, reader).map(Template::Object),
        DeValue::Array(elements) => {
            let elements = Vec::from_iter(elements.iter().map(|element| read_template(element, key, reader)));
            elements.into_iter().collect::<Option<_>>().map(Template::List)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_a_constant_or_exactly_one_placeholder() {
        let column = Placeholder { name: "made At".to_owned(), is_text: true, is_optional: true };
        assert_eq!(Content::parse("{made At | optional|text}"), Ok(Content::Column(column)));
        assert_eq!(Content::parse("{{id}}"), Ok(Content::Constant("{id}".to_owned())));
        assert_eq!(Content::parse("a|b"), Ok(Content::Constant("a|b".to_owned())));
        for text in ["order-{id}", "{a}{b}", "{id", "id}", "{}", "{id|upper}", "{id|}", "{now()}"] {
            assert!(Content::parse(text).unwrap_err().to_string().starts_with("[placeholder_invalid]"), "{text}");
        }
    }
}
