//! Walks the TOML syntax tree key by key and collects all errors. A derived deserializer would stop at the first one.

use crate::config::problems::{unknown_key, wrong_type};
use toml::Spanned;
use toml::de::{DeTable, DeValue};
use walpost_core::problem::Problem;
use walpost_core::problem::Reason;
use walpost_core::util::nearest::nearest;

use super::environment::Environment;
use super::finding::{Findings, Place};
use super::interpolate::{self, ExpandError, MAX_TOTAL_BYTES};
use super::{constant_headers, overrides};
use walpost_import::options::DECIDE_PREFIX;

/// The state of reading one file: its text, its environment and the findings so far.
pub(super) struct TomlReader<'a> {
    text: &'a str,
    /// The byte offset of each line.
    line_starts: Vec<usize>,
    pub(super) env: &'a dyn Environment,
    pub(super) findings: Findings,
    /// The section header and name of every valid key, used to suggest where a misplaced key belongs.
    known: Vec<(&'static str, &'static str)>,
    /// The size of the strings that were expanded so far.
    expanded_bytes: usize,
}

/// A function that expands the references in a string.
type Expansion = fn(&str, &dyn Environment) -> Result<String, Vec<ExpandError>>;

impl<'a> TomlReader<'a> {
    pub(super) fn new(text: &'a str, env: &'a dyn Environment, known: Vec<(&'static str, &'static str)>) -> Self {
        let line_starts = std::iter::once(0).chain(text.match_indices('\n').map(|(at, _)| at + 1)).collect();
        Self { text, line_starts, env, findings: Findings::default(), known, expanded_bytes: 0 }
    }

    pub(super) fn place<T>(&self, spanned: &Spanned<T>) -> Option<Place> {
        if let Some(place) = overrides::place(spanned) {
            return Some(place);
        }
        let byte = spanned.span().start;
        let line = self.line_starts.partition_point(|start| *start <= byte);
        let start = *self.line_starts.get(line.checked_sub(1)?)?;
        Some(Place { line, ..Place::of(self.text.get(start..)?, byte - start) })
    }

    pub(super) fn error<T>(&mut self, key: &str, at: &Spanned<T>, reason: impl Into<Reason>) {
        let place = self.place(at);
        self.findings.error(key, place, reason);
    }

    /// Returns the section `[name]` if it exists. Records an error if it is not a TOML table. `root` is the table that
    /// has the last part of a dotted name.
    pub(super) fn section<'t, 'i>(&mut self, root: &'t DeTable<'i>, name: &str) -> Option<&'t DeTable<'i>> {
        let value = root.iter().find(|(key, _)| key.get_ref() == last_part(name)).map(|(_, value)| value)?;
        match value.get_ref() {
            DeValue::Table(table) => Some(table),
            other => {
                let reason = wrong_type(format!("expected the section [{name}], found {}", type_name(other)));
                self.error(name, value, reason);
                None
            }
        }
    }

    /// Returns each `[[name]]` section with its position.
    pub(super) fn sections<'t, 'i>(
        &mut self,
        root: &'t DeTable<'i>,
        name: &str,
    ) -> Vec<(&'t DeTable<'i>, Option<Place>)> {
        let Some((_, value)) = root.iter().find(|(key, _)| key.get_ref() == last_part(name)) else { return Vec::new() };
        let DeValue::Array(elements) = value.get_ref() else {
            let reason =
                wrong_type("expected a repeatable section").hint(format!("write [[{name}]] with double brackets"));
            self.error(name, value, reason);
            return Vec::new();
        };
        let mut sections = Vec::new();
        for element in elements.iter() {
            match element.get_ref() {
                DeValue::Table(table) => sections.push((table, self.place(element))),
                other => self.error(
                    name,
                    element,
                    wrong_type(format!("expected a [[{name}]] section, found {}", type_name(other))),
                ),
            }
        }
        sections
    }

    /// Records an error for each key of `table` that is not in `names`.
    pub(super) fn reject_unknown(&mut self, table: &DeTable<'_>, section: &str, names: &[&'static str]) {
        for key in table.keys().filter(|key| !names.contains(&&**key.get_ref())) {
            if self.findings.is_full() {
                return;
            }
            if constant_headers::is_key(section, key.get_ref()) {
                continue;
            }
            let reason = self.unknown_key(key.get_ref(), section, names);
            self.error(&join(section, key.get_ref()), key, reason);
        }
    }

    /// Builds the error for an unknown key. The hint gives the correct spelling, the correct section, or the valid
    /// keys.
    fn unknown_key(&mut self, name: &str, section: &str, names: &[&'static str]) -> Problem {
        if let Some(option) = name.strip_prefix(DECIDE_PREFIX) {
            return super::settings::undecided(option);
        }
        if let Some(hint) = misplaced_key_hint(name, section) {
            return unknown_key("unknown key").hint(hint);
        }
        if let Some(suggestion) = nearest(name, names.iter().copied()) {
            self.findings.mark_misspelled(join(section, suggestion));
            return unknown_key("unknown key").hint(format!("did you mean `{suggestion}`?"));
        }
        let elsewhere = self.known.iter().filter(|(section, key)| !section.is_empty() && *key == name);
        // A relay has only one sink, so the section of another cannot be the right place.
        let elsewhere = elsewhere.filter(|(other, _)| !(section.starts_with("sink.") && other.starts_with("[sink.")));
        // A section that is not nested is the more likely one.
        if let Some((section, key)) = elsewhere.min_by_key(|(section, _)| section.contains('.')) {
            let hint = match section.strip_circumfix("[sink.", "]").filter(|name| is_destination(name)) {
                Some(sink) => format!("only the {sink} sink has `{key}`; remove it, or move it under {section}"),
                None => format!("move `{key}` under {section}"),
            };
            return unknown_key("unknown key in this section").hint(hint);
        }
        unknown_key("unknown key").hint(format!("the valid keys are {}", names.join(", ")))
    }

    /// Expands the references in a string. Records an error for each one that fails.
    pub(super) fn expand<T>(&mut self, text: &str, key: &str, at: &Spanned<T>) -> Option<String> {
        self.expand_with(interpolate::expand, text, key, at)
    }

    /// Expands only the `${env:…}` and `${file:…}` references, for a string under `[outbox.router]`.
    pub(super) fn expand_prefixed<T>(&mut self, text: &str, key: &str, at: &Spanned<T>) -> Option<String> {
        self.expand_with(interpolate::expand_prefixed, text, key, at)
    }

    fn expand_with<T>(&mut self, expansion: Expansion, text: &str, key: &str, at: &Spanned<T>) -> Option<String> {
        if overrides::place(at).is_some() {
            return Some(text.to_owned());
        }
        // The file is already invalid, and each further reference could read a megabyte.
        let has_given_up = self.findings.is_full() || self.expanded_bytes > MAX_TOTAL_BYTES;
        if has_given_up && text.contains("${") {
            return None;
        }
        let errors = match expansion(text, self.env) {
            Ok(expanded) => {
                self.expanded_bytes += expanded.len();
                if has_given_up || self.expanded_bytes <= MAX_TOTAL_BYTES {
                    return Some(expanded);
                }
                vec![ExpandError::TotalTooLarge]
            }
            Err(errors) => errors,
        };
        for error in errors {
            self.error(key, at, Problem::from(error));
        }
        None
    }
}

fn is_destination(name: &str) -> bool {
    crate::destinations::choices().iter().any(|(word, _)| *word == name)
}

fn last_part(name: &str) -> &str {
    name.rsplit_once('.').map_or(name, |(_, last)| last)
}

/// Returns a hint for a key that users often put in the wrong place.
fn misplaced_key_hint(name: &str, section: &str) -> Option<&'static str> {
    match (section, name) {
        (_, "topic") => Some("to name the topic of the events, move it under [[outbox]]"),
        ("", _) => match name {
            "router" => Some("use [outbox.router] below its [[outbox]]"),
            "connect" => Some("use [outbox.connect] below its [[outbox]]"),
            "contract" => Some("use [outbox.contract] below its [[outbox]]"),
            "registry" | "schema_registry" => Some("use [outbox.registry] below its [[outbox]]"),
            "cloudevents" => Some("use [outbox.cloudevents] below its [[outbox]]"),
            "redact" => Some("use [[outbox.redact]] below its [[outbox]]"),
            "kafka" => Some("use [sink.kafka]"),
            _ => None,
        },
        ("sink", "url" | "token") => Some("move it under the section of the sink's type, such as [sink.webhook]"),
        ("sink.sns", "region") => Some("remove it, because `topic_arn` has the region"),

        (_, "name") => Some("move `name` to the top of the file, before the first section"),
        ("source", "host" | "hostname" | "port" | "user" | "username" | "database" | "dbname") => {
            Some("set it in `url`, as in url = \"postgres://user@host:port/database\"")
        }
        ("source", "password") => Some("put the password in a file and set `password_file`, or put it in `url`"),
        _ => None,
    }
}

/// Describes the type of a TOML value for an error message.
pub(super) fn type_name(value: &DeValue<'_>) -> &'static str {
    match value {
        DeValue::String(_) => "a string",
        DeValue::Integer(_) | DeValue::Float(_) => "a number",
        DeValue::Boolean(_) => "a boolean",
        DeValue::Datetime(_) => "a date",
        DeValue::Array(_) => "a list",
        DeValue::Table(_) => "a section",
    }
}

/// Returns `section.name`, or `name` alone for a top-level key.
pub(super) fn join(section: &str, name: &str) -> String {
    if section.is_empty() { name.to_owned() } else { format!("{section}.{name}") }
}
