//! Loads and validates the configuration file.
//!
//! [`raw`] holds the values as written in the file, and [`settings`] holds the validated values that the program uses.
//! The parser walks the TOML syntax tree because a derived deserializer stops at the first error. walpost reports all
//! errors at once, each with its key, its position and a fix. [`mod@reference`] generates the reference page from the
//! same key definitions.
//!
//! This module opens no connections. `walpost check` runs the checks that need a server.

mod body;
mod characters;
mod conditions;
mod constant_headers;
pub(crate) mod contract_files;
pub(crate) mod description;
pub(crate) mod environment;
mod field;
pub(crate) mod finding;
mod interpolate;
pub(crate) mod key_file;
pub(crate) mod log_filter;
mod overrides;
mod problems;
mod purpose;
pub mod raw;
mod reader;
pub mod reference;
pub(crate) mod schema;
pub(crate) mod settings;
pub(crate) mod show;
pub(crate) mod spelling;
pub(crate) mod table_name;
mod time_format;
pub(crate) mod time_zone;
mod value;

#[cfg(test)]
pub(crate) mod fake;
// The test configurations use every sink, including Kafka.
#[cfg(test)]
#[cfg(feature = "kafka")]
mod tests;

use std::io;
use std::ops::Range;
use std::path::Path;

pub(crate) use environment::{Environment, Process};
pub(crate) use finding::{Error, Place};
use finding::{Findings, KeyFinding, MAX_ERRORS};
use overrides::Overrides;
pub(crate) use overrides::empty_selector;
pub(crate) use purpose::{Omitted, Purpose};
use raw::File;
use reader::TomlReader;
pub(crate) use settings::Settings;
use toml::de::DeTable;
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::table::TableName;
use walpost_sink::ValueType;

use crate::input;

/// Parses a table name in SQL syntax: `table`, `schema.table` or `"Schema"."Table"`. The schema defaults to `public`.
///
/// # Errors
/// Returns a message that says why the name is invalid and how to fix it.
pub fn parse_table(text: &str) -> Result<TableName, String> {
    table_name::parse(text).map(|parsed| parsed.name)
}

/// A valid configuration and its warnings.
#[derive(Debug)]
pub(crate) struct Loaded {
    /// The validated settings.
    pub settings: Settings,
    /// Problems that should be fixed but do not prevent startup.
    pub warnings: Vec<KeyFinding>,
}

/// What messages call a configuration that has no file.
pub(crate) const VARIABLES: &str = "environment";

/// The configuration of the Debian package, the systemd unit and the image.
pub(crate) const PACKAGED_FILE: &str = "/etc/walpost/walpost.toml";

/// Returns whether environment variables stand in for a missing file. That is allowed only for the default paths, so
/// that a mistyped path is still an error.
pub(crate) fn is_replaced_by_variables(path: &Path, env: &dyn Environment) -> bool {
    ["walpost.toml", PACKAGED_FILE].map(Path::new).contains(&path)
        && overrides::define_an_outbox(env)
        && env.can_read(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

/// Reads and validates a configuration file, with the keys that environment variables set.
///
/// # Errors
/// Fails if the file cannot be read or is invalid. [`Error::Invalid`] lists all errors in the file.
pub(crate) fn load(purpose: Purpose, path: &Path, env: &dyn Environment) -> Result<Loaded, Error> {
    if is_replaced_by_variables(path, env) {
        return parse_for(purpose, "", false, env).map_err(|errors| Error::Invalid { path: VARIABLES.into(), errors });
    }
    let text = env.read_configuration(path).map_err(|cause| unreadable(path, &cause))?;
    let is_public = env.is_readable_by_all(path);
    parse_for(purpose, &text, is_public, env).map_err(|errors| Error::Invalid { path: path.to_owned(), errors })
}

fn unreadable(path: &Path, cause: &io::Error) -> Error {
    let hint = Hint::new("choose another file with -c or WALPOST_CONFIG, or write one with: ")
        .shell("walpost config new --layout debezium --url URL > walpost.toml");
    let what = format!("cannot read the configuration file \"{}\"", input::shown(path));
    Error::Unreadable(Box::new(Problem::new(codes::CONFIG_UNREADABLE, what).hint(hint).caused_by(cause)))
}

/// Parses and validates the text of a configuration file.
///
/// `is_public` means that the file is world-readable, in which case a literal password in it causes a warning.
///
/// # Errors
/// Returns all errors in the text, in file order.
pub(crate) fn parse(text: &str, is_public: bool, env: &dyn Environment) -> Result<Loaded, Vec<KeyFinding>> {
    parse_for(Purpose::Relay, text, is_public, env)
}

fn parse_for(purpose: Purpose, text: &str, is_public: bool, env: &dyn Environment) -> Result<Loaded, Vec<KeyFinding>> {
    let parse = |omitted: &Omitted| parse_without(omitted, purpose, text, is_public, env);
    let errors = match parse(&Omitted::default()) {
        Ok(loaded) => return Ok(loaded),
        Err(errors) => errors,
    };
    let omitted = Omitted::because_of(&errors, purpose);
    if omitted == Omitted::default() {
        return Err(errors);
    }
    let loaded = parse(&omitted)?;
    if omitted.has_sink_login() && loaded.settings.keeps_state_in_kafka() && purpose != Purpose::Watching {
        return parse(&omitted.except_sink());
    }
    Ok(loaded)
}

fn parse_without(
    omitted: &Omitted,
    purpose: Purpose,
    text: &str,
    is_public: bool,
    env: &dyn Environment,
) -> Result<Loaded, Vec<KeyFinding>> {
    let (mut root, syntax_errors) = DeTable::parse_recoverable(text);
    if !syntax_errors.is_empty() {
        return Err(
            detect_other_format(text).map_or_else(|| syntax_findings(text, &syntax_errors), |finding| vec![finding])
        );
    }
    let mut overrides = Overrides::apply(root.get_mut(), text, env);
    if purpose == Purpose::Migration {
        overrides.displaced_url = None;
        overrides::remove_servers(root.get_mut());
    }
    omitted.remove_from(root.get_mut());
    let sections = raw::manual();
    let known = sections.iter().flat_map(|section| section.keys.iter().map(|key| (section.header, key.name)));
    let mut reader = TomlReader::new(text, env, known.collect());
    let file = File::read(root.get_ref(), &mut reader);
    let mut findings = reader.findings;
    if is_public {
        warn_about_secrets(&file, &mut findings);
    }
    characters::check_credentials(&file, env, &mut findings);
    let settings = settings::from_file(&file, purpose, omitted, env, &mut findings);
    let has_errors = findings.has_errors();
    let (errors, warnings) = findings.into_sorted();
    match settings {
        Some(mut settings) if !has_errors => {
            settings.set_stored_keys(description::StoredKeys::of(root.get_ref(), env));
            let mut warnings = overrides.locate(warnings);
            warnings.retain(|warning| !settings.accepts(warning.problem.code));
            warnings.extend(overrides.ignored);
            warnings.extend(overrides.displaced_url);
            Ok(Loaded { settings, warnings })
        }
        _ => {
            let mut errors = overrides.locate(errors);
            let concerns_url = errors.iter().any(|error| error.key.starts_with("source.url"));
            errors.extend(overrides.ignored);
            if concerns_url {
                errors.extend(overrides.displaced_url);
            }
            Err(errors)
        }
    }
}

/// Converts TOML syntax errors to findings. Avoids the parser's `Display`, which prints the offending line, because
/// that line may contain a password.
fn syntax_findings(text: &str, syntax_errors: &[toml::de::Error]) -> Vec<KeyFinding> {
    let mut findings = Findings::default();
    for error in syntax_errors.iter().take(MAX_ERRORS + 1) {
        let place = error.span().map(|span| Place::of(text, span.start));
        let is_duplicate = error.message().contains("duplicate key");
        let key = error.span().filter(|_| is_duplicate).and_then(|span| key_at(text, span)).unwrap_or_default();
        let hint = match error.message() {
            _ if is_duplicate => "set each key once per section, and each section once per file",
            message if message.contains("dotted key") => {
                "quote dotted names, one per line, as in \"key.converter\" = \"…\""
            }
            _ => "",
        };
        findings.error(
            key,
            place,
            Problem::new(codes::CONFIG_SYNTAX, "invalid TOML").cause(error.message()).hint(hint),
        );
    }
    findings.into_sorted().0
}

/// Returns the text at `span` if it is a key. Never returns a value, because a value may be a password.
fn key_at(text: &str, span: Range<usize>) -> Option<&str> {
    let is_key_char = |ch: char| ch.is_ascii_alphanumeric() || matches!(ch, '_' | '-' | '.' | '"' | '\'');
    let key = text.get(span.clone())?;
    let line = text.get(..span.start)?.rsplit('\n').next()?;
    let is_key = !key.is_empty() && key.chars().all(is_key_char) && !line.contains('=');
    is_key.then_some(key)
}

/// Detects a file in another format (a Debezium connector configuration or JSON) and returns an error that says so.
fn detect_other_format(text: &str) -> Option<KeyFinding> {
    let is_connector = text.lines().any(|line| {
        let line = line.trim_start().trim_start_matches('"');
        ["connector.class", "debezium.source.", "debezium.sink.", "kind: KafkaConnector"]
            .iter()
            .any(|start| line.starts_with(start))
    });
    let is_json = text.trim_start().starts_with('{');
    let problem = match (is_connector || (is_json && text.contains("connector.class")), is_json) {
        (true, _) => Problem::new(codes::CONFIG_IS_CONNECTOR, "the file looks like a Debezium connector configuration")
            .hint("convert it with `walpost import debezium FILE > walpost.toml`"),
        (false, true) => Problem::new(codes::CONFIG_IS_JSON, "the file is JSON, but walpost expects TOML")
            .hint("for an example, see `walpost man --read configuration`"),
        (false, false) => return None,
    };
    Some(KeyFinding { key: String::new(), place: None, problem })
}

/// Warns about each literal password. Call it only for a world-readable file.
fn warn_about_secrets(file: &File, findings: &mut Findings) {
    let exposed = |noun: &str| {
        Problem::new(codes::CONFIG_SECRET_EXPOSED, format!("this {noun} is in a world-readable file"))
            .hint(format!("run chmod 600 on the file, or replace the {noun} with ${{VARIABLE}} or ${{file:/path}}"))
    };
    let url = &file.source.url;
    let is_literal = |unexpanded: &str| !unexpanded.is_empty() && !unexpanded.contains("${");
    let unexpanded = url.value.as_ref().map(|url| blank_references(&url.unexpanded));
    let password = unexpanded.as_ref().and_then(|url| settings::password_of(url));
    let parameter =
        unexpanded.as_ref().and_then(|url| walpost_postgres::ConnectionSettings::parameter_in(url, "password"));
    if password.or(parameter.as_deref()).is_some_and(is_literal) && !overrides::is_variable(url.place) {
        findings.warn(&url.key, url.place, exposed("password"));
    }
    let registries = file.steps.iter().filter_map(|steps| steps.registry.as_ref());
    let secrets = registries.flat_map(|registry| [(&registry.password, "password"), (&registry.token, "token")]);
    for (field, noun) in secrets.chain([(&file.http.token, "token")]) {
        if field.value.as_ref().is_some_and(|text| is_literal(&text.unexpanded)) && !overrides::is_variable(field.place)
        {
            findings.warn(&field.key, field.place, exposed(noun));
        }
    }
    for options in &file.destinations {
        for (value_type, property) in &options.values {
            let text = blank_references(&property.unexpanded);
            let secret = match value_type {
                ValueType::Secret | ValueType::Secrets => Some(text.as_str()),
                ValueType::Url => settings::password_of(&text),
                ValueType::Urls => text.split(',').find_map(settings::password_of),
                _ => None,
            };
            if secret.is_some_and(is_literal) && !overrides::is_variable(property.place) {
                let key = reader::join(&options.key, &property.name);
                findings.warn(key, property.place, exposed("secret"));
            }
        }
    }
    let kafka = &file.sink.kafka;
    let in_file = kafka.value.0.iter().filter(|property| !overrides::is_variable(property.place));
    for property in in_file.filter(|property| is_secret(&property.name) && is_literal(&property.unexpanded)) {
        findings.warn(format!("{}.\"{}\"", kafka.key, property.name), property.place, exposed("password"));
    }
}

/// Replaces each `${…}` reference with `${}`, because a reference may contain URL delimiters such as `:` and `/`.
fn blank_references(unexpanded: &str) -> String {
    let mut parts = unexpanded.split("${");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let rest = part.split_once('}').map_or("", |(_, rest)| rest);
        text.push_str("${}");
        text.push_str(rest);
    }
    text
}

/// Returns whether the name of a librdkafka property suggests that its value is a secret.
fn is_secret(property: &str) -> bool {
    ["password", "secret", "key.pem", "jaas"].iter().any(|part| property.contains(part))
}
