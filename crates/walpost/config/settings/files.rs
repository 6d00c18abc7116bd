//! Files that a connection needs and that are read only when it is opened: whether they can be. Their content is judged by whoever reads it then.

use std::io;
use std::path::Path;

use walpost_postgres::ConnectionSettings;
use walpost_postgres::client::connection::TlsMode;

use crate::config::environment::Environment;
use crate::config::field::Field;
use crate::config::finding::Findings;
use crate::config::value::{Properties, Property};
use crate::config::{interpolate, raw};

/// Notes each file of the database's that cannot be read: at its own key, or at that of the URL, which names it or leaves it to a variable.
pub(super) fn of_source(
    source: &raw::Source,
    url: &Field<()>,
    connection: &ConnectionSettings,
    around: &dyn Environment,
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
        if let Some((path, cause)) = path.and_then(|path| Some((path, around.can_read(path).err()?))) {
            let (key, place) = if field.is_typed() { (&field.key, field.place) } else { (&url.key, url.place) };
            findings.fault(key, place, unreadable(path, &cause));
        }
    }
}

/// Notes each file of the producer's that cannot be read.
pub(super) fn of_kafka(section: &Field<Properties<true>>, around: &dyn Environment, findings: &mut Findings) {
    for Property { name, value, place, .. } in &section.value.0 {
        // The authorities may be "probe": wherever the system keeps them.
        let is_file = name.starts_with("ssl.") && name.ends_with(".location") && value != "probe";
        let path = Path::new(value);
        if is_file && let Err(cause) = around.can_read(path) {
            findings.fault(format!("{}.\"{name}\"", section.key), *place, unreadable(path, &cause));
        }
    }
}

/// The content of a file that holds a secret, and a warning when everybody may read it.
pub(super) fn secret_file(path: &Field<String>, around: &dyn Environment, findings: &mut Findings) -> Option<String> {
    let file = path.value.as_str();
    if around.is_readable_by_all(Path::new(file)) {
        let reason =
            format!("[config_secret_exposed] every user of this machine can read {file}; run: chmod 600 {file}");
        findings.warn(&path.key, path.place, reason);
    }
    match interpolate::read_value(file, around) {
        Ok(secret) if secret.is_empty() => {
            findings.fault(&path.key, path.place, format!("{file} is empty; write the secret into it"));
            None
        }
        Ok(secret) => Some(secret),
        Err(cause) => {
            // A value without a directory may be the secret itself.
            let file = if file.contains('/') { crate::input::shown(Path::new(file)) } else { "the file".to_owned() };
            let reason = format!(
                "[config_file_unreadable] {file} cannot be read ({cause}); create it, or let this user read it"
            );
            findings.fault(&path.key, path.place, reason);
            None
        }
    }
}

fn unreadable(path: &Path, cause: &io::Error) -> String {
    format!(
        "[config_file_unreadable] {} cannot be read ({cause}); create it, or let this user read it",
        crate::input::shown(path)
    )
}
