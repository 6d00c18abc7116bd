//! Reads the syntax tree of the file key by key and notes every fault on the way, instead of ending at the first as a derived
//! deserialiser does.

use toml::Spanned;
use toml::de::{DeTable, DeValue};
use walpost_core::util::nearest::nearest;

use super::environment::Environment;
use super::finding::{Findings, Place};
use super::interpolate::{self, Problem, expand};

/// The file being read.
pub(super) struct Reader<'a> {
    text: &'a str,
    /// The byte offset of each line.
    line_starts: Vec<usize>,
    pub(super) around: &'a dyn Environment,
    pub(super) findings: Findings,
    /// Every key of the manual as `section.key`, to tell where a misplaced key belongs.
    known: Vec<(&'static str, &'static str)>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(text: &'a str, around: &'a dyn Environment, known: Vec<(&'static str, &'static str)>) -> Self {
        let line_starts = std::iter::once(0).chain(text.match_indices('\n').map(|(at, _)| at + 1)).collect();
        Self { text, line_starts, around, findings: Findings::default(), known }
    }

    pub(super) fn place<T>(&self, spanned: &Spanned<T>) -> Option<Place> {
        let byte = spanned.span().start;
        let line = self.line_starts.partition_point(|start| *start <= byte);
        let start = *self.line_starts.get(line.checked_sub(1)?)?;
        Some(Place { line, ..Place::of(self.text.get(start..)?, byte - start) })
    }

    pub(super) fn fault<T>(&mut self, key: &str, at: &Spanned<T>, reason: impl Into<String>) {
        let place = self.place(at);
        self.findings.fault(key, place, reason);
    }

    /// A section, if it was typed and is one.
    pub(super) fn section<'t, 'i>(&mut self, root: &'t DeTable<'i>, name: &str) -> Option<&'t DeTable<'i>> {
        let value = root.iter().find(|(key, _)| key.get_ref() == name).map(|(_, value)| value)?;
        match value.get_ref() {
            DeValue::Table(table) => Some(table),
            other => {
                let reason = format!("[config_wrong_type] expected the section [{name}], found {}", kind_of(other));
                self.fault(name, value, reason);
                None
            }
        }
    }

    /// The sections that stand under `[[name]]`.
    pub(super) fn sections<'t, 'i>(
        &mut self,
        root: &'t DeTable<'i>,
        name: &str,
    ) -> Vec<(&'t DeTable<'i>, Option<Place>)> {
        let Some((_, value)) = root.iter().find(|(key, _)| key.get_ref() == name) else { return Vec::new() };
        let DeValue::Array(elements) = value.get_ref() else {
            let reason = format!("[config_wrong_type] there can be several: write [[{name}]] with two brackets");
            self.fault(name, value, reason);
            return Vec::new();
        };
        let mut sections = Vec::new();
        for element in elements.iter() {
            match element.get_ref() {
                DeValue::Table(table) => sections.push((table, self.place(element))),
                other => self.fault(
                    name,
                    element,
                    format!("[config_wrong_type] expected a [[{name}]], found {}", kind_of(other)),
                ),
            }
        }
        sections
    }

    /// Notes every key of the table that is not among `names`.
    pub(super) fn refuse_unknown(&mut self, table: &DeTable<'_>, section: &str, names: &[&'static str]) {
        for typed in table.keys().filter(|typed| !names.contains(&&**typed.get_ref())) {
            if self.findings.is_full() {
                return;
            }
            let reason = self.unknown_key(typed.get_ref(), section, names);
            self.fault(&join(section, typed.get_ref()), typed, reason);
        }
    }

    /// What to say about a key that does not exist: what was meant, or where it belongs, or what there is.
    fn unknown_key(&mut self, typed: &str, section: &str, names: &[&'static str]) -> String {
        if let Some(place) = place_of(typed, section) {
            return format!("[config_unknown_key] there is no such key here; {place}");
        }
        if let Some(meant) = nearest(typed, names.iter().copied()) {
            self.findings.was_meant(join(section, meant));
            return format!("[config_unknown_key] there is no such key; did you mean `{meant}`?");
        }
        let elsewhere = self.known.iter().find(|(section, key)| !section.is_empty() && *key == typed);
        if let Some((section, key)) = elsewhere {
            return format!("[config_unknown_key] there is no such key here; `{key}` belongs under {section}");
        }
        format!("[config_unknown_key] there is no such key; here are: {}", names.join(", "))
    }

    /// A string of the file with its references replaced.
    pub(super) fn expand<T>(&mut self, text: &str, key: &str, at: &Spanned<T>) -> Option<String> {
        self.report(expand(text, self.around), key, at)
    }

    /// A string under `[outbox.router]` with its `${env:…}` and `${file:…}` references replaced.
    pub(super) fn expand_prefixed<T>(&mut self, text: &str, key: &str, at: &Spanned<T>) -> Option<String> {
        self.report(interpolate::expand_prefixed(text, self.around), key, at)
    }

    fn report<T>(&mut self, expanded: Result<String, Vec<Problem>>, key: &str, at: &Spanned<T>) -> Option<String> {
        match expanded {
            Ok(expanded) => Some(expanded),
            Err(problems) => {
                for problem in problems {
                    self.fault(key, at, problem.to_string());
                }
                None
            }
        }
    }
}

/// Where something stands that many write elsewhere.
fn place_of(typed: &str, section: &str) -> Option<&'static str> {
    match (section, typed) {
        ("", _) => match typed {
            "router" => Some("write [outbox.router] below its [[outbox]]"),
            "connect" => Some("write [outbox.connect] below its [[outbox]]"),
            "kafka" => Some("write [sink.kafka]"),
            _ => None,
        },
        (_, "name") => Some("`name` stands at the top of the file, in front of every section"),
        ("source", "host" | "hostname" | "port" | "user" | "username" | "database" | "dbname") => {
            Some("it is a part of `url`: write url = \"postgres://user@host:port/database\"")
        }
        ("source", "password") => Some("write a file that holds it in `password_file`, or write it into `url`"),
        _ => None,
    }
}

/// What stands in the file, in words.
pub(super) fn kind_of(value: &DeValue<'_>) -> &'static str {
    match value {
        DeValue::String(_) => "text",
        DeValue::Integer(_) | DeValue::Float(_) => "a number",
        DeValue::Boolean(_) => "true or false",
        DeValue::Datetime(_) => "a date",
        DeValue::Array(_) => "a list",
        DeValue::Table(_) => "a section",
    }
}

/// `section.name`.
pub(super) fn join(section: &str, name: &str) -> String {
    if section.is_empty() { name.to_owned() } else { format!("{section}.{name}") }
}
