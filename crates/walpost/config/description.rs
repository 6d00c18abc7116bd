//! The part of a configuration that a relay stores in the database, so that some commands need only `--url`.
//!
//! It has only the keys in [`KEYS`], and none of those is a secret, an address, a path, a command or SQL. Whoever can
//! write walpost's tables can change it, so the reader applies the same list, and takes each value literally.

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use toml::Spanned;
use toml::de::{DeTable, DeValue};
use toml_writer::{ToTomlKey as _, ToTomlValue as _};
use walpost_core::dlq::Keep;

use super::finding::KeyFinding;
use super::settings::{DlqStoreKind, Store};
use super::{Environment, Process, Purpose, Settings, interpolate, overrides};

/// The stored keys of each section.
const KEYS: [(&str, &[&str]); 7] = [
    ("source", &["mode", "slot", "publication", "failover", "on_slot_lost", "streaming", "wal_sender_timeout_ms"]),
    (
        "outbox",
        &[
            "table",
            "table_pattern",
            "message_prefix",
            "layout",
            "topic",
            "topics",
            "key",
            "body",
            "merge_payload",
            "time_format",
            "id_column",
            "key_column",
            "payload_column",
            "route_column",
            "headers_column",
            "trace_column",
            "time_column",
            "time_zone",
            "ignored_columns",
            "updates_before_commit",
            "type_column",
            "include_routes",
            "exclude_routes",
            "include_types",
            "exclude_types",
            "include",
            "exclude",
            "has_key",
            "order_across_topics",
            "enqueue_function",
            "json_fields",
            "regex_router",
            "router",
            "connect",
        ],
    ),
    (
        "poll",
        &[
            "ordering",
            "order_at_commit",
            "unsent_deletes",
            "after_publish",
            "lease_ms",
            "idle_interval_ms",
            "max_attempts",
            "due_column",
            "columns",
            "statuses",
            "ignored_statuses",
        ],
    ),
    ("checkpoint", &["interval_ms"]),
    ("dead_letter", &["on_bad_row", "keep", "flood_limit", "parked_bytes"]),
    ("limits", &["events_per_second", "bytes_per_second"]),
    ("guard", &["max_retained_wal", "max_pending_rows", "warn_percent", "rows_are_kept"]),
];

/// The keys in which only a prefixed reference is expanded, because `$` starts a JSON path or names a group there.
const WITH_DOLLARS: [&str; 3] = ["json_fields", "router", "regex_router"];

/// The keys whose variables hold a list with commas.
const LISTS: [&str; 9] = [
    "publication",
    "ignored_columns",
    "include_routes",
    "exclude_routes",
    "include_types",
    "exclude_types",
    "include",
    "exclude",
    "ignored_statuses",
];

/// What a relay stores about itself. The field names are part of a stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Description {
    pub(crate) name: String,
    /// The value of `sink.type`, with which the records of published rows are compared.
    pub(crate) sink: String,
    /// The destination in words, which is only ever printed.
    pub(crate) destination: String,
    /// Whether the dead letters are in a Kafka topic.
    pub(crate) has_dlq_topic: bool,
    pub(super) has_checkpoint_table: bool,
    pub(super) defers: bool,
    /// The values by section and key, with their references expanded.
    sections: Map<String, Value>,
}

/// The stored keys as a file has them. Other spellings give the same settings, so all are equal.
#[derive(Debug, Clone, Default, Eq)]
pub(super) struct StoredKeys(Map<String, Value>);

impl PartialEq for StoredKeys {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl StoredKeys {
    /// Takes them from the syntax tree of a valid file.
    pub(super) fn of(root: &DeTable<'_>, env: &dyn Environment) -> Self {
        let mut sections = Map::new();
        for (name, keys) in KEYS {
            let section = |section: &Spanned<DeValue<'_>>| {
                let stored = keys.iter().filter_map(|key| Some((*key, section.get_ref().get(*key)?)));
                Value::Object(stored.map(|(key, value)| (key.to_owned(), expanded(key, value, env))).collect())
            };
            let Some(found) = root.get(name) else { continue };
            let value = match found.get_ref() {
                DeValue::Array(tables) => tables.iter().map(section).collect(),
                _ => section(found),
            };
            sections.insert(name.to_owned(), value);
        }
        Self(sections)
    }
}

/// Converts the value of `key`, or a part of it.
fn expanded(key: &str, value: &Spanned<DeValue<'_>>, env: &dyn Environment) -> Value {
    match value.get_ref() {
        // Some HTTP APIs take their key in the body. No command without a file builds a record for anyone to read.
        DeValue::String(text) if key == "body" && (overrides::place(value).is_some() || has_reference(text)) => {
            json!("***")
        }
        DeValue::String(text) if overrides::place(value).is_some() => {
            if LISTS.contains(&key) {
                text.split(',').map(str::trim).collect()
            } else {
                json!(text)
            }
        }
        DeValue::String(text) if WITH_DOLLARS.contains(&key) => json!(interpolate::expand_prefixed(text, env).ok()),
        DeValue::String(text) => json!(interpolate::expand(text, env).ok()),
        DeValue::Integer(number) => json!(i64::from_str_radix(number.as_str(), number.radix()).ok()),
        DeValue::Float(number) => json!(number.as_str().parse::<f64>().ok()),
        DeValue::Boolean(flag) => json!(flag),
        DeValue::Datetime(time) => json!(time.to_string()),
        DeValue::Array(values) => values.iter().map(|value| expanded(key, value, env)).collect(),
        DeValue::Table(table) => Value::Object(
            table.iter().map(|(name, value)| (name.get_ref().to_string(), expanded(key, value, env))).collect(),
        ),
    }
}

fn has_reference(text: &str) -> bool {
    text.split("$$").any(|part| part.contains("${"))
}

impl Description {
    pub(crate) fn of(settings: &Settings) -> Self {
        let mut sections = settings.stored_keys().0.clone();
        // These defaults depend on keys that are not stored.
        if let Some(Value::Array(outboxes)) = sections.get_mut("outbox") {
            for (stored, outbox) in outboxes.iter_mut().zip(settings.all_outboxes().iter()) {
                stored["order_across_topics"] = json!(outbox.router.mapping().orders_across_topics);
            }
        }
        let dead_letter = settings.dead_letter();
        if !settings.is_polling() && dead_letter.policy().keep == Keep::Reference {
            sections.entry("dead_letter").or_insert(json!({}))["keep"] = json!("reference");
        }
        Self {
            name: settings.name().to_owned(),
            sink: settings.sink_type().to_owned(),
            destination: settings.sink_in_words(),
            has_dlq_topic: !settings.is_polling()
                && dead_letter.is_used()
                && *dead_letter.store() != DlqStoreKind::Postgres,
            has_checkpoint_table: *settings.checkpoint().store() == Store::Postgres,
            defers: dead_letter.defers,
            sections,
        }
    }

    /// Returns settings that are only compared, and connect to nothing. Keys that the file omitted have today's defaults.
    pub(crate) fn for_comparison(&self) -> Option<Settings> {
        self.settings("postgres://none@localhost/none").ok()
    }

    /// Returns the settings of a command that reaches this relay's database at `url`. They have no sink and no port.
    pub(crate) fn settings(&self, url: &str) -> Result<Settings, Vec<KeyFinding>> {
        let mut file =
            format!("name = {}\nsink.type = 'null'\nhttp.listen = 'off'\n", literal("name", &json!(self.name)));
        for (name, keys) in KEYS {
            let (header, tables) = match self.sections.get(name) {
                Some(Value::Array(tables)) => (format!("[[{name}]]"), tables.as_slice()),
                Some(table) => (format!("[{name}]"), std::slice::from_ref(table)),
                None => continue,
            };
            for table in tables {
                file += &format!("{header}\n");
                for (key, value) in keys.iter().filter_map(|key| Some((key, table.get(key)?))) {
                    file += &format!("{key} = {}\n", literal(key, value));
                }
            }
        }
        let loaded = super::parse_for(Purpose::Inspection, &file, false, &OnlyLogin { url })?;
        Ok(loaded.settings.described_by(self.clone()))
    }
}

/// Returns the TOML of a stored value, in which nothing is a reference.
fn literal(key: &str, value: &Value) -> String {
    match value {
        // These have no escape, so the braces go, which is harmless because no relay stores such a value.
        Value::String(text) if WITH_DOLLARS.contains(&key) => {
            text.replace("${env:", "$env:").replace("${file:", "$file:").to_toml_value()
        }
        Value::String(text) => text.replace('$', "$$").to_toml_value(),
        Value::Array(values) => {
            format!("[{}]", Vec::from_iter(values.iter().map(|value| literal(key, value))).join(", "))
        }
        Value::Object(members) => {
            let member = |(name, value): (&String, &Value)| format!("{} = {}", name.to_toml_key(), literal(key, value));
            format!("{{ {} }}", Vec::from_iter(members.iter().map(member)).join(", "))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}

/// An environment that has the database's URL and libpq's variables, and no file.
struct OnlyLogin<'a> {
    url: &'a str,
}

const URL_VARIABLE: &str = "WALPOST_SOURCE__URL";

impl Environment for OnlyLogin<'_> {
    fn variable(&self, name: &str) -> Option<String> {
        match name {
            URL_VARIABLE => Some(self.url.to_owned()),
            _ if name.starts_with("PG") || ["HOME", "USER", "LOGNAME"].contains(&name) => Process.variable(name),
            _ => None,
        }
    }

    fn variable_names(&self) -> Vec<String> {
        vec![URL_VARIABLE.to_owned()]
    }

    fn read(&self, _: &Path) -> io::Result<String> {
        Err(io::ErrorKind::PermissionDenied.into())
    }

    fn is_readable_by_all(&self, _: &Path) -> bool {
        false
    }

    fn run_id(&self) -> String {
        Process.run_id()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const URL: &str = "postgres://on_call@db/shop";

    fn parse(file: &str) -> Settings {
        super::super::parse(file, false, &OnlyLogin { url: "postgres://relay:hunter2@db/shop" }).unwrap().settings
    }

    fn stored(json: &Value) -> Result<Settings, Vec<KeyFinding>> {
        serde_json::from_value::<Description>(json.clone()).unwrap().settings(URL)
    }

    fn version_1() -> Value {
        json!({"name": "orders", "sink": "kafka", "destination": "Kafka at kafka:9092", "has_dlq_topic": false,
            "has_checkpoint_table": true, "defers": true,
            "sections": {"source": {"slot": "orders_slot"},
                "outbox": [{"table": "public.outbox", "topic": "shop.{route}"}]}})
    }

    #[test]
    fn reads_version_1() {
        let settings = stored(&version_1()).unwrap();
        assert_eq!((settings.name(), settings.slot().as_str()), ("orders", "orders_slot"));
        assert_eq!(settings.sink_in_words(), "Kafka at kafka:9092");
        assert_eq!(settings.outboxes()[0].router.topic_of(Some(b"a")).as_deref(), Some("shop.a"));
    }

    #[test]
    fn stored_relay_routes_as_its_file_does() {
        for keys in [
            "[[outbox]]\ntable = '${NO_SUCH_VARIABLE:-a}.b'\nexclude_routes = ['$$5']\ntopics = { a = 'b' }",
            "[[outbox]]\ntable = 'a.b'\n[outbox.router]\n'route.topic.replacement' = 'x.${routedByValue}'",
            "[[outbox]]\ntable = 'a.b'\njson_fields = { e = 'payload:$.e' }\nkey = '$$:{e}:{key}'\nbody = { a = '$$5' }",
            "[[outbox]]\ntable = 'a.b'\ninclude = { version = [2, 3], 'is.new' = true }\nexclude.tenant = '$$5'",
            "[[outbox]]\ntable = 'a.b'\nregex_router = { regex = '(.*)$', replacement = 'x.$1' }",
            "source.mode = 'poll'\npoll.columns.id = 'n'\npoll.max_attempts = 1_000\n[[outbox]]\ntable = 'a.b'\nlayout \
             = 'debezium'",
        ] {
            let file = parse(&format!("sink.type = 'stdout'\n{keys}"));
            let described = Description::of(&file).settings(URL).unwrap();
            assert_eq!(described.outboxes()[0].router.mapping(), file.outboxes()[0].router.mapping(), "{keys}");
            assert_eq!((described.poll(), described.dead_letter()), (file.poll(), file.dead_letter()), "{keys}");
        }
    }

    #[test]
    fn stores_no_secret() {
        let file = "sink.type = 'stdout'\nhttp.token = 'hunter2hunter2hunter2'\n[[outbox]]\ntable = 'a.b'\n\
                    headers = { authorization = 'hunter2' }\n\
                    body = { key = '${NO_SUCH_VARIABLE:-hunter2}', login = { keys = ['a ${env:NO_SUCH_KEY:-hunter2}'] } }";
        let stored = json!(Description::of(&parse(file))).to_string();
        assert!(stored.contains("a.b") && !stored.contains("hunter2"), "{stored}");
    }

    #[test]
    fn nothing_that_is_stored_is_run_expanded_opened_or_contacted() {
        let mut tampered = version_1();
        tampered["sections"]["source"]["password_command"] = json!("touch /tmp/ran");
        tampered["sections"]["source"]["url"] = json!("postgres://elsewhere/shop");
        tampered["sections"]["http"] = json!({"listen": "127.0.0.1:1"});
        tampered["sections"]["checkpoint"] = json!({"store": "file", "path": "/tmp/opened"});
        tampered["sections"]["outbox"][0]["backfill"] = json!({"where": "pg_sleep(60) IS NULL"});
        assert_eq!(stored(&tampered).unwrap().source(), stored(&version_1()).unwrap().source());
        let settings = stored(&tampered).unwrap();
        assert_eq!((settings.http().listen(), settings.checkpoint().store()), (None, &Store::Postgres));
        assert!(!format!("{:?}", settings.all_outboxes()).contains("pg_sleep"));

        tampered["sections"]["outbox"][0]["key_column"] = json!("${HOME}");
        assert_eq!(stored(&tampered).unwrap().outboxes()[0].router.mapping().key_column, "${HOME}");
        tampered["sections"]["outbox"][0]["router"] = json!({"table.field.event.id": "${env:HOME}"});
        assert_eq!(stored(&tampered).unwrap().outboxes()[0].router.mapping().id_column, "$env:HOME}");
    }
}
