//! Reads from the management plugin, because AMQP shows neither bindings nor the settings of a queue.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use walpost_http::header::AUTHORIZATION;
use walpost_http::{Client, Limits, Request, Uri};

use super::options::{Options, credentials, virtual_host};

const MAX_RESPONSE_BYTES: usize = 4 << 20;

pub(super) struct Management<'a> {
    options: &'a Options,
    url: &'a Uri,
    client: Client,
}

impl<'a> Management<'a> {
    /// Fails unless the URL leads to the API, because a wrong path would make every object look missing.
    pub(super) async fn open(options: &'a Options, url: &'a Uri) -> Result<Self, String> {
        let client = Client::new(url, &options.servers.tls.clone().unwrap_or_default());
        let management = Self { options, url, client: client.map_err(|error| error.to_string())? };
        if management.get("exchanges", "amq.default", "").await?.is_null() {
            return Err("it does not show the virtual host".to_owned());
        }
        Ok(management)
    }

    /// Returns `/api/COLLECTION/VHOST/NAME`, followed by `suffix`. An object that does not exist is null.
    pub(super) async fn get(&self, collection: &str, name: &str, suffix: &str) -> Result<Value, String> {
        let servers = &self.options.servers;
        let [host, name] = [virtual_host(servers), name].map(|part| utf8_percent_encode(part, NON_ALPHANUMERIC));
        let prefix = self.url.path().trim_end_matches('/').trim_end_matches("/api");
        let request = Request::get(format!("{prefix}/api/{collection}/{host}/{name}{suffix}"))
            .header(AUTHORIZATION, format!("Basic {}", STANDARD.encode(credentials(servers).join(":"))))
            .body(Bytes::new())
            .map_err(|error| error.to_string())?;
        let limits = Limits { timeout: self.options.timeout, max_bytes: MAX_RESPONSE_BYTES };
        let response = self.client.send(request, limits).await.map_err(|error| error.to_string())?;
        match (response.status.as_u16(), serde_json::from_slice(&response.body.unwrap_or_default())) {
            (200, Ok(value)) => Ok(value),
            (200, Err(_)) => Err("its answer is too large, or is not JSON".to_owned()),
            (404, Ok(_)) => Ok(Value::Null),
            _ => Err(format!("it answered {}", response.status)),
        }
    }
}
