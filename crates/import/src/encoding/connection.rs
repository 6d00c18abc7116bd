//! Writes the address, the credentials and the TLS files of a schema registry. A secret becomes a reference.

use percent_encoding::percent_decode_str;

use super::Import;
use crate::producer::security::{StoreFormat, stem};
use crate::text::{Reference, has_reference, translate};
use crate::variables::is_unresolved;

/// Returns whether a URL is an HTTP address, or may become one at run time.
pub(super) fn is_usable(url: &str) -> bool {
    let is_http = url.starts_with("http://") || url.starts_with("https://");
    (is_http || (url.starts_with("${") && has_reference(url))) && !is_unresolved(url, false)
}

impl Import<'_> {
    /// Writes the URL without its `user:password`, and returns that part.
    pub(super) fn url(&mut self, url: &str) -> Option<String> {
        let Some(((scheme, login), address)) =
            url.rsplit_once('@').and_then(|(start, address)| Some((start.split_once("://")?, address)))
        else {
            self.value("url", url);
            return None;
        };
        self.value("url", &format!("{scheme}://{address}"));
        Some(percent_decode_str(login).decode_utf8_lossy().into_owned())
    }

    /// Writes the two parts of `user:password`. If they cannot be separated, each gets a new variable.
    pub(super) fn login(&mut self, login: &str) {
        let is_outside_reference = |(user, _): &(&str, &str)| user.rfind("${") <= user.rfind('}');
        let mut splits = login.match_indices(':').map(|(at, _)| login.split_at(at));
        if let Some((username, password)) = splits.find(is_outside_reference) {
            self.value("username", username);
            self.secret("password", password.strip_prefix(':').unwrap_or(password));
        } else {
            self.variable("username");
            self.variable("password");
        }
    }

    /// Writes a value that is not secret. If only Connect can resolve it, it gets a new variable.
    pub(super) fn value(&mut self, key: &str, value: &str) {
        let mut is_foreign = false;
        let translated = translate(value, |reference| {
            if let Reference::Variable(name) = reference {
                self.draft.require_variable(name);
            }
            is_foreign |= matches!(reference, Reference::Foreign(_));
            reference.to_walpost().unwrap_or_default()
        });
        if is_foreign { self.variable(key) } else { self.section.pair(key, &translated) }
    }

    /// Writes a secret's reference, or else a new variable.
    pub(super) fn secret(&mut self, key: &str, value: &str) {
        if Reference::of(value).is_some() { self.value(key, value) } else { self.variable(key) }
    }

    /// Writes a reference to a new environment variable.
    pub(super) fn variable(&mut self, key: &str) {
        let variable = format!("SCHEMA_REGISTRY_{}", key.to_uppercase());
        self.draft.require_variable(&variable);
        self.section.pair(key, &format!("${{{variable}}}"));
    }

    /// Imports the trust store and the key store, whose options start with `prefix`.
    pub(super) fn stores(&mut self, prefix: &str) {
        if let Some((path, format)) = self.store(&format!("{prefix}truststore")) {
            let pem = self.pem_file(&path, format, "-nokeys");
            self.value("ca_file", &pem);
        }
        if let Some((path, format)) = self.store(&format!("{prefix}keystore")) {
            let pem = self.pem_file(&path, format, "-nodes");
            self.value("certificate_file", &pem);
            self.value("key_file", &pem);
        }
    }

    fn store(&mut self, name: &str) -> Option<(String, StoreFormat)> {
        let path = self.take(&format!("{name}.location"))?;
        let format = StoreFormat::of(self.take(&format!("{name}.type")).as_deref(), &path);
        self.take(&format!("{name}.password"));
        Some((path, format))
    }

    /// Returns the path of a store's PEM file, and says how to create that file with this flag of `openssl pkcs12`.
    fn pem_file(&mut self, path: &str, format: StoreFormat, flag: &str) -> String {
        let (pem, pkcs12) = (format!("{}.pem", stem(path)), format!("{}.p12", stem(path)));
        let commands = match format {
            StoreFormat::Pem => return path.to_owned(),
            _ if has_reference(path) => {
                self.section.check("walpost needs a PEM file here, without a password.");
                return path.to_owned();
            }
            StoreFormat::Pkcs12 => format!("openssl pkcs12 -in {path}"),
            StoreFormat::Jks => format!(
                "keytool -importkeystore -srckeystore {path} -destkeystore {pkcs12} -deststoretype PKCS12, and then \
                 openssl pkcs12 -in {pkcs12}"
            ),
        };
        self.section.check(&format!("walpost needs a PEM file, without a password. Run {commands} {flag} -out {pem}"));
        pem
    }
}
