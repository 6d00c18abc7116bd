//! Validates an `[outbox.registry]` section.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::Uri;
use hyper::header::HeaderValue;
use walpost_events::registry::{Encoding, Strategy};
use walpost_http::{Roots, TlsFiles};

use super::super::{files, rotation};
use super::Conversion;
use crate::config::field::Field;
use crate::config::raw::events::{self as raw, OnMissingSubject, Subject};
use crate::config::value::Text;
use crate::registry::{Authorization, Registry, Server};

impl Conversion<'_> {
    pub(super) fn encoding(&mut self, section: &raw::Registry) -> Option<Encoding<Registry>> {
        let url = self.required(&section.url, section.place).map(|text| parse_url(&text.value));
        let url = url.and_then(|url| url.map_err(|reason| self.error(&section.url, reason)).ok());
        let authorization = self.authorization(section);
        let tls_files = self.registry_tls(section, url.as_ref());
        let version = section.version.value.map(|number| u32::try_from(number).unwrap_or(0));
        if version == Some(0) {
            self.error(&section.version, "[config_out_of_range] versions start at 1; remove the key for the latest");
        }
        let strategy = match section.subject.value {
            Subject::Topic => Strategy::Topic,
            Subject::Record => Strategy::Record,
            Subject::TopicRecord => Strategy::TopicRecord,
        };
        let rejects_missing = section.on_missing_schema.value == OnMissingSubject::DeadLetter;
        let registry = Registry::new(Server { url: url?, authorization, tls_files }, version, rejects_missing);
        let encoding = Encoding::new(registry, strategy, &section.record_name.value.value);
        encoding.map_err(|reason| self.error(&section.record_name, reason)).ok()
    }

    fn authorization(&mut self, section: &raw::Registry) -> Option<Authorization> {
        let raw::Registry { username, password, token, place, .. } = section;
        let (field, name, secret) = match &token.value {
            Some(_) if username.is_set() || password.is_set() => {
                self.error(token, "[config_conflict] set either token, or username and password");
                return None;
            }
            Some(text) => (token, None, text.clone()),
            None if username.is_set() || password.is_set() => {
                let (name, secret) = self.required(username, *place).zip(self.required(password, *place))?;
                (username, Some(name.clone()), secret.clone())
            }
            None => return None,
        };
        let Some(first) = header(name.as_ref().map(|name| name.value.clone()), &secret.value) else {
            self.error(field, "the value is empty or has a control character; correct it");
            return None;
        };
        let reread = Box::new(move || header(name.as_ref().map(rotation::current), &rotation::current(&secret)));
        Some(Authorization { first, reread })
    }

    fn registry_tls(&mut self, section: &raw::Registry, url: Option<&Uri>) -> TlsFiles {
        let raw::Registry { ca_file, certificate_file, key_file, place, .. } = section;
        if certificate_file.is_set() || key_file.is_set() {
            self.required(certificate_file, *place);
            self.required(key_file, *place);
        }
        let mut path_in = |field: &Field<Option<Text>>| {
            let path = field.value.as_ref()?.value.clone();
            if url.is_some_and(|url| url.scheme_str() == Some("http")) {
                self.error(field, "[config_conflict] the registry's URL starts with http, so TLS is off; use https");
            } else if let Err(cause) = self.env.can_read(Path::new(&path)) {
                self.error(field, files::unreadable(Path::new(&path), &cause));
            }
            Some(path)
        };
        TlsFiles {
            roots: path_in(ca_file).map_or(Roots::System, Roots::SystemAnd),
            certificate: path_in(certificate_file),
            key: path_in(key_file),
        }
    }
}

/// Returns the header for a user's password, or for a token.
fn header(username: Option<String>, secret: &str) -> Option<HeaderValue> {
    let text = match username {
        Some(name) => format!("Basic {}", STANDARD.encode(format!("{name}:{secret}"))),
        None => format!("Bearer {}", secret.trim()),
    };
    let mut value = HeaderValue::from_str(&text).ok().filter(|_| !text.ends_with(' '))?;
    value.set_sensitive(true);
    Some(value)
}

/// The error does not repeat the URL, which may contain a password.
fn parse_url(text: &str) -> Result<Uri, &'static str> {
    if text.contains('@') {
        return Err("the URL must not contain credentials; move them to username and password");
    }
    let has_port = |url: &Uri| {
        let after_host = url.authority().and_then(|authority| authority.as_str().strip_prefix(authority.host()));
        after_host == Some("") || url.port_u16().is_some()
    };
    let url = text.trim().parse::<Uri>().ok().filter(|_| !text.contains([',', '?', '#']));
    url.filter(|url| matches!(url.scheme_str(), Some("http" | "https")) && url.host() != Some("") && has_port(url))
        .ok_or("expected one http or https URL without a query, such as \"https://registry:8081\"")
}
