//! Reads the password file, and checks that the TLS files are readable. The clients validate the content of the TLS
//! files when they connect.

use std::io;
use std::path::Path;

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_postgres::ConnectionSettings;
use walpost_postgres::client::connection::TlsMode;

use crate::config::environment::Environment;
use crate::config::field::Field;
use crate::config::finding::Findings;
use crate::config::problems::unreadable_file;
use crate::config::value::{Properties, Property};
use crate::config::{characters, interpolate, raw};

/// Records an error for each unreadable PostgreSQL TLS file. The error points at the file's own key, or at `url` if the
/// path came from the URL or an environment variable.
pub(super) fn check_postgres_tls(
    source: &raw::Source,
    url: &Field<()>,
    connection: &ConnectionSettings,
    env: &dyn Environment,
    findings: &mut Findings,
) {
    let tls = connection.tls();
    if tls.mode == TlsMode::Disable {
        return;
    }
    let (certificate, key) = tls.client.as_ref().map(|(certificate, key)| (certificate, key)).unzip();
    let files =
        [(&source.sslrootcert, tls.root_certificate.as_ref()), (&source.sslcert, certificate), (&source.sslkey, key)];
    for (field, path) in files {
        if let Some((path, cause)) = path.and_then(|path| Some((path, env.can_read(path).err()?))) {
            let (key, place) = if field.is_set() { (&field.key, field.place) } else { (&url.key, url.place) };
            findings.error(key, place, unreadable(path, &cause));
        }
    }
}

/// Records an error for each unreadable `ssl.*.location` file of the Kafka producer.
pub(super) fn check_kafka_tls(section: &Field<Properties<true>>, env: &dyn Environment, findings: &mut Findings) {
    for Property { name, value, place, .. } in &section.value.0 {
        // The value "probe" is not a path. It makes librdkafka search the system's CA locations.
        let is_file =
            (name.starts_with("ssl.") || name.starts_with("https.")) && name.ends_with(".location") && value != "probe";
        let path = Path::new(value);
        if is_file && let Err(cause) = env.can_read(path) {
            findings.error(format!("{}.\"{name}\"", section.key), *place, unreadable(path, &cause));
        }
    }
}

/// Reads a secret from a file, and warns if the file is world-readable.
pub(super) fn read_secret(path: &Field<String>, env: &dyn Environment, findings: &mut Findings) -> Option<String> {
    let file = path.value.as_str();
    if env.is_readable_by_all(Path::new(file)) {
        let reason = Problem::new(codes::CONFIG_SECRET_EXPOSED, format!("{file} is world-readable"))
            .hint(format!("run `chmod 600 {file}`"));
        findings.warn(&path.key, path.place, reason);
    }
    match interpolate::read_value(file, env) {
        Ok(secret) if secret.is_empty() => {
            findings.error(&path.key, path.place, format!("{file} is empty; put the secret in it"));
            None
        }
        Ok(secret) => {
            characters::check_credential(&format!("password in {file}"), &secret, path, findings);
            Some(secret)
        }
        Err(cause) => {
            // A value without a directory may be the secret itself.
            let file = if file.contains('/') { crate::input::shown(Path::new(file)) } else { "the file".to_owned() };
            findings.error(&path.key, path.place, unreadable_file(file, &cause));
            None
        }
    }
}

pub(super) fn unreadable(path: &Path, cause: &io::Error) -> Problem {
    unreadable_file(crate::input::shown(path), cause)
}
