//! The source: where PostgreSQL is, who we are to it, and what is read there.

use std::time::Duration;

use walpost_postgres::wal::stream::Engine;
use walpost_postgres::{ConnectionSettings, SlotName};

use super::super::{Source, adapters, files, rotation};
use super::Conversion;
use crate::config::field::Field;
use crate::config::raw;
use crate::config::table_name::MAX_NAME_BYTES;
use crate::config::value::{Millis, Names, Text};

/// PostgreSQL's integers, which its timeouts are.
const MAX_GUC_MILLIS: u64 = i32::MAX as u64;

impl Conversion<'_> {
    pub(super) fn slot(&mut self, field: &Field<Text>) -> Option<SlotName> {
        match SlotName::new(field.value.value.as_str()) {
            Ok(slot) => Some(slot),
            Err(error) => {
                self.fault(field, format!("{error}; write 1 to {MAX_NAME_BYTES} of them"));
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
        let publications = self.publications(&source.publication);
        let wal_sender_timeout = self.millis(&source.wal_sender_timeout_ms, 1000, MAX_GUC_MILLIS);
        Some(Source {
            connection: connection?,
            slot: slot?,
            publications: publications?,
            may_create: source.create.value,
            is_for_standbys: source.failover.value,
            wal_sender_timeout: wal_sender_timeout?,
            engine: match source.engine.value {
                raw::Engine::Native => Engine::Native,
                raw::Engine::Library => Engine::Library,
            },
        })
    }

    /// The connection: the URL, the keys beside it, and libpq's variables for what both leave out.
    fn connection(&mut self, source: &raw::Source, name: &str) -> Option<ConnectionSettings> {
        self.given_once(source);
        self.check_password_command(source);
        let password = self.password(source);
        let timeout = self.connect_timeout(&source.connect_timeout_ms);
        let has_pair = self.certificate_with_key(source);
        let url = self.url(source)?;
        let text = |field: &Field<Option<Text>>| field.value.as_ref().map(|text| text.value.clone());
        let keys = |variable: &str| match variable {
            "PGPASSWORD" => password.clone(),
            "PGSSLMODE" => source.sslmode.value.map(|mode| mode.word().to_owned()),
            "PGSSLROOTCERT" => text(&source.sslrootcert),
            // Half a pair has been noted at its own key; the rest of the connection is judged without it.
            "PGSSLCERT" if has_pair => text(&source.sslcert),
            "PGSSLKEY" if has_pair => text(&source.sslkey),
            _ => None,
        };
        let lookup = |variable: &str| {
            self.around.variable(variable).or_else(|| (variable == "PGAPPNAME").then(|| name.to_owned()))
        };
        let judgement = adapters::connection(&url, keys, lookup);
        let place = source.url.place.or(source.place);
        let section = Field { value: (), key: source.url.key.clone(), place };
        let connection = self.judged(judgement, &section, &[])?;
        files::of_source(source, &section, &connection, self.around, self.findings);
        let connection = rotation::apply(source, connection);
        Some(match timeout {
            Some(timeout) => connection.with_connect_timeout(timeout),
            None => connection,
        })
    }

    /// The URL, or the shortest one where libpq's variables say the rest.
    fn url(&mut self, source: &raw::Source) -> Option<String> {
        match &source.url.value {
            Some(url) => Some(url.value.clone()),
            None if self.findings.is_at_fault(&source.url.key) || self.findings.is_at_fault("source") => None,
            None if ["PGHOST", "PGDATABASE", "PGSERVICE"].iter().any(|name| self.around.variable(name).is_some()) => {
                Some("postgres://".to_owned())
            }
            None => {
                let reason = "[config_missing_key] the database is missing; write url = \"postgres://user@host:5432/database\", or set PGHOST and PGDATABASE";
                self.findings.fault(&source.url.key, source.place, reason);
                None
            }
        }
    }

    /// Refuses what is said both by a key and by the URL.
    fn given_once(&mut self, source: &raw::Source) {
        let Some(url) = &source.url.value else { return };
        let timeout = &source.connect_timeout_ms;
        let mut keys = vec![
            ("sslmode", &source.sslmode.key, source.sslmode.place),
            ("connect_timeout", &timeout.key, timeout.place),
        ];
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
                let reason = format!("[config_conflict] source.url says `{parameter}` too; delete one of the two");
                self.findings.fault(key, place, reason);
            }
        }
        if source.password_file.is_typed() && password_of(&url.value).is_some() {
            self.fault(
                &source.password_file,
                "[config_conflict] source.url holds a password too; delete one of the two",
            );
        }
    }

    /// Refuses an empty command, and a command beside another source of the password.
    fn check_password_command(&mut self, source: &raw::Source) {
        let field = &source.password_command;
        let Some(command) = &field.value else { return };
        if command.value.trim().is_empty() {
            self.fault(field, "the command is empty; write a command that prints the password, or delete the key");
        } else if source.password_file.is_typed() {
            self.fault(field, "[config_conflict] source.password_file is set too; delete one of the two");
        } else if source.url.value.as_ref().is_some_and(|url| has_parameter(&url.value, "password")) {
            self.fault(field, "[config_conflict] source.url holds a password too; delete one of the two");
        }
    }

    /// The password of the password file, if there is one and it can be read.
    fn password(&mut self, source: &raw::Source) -> Option<String> {
        let field = &source.password_file;
        let path = field.value.as_ref()?.value.clone();
        let path = Field { value: path, key: field.key.clone(), place: field.place };
        files::secret_file(&path, self.around, self.findings)
    }

    fn connect_timeout(&mut self, field: &Field<Option<Millis>>) -> Option<Duration> {
        let value = field.value?;
        self.millis(&Field { value, key: field.key.clone(), place: field.place }, 1, MAX_GUC_MILLIS)
    }

    /// Whether certificate and key are given together or not at all.
    fn certificate_with_key(&mut self, source: &raw::Source) -> bool {
        let url = source.url.value.as_ref().map_or("", |url| url.value.as_str());
        let elsewhere = |variable, parameter| self.around.variable(variable).is_some() || has_parameter(url, parameter);
        let has_key = source.sslkey.is_typed() || elsewhere("PGSSLKEY", "sslkey");
        let has_certificate = source.sslcert.is_typed() || elsewhere("PGSSLCERT", "sslcert");
        if source.sslcert.is_typed() && !has_key {
            self.fault(
                &source.sslcert,
                "[config_missing_key] the certificate's key is missing; write sslkey = \"…\" beside it",
            );
        }
        if source.sslkey.is_typed() && !has_certificate {
            self.fault(
                &source.sslkey,
                "[config_missing_key] the key's certificate is missing; write sslcert = \"…\" beside it",
            );
        }
        has_key == has_certificate
    }

    fn publications(&mut self, field: &Field<Names>) -> Option<Vec<String>> {
        let names = &field.value.0;
        let mut is_good = true;
        if names.is_empty() {
            self.fault(field, "the list is empty; name the publication that the outbox tables are in");
            is_good = false;
        }
        for (index, name) in names.iter().enumerate() {
            let reason = if name.is_empty() || name.len() > MAX_NAME_BYTES || name.contains('\0') {
                format!("{name:?} cannot be the name of a publication; write 1 to {MAX_NAME_BYTES} bytes")
            } else if names.iter().take(index).any(|earlier| earlier == name) {
                format!("[config_duplicate] {name:?} is listed twice; delete one")
            } else {
                continue;
            };
            self.fault(field, reason);
            is_good = false;
        }
        is_good.then(|| names.clone())
    }
}

/// Whether the connection string sets this parameter.
fn has_parameter(url: &str, parameter: &str) -> bool {
    ConnectionSettings::parameter_in(url, parameter).is_some()
}

/// The password that a URL holds, still encoded.
pub(in crate::config) fn password_of(url: &str) -> Option<&str> {
    let (_, rest) = url.split_once("://")?;
    let authority = rest.split(['/', '?']).next()?;
    let (user, _) = authority.rsplit_once('@')?;
    user.split_once(':').map(|(_, password)| password).filter(|password| !password.is_empty())
}
