//! Reads from the management plugin, because AMQP shows neither bindings nor the settings of a queue.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use walpost_http::header::AUTHORIZATION;
use walpost_http::{Client, Limits, Request, StatusCode, Uri};

use super::options::{Options, credentials, virtual_host};

const MAX_RESPONSE_BYTES: usize = 4 << 20;

pub(super) struct Management<'a> {
    options: &'a Options,
    url: &'a Uri,
    client: Client,
    /// Whether a quorum queue has a delivery limit by default, as it does since version 4.
    pub(super) limits_deliveries: bool,
}

impl<'a> Management<'a> {
    /// Fails unless the URL leads to the API, because a wrong path would make every object look missing.
    pub(super) async fn open(options: &'a Options, url: &'a Uri) -> Result<Self, String> {
        let client = Client::new(url, &options.servers.tls.clone().unwrap_or_default());
        let client = client.map_err(|error| error.to_string())?;
        let mut management = Self { options, url, client, limits_deliveries: true };
        if management.get("exchanges", "amq.default", "").await?.is_null() {
            return Err("it does not show the virtual host".to_owned());
        }
        let (_, overview) = management.request("overview").await?;
        let version = overview.as_ref().and_then(|overview| overview["rabbitmq_version"].as_str());
        management.limits_deliveries = !version.is_some_and(|version| version.starts_with("3."));
        Ok(management)
    }

    pub(super) async fn has_alarm(&self) -> bool {
        matches!(self.request("health/checks/alarms").await, Ok((StatusCode::SERVICE_UNAVAILABLE, Some(_))))
    }

    /// Returns `/api/COLLECTION/VHOST/NAME`, followed by `suffix`. An object that does not exist is null.
    pub(super) async fn get(&self, collection: &str, name: &str, suffix: &str) -> Result<Value, String> {
        let servers = &self.options.servers;
        let [host, name] = [virtual_host(servers), name].map(escaped);
        match self.request(&format!("{collection}/{host}/{name}{suffix}")).await? {
            (StatusCode::OK, value) => value.ok_or_else(|| "its answer is too large, or is not JSON".to_owned()),
            (StatusCode::NOT_FOUND, Some(_)) => Ok(Value::Null),
            (status, _) => Err(format!("it answered {status}")),
        }
    }

    /// Returns the status, and the body if it is JSON.
    async fn request(&self, path: &str) -> Result<(StatusCode, Option<Value>), String> {
        let prefix = self.url.path().trim_end_matches('/').trim_end_matches("/api");
        let request = Request::get(format!("{prefix}/api/{path}"))
            .header(AUTHORIZATION, format!("Basic {}", STANDARD.encode(credentials(&self.options.servers).join(":"))))
            .body(Bytes::new())
            .map_err(|error| error.to_string())?;
        let limits = Limits { timeout: self.options.timeout, max_bytes: MAX_RESPONSE_BYTES };
        let response = self.client.send(request, limits).await.map_err(|error| error.to_string())?;
        Ok((response.status, serde_json::from_slice(&response.body.unwrap_or_default()).ok()))
    }
}

/// Escapes a name for a URL's path.
pub(super) fn escaped(name: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');
    utf8_percent_encode(name, ESCAPED).to_string()
}
