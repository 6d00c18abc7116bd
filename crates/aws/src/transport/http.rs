//! Sends the SDK's requests with walpost's HTTP client, so that TLS works as it does for the other destinations.

use std::sync::Arc;
use std::time::Duration;

use aws_smithy_runtime_api::box_error::BoxError;
use aws_smithy_runtime_api::client::http::{
    HttpConnector, HttpConnectorFuture, SharedHttpClient, SharedHttpConnector, http_client_fn,
};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use aws_smithy_runtime_api::client::result::ConnectorError;
use bytes::Bytes;
use walpost_http::header::CONTENT_LENGTH;
use walpost_http::http::Method;
use walpost_http::{Client, Limits, Network, Proxy};

use super::options::Options;

const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// Without a `pool`, each request connects to the host in its URL. That is for the services that issue credentials.
pub(super) fn sdk_client(pool: Option<Arc<Client>>, options: &Options) -> SharedHttpClient {
    client(pool, options.network.proxy.clone(), options.timeout)
}

/// Returns a client for the services that issue credentials, without a proxy.
pub(super) fn credentials_client(timeout: Duration) -> SharedHttpClient {
    client(None, None, timeout)
}

fn client(pool: Option<Arc<Client>>, proxy: Option<Proxy>, timeout: Duration) -> SharedHttpClient {
    http_client_fn(move |settings, _| {
        // The SDK gives up quickly on a metadata service, which may not exist. It would wait 15 minutes for SQS.
        let wanted = settings.connect_timeout().zip(settings.read_timeout()).map(|(connect, read)| connect + read);
        SharedHttpConnector::new(Connector {
            pool: pool.clone(),
            proxy: proxy.clone(),
            timeout: wanted.map_or(timeout, |wanted| wanted.min(timeout)),
        })
    })
}

#[derive(Debug, Clone)]
struct Connector {
    pool: Option<Arc<Client>>,
    proxy: Option<Proxy>,
    timeout: Duration,
}

impl HttpConnector for Connector {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let connector = self.clone();
        HttpConnectorFuture::new(async { connector.send(request).await.map_err(ConnectorError::io) })
    }
}

impl Connector {
    async fn send(self, request: HttpRequest) -> Result<HttpResponse, BoxError> {
        let body = Bytes::copy_from_slice(request.body().bytes().ok_or("the request's body is a stream")?);
        let mut request = request.try_into_http1x()?.map(|_| body);
        let client = match self.pool {
            Some(client) => client,
            None => {
                // The services on the machine itself use plain HTTP, and a proxy cannot reach them.
                let proxy = self.proxy.filter(|_| request.uri().scheme_str() == Some("https"));
                Arc::new(Client::through(request.uri(), &Network { proxy, ..Network::default() })?)
            }
        };

        if request.method() != Method::GET {
            let length = request.body().len();
            request.headers_mut().insert(CONTENT_LENGTH, length.into());
        }
        let received = client.send(request, Limits { timeout: self.timeout, max_bytes: MAX_RESPONSE_BYTES }).await?;
        let body = received.body.ok_or("the response is incomplete or too large")?;
        let mut response = HttpResponse::new(received.status.into(), body.into());
        *response.headers_mut() = received.headers.try_into()?;
        Ok(response)
    }
}
