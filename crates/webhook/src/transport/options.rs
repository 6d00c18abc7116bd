//! Validates `[sink.webhook]`.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use hmac::{Hmac, KeyInit as _};
use sha2::Sha256;
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::util::options::OptionError;
use walpost_http::Network;
use walpost_http::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use walpost_sink::{KEY_HEADER, TOMBSTONE_HEADER, TOPIC_HEADER, Values};

use super::login::Login;
use super::url::Url;

const REJECT_STATUSES: [u16; 6] = [400, 413, 414, 415, 422, 431];

/// Standard Webhooks asks for 24 bytes, but the receiver may have chosen the secret.
const MIN_SECRET_BYTES: usize = 16;

/// The headers that frame a request or control its connection.
const PROTOCOL_HEADERS: [&str; 8] =
    ["connection", "content-length", "expect", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade"];

pub(super) struct Options {
    pub(super) url: Url,
    pub(super) signers: Vec<Hmac<Sha256>>,
    /// The headers of every request.
    pub(super) headers: HeaderMap,
    pub(super) concurrency: usize,
    pub(super) timeout: Duration,
    pub(super) reject_statuses: Vec<u16>,
    pub(super) network: Network,
    pub(super) login: Option<Login>,
}

impl Options {
    pub(super) fn new(values: &Values) -> Result<Self, OptionError> {
        let url = Url::parse(values)?;
        let network = values.network()?;
        let login = Login::new(values, &network)?;
        let token_scheme = login.as_ref().and_then(Login::endpoint).and_then(|endpoint| endpoint.url.scheme_str());
        values.check_tls(url.is_encrypted() || token_scheme == Some("https"))?;
        let headers = headers(values, &url)?;
        if login.is_some() && headers.contains_key(AUTHORIZATION) {
            let reason =
                Problem::new(codes::CONFIG_CONFLICT, "several keys set the header authorization").hint("keep one");
            return Err(OptionError::new("", reason));
        }
        Ok(Self {
            signers: values.list("secret").unwrap_or_default().into_iter().map(signer).collect::<Result<_, _>>()?,
            headers,
            concurrency: values.number("concurrency"),
            timeout: Duration::from_millis(values.number("timeout_ms")),
            reject_statuses: reject_statuses(values)?,
            network,
            login,
            url,
        })
    }

    /// Any configured header may be an API key.
    pub(super) fn is_authenticated(&self) -> bool {
        let has_header = self.headers.keys().any(|name| name != CONTENT_TYPE);
        has_header || !self.signers.is_empty() || self.network.tls.certificate.is_some() || self.login.is_some()
    }
}

/// Returns whether only the relay itself may set a header.
pub(super) fn is_reserved(name: &str) -> bool {
    name.starts_with("webhook-")
        || PROTOCOL_HEADERS.contains(&name)
        || [KEY_HEADER, TOPIC_HEADER, TOMBSTONE_HEADER].contains(&name)
}

fn signer(secret: &str) -> Result<Hmac<Sha256>, OptionError> {
    let encoded = secret.strip_prefix("whsec_").unwrap_or(secret).trim_end_matches('=');
    let key = STANDARD_NO_PAD.decode(encoded).ok().filter(|key| key.len() >= MIN_SECRET_BYTES);
    let reason = "a secret is too short, or is not base64; to make one, run: echo whsec_$(openssl rand -base64 32)";
    key.and_then(|key| Hmac::new_from_slice(&key).ok()).ok_or_else(|| OptionError::new("secret", reason))
}

fn headers(values: &Values, url: &Url) -> Result<HeaderMap, OptionError> {
    let mut headers = HeaderMap::new();
    let mut add = |key: &str, name: HeaderName, value: &str| {
        let invalid =
            |_| OptionError::new(key.to_owned(), "the value has a line break or a control character; remove it");
        match headers.insert(&name, HeaderValue::from_str(value).map_err(invalid)?) {
            Some(_) => {
                let reason = Problem::new(codes::CONFIG_CONFLICT, format!("another key also sets the header {name}"));
                Err(OptionError::new(key.to_owned(), reason))
            }
            None => Ok(()),
        }
    };
    if let Some(credentials) = &url.credentials {
        add("url", AUTHORIZATION, &format!("Basic {}", STANDARD.encode(credentials)))?;
    }
    if let Some(token) = values.text("token") {
        add("token", AUTHORIZATION, &format!("Bearer {}", token.trim()))?;
    }
    for (name, value) in values.section("headers") {
        let key = format!("headers.{name}");
        let name = HeaderName::try_from(name).ok().filter(|name| !is_reserved(name.as_str()) && name != "id");
        let reason = "this name is not valid in HTTP, or walpost sets this header itself; choose another";
        add(&key, name.ok_or_else(|| OptionError::new(key.clone(), reason))?, value.trim())?;
    }
    headers.entry(CONTENT_TYPE).or_insert(HeaderValue::from_static("application/json"));
    Ok(headers)
}

fn reject_statuses(values: &Values) -> Result<Vec<u16>, OptionError> {
    let Some(list) = values.list("reject_statuses") else { return Ok(REJECT_STATUSES.into()) };
    let statuses = list.iter().map(|text| text.parse().ok().filter(|status| (300..600).contains(status)));
    let reason = Problem::new(codes::CONFIG_OUT_OF_RANGE, "list HTTP statuses from 300 to 599");
    statuses.collect::<Option<_>>().ok_or_else(|| OptionError::new("reject_statuses", reason))
}
