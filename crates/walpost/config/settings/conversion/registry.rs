//! Validates an `[outbox.registry]` section.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::Uri;
use hyper::header::{HeaderMap, HeaderValue};
use walpost_events::registry::{Encoding, Strategy};
use walpost_http::oauth::{Endpoint, KeyNames};
use walpost_http::{Network, Roots, TlsFiles};

use super::super::{files, rotation};
use super::Conversion;
use crate::config::field::Field;
use crate::config::problems::{conflict, out_of_range};
use crate::config::raw::events::{self as raw, OnMissingSubject, Subject};
use crate::config::value::Text;
use crate::registry::{Authorization, Registry, Server};

const OAUTH_KEYS: KeyNames = KeyNames {
    url: "outbox.registry.token_url",
    client_id: "client_id",
    client_secret: "client_secret",
    scope: "scope",
    ca_file: "outbox.registry.ca_file",
};

impl Conversion<'_> {
    pub(super) fn encoding(&mut self, section: &raw::Registry) -> Option<Encoding<Registry>> {
        let url = self.required(&section.url, section.place).map(|text| parse_url(&text.value));
        let url = url.and_then(|url| url.map_err(|reason| self.error(&section.url, reason)).ok());
        let tls_files = self.registry_tls(section, url.as_ref());
        let oauth_keys =
            [&section.token_url, &section.client_id, &section.client_secret, &section.scope, &section.audience];
        let authorization = match oauth_keys.iter().any(|key| key.is_set()) {
            true => self.oauth(section, &tls_files),
            false => self.authorization(section),
        };
        let headers = self.confluent_headers(section);
        let version = section.version.value.map(|number| u32::try_from(number).unwrap_or(0));
        if version == Some(0) {
            self.error(&section.version, out_of_range("versions start at 1").hint("remove the key for the latest"));
        }
        let strategy = match section.subject.value {
            Subject::Topic => Strategy::Topic,
            Subject::Record => Strategy::Record,
            Subject::TopicRecord => Strategy::TopicRecord,
        };
        let rejects_missing = section.on_missing_schema.value == OnMissingSubject::DeadLetter;
        let registry = Registry::new(Server { url: url?, authorization, headers, tls_files }, version, rejects_missing);
        let encoding = Encoding::new(registry, strategy, &section.record_name.value.value);
        encoding.map_err(|reason| self.error(&section.record_name, reason)).ok()
    }

    fn authorization(&mut self, section: &raw::Registry) -> Option<Authorization> {
        let raw::Registry { username, password, token, place, .. } = section;
        let (field, name, secret) = match &token.value {
            Some(_) if username.is_set() || password.is_set() => {
                self.error(token, conflict("set either token, or username and password"));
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
        Some(Authorization::Header { first, reread })
    }

    fn oauth(&mut self, section: &raw::Registry, tls_files: &TlsFiles) -> Option<Authorization> {
        let raw::Registry { token_url, client_id, client_secret, place, .. } = section;
        if let Some(other) = [&section.token, &section.username, &section.password].into_iter().find(|key| key.is_set())
        {
            self.error(other, conflict("the section also has keys for OAuth").hint("keep only one kind of login"));
            return None;
        }
        let Some(url) = Endpoint::parse_url(&self.required(token_url, *place)?.value) else {
            self.error(token_url, "write https://HOST/PATH, without a user name");
            return None;
        };
        let client_id = self.required(client_id, *place)?.clone();
        let client_secret = self.required(client_secret, *place)?.clone();
        let scope = section.scope.value.as_ref().map(rotation::current).unwrap_or_default();
        let audience = section.audience.value.as_ref().map(rotation::current).unwrap_or_default();
        let tls = tls_files.clone();
        Some(Authorization::OAuth(Box::new(move || Endpoint {
            url: url.clone(),
            client_id: rotation::current(&client_id).trim().to_owned(),
            client_secret: rotation::current(&client_secret).trim().to_owned(),
            encodes_credentials: false,
            scope: scope.clone(),
            audience: audience.clone(),
            network: Network { tls: tls.clone(), ..Network::default() },
            keys: OAUTH_KEYS,
        })))
    }

    /// The names are those of `RestService` in Confluent's client.
    fn confluent_headers(&mut self, section: &raw::Registry) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, field) in
            [("target-sr-cluster", &section.logical_cluster), ("confluent-identity-pool-id", &section.identity_pool_id)]
        {
            let Some(text) = &field.value else { continue };
            match HeaderValue::from_str(text.value.trim()) {
                Ok(value) if !value.is_empty() => {
                    headers.insert(name, value);
                }
                _ => self.error(field, "the value is empty or has a control character; correct it"),
            }
        }
        headers
    }

    fn registry_tls(&mut self, section: &raw::Registry, url: Option<&Uri>) -> TlsFiles {
        let raw::Registry { ca_file, certificate_file, key_file, place, .. } = section;
        if certificate_file.is_set() || key_file.is_set() {
            self.required(certificate_file, *place);
            self.required(key_file, *place);
        }
        let mut path_in = |field: &Field<Option<Text>>| {
            let path = field.value.as_ref()?.value.clone();
            if url.is_some_and(|url| url.scheme_str() == Some("http")) && !section.token_url.is_set() {
                self.error(field, conflict("the registry's URL starts with http, so TLS is off").hint("use https"));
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
