//! Gets a token from an OAuth 2.0 token endpoint, with the client credentials grant (RFC 6749, section 4.4).
//!
//! librdkafka's own client needs libcurl, and accepts only JWTs.

use std::fmt;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use super::{FETCH_LIMIT, MAX_BYTES, Token, TokenError};
use crate::{Client, Error, Limits, Network, Request, Response, StatusCode, Uri, header, http};

const MAX_QUOTED_CHARACTERS: usize = 200;

const FORM_ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'*').remove(b'-').remove(b'.').remove(b'_');

/// A token endpoint, and the credentials for it.
#[allow(missing_debug_implementations, reason = "it has a secret")]
pub struct Endpoint {
    /// The result of [`parse_url`](Self::parse_url).
    pub url: Uri,
    /// The client's ID.
    pub client_id: String,
    /// The client's secret.
    pub client_secret: String,
    /// Whether the ID and the secret are form-encoded.
    pub encodes_credentials: bool,
    /// Empty for no scope.
    pub scope: String,
    /// Empty for no audience.
    pub audience: String,
    /// How to reach it.
    pub network: Network,
    /// The keys that a remedy names.
    pub keys: KeyNames,
}

/// The keys of the configuration that describe an [`Endpoint`].
#[derive(Debug, Clone, Copy, Default)]
#[allow(missing_docs, reason = "the names of the fields say it all")]
pub struct KeyNames {
    pub url: &'static str,
    pub client_id: &'static str,
    pub client_secret: &'static str,
    pub scope: &'static str,
    pub ca_file: &'static str,
}

/// Omits the URL's query, which may hold a secret.
impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the token endpoint {}{}", self.authority(), self.url.path())
    }
}

impl Endpoint {
    /// Parses an `http` or `https` URL that has a host, and no user name.
    #[must_use]
    pub fn parse_url(text: &str) -> Option<Uri> {
        let url: Uri = text.trim().parse().ok()?;
        let authority = url.authority()?.as_str();
        // `Uri` ignores a port that is not a number.
        let has_port = authority.rsplit(']').next()?.contains(':');
        let is_plain = !authority.contains('@') && has_port == url.port_u16().is_some();
        let is_valid = matches!(url.scheme_str()?, "http" | "https") && !url.host()?.is_empty() && is_plain;
        is_valid.then_some(url)
    }

    /// Gets a token.
    ///
    /// # Errors
    /// The endpoint is unreachable, or refuses.
    pub async fn fetch(&self) -> Result<Token, TokenError> {
        let Response { status, body, .. } = self.send().await.map_err(|error| self.failure(error))?;
        let body = body.ok_or_else(|| self.unavailable("the response is incomplete or exceeds 64 KiB"))?;
        let url = self.keys.url;
        let body = String::from_utf8_lossy(&body);
        if !status.is_success() {
            return Err(self.rejection(status, &body));
        }
        if !body.trim_start().starts_with('{') {
            return Err(TokenError::refused(format!("{self} returned no JSON"), format!("correct {url}")));
        }
        Token::parse(body.as_bytes())
            .map_err(|what| TokenError::refused(format!("{self} returned {what}"), format!("check {url}")))
    }

    fn authority(&self) -> &str {
        self.url.authority().map_or("", |authority| authority.as_str())
    }

    fn unavailable(&self, error: impl fmt::Display) -> TokenError {
        let url = self.keys.url;
        TokenError::unavailable(
            format!("the request to {self} failed ({error})"),
            format!("check that it is reachable, and {url}"),
        )
    }

    /// Returns the ID or the secret as it is sent. RFC 6749 requires form-encoding, but some servers do not decode it,
    /// so it is optional, as in Kafka's Java client.
    fn credential(&self, text: &str) -> String {
        if self.encodes_credentials { utf8_percent_encode(text, FORM_ENCODED).to_string() } else { text.to_owned() }
    }

    fn request(&self) -> http::Result<Request<Bytes>> {
        let login = format!("{}:{}", self.credential(&self.client_id), self.credential(&self.client_secret));
        let credentials = BASE64_STANDARD.encode(login);
        let mut body = "grant_type=client_credentials".to_owned();
        for (name, value) in [("scope", &self.scope), ("audience", &self.audience)] {
            if !value.is_empty() {
                body += &format!("&{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC));
            }
        }
        Request::post(self.url.path_and_query().map_or("/", |path| path.as_str()))
            .header(header::ACCEPT, "application/json")
            .header(header::AUTHORIZATION, format!("Basic {credentials}"))
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(Bytes::from(body))
    }

    async fn send(&self) -> Result<Response, Error> {
        let client = Client::through(&self.url, &self.network)?;
        client.send(self.request()?, Limits { timeout: FETCH_LIMIT, max_bytes: MAX_BYTES }).await
    }

    fn failure(&self, error: Error) -> TokenError {
        let ca_file = self.keys.ca_file;
        match error {
            Error::TlsFile { cause, .. } => {
                TokenError::refused(format!("cannot load the CA file ({cause})"), format!("correct {ca_file}"))
            }
            Error::Untrusted { cause, .. } => TokenError::refused(
                format!("cannot verify the certificate of {self} ({cause})"),
                format!("for a private CA, set {ca_file}"),
            ),
            Error::Connect { cause, .. } => self.unavailable(cause),
            Error::ConnectTimeout(_) | Error::ResponseTimeout(_) => TokenError::timed_out(&self.to_string()),
            error => self.unavailable(error),
        }
    }

    /// Converts a response that has no token. Only the standard error fields are quoted (RFC 6749, section 5.2).
    fn rejection(&self, status: StatusCode, body: &str) -> TokenError {
        let KeyNames { url, client_id, client_secret, scope, .. } = self.keys;
        let fields: Value = body.parse().unwrap_or_default();
        let texts: Vec<&str> = ["error", "error_description"].iter().filter_map(|name| fields[name].as_str()).collect();
        let text =
            texts.join(": ").replace(&self.credential(&self.client_secret), "***").replace(&self.client_secret, "***");
        let text: String = text.chars().take(MAX_QUOTED_CHARACTERS).collect();
        let message =
            format!("{self} answered {status}") + &if text.is_empty() { text } else { format!(" ({text:?})") };
        if status.is_server_error() || matches!(status, StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS) {
            return TokenError::unavailable(message, "check that service");
        }
        let hint = match status {
            _ if fields["error"] == "invalid_scope" => format!("correct {scope}"),
            StatusCode::BAD_REQUEST | StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                format!("check {client_id}, {client_secret} and {scope}")
            }
            _ => format!("correct {url}"),
        };
        TokenError::refused(message, hint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_form_encoded_on_request() {
        for (encodes_credentials, expected) in [(false, "a-b:a+b/c%41="), (true, "a-b:a%2Bb%2Fc%2541%3D")] {
            let endpoint = Endpoint {
                url: "https://idp/token".parse().unwrap(),
                client_id: "a-b".to_owned(),
                client_secret: "a+b/c%41=".to_owned(),
                encodes_credentials,
                scope: String::new(),
                audience: "a/b".to_owned(),
                network: Network::default(),
                keys: KeyNames::default(),
            };
            let request = endpoint.request().unwrap();
            assert!(format!("{:?}", request.body()).contains("client_credentials&audience=a%2Fb"));
            assert_eq!(request.headers()[header::AUTHORIZATION], format!("Basic {}", BASE64_STANDARD.encode(expected)));
        }
    }
}
