//! Signs the tokens for [RDS's IAM login](crate::rds), as the SDKs' `generate_db_auth_token` does.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use aws_config::Region;
use aws_config::default_provider::credentials::DefaultCredentialsChain;
use aws_credential_types::Credentials;
use aws_credential_types::provider::ProvideCredentials as _;
use aws_sigv4::http_request::{SignableBody, SignableRequest, SignatureLocation, SigningSettings, sign};
use aws_sigv4::sign::v4::SigningParams;
use aws_smithy_runtime_api::box_error::BoxError;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::time::timeout;
use walpost_sink::lock;

use super::http::credentials_client;
use super::sdk::{describe, provider_config};
use crate::rds::{Login, Signer};

const TOKEN_LIFETIME: Duration = Duration::from_mins(15);

/// A relay opens several connections at once, so it keeps its credentials for a short time.
const KEEP_CREDENTIALS: Duration = Duration::from_mins(1);

/// A token is valid only as long as its credentials.
const EXPIRY_MARGIN: Duration = Duration::from_mins(2);

/// Everything but the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

struct Loaded {
    credentials: Credentials,
    loaded_at: SystemTime,
}

impl Loaded {
    fn is_fresh(&self) -> bool {
        let is_recent = self.loaded_at.elapsed().is_ok_and(|age| age < KEEP_CREDENTIALS);
        is_recent && self.credentials.expiry().is_none_or(|expiry| SystemTime::now() + EXPIRY_MARGIN < expiry)
    }
}

pub(crate) fn signer() -> Signer {
    let kept = Arc::default();
    Arc::new(move |login| Box::pin(token(Arc::clone(&kept), login)))
}

async fn token(kept: Arc<Mutex<Option<Loaded>>>, login: Login) -> Result<String, String> {
    let fresh = lock(&kept).as_ref().filter(|loaded| loaded.is_fresh()).map(|loaded| loaded.credentials.clone());
    let credentials = match fresh {
        Some(credentials) => credentials,
        None => {
            let credentials = load(&login).await?;
            *lock(&kept) = Some(Loaded { credentials: credentials.clone(), loaded_at: SystemTime::now() });
            credentials
        }
    };
    signed(&login, credentials).map_err(|error| format!("cannot sign it: {error}"))
}

async fn load(login: &Login) -> Result<Credentials, String> {
    let region = Region::new(login.region.clone());
    let config = provider_config(region.clone(), credentials_client(login.timeout)).await;
    let chain = DefaultCredentialsChain::builder().configure(config).region(region).build().await;
    match timeout(login.timeout, chain.provide_credentials()).await {
        Ok(loaded) => loaded.map_err(|error| describe(&error)),
        Err(_) => Err(format!("cannot load AWS credentials within {} s", login.timeout.as_secs())),
    }
}

fn signed(login: &Login, credentials: Credentials) -> Result<String, BoxError> {
    let Login { host, port, user, region, .. } = login;
    let mut token = format!("{host}:{port}/?Action=connect&DBUser={}", utf8_percent_encode(user, ESCAPED));
    let mut settings = SigningSettings::default();
    settings.expires_in = Some(TOKEN_LIFETIME);
    settings.signature_location = SignatureLocation::QueryParams;
    let identity = credentials.into();
    let builder = SigningParams::builder().identity(&identity).region(region).name("rds-db");
    let parameters = builder.time(SystemTime::now()).settings(settings).build()?;
    let request =
        SignableRequest::new("GET", format!("https://{token}"), std::iter::empty(), SignableBody::Bytes(&[]))?;
    let (instructions, _) = sign(request, &parameters.into())?.into_parts();
    for (name, value) in instructions.params() {
        token += &format!("&{name}={}", utf8_percent_encode(value, ESCAPED));
    }
    Ok(token)
}
