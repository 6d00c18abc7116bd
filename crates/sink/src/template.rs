//! A name with placeholders, such as a routing key.

use walpost_core::util::options::OptionError;

const TOPIC: &str = "{topic}";
const KEY: &str = "{key}";

/// A name in which `{topic}`, and possibly `{key}`, stand for those of a record.
#[derive(Debug, Clone)]
pub struct Template(String);

impl Template {
    /// Parses the value of an option that may contain these placeholders.
    ///
    /// # Errors
    /// It has other braces.
    pub fn parse(option: &'static str, text: &str, placeholders: &[&str]) -> Result<Self, OptionError> {
        let rest = placeholders.iter().fold(text.to_owned(), |rest, placeholder| rest.replace(placeholder, " "));
        if rest.contains(['{', '}']) {
            let reason = format!("it has an unknown placeholder; use only {}", placeholders.join(" and "));
            return Err(OptionError::new(option, reason));
        }
        Ok(Self(text.to_owned()))
    }

    /// Returns the name, unless it depends on the record.
    #[must_use]
    pub fn fixed(&self) -> Option<&str> {
        (!self.0.contains('{')).then_some(&self.0)
    }

    /// Returns whether the name depends on the record's key.
    #[must_use]
    pub fn has_key(&self) -> bool {
        self.0.contains(KEY)
    }

    /// Fills in a topic. A topic has no braces, so it cannot add a placeholder.
    #[must_use]
    pub fn for_topic(&self, topic: &str) -> String {
        self.0.replace(TOPIC, topic)
    }

    /// Fills in a topic and a key.
    #[must_use]
    pub fn for_key(&self, topic: &str, key: &str) -> String {
        self.for_topic(topic).replace(KEY, key)
    }
}

impl std::fmt::Display for Template {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_stays_text_and_unknown_placeholders_are_refused() {
        let template = Template::parse("name", "{topic}.{key}", &[TOPIC, KEY]).unwrap();
        assert_eq!(template.for_key("t", "{topic}{key}"), "t.{topic}{key}");
        assert!(Template::parse("name", "{key}", &[TOPIC]).is_err());
    }
}
