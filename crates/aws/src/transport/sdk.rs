//! Configures the AWS SDK, and loads the credentials.

use std::sync::Arc;

use aws_config::default_provider::credentials::DefaultCredentialsChain;
use aws_config::profile::ProfileFileCredentialsProvider;
use aws_config::provider_config::ProviderConfig;
use aws_config::retry::RetryConfig;
use aws_config::stalled_stream_protection::StalledStreamProtectionConfig;
use aws_config::{BehaviorVersion, Region, SdkConfig};
use aws_credential_types::provider::error::CredentialsError;
use aws_credential_types::provider::{ProvideCredentials as _, SharedCredentialsProvider};
use tokio::time::timeout;
use walpost_core::diagnostics::failure::chain;
use walpost_http::{Client, Uri};
use walpost_sink::{ErrorKind, SendError};

use super::http::sdk_client;
use super::options::{Login, Options, Service, origin};

/// Returns the server for the requests. A user who has set the SDK's variables must not reach AWS by accident.
pub(super) fn endpoint(options: &Options) -> Result<Uri, SendError> {
    if let Some(endpoint) = &options.endpoint {
        return Ok(endpoint.clone());
    }
    let for_service = match options.service {
        Service::Sqs => "AWS_ENDPOINT_URL_SQS",
        Service::Sns => "AWS_ENDPOINT_URL_SNS",
    };
    for variable in [for_service, "AWS_ENDPOINT_URL"] {
        if let Some(url) = std::env::var(variable).ok().filter(|url| !url.is_empty()) {
            let invalid = SendError::new(ErrorKind::Denied, format!("{variable} is not a URL without a path"));
            return origin(&url).ok_or(invalid.hint("correct it, or set the sink's endpoint"));
        }
    }
    Ok(options.usual_endpoint.clone())
}

pub(super) async fn configure(options: &Options, endpoint: &Uri, client: Arc<Client>) -> Result<SdkConfig, SendError> {
    Ok(SdkConfig::builder()
        .behavior_version(BehaviorVersion::latest())
        .region(Region::new(options.region.clone()))
        .endpoint_url(endpoint.to_string())
        .credentials_provider(credentials(options).await?)
        .http_client(sdk_client(Some(client), options.timeout))
        // The sink retries, and reports each failure.
        .retry_config(RetryConfig::disabled())
        // The SDK cannot see our client send the body, and would give up after five seconds instead of `timeout_ms`.
        .stalled_stream_protection(StalledStreamProtectionConfig::disabled())
        .build())
}

/// Returns a provider that has worked once. The SDK renews temporary credentials through it.
async fn credentials(options: &Options) -> Result<SharedCredentialsProvider, SendError> {
    let region = Region::new(options.region.clone());
    let config = ProviderConfig::without_region()
        .with_behavior_version(Some(BehaviorVersion::latest()))
        .with_region(Some(region.clone()))
        .with_http_client(sdk_client(None, options.timeout));
    let provider = match &options.login {
        Login::Key(key) => SharedCredentialsProvider::new(key.clone()),
        Login::Profile(name) => {
            let builder = ProfileFileCredentialsProvider::builder().configure(&config).profile_name(name);
            SharedCredentialsProvider::new(builder.build())
        }
        Login::DefaultChain => {
            let builder = DefaultCredentialsChain::builder().configure(config).region(region);
            SharedCredentialsProvider::new(builder.build().await)
        }
    };
    let loaded = timeout(options.timeout, provider.provide_credentials()).await;
    let Err(error) = loaded.unwrap_or_else(|_| Err(CredentialsError::provider_timed_out(options.timeout))) else {
        return Ok(provider);
    };
    let kind = match error {
        CredentialsError::CredentialsNotLoaded(_) | CredentialsError::InvalidConfiguration(_) => ErrorKind::Denied,
        _ => ErrorKind::Unreachable,
    };
    // The SDK lists each provider of the chain on its own line.
    let cause = chain(&error).split_whitespace().collect::<Vec<_>>().join(" ");
    let hint = match &options.login {
        Login::Profile(name) => format!("check that the AWS configuration files have the profile {name:?}"),
        _ => "give walpost an IAM role, or set profile or access_key_id".to_owned(),
    };
    Err(SendError::new(kind, format!("cannot load AWS credentials: {cause}")).hint(hint))
}
