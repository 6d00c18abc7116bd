//! A stand-in for Google's sources of tokens: the metadata server, the Security Token Service, IAM's impersonation and
//! the OAuth endpoint. It also verifies the tokens, including those that a service account's key signs.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use hyper::{Response, header};
use openssl::hash::MessageDigest;
use openssl::pkey::{PKey, Private};
use openssl::rsa::Rsa;
use openssl::sign::Verifier;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use super::client::{Outcome, failed, lock};
use super::{HttpServer, PASSWORD, Request};
use crate::failure::Error;
use crate::relay::Walpost;
use crate::servers::Scratch;

/// The service account of the relays.
pub const ACCOUNT: &str = "relay@shop.iam.gserviceaccount.com";

/// How each token that the stand-in issues starts.
pub const TOKEN_PREFIX: &str = "ya29.pearl";

const METADATA_PATH: &str = "/computeMetadata/v1/instance/service-accounts/default";
const IMPERSONATION_PATH: &str =
    "/v1/projects/-/serviceAccounts/relay@shop.iam.gserviceaccount.com:generateAccessToken";

/// The kinds of credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Credentials {
    /// No file.
    MetadataServer,
    /// A service account's key.
    Key,
    /// What `gcloud auth application-default login` writes.
    User,
    /// Federation with a token from a file.
    FederationFromFile,
    /// Federation with a token from a URL.
    FederationFromUrl,
    /// Federation, and then impersonation.
    FederatedImpersonation,
    /// A service account's key that impersonates an account.
    KeyImpersonation,
}

impl Credentials {
    /// All of them.
    pub const ALL: [Self; 7] = [
        Self::MetadataServer,
        Self::Key,
        Self::User,
        Self::FederationFromFile,
        Self::FederationFromUrl,
        Self::FederatedImpersonation,
        Self::KeyImpersonation,
    ];
}

/// The running stand-in.
pub struct Google {
    server: HttpServer,
    issuer: Arc<Issuer>,
    dir: Scratch,
}

/// Issues and verifies tokens.
pub(super) struct Issuer(Mutex<State>);

struct State {
    key: PKey<Private>,
    /// The scope and the expiry of each token.
    tokens: HashMap<String, (String, Instant)>,
    issued: usize,
    lifetime: Duration,
    metadata_account: String,
    /// The status of every answer during an outage.
    outage: Option<u16>,
    refused: usize,
}

impl Google {
    /// Starts it with a new key.
    ///
    /// # Errors
    ///
    /// Fails if it cannot listen.
    pub fn start() -> Result<Self, Error> {
        let issuer = Arc::new(Issuer(Mutex::new(State {
            key: new_key().map_err(failed)?,
            tokens: HashMap::new(),
            issued: 0,
            lifetime: Duration::from_hours(1),
            metadata_account: ACCOUNT.to_owned(),
            outage: None,
            refused: 0,
        })));
        let shared = Arc::clone(&issuer);
        let server = HttpServer::serve(Arc::new(move |request| {
            let (status, body) = lock(&shared.0).answer(&request);
            let response = Response::builder().status(status).header("metadata-flavor", "Google").body(body);
            Box::pin(std::future::ready(response.unwrap_or_default()))
        }))?;
        Ok(Self { server, issuer, dir: Scratch::new("google")? })
    }

    pub(super) fn issuer(&self) -> Arc<Issuer> {
        Arc::clone(&self.issuer)
    }

    /// Makes these the Application Default Credentials of a relay, which then finds no others.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be written.
    pub fn log_in(&self, walpost: &mut Walpost, credentials: Credentials) -> Result<(), Error> {
        let file = self.file(credentials)?.unwrap_or_default();
        walpost.set_variable("GOOGLE_APPLICATION_CREDENTIALS", &file.to_string_lossy());
        walpost.set_variable("GCE_METADATA_HOST", &format!("127.0.0.1:{}", self.server.port()));
        walpost.set_variable("HOME", &self.dir.path().to_string_lossy());
        walpost.set_variable("NO_PROXY", "127.0.0.1");
        Ok(())
    }

    /// Writes the file of these credentials, if they have one. Each of its addresses is that of the stand-in.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be written.
    pub fn file(&self, credentials: Credentials) -> Result<Option<PathBuf>, Error> {
        let origin = format!("http://127.0.0.1:{}", self.server.port());
        let subject_file = self.dir.path().join("subject");
        write(&subject_file, PASSWORD)?;
        let federation = |source: Value| {
            json!({
                "type": "external_account",
                "audience": "//iam.googleapis.com/projects/1/locations/global/workloadIdentityPools/p/providers/q",
                "subject_token_type": "urn:ietf:params:oauth:token-type:jwt",
                "token_url": format!("{origin}/sts"),
                "credential_source": source,
            })
        };
        let pem = lock(&self.issuer.0).key.private_key_to_pem_pkcs8().map_err(failed)?;
        let key = json!({
            "type": "service_account",
            "project_id": "shop",
            "private_key_id": "1",
            "private_key": String::from_utf8_lossy(&pem),
            "client_email": ACCOUNT,
            "token_uri": format!("{origin}/token"),
        });
        let mut json = match credentials {
            Credentials::MetadataServer => return Ok(None),
            Credentials::Key => key,
            Credentials::User => json!({
                "type": "authorized_user",
                "client_id": "gcloud",
                "client_secret": PASSWORD,
                "refresh_token": PASSWORD,
                "token_uri": format!("{origin}/token"),
                "quota_project_id": "billing",
            }),
            Credentials::FederationFromUrl => federation(json!({ "url": format!("{origin}/subject") })),
            Credentials::FederationFromFile | Credentials::FederatedImpersonation => {
                federation(json!({ "file": subject_file }))
            }
            Credentials::KeyImpersonation => {
                json!({ "type": "impersonated_service_account", "source_credentials": key })
            }
        };
        if matches!(credentials, Credentials::FederatedImpersonation | Credentials::KeyImpersonation) {
            json["service_account_impersonation_url"] = format!("{origin}{IMPERSONATION_PATH}").into();
        }
        let path = self.dir.path().join(format!("{credentials:?}.json"));
        write(&path, &json.to_string())?;
        Ok(Some(path))
    }

    /// Returns the scope of a valid token.
    #[must_use]
    pub fn scope_of(&self, token: &str) -> Option<String> {
        self.issuer.scope_of(token)
    }

    /// Sets the lifetime of the next tokens.
    pub fn set_lifetime(&self, lifetime: Duration) {
        lock(&self.issuer.0).lifetime = lifetime;
    }

    /// Sets the account that the metadata server names.
    pub fn set_metadata_account(&self, account: &str) {
        account.clone_into(&mut lock(&self.issuer.0).metadata_account);
    }

    /// Makes each request fail with this status, or ends that. The answer repeats the request's secrets and a token.
    pub fn set_outage(&self, status: Option<u16>) {
        lock(&self.issuer.0).outage = status;
    }

    /// Returns how many requests an outage has refused.
    #[must_use]
    pub fn refused(&self) -> usize {
        lock(&self.issuer.0).refused
    }

    /// Makes all tokens and the key invalid. [`file`](Self::file) then writes the new key.
    ///
    /// # Errors
    ///
    /// Fails if OpenSSL does.
    pub fn revoke(&self) -> Result<(), Error> {
        let key = new_key().map_err(failed)?;
        let mut state = lock(&self.issuer.0);
        state.tokens.clear();
        state.key = key;
        Ok(())
    }
}

impl Issuer {
    pub(super) fn scope_of(&self, token: &str) -> Option<String> {
        lock(&self.0).scope_of(token)
    }
}

impl State {
    fn answer(&mut self, request: &Request) -> (u16, String) {
        let body = String::from_utf8_lossy(request.body());
        if let Some(status) = self.outage {
            self.refused += 1;
            let description = format!("{body} {TOKEN_PREFIX}");
            return (status, json!({ "error": "invalid_grant", "error_description": description }).to_string());
        }
        let fields = fields(request);
        let field = |name: &str| fields.get(name).map_or("", String::as_str);
        let is_from_vm = request.headers().get("metadata-flavor").is_some_and(|value| value == "Google");
        let path = request.uri().path();
        match (path, path.strip_prefix(METADATA_PATH)) {
            (_, Some("/token")) if is_from_vm => (200, self.token_response(field("scopes"))),
            (_, Some("/email")) if is_from_vm => (200, self.metadata_account.clone()),
            ("/subject", _) => (200, PASSWORD.to_owned()),
            ("/sts", _) if field("subject_token") == PASSWORD => (200, self.token_response(field("scope"))),
            ("/token", _) if field("refresh_token") == PASSWORD => (200, self.token_response(field("scope"))),
            (IMPERSONATION_PATH, _) if bearer(request).is_some_and(|token| self.scope_of(token).is_some()) => {
                // The stand-in itself still enforces the lifetime.
                let token = self.issue(field("scope"));
                (200, json!({ "accessToken": token, "expireTime": "2200-01-01T00:00:00Z" }).to_string())
            }
            _ => (403, json!({ "error": { "code": 403, "status": "PERMISSION_DENIED" } }).to_string()),
        }
    }

    fn token_response(&mut self, scope: &str) -> String {
        let response = json!({
            "access_token": self.issue(scope),
            "token_type": "Bearer",
            "issued_token_type": "urn:ietf:params:oauth:token-type:access_token",
            "expires_in": self.lifetime.as_secs(),
        });
        response.to_string()
    }

    fn issue(&mut self, scope: &str) -> String {
        self.issued += 1;
        let token = format!("{TOKEN_PREFIX}{}", self.issued);
        self.tokens.insert(token.clone(), (scope.to_owned(), Instant::now() + self.lifetime));
        token
    }

    fn scope_of(&self, token: &str) -> Option<String> {
        match self.tokens.get(token) {
            Some((scope, expires_at)) => (Instant::now() < *expires_at).then(|| scope.clone()),
            None => self.scope_of_signed(token),
        }
    }

    /// Verifies a self-signed JWT (AIP-4111).
    fn scope_of_signed(&self, token: &str) -> Option<String> {
        let (signed, signature) = token.rsplit_once('.')?;
        let signature = BASE64_URL_SAFE_NO_PAD.decode(signature).ok()?;
        let mut verifier = Verifier::new(MessageDigest::sha256(), &self.key).ok()?;
        let is_signed = verifier.verify_oneshot(&signature, signed.as_bytes()).ok()?;
        let claims = BASE64_URL_SAFE_NO_PAD.decode(signed.split_once('.')?.1).ok()?;
        let claims: Value = serde_json::from_slice(&claims).ok()?;
        let is_current = claims["exp"].as_u64()? > SystemTime::UNIX_EPOCH.elapsed().ok()?.as_secs();
        if !is_signed || !is_current || claims["iss"] != ACCOUNT {
            return None;
        }
        claims["scope"].as_str().map(str::to_owned)
    }
}

/// Returns the token in `Authorization`.
pub(super) fn bearer(request: &Request) -> Option<&str> {
    request.headers().get(header::AUTHORIZATION)?.to_str().ok()?.strip_prefix("Bearer ")
}

/// Returns the parameters in the query and in a body of JSON or of a form. Of a list, it keeps the first item.
fn fields(request: &Request) -> BTreeMap<String, String> {
    let mut fields = BTreeMap::new();
    let body = String::from_utf8_lossy(request.body());
    if let Ok(Value::Object(members)) = body.parse() {
        for (name, value) in members {
            let text = value.as_str().or(value[0].as_str()).unwrap_or_default().to_owned();
            fields.insert(name, text);
        }
        return fields;
    }
    for pair in request.uri().query().unwrap_or_default().split('&').chain(body.split('&')) {
        if let Some((name, value)) = pair.split_once('=') {
            fields.insert(name.to_owned(), percent_decode_str(value).decode_utf8_lossy().into_owned());
        }
    }
    fields
}

fn new_key() -> Outcome<PKey<Private>> {
    Ok(PKey::from_rsa(Rsa::generate(2048)?)?)
}

/// A running relay must never read half of a file.
fn write(path: &Path, text: &str) -> Result<(), Error> {
    let draft = path.with_extension("new");
    fs::write(&draft, text).and_then(|()| fs::rename(&draft, path)).map_err(Error::io("write the credentials"))
}
