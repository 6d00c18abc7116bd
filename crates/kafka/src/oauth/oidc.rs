//! Gets a token from an OAuth 2.0 token endpoint, with the client credentials grant (RFC 6749, section 4.4).
//!
//! librdkafka's own client needs libcurl, and accepts only JWTs.

use std::fmt;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use walpost_http::{Client, Error, Limits, Request, Response, Roots, StatusCode, TlsFiles, header};

use super::FETCH_LIMIT;
use crate::bearer::{MAX_BYTES, Token, TokenError};
use crate::settings::token_source::{CA_LOCATION, CLIENT_ID, CLIENT_SECRET, Endpoint, SCOPE, URL};

const MAX_QUOTED_CHARACTERS: usize = 200;

const FORM_ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'*').remove(b'-').remove(b'.').remove(b'_');

/// Omits the URL's query, which may hold a secret.
impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the token endpoint {}{}", self.authority(), self.url.path())
    }
}

impl Endpoint {
    fn authority(&self) -> &str {
        self.url.authority().map_or("", |authority| authority.as_str())
    }

    fn unavailable(&self, error: impl fmt::Display) -> TokenError {
        TokenError::Unavailable(format!(
            "the request to {self} failed ({error}); check that it is reachable, and {URL}"
        ))
    }

    /// Returns the ID or the secret as it is sent. RFC 6749 requires form-encoding, but some servers do not decode it,
    /// so it is optional, as in Kafka's Java client.
    fn credential(&self, text: &str) -> String {
        if self.encodes_credentials { utf8_percent_encode(text, FORM_ENCODED).to_string() } else { text.to_owned() }
    }

    fn request(&self) -> walpost_http::http::Result<Request<Bytes>> {
        let login = format!("{}:{}", self.credential(&self.client_id), self.credential(&self.client_secret));
        let credentials = BASE64_STANDARD.encode(login);
        let body = match self.scope.as_str() {
            "" => "grant_type=client_credentials".to_owned(),
            scope => format!("grant_type=client_credentials&scope={}", utf8_percent_encode(scope, NON_ALPHANUMERIC)),
        };
        Request::post(self.url.path_and_query().map_or("/", |path| path.as_str()))
            .header(header::ACCEPT, "application/json")
            .header(header::AUTHORIZATION, format!("Basic {credentials}"))
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(Bytes::from(body))
    }

    async fn send(&self) -> Result<Response, Error> {
        // As in librdkafka, a CA file replaces the system's trust store.
        let roots = if self.ca_file.is_empty() { Roots::System } else { Roots::Only(self.ca_file.clone()) };
        let client = Client::new(&self.url, &TlsFiles { roots, ..TlsFiles::default() })?;
        client.send(self.request()?, Limits { timeout: FETCH_LIMIT, max_bytes: MAX_BYTES }).await
    }

    fn failure(&self, error: Error) -> TokenError {
        match error {
            Error::TlsFile { cause, .. } => {
                TokenError::Refused(format!("cannot load the CA file ({cause}); correct {CA_LOCATION}"))
            }
            Error::Untrusted { cause, .. } => TokenError::Refused(format!(
                "cannot verify the certificate of {self} ({cause}); for a private CA, set {CA_LOCATION}"
            )),
            Error::Connect { cause, .. } => self.unavailable(cause),
            Error::ConnectTimeout(_) | Error::ResponseTimeout(_) => super::timed_out(&self.to_string()),
            error => self.unavailable(error),
        }
    }

    /// Converts a response that has no token. Only the standard error fields are quoted (RFC 6749, section 5.2).
    fn rejection(&self, status: StatusCode, body: &str) -> TokenError {
        let fields: Value = body.parse().unwrap_or_default();
        let texts: Vec<&str> = ["error", "error_description"].iter().filter_map(|name| fields[name].as_str()).collect();
        let text =
            texts.join(": ").replace(&self.credential(&self.client_secret), "***").replace(&self.client_secret, "***");
        let text: String = text.chars().take(MAX_QUOTED_CHARACTERS).collect();
        let message =
            format!("{self} answered {status}") + &if text.is_empty() { text } else { format!(" ({text:?})") };
        if status.is_server_error() || matches!(status, StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS) {
            return TokenError::Unavailable(format!("{message}; check that service"));
        }
        TokenError::Refused(match status {
            _ if fields["error"] == "invalid_scope" => format!("{message}; correct {SCOPE}"),
            StatusCode::BAD_REQUEST | StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                format!("{message}; check {CLIENT_ID}, {CLIENT_SECRET} and {SCOPE}")
            }
            _ => format!("{message}; correct {URL}"),
        })
    }
}

pub(super) async fn fetch(endpoint: &Endpoint) -> Result<Token, TokenError> {
    let Response { status, body, .. } = endpoint.send().await.map_err(|error| endpoint.failure(error))?;
    let body = body.ok_or_else(|| endpoint.unavailable("the response is incomplete or exceeds 64 KiB"))?;
    let body = String::from_utf8_lossy(&body);
    if !status.is_success() {
        return Err(endpoint.rejection(status, &body));
    }
    if !body.trim_start().starts_with('{') {
        return Err(TokenError::Refused(format!("{endpoint} returned no JSON; correct {URL}")));
    }
    Token::parse(&body).map_err(|what| TokenError::Refused(format!("{endpoint} returned {what}; check {URL}")))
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
                ca_file: String::new(),
            };
            let request = endpoint.request().unwrap();
            assert_eq!(request.headers()[header::AUTHORIZATION], format!("Basic {}", BASE64_STANDARD.encode(expected)));
        }
    }
}
