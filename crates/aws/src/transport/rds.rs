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

/// A relay opens several connections at once, so it loads its credentials at most this often. Loading them before they
/// expire lets it notice that they were rotated or revoked.
const RELOAD_INTERVAL: Duration = Duration::from_mins(1);

/// A token is valid only as long as its credentials, and the login takes a moment.
const EXPIRY_MARGIN: Duration = Duration::from_secs(10);

/// How long credentials without an expiry outlast their source.
const DEFAULT_LIFETIME: Duration = Duration::from_mins(15);

/// Everything but the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

#[derive(Clone)]
struct Loaded {
    credentials: Credentials,
    usable_until: SystemTime,
    reload_at: SystemTime,
}

impl Loaded {
    fn new(credentials: Credentials, now: SystemTime) -> Self {
        let usable_until = credentials.expiry().unwrap_or(now + DEFAULT_LIFETIME) - EXPIRY_MARGIN;
        Self { credentials, usable_until, reload_at: now + RELOAD_INTERVAL }
    }
}

/// The last credentials. They outlast an outage of their source, such as STS or the agent of ECS or EKS.
#[derive(Default)]
struct Cache(Mutex<Option<Loaded>>);

impl Cache {
    /// Returns credentials within `limit`. `load` gets its own time limit.
    async fn credentials<Loading: Future<Output = Result<Credentials, String>>>(
        &self,
        now: SystemTime,
        limit: Duration,
        load: impl FnOnce(Duration) -> Loading,
    ) -> Result<Credentials, String> {
        let usable = lock(&self.0).clone().filter(|loaded| now < loaded.usable_until);
        let loaded = match usable {
            None => Loaded::new(load(limit).await?, now),
            Some(kept) if now < kept.reload_at => return Ok(kept.credentials),
            // A source that hangs must leave enough time for the login.
            Some(kept) => match load(limit / 2).await {
                Ok(credentials) => Loaded::new(credentials, now),
                Err(_) => Loaded { reload_at: now + RELOAD_INTERVAL, ..kept },
            },
        };
        *lock(&self.0) = Some(loaded.clone());
        Ok(loaded.credentials)
    }
}

pub(crate) fn signer() -> Signer {
    let cache = Arc::default();
    Arc::new(move |login| Box::pin(token(Arc::clone(&cache), login)))
}

async fn token(cache: Arc<Cache>, login: Login) -> Result<String, String> {
    let region = Region::new(login.region.clone());
    let credentials = cache.credentials(SystemTime::now(), login.timeout, |limit| load(region, limit)).await?;
    signed(&login, credentials).map_err(|error| format!("cannot sign it: {error}"))
}

async fn load(region: Region, limit: Duration) -> Result<Credentials, String> {
    let config = provider_config(region.clone(), credentials_client(limit)).await;
    let chain = DefaultCredentialsChain::builder().configure(config).region(region).build().await;
    match timeout(limit, chain.provide_credentials()).await {
        Ok(loaded) => loaded.map_err(|error| describe(&error)),
        Err(_) => Err(format!("cannot load AWS credentials within {} s", limit.as_secs())),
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

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    fn at(minute: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_mins(minute)
    }

    /// Returns the ID of the key that signs at this minute. The source offers the key `offered`, or is down.
    async fn key_at(cache: &Cache, minute: u64, offered: Option<&str>, expiry: Option<SystemTime>) -> Option<String> {
        let credentials = offered.map(|id| Credentials::new(id, "dummy", None, expiry, "test"));
        let load = |_| ready(credentials.ok_or_else(|| "the source is down".to_owned()));
        let used = cache.credentials(at(minute), Duration::from_secs(8), load).await.ok()?;
        Some(used.access_key_id().to_owned())
    }

    #[tokio::test]
    async fn credentials_outlast_their_source_until_they_expire() {
        for (expiry, last_minute) in [(Some(at(360)), 359), (None, 14)] {
            let cache = Cache::default();
            assert_eq!(key_at(&cache, 0, Some("first"), expiry).await.as_deref(), Some("first"));
            for minute in [2, last_minute] {
                assert_eq!(key_at(&cache, minute, None, None).await.as_deref(), Some("first"));
            }
            assert_eq!(key_at(&cache, last_minute + 1, None, None).await, None);
        }
    }

    #[tokio::test]
    async fn rotated_credentials_are_used_after_a_minute() {
        let cache = Cache::default();
        for (minute, offered, used) in [(0, "first", "first"), (0, "second", "first"), (1, "second", "second")] {
            assert_eq!(key_at(&cache, minute, Some(offered), Some(at(360))).await.as_deref(), Some(used));
        }
    }
}
