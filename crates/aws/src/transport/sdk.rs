//! Configures the AWS SDK, and loads the credentials.

use std::sync::Arc;

use aws_config::default_provider::credentials::DefaultCredentialsChain;
use aws_config::default_provider::use_dual_stack::use_dual_stack_provider;
use aws_config::default_provider::use_fips::use_fips_provider;
use aws_config::profile::ProfileFileCredentialsProvider;
use aws_config::provider_config::ProviderConfig;
use aws_config::retry::RetryConfig;
use aws_config::stalled_stream_protection::StalledStreamProtectionConfig;
use aws_config::{BehaviorVersion, Region, SdkConfig};
use aws_credential_types::provider::error::CredentialsError;
use aws_credential_types::provider::{ProvideCredentials as _, SharedCredentialsProvider};
use aws_smithy_runtime_api::client::http::SharedHttpClient;
use tokio::time::timeout;
use walpost_core::diagnostics::failure::chain;
use walpost_http::{Client, Uri};
use walpost_sink::{ErrorKind, SendError};

use super::http::sdk_client;
use super::options::{Login, Options, Service, origin};

/// Returns the server for the requests. A user who has set the SDK's variables must not reach AWS by accident.
pub(super) async fn endpoint(options: &Options) -> Result<Uri, SendError> {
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
    let config = ProviderConfig::without_region();
    let is_fips = use_fips_provider(&config).await == Some(true);
    let is_dual_stack = use_dual_stack_provider(&config).await == Some(true);
    Ok(variant(options, is_fips, is_dual_stack).await.unwrap_or_else(|| options.usual_endpoint.clone()))
}

/// Returns the FIPS or dual-stack endpoint in place of the region's standard one. Any other host stays as it is.
async fn variant(options: &Options, is_fips: bool, is_dual_stack: bool) -> Option<Uri> {
    macro_rules! resolve {
        ($sdk:ident, $is_fips:expr, $is_dual_stack:expr) => {{
            use $sdk::config::endpoint::{DefaultResolver, Params, ResolveEndpoint as _};
            let params = Params::builder().region(&options.region).use_fips($is_fips).use_dual_stack($is_dual_stack);
            DefaultResolver::new().resolve_endpoint(&params.build().ok()?).await
        }};
    }
    let resolve = async |is_fips: bool, is_dual_stack: bool| {
        let endpoint = match options.service {
            Service::Sqs => resolve!(aws_sdk_sqs, is_fips, is_dual_stack),
            Service::Sns => resolve!(aws_sdk_sns, is_fips, is_dual_stack),
        };
        origin(endpoint.ok()?.url())
    };
    resolve(false, false).await.filter(|standard| *standard == options.usual_endpoint)?;
    resolve(is_fips, is_dual_stack).await
}

pub(super) async fn configure(options: &Options, endpoint: &Uri, client: Arc<Client>) -> Result<SdkConfig, SendError> {
    Ok(SdkConfig::builder()
        .behavior_version(BehaviorVersion::latest())
        .region(Region::new(options.region.clone()))
        .endpoint_url(endpoint.to_string())
        .credentials_provider(credentials(options).await?)
        .http_client(sdk_client(Some(client), options))
        // The sink retries, and reports each failure.
        .retry_config(RetryConfig::disabled())
        // The SDK cannot see our client send the body, and would give up after five seconds instead of `timeout_ms`.
        .stalled_stream_protection(StalledStreamProtectionConfig::disabled())
        .build())
}

pub(super) async fn provider_config(region: Region, client: SharedHttpClient) -> ProviderConfig {
    let config = ProviderConfig::without_region()
        .with_behavior_version(Some(BehaviorVersion::latest()))
        .with_region(Some(region))
        .with_http_client(client);
    config
        .clone()
        .with_use_fips(use_fips_provider(&config).await)
        .with_use_dual_stack(use_dual_stack_provider(&config).await)
}

pub(super) fn describe(error: &CredentialsError) -> String {
    // The SDK lists each provider of the chain on its own line.
    let cause = chain(error).split_whitespace().collect::<Vec<_>>().join(" ");
    format!("cannot load AWS credentials: {cause}")
}

/// Returns a provider that has worked once. The SDK renews temporary credentials through it.
async fn credentials(options: &Options) -> Result<SharedCredentialsProvider, SendError> {
    let region = Region::new(options.region.clone());
    let config = provider_config(region.clone(), sdk_client(None, options)).await;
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
    let hint = match &options.login {
        Login::Profile(name) => format!("check that the AWS configuration files have the profile {name:?}"),
        _ => "give walpost an IAM role, or set profile or access_key_id".to_owned(),
    };
    Err(SendError::new(kind, describe(&error)).hint(hint))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn fips_and_dual_stack_replace_only_the_standard_host() {
        for (host, expected) in [
            ("sqs.us-east-1.amazonaws.com", Some("sqs-fips.us-east-1.api.aws")),
            ("vpce-1.sqs.us-east-1.vpce.amazonaws.com", None),
        ] {
            let options = Options::new(Service::Sqs, &[("queue_url", &*format!("https://{host}/1/q"))].into()).unwrap();
            assert_eq!(variant(&options, true, true).await.as_ref().and_then(Uri::host), expected);
        }
    }
}
