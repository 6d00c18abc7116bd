//! Applies environment variables such as `WALPOST_SOURCE__URL` to the syntax tree of the file.
//!
//! Each variable becomes a string value with a position past the end of any file. All later steps treat it like any
//! other value, and the position turns back into the variable's name in their findings.

use std::borrow::Cow;

use crate::config::problems::unknown_key;
use toml::Spanned;
use toml::de::{DeArray, DeTable, DeValue};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::util::text_file::without_final_newline;
use walpost_postgres::ConnectionSettings;

use super::environment::Environment;
use super::finding::{KeyFinding, Place};
use super::raw::File;

const PREFIX: &str = "WALPOST_";
const SEPARATOR: &str = "__";

/// The variable in which hosting platforms pass the URL of an application's database.
const DATABASE_URL: &str = "DATABASE_URL";

/// The variables by which libpq finds a database without a URL.
pub(super) const LIBPQ_SELECTORS: [&str; 3] = ["PGHOST", "PGDATABASE", "PGSERVICE"];

/// The byte offset and the line that stand for the first variable.
const FIRST: usize = usize::MAX / 2;

/// The highest index of an `[[outbox]]` that a variable may name.
const MAX_OUTBOX: usize = 999;

/// The sections whose keys have dots, which a variable's name cannot contain.
const DOTTED: [&str; 4] = ["kafka", "router", "connect", "topic_creation"];

/// Returns the position of a value that came from a variable.
pub(super) fn place<T>(spanned: &Spanned<T>) -> Option<Place> {
    Some(Place { line: spanned.span().start, column: 0 }).filter(|place| is_variable(Some(*place)))
}

/// Returns whether a position stands for a variable.
pub(super) fn is_variable(place: Option<Place>) -> bool {
    place.is_some_and(|place| place.line >= FIRST)
}

/// Returns whether the variables can replace the file.
pub(super) fn define_an_outbox(env: &dyn Environment) -> bool {
    env.variable_names().iter().any(|name| name.starts_with("WALPOST_OUTBOX__"))
}

/// Returns a variable that is set but empty, and whose key selects the database, the relay or one of its tables.
pub(crate) fn empty_selector(env: &dyn Environment) -> Option<String> {
    let mut names = env.variable_names();
    names.retain(|name| name.starts_with(PREFIX) && name.contains(SEPARATOR) && is_selector(&path_of(name)));
    names.into_iter().find(|name| env.variable(name).is_some_and(|value| value.is_empty()))
}

fn is_selector(path: &[String]) -> bool {
    let path: Vec<&str> = path.iter().map(String::as_str).collect();
    matches!(
        path.as_slice(),
        ["name"]
            | ["source", "url" | "slot" | "publication" | "mode"]
            | ["outbox", .., "table" | "table_pattern"]
            | ["checkpoint" | "dead_letter", "store" | "topic" | "path"]
            | ["sink", "kafka", "bootstrap.servers"]
    )
}

/// The variables that were applied, in the order of their positions.
#[derive(Default)]
pub(super) struct Overrides {
    names: Vec<String>,
    /// Warnings about variables that name no section.
    pub(super) ignored: Vec<KeyFinding>,
    /// The warning that one of libpq's variables has displaced `DATABASE_URL`.
    pub(super) displaced_url: Option<KeyFinding>,
}

impl Overrides {
    /// Applies the variables to `root`, the syntax tree of `text`.
    pub(super) fn apply(root: &mut DeTable<'_>, text: &str, env: &dyn Environment) -> Self {
        let mut names = env.variable_names();
        let is_referenced = |name: &str| {
            ["{", ":"]
                .iter()
                .any(|before| ["}", ":"].iter().any(|after| text.contains(&format!("{before}{name}{after}"))))
        };
        names.retain(|name| name.starts_with(PREFIX) && name.contains(SEPARATOR) && !is_referenced(name));
        names.sort();
        let mut overrides = Self::default();
        for name in names {
            let Some(value) = env.variable(&name).filter(|value| !value.is_empty()) else { continue };
            let value = without_stray_line_break(&name, &value).to_owned();
            // That is how an operator runs one command as another role.
            if name == "WALPOST_SOURCE__URL" && ConnectionSettings::parameter_in(&value, "password").is_some() {
                remove(root.get_mut("source"), &["password_file", "password_command", "aws_iam", "google_iam"]);
            }
            if set(root, &path_of(&name), value, FIRST + overrides.names.len()).is_some() {
                overrides.names.push(name);
            } else {
                let reason = unknown_key("this variable names no section, so walpost ignores it")
                    .hint("see `walpost man --read configuration` for the names");
                overrides.ignored.push(KeyFinding { key: name, place: None, problem: reason });
            }
        }
        overrides.default_to_database_url(root, env);
        overrides
    }

    /// Uses the application's variable if neither `source.url` nor libpq's variables name a database.
    fn default_to_database_url(&mut self, root: &mut DeTable<'_>, env: &dyn Environment) {
        let has_url = root.get("source").is_some_and(|source| source.get_ref().get("url").is_some());
        if has_url {
            return;
        }
        let Some(url) = env.variable(DATABASE_URL).filter(|url| !url.is_empty()) else { return };
        if let Some(selector) = LIBPQ_SELECTORS.iter().find(|name| env.variable(name).is_some()) {
            let reason = Problem::new(
                codes::DATABASE_URL_IGNORED,
                format!("{selector} is set, so walpost ignores DATABASE_URL and its TLS settings"),
            )
            .hint(
                "to use that URL, set url = \"${DATABASE_URL}\" under [source]. To use libpq's variables, set url = \
                   \"postgres://\"",
            );
            self.displaced_url = Some(KeyFinding { key: DATABASE_URL.to_owned(), place: None, problem: reason });
            return;
        }
        let url = without_final_newline(&url).to_owned();
        if set(root, &path_of("WALPOST_SOURCE__URL"), url, FIRST + self.names.len()).is_some() {
            self.names.push(DATABASE_URL.to_owned());
        }
    }

    /// Returns the name of the variable that has set a value.
    pub(super) fn variable_of<T>(&self, value: &Spanned<T>) -> Option<&str> {
        self.names.get(value.span().start.checked_sub(FIRST)?).map(String::as_str)
    }

    /// Makes each finding about a variable name it.
    pub(super) fn locate(&self, mut findings: Vec<KeyFinding>) -> Vec<KeyFinding> {
        for finding in &mut findings {
            if let Some(name) = finding.place.and_then(|place| self.names.get(place.line.checked_sub(FIRST)?)) {
                (finding.key, finding.place) = (format!("{} (from {name})", finding.key), None);
            }
        }
        findings
    }
}

/// Replaces the address of the database and its login.
pub(super) fn remove_database(root: &mut DeTable<'_>) {
    remove(
        root.get_mut("source"),
        &["password_file", "password_command", "aws_iam", "google_iam", "sslmode", "sslrootcert", "sslcert", "sslkey"],
    );
    set_placeholder(root, "WALPOST_SOURCE__URL", "postgres://none@localhost/none");
}

pub(super) fn remove_registries(root: &mut DeTable<'_>) {
    if let Some(DeValue::Array(outboxes)) = root.get_mut("outbox").map(Spanned::get_mut) {
        for outbox in outboxes.iter_mut() {
            remove(Some(outbox), &["registry"]);
        }
    }
}

/// Replaces everything that only says how to reach a server. Some settings depend on whether the sink is Kafka.
pub(super) fn remove_servers(root: &mut DeTable<'_>) {
    remove_database(root);
    remove_registries(root);
    root.remove("http");
    root.remove("reconcile");
    if root.remove("sink").is_some_and(|sink| sink.get_ref().get("kafka").is_some()) {
        set_placeholder(root, "WALPOST_SINK__TYPE", "kafka");
        remove_brokers(root);
    } else {
        set_placeholder(root, "WALPOST_SINK__TYPE", "null");
    }
}

pub(super) fn remove_brokers(root: &mut DeTable<'_>) {
    set_placeholder(root, "WALPOST_SINK__KAFKA__BOOTSTRAP_SERVERS", "localhost:1");
}

/// Sets the key that a variable of this name would set.
fn set_placeholder(root: &mut DeTable<'_>, variable: &str, value: &str) {
    set(root, &path_of(variable), value.to_owned(), 0);
}

pub(super) fn remove(section: Option<&mut Spanned<DeValue<'_>>>, keys: &[&str]) {
    if let Some(DeValue::Table(table)) = section.map(Spanned::get_mut) {
        for key in keys {
            table.remove(*key);
        }
    }
}

/// A Kubernetes Secret that was made from a file keeps the file's final line break. A password keeps it too, and gets a
/// warning, because the server may have taken its password from the same Secret.
fn without_stray_line_break<'a>(name: &str, value: &'a str) -> &'a str {
    if name.ends_with("PASSWORD") || name.ends_with("SECRET") { value } else { without_final_newline(value) }
}

/// Splits a variable's name into its sections and its key. The name of a top-level key has no section.
fn path_of(name: &str) -> Vec<String> {
    let name = name.to_ascii_lowercase();
    let rest = name.strip_prefix("walpost__").unwrap_or(&name[PREFIX.len()..]);
    let mut path: Vec<String> = rest.split(SEPARATOR).map(str::to_owned).collect();
    if let [.., section, key] = path.as_mut_slice()
        && DOTTED.contains(&section.as_str())
    {
        *key = key.replace('_', ".");
    }
    path
}

/// Sets a value, and creates the sections that lead to it. Returns `None` if the path names no section.
fn set(root: &mut DeTable<'_>, path: &[String], value: String, position: usize) -> Option<()> {
    let (key, mut sections) = path.split_last()?;
    if !sections.first().map_or(key == "name", |section| File::SECTIONS.contains(&section.as_str())) {
        return None;
    }
    let mut table = root;
    if let Some(rest) = sections.strip_prefix(&["outbox".to_owned()]) {
        let index = rest.first().and_then(|index| index.parse::<usize>().ok());
        sections = &rest[usize::from(index.is_some())..];
        table = outbox(table, Some(index.unwrap_or(0)).filter(|index| *index <= MAX_OUTBOX)?, position)?;
    }
    for name in sections {
        let DeValue::Table(inner) = child(table, name, DeValue::Table(DeTable::new()), position) else { return None };
        table = inner;
    }
    table.remove(key.as_str());
    child(table, key, DeValue::String(Cow::Owned(value)), position);
    Some(())
}

fn outbox<'t, 'i>(root: &'t mut DeTable<'i>, index: usize, position: usize) -> Option<&'t mut DeTable<'i>> {
    let DeValue::Array(outboxes) = child(root, "outbox", DeValue::Array(DeArray::new()), position) else { return None };
    while outboxes.len() <= index {
        outboxes.push(Spanned::new(position..position, DeValue::Table(DeTable::new())));
    }
    let DeValue::Table(table) = outboxes.get_mut(index)?.get_mut() else { return None };
    Some(table)
}

/// Returns the value of a key, after inserting `default` if there is none.
fn child<'t, 'i>(table: &'t mut DeTable<'i>, key: &str, default: DeValue<'i>, position: usize) -> &'t mut DeValue<'i> {
    let key = Spanned::new(position..position, Cow::Owned(key.to_owned()));
    table.entry(key).or_insert(Spanned::new(position..position, default)).get_mut()
}
