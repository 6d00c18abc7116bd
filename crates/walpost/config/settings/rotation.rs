//! Makes each connection use the current credentials, so that a rotation needs no restart.

use std::path::Path;

use walpost_postgres::ConnectionSettings;
use walpost_postgres::client::connection::url_reload::with_url_reload;

use super::KafkaSettings;
use crate::config::environment::Process;
use crate::config::value::{Property, Text};
use crate::config::{interpolate, raw};

/// Adds the login's sources to the settings: `password_command`, `password_file`, or a `${file:…}` in `url`.
pub(super) fn apply(source: &raw::Source, mut connection: ConnectionSettings) -> ConnectionSettings {
    if let Some(url) = source.url.value.clone().filter(|url| has_rereadable_files(&url.unexpanded)) {
        connection = with_url_reload(connection, url.value, move || from_url(&url.unexpanded));
    }
    if let Some(command) = &source.password_command.value {
        return connection.with_password_command(command.value.as_str());
    }
    if let Some(path) = source.password_file.value.as_ref().map(|path| path.value.clone()) {
        return if can_reread(&path) { connection.with_password_reload(move || from_file(&path)) } else { connection };
    }
    connection
}

/// Makes the Kafka client follow the files of the `sasl.*` and `ssl.*` properties whose whole value is a `${file:…}`.
#[cfg(feature = "kafka")]
pub(super) fn apply_to_kafka(properties: &[Property], settings: KafkaSettings) -> KafkaSettings {
    let is_credential = |property: &&Property| property.name.starts_with("sasl.") || property.name.starts_with("ssl.");
    properties.iter().filter(is_credential).fold(settings, |settings, property| {
        let path = property.unexpanded.strip_prefix("${file:").and_then(|rest| rest.strip_suffix('}'));
        match path.filter(|path| !property.value.is_empty() && can_reread(path)) {
            Some(path) => settings.with_secret_file(&property.name, path),
            None => settings,
        }
    })
}

#[cfg(not(feature = "kafka"))]
pub(super) fn apply_to_kafka(_: &[Property], settings: KafkaSettings) -> KafkaSettings {
    settings
}

/// Returns whether a value refers to files, all of which can be read again.
pub(super) fn has_rereadable_files(unexpanded: &str) -> bool {
    let paths: Vec<_> = unexpanded.split("${file:").skip(1).filter_map(|rest| Some(rest.split_once('}')?.0)).collect();
    !paths.is_empty() && paths.into_iter().all(can_reread)
}

/// Returns whether the path is a regular file. A pipe, such as the shell's `<(command)`, can be read only once.
pub(super) fn can_reread(path: &str) -> bool {
    Path::new(path).is_file()
}

fn from_file(path: &str) -> Result<String, String> {
    match interpolate::read_value(path, &Process) {
        Ok(password) if password.is_empty() => Err(format!("{path} is empty")),
        Ok(password) => Ok(password),
        Err(cause) => Err(format!("cannot read {path}: {cause}")),
    }
}

fn from_url(template: &str) -> Result<String, String> {
    interpolate::expand(template, &Process).map_err(|_| "cannot read a file that source.url refers to".to_owned())
}

/// Returns a value with the current content of its files, or else as it was at startup.
pub(super) fn current(text: &Text) -> String {
    let expanded = has_rereadable_files(&text.unexpanded).then(|| interpolate::expand(&text.unexpanded, &Process));
    expanded.and_then(Result::ok).filter(|value| !value.is_empty()).unwrap_or_else(|| text.value.clone())
}
