//! Builds configuration files for the relay in its documented TOML format.

use std::collections::BTreeMap;
use std::fmt;

/// The `stop.timeout_ms` of tests. A busy machine can need longer than the default to drain a backlog, and the relay then
/// exits with code 9. This is still shorter than any test's wait for the exit.
const STOP_TIMEOUT_MS: &str = "45000";

/// A configuration builder. Unset keys have the relay's defaults.
#[derive(Clone, Debug, Default)]
pub struct Config {
    /// TOML values by section and key. The top-level section has an empty name, so it sorts first.
    sections: BTreeMap<String, BTreeMap<String, String>>,
    outboxes: Vec<Outbox>,
}

#[derive(Clone, Debug, Default)]
struct Outbox {
    table: String,
    /// Further keys, with TOML values.
    keys: BTreeMap<String, String>,
    router: Vec<(String, String)>,
    connect: Vec<(String, String)>,
}

impl Config {
    /// Creates a configuration that reads the database at `url` through this slot and the publication with the same
    /// name. The HTTP server uses an ephemeral port, because many tests run relays concurrently.
    ///
    /// A stop may take much longer than by default. A test that expects the drain to time out sets its own timeout.
    #[must_use]
    pub fn new(url: &str, slot: &str) -> Self {
        let source = |config: Self, key, value| config.set("source", key, &toml_string(value));
        let config = source(Self::default(), "url", url);
        let config = source(source(config, "slot", slot), "publication", slot);
        config.set("http", "listen", &toml_string("127.0.0.1:0")).set("stop", "timeout_ms", STOP_TIMEOUT_MS)
    }

    /// Reads the file that `config new` prints for a new outbox, which has one key on each line.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut config = Self::default();
        let mut section = "";
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            if line.starts_with('[') && !line.starts_with("[outbox.") {
                section = line.trim_matches(['[', ']']);
                continue;
            }
            let (key, value) = line.split_once(" = ").ok_or(format!("cannot read the configuration line {line:?}"))?;
            config = match (section, key) {
                ("outbox", "table") => config.outbox(value.trim_matches('"'), &[]),
                ("outbox", _) => config.outbox_key(key, value),
                _ => config.set(section, key.trim_matches('"'), value),
            };
        }
        Ok(config)
    }

    /// Adds an outbox with these router options. `table` uses SQL syntax.
    #[must_use]
    pub fn outbox(mut self, table: &str, router: &[(&str, &str)]) -> Self {
        self.outboxes.retain(|outbox| outbox.table != table);
        self.outboxes.push(Outbox { table: table.to_owned(), router: owned(router), ..Outbox::default() });
        self
    }

    /// Changes the table of the most recently added outbox.
    #[must_use]
    pub fn outbox_table(mut self, table: &str) -> Self {
        if let Some(outbox) = self.outboxes.last_mut() {
            table.clone_into(&mut outbox.table);
        }
        self
    }

    /// Sets a key of the most recently added outbox. `value` must be valid TOML. A `table_pattern` or `message_prefix`
    /// replaces `table`.
    #[must_use]
    pub fn outbox_key(mut self, key: &str, value: &str) -> Self {
        if let Some(outbox) = self.outboxes.last_mut() {
            outbox.keys.insert(key.to_owned(), value.to_owned());
        }
        self
    }

    /// Adds router options to the most recently added outbox.
    #[must_use]
    pub fn router(mut self, options: &[(&str, &str)]) -> Self {
        if let Some(outbox) = self.outboxes.last_mut() {
            outbox.router.extend(owned(options));
        }
        self
    }

    /// Adds Kafka Connect and connector options to the most recently added outbox.
    #[must_use]
    pub fn connect(mut self, options: &[(&str, &str)]) -> Self {
        if let Some(outbox) = self.outboxes.last_mut() {
            outbox.connect.extend(owned(options));
        }
        self
    }

    /// Selects the Kafka sink.
    #[must_use]
    pub fn kafka(self, bootstrap: &str) -> Self {
        self.set("sink", "type", r#""kafka""#).set("sink.kafka", "bootstrap.servers", &toml_string(bootstrap))
    }

    /// Selects the stdout sink.
    #[must_use]
    pub fn stdout(self) -> Self {
        self.sink("stdout")
    }

    /// Selects a type of sink, and removes the section of the previous one.
    #[must_use]
    pub fn sink(mut self, name: &str) -> Self {
        self.sections.retain(|section, _| !section.starts_with("sink."));
        self.set("sink", "type", &toml_string(name))
    }

    /// Returns the SQL that makes a relay accept this sink in place of the previous configuration's, as if it had been set
    /// up with it. There is none for `stdout` and `null`, so that no test discards events by accident.
    #[must_use]
    pub fn sql_to_replace_sink(&self, previous: &Self) -> Option<String> {
        let sink = self.sections.get("sink")?.get("type")?.trim_matches(['"', '\'']);
        if ["stdout", "null"].contains(&sink) || previous.address().is_empty() || previous.address() == self.address() {
            return None;
        }
        Some(format!("UPDATE walpost.destination SET sink = '{sink}', place = '{sink}' WHERE sink <> ''"))
    }

    fn address(&self) -> Vec<&String> {
        const KEYS: &str = "type bootstrap.servers url queue_url topic_arn exchange stream subject endpoint project";
        let sections = self.sections.iter().filter(|(name, _)| name.starts_with("sink"));
        sections.flat_map(|(_, values)| KEYS.split(' ').filter_map(|key| values.get(key))).collect()
    }

    /// Sets any key. `value` must be valid TOML.
    #[must_use]
    pub fn set(mut self, section: &str, key: &str, value: &str) -> Self {
        self.sections.entry(section.to_owned()).or_default().insert(key.to_owned(), value.to_owned());
        self
    }

    /// Removes a key, so that it has its default.
    #[must_use]
    pub fn unset(mut self, section: &str, key: &str) -> Self {
        self.sections.entry(section.to_owned()).or_default().remove(key);
        self
    }
}

impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, keys) in &self.sections {
            if !name.is_empty() {
                writeln!(f, "[{name}]")?;
            }
            for (key, value) in keys {
                writeln!(f, "{} = {value}", toml_string(key))?;
            }
        }
        self.outboxes.iter().try_for_each(|outbox| outbox.fmt(f))
    }
}

impl fmt::Display for Outbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "[[outbox]]")?;
        if !self.keys.contains_key("table_pattern") && !self.keys.contains_key("message_prefix") {
            writeln!(f, "\"table\" = {}", toml_string(&self.table))?;
        }
        self.keys.iter().try_for_each(|(key, value)| writeln!(f, "{key} = {value}"))?;
        let mut table = |name: &str, options: &[(String, String)]| {
            writeln!(f, "{name}")?;
            options.iter().try_for_each(|(name, value)| writeln!(f, "{} = {}", toml_string(name), toml_string(value)))
        };
        table("[outbox.router]", &self.router)?;
        if self.connect.is_empty() { Ok(()) } else { table("[outbox.connect]", &self.connect) }
    }
}

fn owned(options: &[(&str, &str)]) -> Vec<(String, String)> {
    options.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Quotes text as a TOML basic string.
#[must_use]
pub fn toml_string(text: &str) -> String {
    let mut quoted = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => quoted.extend(['\\', character]),
            control if control.is_control() => quoted.push_str(&format!("\\u{:04X}", u32::from(control))),
            other => quoted.push(other),
        }
    }
    quoted + "\""
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renders_expected_toml() {
        let config = Config::new("postgres://a@b/c", "relay")
            .set("", "name", r#""orders""#)
            .outbox(r#""Order"."Outbox""#, &[("route.topic.replacement", "t.${routedByValue}")])
            .connect(&[("value.converter", "JsonConverter")])
            .kafka("127.0.0.1:9092");
        let expected = r#""name" = "orders"
[http]
"listen" = "127.0.0.1:0"
[sink]
"type" = "kafka"
[sink.kafka]
"bootstrap.servers" = "127.0.0.1:9092"
[source]
"publication" = "relay"
"slot" = "relay"
"url" = "postgres://a@b/c"
[stop]
"timeout_ms" = 45000
[[outbox]]
"table" = "\"Order\".\"Outbox\""
[outbox.router]
"route.topic.replacement" = "t.${routedByValue}"
[outbox.connect]
"value.converter" = "JsonConverter"
"#;
        assert_eq!(config.to_string(), expected);
    }

    #[test]
    fn last_sink_replaces_the_previous_one() {
        let text = Config::new("postgres://a@b/c", "relay").kafka("127.0.0.1:9092").stdout().to_string();
        assert!(text.contains(r#""type" = "stdout""#) && !text.contains("kafka"), "{text}");
    }

    #[test]
    fn escapes_quotes_backslashes_and_control_characters() {
        assert_eq!(toml_string("a\"b\\c\n"), r#""a\"b\\c\u000A""#);
    }
}
