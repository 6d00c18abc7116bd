//! The one call of the registry's REST API that walpost needs: `GET /subjects/{subject}/versions/{version}`.

use std::time::Duration;

use bytes::Bytes;
use hyper::header::{ACCEPT, AUTHORIZATION, HeaderMap};
use hyper::{Request, StatusCode, Uri};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::Value;
use walpost_core::codes;
use walpost_core::diagnostics::failure::chain;
use walpost_core::problem::Problem;
use walpost_events::registry::Encoder;
use walpost_http::{Client as HttpClient, Error as HttpError, Limits, Response, TlsFiles};

use super::login::{Authorization, Login};

const LIMITS: Limits = Limits { timeout: Duration::from_secs(10), max_bytes: 4 << 20 };

/// The subject that a check requests if the real ones depend on the rows.
pub(crate) const PLACEHOLDER_SUBJECT: &str = "walpost-check";

/// The most schemas that one schema may refer to, directly or not.
const MAX_REFERENCES: usize = 200;

/// The `error_code` values for an unknown subject and an unknown version. Any other 404 means a wrong URL.
const NOT_FOUND_CODES: [i64; 2] = [40401, 40402];

/// Everything but the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// How to reach a registry.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Server {
    /// Has no credentials and no query.
    pub(crate) url: Uri,
    pub(crate) authorization: Option<Authorization>,
    /// The further headers of each request.
    pub(crate) headers: HeaderMap,
    pub(crate) tls_files: TlsFiles,
}

/// Why a subject has no encoder.
#[derive(Debug)]
pub(crate) enum FetchError {
    /// The registry does not have the subject or the version.
    Missing(Box<Problem>),
    /// The account may not read the subject.
    Forbidden(Box<Problem>),
    Unavailable(Box<Problem>),
    Unusable(Box<Problem>),
    /// The schema asks the producer to encrypt.
    Encrypted(Box<Problem>),
}

impl FetchError {
    pub(crate) fn problem(&self) -> Problem {
        let (Self::Missing(problem)
        | Self::Forbidden(problem)
        | Self::Unavailable(problem)
        | Self::Unusable(problem)
        | Self::Encrypted(problem)) = self;
        Problem::clone(problem)
    }
}

walpost_core::error_with_problem!(FetchError);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Version {
    id: u32,
    schema: String,
    /// The registry omits the type `AVRO`.
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
    #[serde(default)]
    rule_set: Value,
}

impl Version {
    /// Returns whether Confluent's serializers would encrypt fields or the whole payload.
    fn requires_encryption(&self) -> bool {
        let lists = ["domainRules", "encodingRules"].map(|name| self.rule_set[name].as_array());
        let mut enabled = lists.into_iter().flatten().flatten().filter(|rule| rule["disabled"] != true);
        enabled.any(|rule| rule["type"].as_str().is_some_and(|kind| kind.to_uppercase().starts_with("ENCRYPT")))
    }
}

#[derive(Deserialize, PartialEq)]
struct Reference {
    name: String,
    subject: String,
    /// -1 stands for the latest version.
    version: i64,
}

#[derive(Deserialize)]
struct ErrorBody {
    error_code: i64,
}

fn refuse_encryption(version: &Version, subject: &str) -> Result<(), FetchError> {
    if !version.requires_encryption() {
        return Ok(());
    }
    let what = format!("schema {} of subject {subject:?} has an ENCRYPT rule, which walpost cannot apply", version.id);
    let hint = "let the service write framed values, or replace the rule with [[outbox.redact]]";
    Err(FetchError::Encrypted(Problem::new(codes::SCHEMA_UNUSABLE, what).hint(hint).into()))
}

/// A client that connects on first use. After a failure it reads the TLS files again, which may have been renewed.
#[derive(Debug, Default)]
pub(super) struct Client {
    http: Option<HttpClient>,
    login: Login,
}

impl Client {
    /// Makes the next request open a new connection. The token stays.
    pub(super) fn disconnect(&mut self) {
        self.http = None;
    }

    /// Fetches and compiles a version of a subject, or its latest version.
    pub(super) async fn fetch(
        &mut self,
        server: &Server,
        subject: &str,
        version: Option<u32>,
    ) -> Result<Encoder, FetchError> {
        let registered = self.get(server, subject, version).await?;
        refuse_encryption(&registered, subject)?;
        let Version { id, schema, schema_type, references, .. } = registered;
        let unusable = |reason: String| {
            let problem =
                Problem::new(codes::SCHEMA_UNUSABLE, format!("cannot use schema {id} of subject {subject:?}"));
            FetchError::Unusable(problem.cause(reason).hint("register a corrected version").into())
        };
        let mut wanted = references.unwrap_or_default();
        let mut found = Vec::<(String, String)>::new();
        let mut fetched = Vec::new();
        while let Some(reference) = wanted.pop() {
            if fetched.contains(&reference) {
                continue;
            }
            let name = reference.name.clone();
            if found.len() == MAX_REFERENCES {
                return Err(unusable(format!("it has more than {MAX_REFERENCES} references")));
            }
            let referenced = match self.get(server, &reference.subject, reference.version.try_into().ok()).await {
                Err(FetchError::Missing(_)) => Err(unusable(format!(
                    "its reference {name:?} is not registered as version {} of the subject {:?}",
                    reference.version, reference.subject
                ))),
                result => result,
            }?;
            refuse_encryption(&referenced, &reference.subject)?;
            wanted.extend(referenced.references.unwrap_or_default());
            found.push((name, referenced.schema));
            fetched.push(reference);
        }
        Encoder::new(id, schema_type.as_deref().unwrap_or("AVRO"), &schema, &found).map_err(unusable)
    }

    async fn get(&mut self, server: &Server, subject: &str, version: Option<u32>) -> Result<Version, FetchError> {
        let failed = || {
            Problem::new(codes::REGISTRY_UNAVAILABLE, format!("cannot read subject {subject:?} from {}", server.url))
        };
        let unavailable = |cause: &str, hint: &str| FetchError::Unavailable(failed().cause(cause).hint(hint).into());
        let mut headers = server.headers.clone();
        if let Some(authorization) = &server.authorization {
            let header = self.login.header(authorization).await;
            headers.insert(
                AUTHORIZATION,
                header.map_err(|error| FetchError::Unavailable(error.explain(failed()).into()))?,
            );
        }
        let response = self.send(server, headers, subject, version).await;
        let Response { status, body, .. } = response.map_err(|error| unavailable(&chain(&error), ""))?;
        // A new token may have a permission that was granted since. No account needs one for the placeholder.
        if status == StatusCode::UNAUTHORIZED || (status == StatusCode::FORBIDDEN && subject != PLACEHOLDER_SUBJECT) {
            self.login.reject();
        }
        let is_missing = || {
            let error = serde_json::from_slice::<ErrorBody>(body.as_deref().unwrap_or_default());
            error.is_ok_and(|error| NOT_FOUND_CODES.contains(&error.error_code))
        };
        // A response is never quoted, because a proxy's error page may repeat the credentials.
        let answer = format!("HTTP {status}");
        match status {
            StatusCode::OK => {
                let body =
                    body.as_deref().ok_or_else(|| unavailable("the response is incomplete or exceeds 4 MiB", ""))?;
                serde_json::from_slice(body).map_err(|_| unavailable("the response is not a schema", "check the URL"))
            }
            StatusCode::NOT_FOUND if is_missing() => {
                let what = version.map_or("subject".to_owned(), |version| format!("version {version} of subject"));
                let what = format!("the schema registry has no {what} {subject:?}");
                let problem = Problem::new(codes::SCHEMA_NOT_REGISTERED, what).hint("register a schema for it");
                Err(FetchError::Missing(problem.into()))
            }
            StatusCode::UNAUTHORIZED => Err(unavailable(&answer, "check the credentials under [outbox.registry]")),
            StatusCode::FORBIDDEN => {
                Err(FetchError::Forbidden(failed().cause(answer).hint("allow this account to read the subject").into()))
            }
            _ if status == StatusCode::NOT_FOUND || status.is_redirection() => Err(unavailable(
                &answer,
                "check that the URL is that of the Confluent API, which Apicurio Registry serves under \
                 /apis/ccompat/v7, or v6 in an old release",
            )),
            _ => Err(unavailable(&answer, "")),
        }
    }

    async fn send(
        &mut self,
        server: &Server,
        headers: HeaderMap,
        subject: &str,
        version: Option<u32>,
    ) -> Result<Response, HttpError> {
        let base = server.url.path().trim_end_matches('/');
        let subject = utf8_percent_encode(subject, ESCAPED);
        let version = version.map_or("latest".to_owned(), |version| version.to_string());
        let mut request = Request::get(format!("{base}/subjects/{subject}/versions/{version}"))
            .header(ACCEPT, "application/vnd.schemaregistry.v1+json, application/json")
            .body(Bytes::new())?;
        request.headers_mut().extend(headers);
        let http = self.http.take().map_or_else(|| HttpClient::new(&server.url, &server.tls_files), Ok)?;
        let response = http.send(request, LIMITS).await?;
        self.http = Some(http);
        Ok(response)
    }
}
