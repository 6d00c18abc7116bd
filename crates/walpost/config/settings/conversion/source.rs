//! Validates the `[source]` section: the connection, the credentials, the slot and the publications.

use std::time::Duration;

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_postgres::wal::stream::Engine;
use walpost_postgres::{ConnectionSettings, SlotName};

use super::super::{Source, adapters, files, rotation};
use super::Conversion;
use crate::config::field::Field;
use crate::config::overrides::LIBPQ_SELECTORS;
use crate::config::problems::{conflict, missing_key};
use crate::config::raw;
use crate::config::table_name::MAX_NAME_BYTES;
use crate::config::value::{Millis, Names, Text};

/// The largest timeout that PostgreSQL accepts, because its settings are 32-bit integers.
const MAX_GUC_MILLIS: u64 = i32::MAX as u64;

impl Conversion<'_> {
    pub(super) fn slot(&mut self, field: &Field<Text>) -> Option<SlotName> {
        match SlotName::new(field.value.value.as_str()) {
            Ok(slot) => Some(slot),
            Err(error) => {
                self.error(field, format!("{error}; {}", slot_remedy(&field.value.value)));
                None
            }
        }
    }

    pub(super) fn source(
        &mut self,
        source: &raw::Source,
        slot: Option<SlotName>,
        name: Option<&str>,
    ) -> Option<Source> {
        let connection = self.connection(source, name.unwrap_or_default());
        let is_polling = source.mode.value == raw::poll::Mode::Poll;
        let connection = if is_polling { connection.map(ConnectionSettings::stateless) } else { connection };
        let publications = self.publications(&source.publication);
        let wal_sender_timeout = self.millis(&source.wal_sender_timeout_ms, 1000, MAX_GUC_MILLIS);
        Some(Source {
            connection: connection?,
            slot: slot?,
            publications: publications?,
            may_create: source.create.value,
            is_for_standbys: source.failover.value,
            fills_lost_slot: source.on_slot_lost.value == raw::OnSlotLost::Fill && !is_polling,
            wal_sender_timeout: wal_sender_timeout?,
            is_streaming: source.streaming.value,
            engine: match source.engine.value {
                raw::Engine::Native => Engine::Native,
                raw::Engine::Library => Engine::Library,
            },
        })
    }

    /// Builds the connection settings from the URL and the other `[source]` keys. libpq's environment variables supply
    /// the rest.
    fn connection(&mut self, source: &raw::Source, name: &str) -> Option<ConnectionSettings> {
        self.reject_url_conflicts(source);
        self.check_password_command(source);
        let password = self.password(source);
        let timeout = self.connect_timeout(&source.connect_timeout_ms);
        let has_pair = self.check_certificate_pair(source);
        let url = self.url(source)?;
        let text = |field: &Field<Option<Text>>| field.value.as_ref().map(|text| text.value.clone());
        let keys = |variable: &str| match variable {
            "PGPASSWORD" => password.clone(),
            "PGSSLMODE" => source.sslmode.value.map(|mode| mode.word().to_owned()),
            "PGSSLROOTCERT" => text(&source.sslrootcert),
            // A certificate without its key, or the reverse, was already reported. Validate the rest without it.
            "PGSSLCERT" if has_pair => text(&source.sslcert),
            "PGSSLKEY" if has_pair => text(&source.sslkey),
            _ => None,
        };
        let lookup =
            |variable: &str| self.env.variable(variable).or_else(|| (variable == "PGAPPNAME").then(|| name.to_owned()));
        let validation = adapters::connection(&url, keys, lookup);
        let place = source.url.place.or(source.place);
        let section = Field { value: (), key: source.url.key.clone(), place };
        let connection = self.record(validation, &section, &[])?;
        files::check_postgres_tls(source, &section, &connection, self.env, self.findings);
        let connection = self.iam_login(source, rotation::apply(source, connection))?;
        Some(match timeout {
            Some(timeout) => connection.with_connect_timeout(timeout),
            None => connection,
        })
    }

    /// Returns the URL, or an empty one if libpq's environment variables identify the database.
    fn url(&mut self, source: &raw::Source) -> Option<String> {
        match &source.url.value {
            Some(url) => Some(url.value.clone()),
            None if self.findings.has_error_for(&source.url.key) || self.findings.has_error_for("source") => None,
            None if LIBPQ_SELECTORS.iter().any(|name| self.env.variable(name).is_some()) => {
                Some("postgres://".to_owned())
            }
            None => {
                let reason = missing_key("no database is configured")
                    .hint("set url = \"postgres://user@host:5432/database\", or set the variable DATABASE_URL");
                self.findings.error(&source.url.key, source.place, reason);
                None
            }
        }
    }

    /// Rejects parameters that are set both by a key and in the URL. Of two values for `sslmode`, the stricter one
    /// wins.
    fn reject_url_conflicts(&mut self, source: &raw::Source) {
        let Some(url) = &source.url.value else { return };
        let timeout = &source.connect_timeout_ms;
        let mut keys = vec![("connect_timeout", &timeout.key, timeout.place)];
        for (parameter, field) in [
            ("password", &source.password_file),
            ("sslrootcert", &source.sslrootcert),
            ("sslcert", &source.sslcert),
            ("sslkey", &source.sslkey),
        ] {
            keys.push((parameter, &field.key, field.place));
        }
        for (parameter, key, place) in keys {
            let is_reported_below = parameter == "password" && password_of(&url.value).is_some();
            if place.is_some() && !is_reported_below && has_parameter(&url.value, parameter) {
                let reason = conflict(format!("source.url also sets `{parameter}`")).hint("remove one of them");
                self.findings.error(key, place, reason);
            }
        }
        if source.password_file.is_set() && password_of(&url.value).is_some() {
            self.error(
                &source.password_file,
                conflict("source.url also contains a password").hint("remove one of them"),
            );
        }
    }

    /// Rejects an empty command, and a command combined with another source of the password.
    fn check_password_command(&mut self, source: &raw::Source) {
        let field = &source.password_command;
        let Some(command) = &field.value else { return };
        if command.value.trim().is_empty() {
            self.error(field, "the command is empty; set a command that prints the password, or remove this key");
        } else if source.password_file.is_set() {
            self.error(field, conflict("source.password_file is also set").hint("remove one of them"));
        } else if source.url.value.as_ref().is_some_and(|url| has_parameter(&url.value, "password")) {
            self.error(field, conflict("source.url also contains a password").hint("remove one of them"));
        }
    }

    /// Reads the password from `password_file`. Returns `None` if the key is unset or the file is unusable.
    fn password(&mut self, source: &raw::Source) -> Option<String> {
        let field = &source.password_file;
        let path = field.value.as_ref()?.value.clone();
        let path = Field { value: path, key: field.key.clone(), place: field.place };
        files::read_secret(&path, self.env, self.findings)
    }

    fn connect_timeout(&mut self, field: &Field<Option<Millis>>) -> Option<Duration> {
        let value = field.value?;
        self.millis(&Field { value, key: field.key.clone(), place: field.place }, 1, MAX_GUC_MILLIS)
    }

    /// Checks that the client certificate and its key are either both set or both unset, and returns whether they are.
    fn check_certificate_pair(&mut self, source: &raw::Source) -> bool {
        let url = source.url.value.as_ref().map_or("", |url| url.value.as_str());
        let elsewhere = |variable, parameter| self.env.variable(variable).is_some() || has_parameter(url, parameter);
        let has_key = source.sslkey.is_set() || elsewhere("PGSSLKEY", "sslkey");
        let has_certificate = source.sslcert.is_set() || elsewhere("PGSSLCERT", "sslcert");
        if source.sslcert.is_set() && !has_key {
            self.error(
                &source.sslcert,
                missing_key("the client certificate has no private key").hint("set source.sslkey too"),
            );
        }
        if source.sslkey.is_set() && !has_certificate {
            self.error(
                &source.sslkey,
                missing_key("the private key has no client certificate").hint("set source.sslcert too"),
            );
        }
        has_key == has_certificate
    }

    fn publications(&mut self, field: &Field<Names>) -> Option<Vec<String>> {
        let names = &field.value.0;
        let mut is_valid = true;
        if names.is_empty() {
            self.error(field, "the list is empty; name the publication that contains the outbox tables");
            is_valid = false;
        }
        for (index, name) in names.iter().enumerate() {
            let reason = if name.is_empty() || name.len() > MAX_NAME_BYTES || name.contains('\0') {
                Problem::new(codes::CONFIG_INVALID_VALUE, format!("{name:?} is not a valid publication name"))
                    .hint(format!("use 1 to {MAX_NAME_BYTES} bytes"))
            } else if names.iter().take(index).any(|earlier| earlier == name) {
                Problem::new(codes::CONFIG_DUPLICATE, format!("{name:?} is listed twice")).hint("remove one")
            } else {
                continue;
            };
            self.error(field, reason);
            is_valid = false;
        }
        is_valid.then(|| names.clone())
    }
}

/// Says how to correct a slot name. It is often made from the name of a branch, which has hyphens and slashes.
fn slot_remedy(name: &str) -> String {
    let rule = format!("use 1 to {MAX_NAME_BYTES} characters from a-z, 0-9 and _");
    let valid = name.to_lowercase().replace(|character: char| !character.is_ascii_alphanumeric(), "_");
    if SlotName::new(valid.as_str()).is_ok() { format!("{rule}, as in {valid:?}") } else { rule }
}

/// Returns whether the connection string sets this parameter.
fn has_parameter(url: &str, parameter: &str) -> bool {
    ConnectionSettings::parameter_in(url, parameter).is_some()
}

/// Returns the password in the URL's user information, still percent-encoded.
pub(crate) fn password_of(url: &str) -> Option<&str> {
    let (_, rest) = url.split_once("://")?;
    let authority = rest.split(['/', '?']).next()?;
    let (user, _) = authority.rsplit_once('@')?;
    user.split_once(':').map(|(_, password)| password).filter(|password| !password.is_empty())
}
