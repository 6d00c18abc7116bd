//! Sends the requests.
//!
//! The routine end of a connection is no failed delivery. The relay at once repeats a request that an HTTP/2 server has
//! not begun. It also repeats, once, a request whose reused connection closes within a tenth of `timeout_ms`.
//!
//! An expired client certificate, and `http://` to a TLS port, fail `walpost check`. The relay treats both as an
//! outage, even if the server answers 400. To test an `http://` URL, `check` tries a TLS handshake. With a proxy or
//! HTTP/2, it also sends `OPTIONS /`.

mod classify;
mod login;
mod options;
mod request;
mod url;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, SystemTime};

use login::Login;
use options::Options;
use walpost_core::problem::finding::Finding;
use walpost_core::util::options::OptionError;
use walpost_http::header::{AUTHORIZATION, HeaderValue};
use walpost_http::{Client, Limits, Response, StatusCode};
use walpost_sink::{
    Connection, Destination, ErrorKind, Message, Pending, Requests, SendError, Values, is_loopback, unsafe_setting,
    untested,
};

/// A response's body is read only to keep its connection.
const MAX_RESPONSE_BYTES: usize = 64 << 10;
const BODY_WAIT: Duration = Duration::from_millis(250);

/// What nginx, Go's server and Apache answer to plain HTTP on a TLS port.
const PLAIN_HTTP_PAGES: [&str; 3] = [
    "The plain HTTP request was sent to HTTPS port",
    "Client sent an HTTP request to an HTTPS server",
    "speaking plain HTTP to an SSL-enabled server port",
];

pub(crate) fn build(values: &Values) -> Result<Arc<dyn Destination>, OptionError> {
    Ok(Arc::new(Options::new(values)?))
}

impl Destination for Options {
    fn address(&self) -> String {
        self.url.origin()
    }

    fn concurrency(&self) -> usize {
        self.concurrency
    }

    fn requests(&self) -> Option<Requests> {
        Some(Requests { timeout: self.timeout, messages: 1 })
    }

    fn has_address_per_topic(&self) -> bool {
        self.url.depends_on_topic()
    }

    fn validate(&self, message: &Message) -> Result<(), SendError> {
        request::build(self, message, 0).map(drop)
    }

    fn connect(self: Arc<Self>) -> Pending<Arc<dyn Connection>> {
        Box::pin(async move {
            let client = Client::through(&self.url.server, &self.network);
            let client = client.map_err(|error| classify::error(&self, &error))?;
            let pool = Arc::new(Pool { client, options: self, has_delivered: AtomicBool::new(false) });
            Arc::clone(&pool).probe().await?;
            if let Some(login) = &pool.options.login {
                login.authorization().await?;
            }
            Ok(pool as Arc<dyn Connection>)
        })
    }
}

struct Pool {
    client: Client,
    options: Arc<Options>,
    has_delivered: AtomicBool,
}

impl Pool {
    fn limits(&self) -> Limits {
        Limits { timeout: self.options.timeout, max_bytes: MAX_RESPONSE_BYTES }
    }

    async fn refusal(&self, response: Response, topic: &str, token: Option<HeaderValue>) -> SendError {
        let tls_error = match response.status {
            StatusCode::BAD_REQUEST => self.tls_error(&response).await,
            _ => None,
        };
        let mut error = tls_error.unwrap_or_else(|| classify::response(&self.options, &response, topic));
        if let Some((login, token)) = self.options.login.as_ref().zip(token)
            && response.status == StatusCode::UNAUTHORIZED
            && login.replace(&token)
        {
            error.kind = ErrorKind::Temporary;
        }
        error
    }

    /// nginx and others answer a mistake in TLS with 400, which would make every event a dead letter.
    async fn tls_error(&self, response: &Response) -> Option<SendError> {
        let body = String::from_utf8_lossy(response.body.as_deref().unwrap_or_default());
        if self.options.url.is_encrypted() {
            return classify::certificate(&self.options, &body);
        }
        // The test of the port can time out on a busy machine, so these pages need none.
        if PLAIN_HTTP_PAGES.iter().any(|phrase| body.contains(phrase)) {
            return Some(classify::scheme(&self.options));
        }
        let mentions_tls = ["HTTPS", "SSL", "TLS"].iter().any(|word| body.contains(word));
        if mentions_tls || !self.has_delivered.load(Relaxed) { self.scheme_error().await } else { None }
    }

    async fn scheme_error(&self) -> Option<SendError> {
        self.client.needs_tls(self.limits()).await.then(|| classify::scheme(&self.options))
    }
}

impl Connection for Pool {
    fn send(self: Arc<Self>, message: Message) -> Pending<()> {
        Box::pin(async move {
            let options = &*self.options;
            let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
            let mut request = request::build(options, &message, now.as_secs())?;
            let token = match &options.login {
                Some(login) => Some(Box::pin(login.authorization()).await?),
                None => None,
            };
            if let Some(token) = &token {
                request.headers_mut().insert(AUTHORIZATION, token.clone());
            }
            match self.client.send_for_status(request, self.limits(), BODY_WAIT).await {
                Ok(response) if response.status.is_success() => {
                    self.has_delivered.store(true, Relaxed);
                    Ok(())
                }
                Ok(response) => Err(Box::pin(self.refusal(response, &message.record.topic, token)).await),
                Err(error) => Err(classify::error(options, &error)),
            }
        })
    }

    fn probe(self: Arc<Self>) -> Pending<()> {
        Box::pin(async move {
            self.client.probe(self.options.timeout).await.map_err(|error| classify::error(&self.options, &error))
        })
    }

    fn check(self: Arc<Self>, _: Vec<String>) -> Pending<Vec<Finding>> {
        let options = &self.options;
        let origin = options.url.origin();
        let note = format!("{origin} accepts connections, but only an event can test the path and the credentials");
        let mut findings = vec![untested("sink.webhook.url", &note, "")];
        if !options.url.is_encrypted() && !options.url.is_local() {
            findings.push(unsafe_setting("sink.webhook.url", "events and credentials travel unencrypted", "use https"));
        }
        let token_url = options.login.as_ref().and_then(Login::endpoint).map(|endpoint| &endpoint.url);
        if token_url.is_some_and(|url| url.scheme_str() == Some("http") && !url.host().is_some_and(is_loopback)) {
            findings.push(unsafe_setting("sink.webhook.token_url", "the secret travels unencrypted", "use https"));
        }
        if !options.is_authenticated() {
            let warning = "the receiver cannot verify who sends a request";
            findings.push(unsafe_setting("sink.webhook", warning, "set sink.webhook.secret"));
        }
        Box::pin(async { Ok(findings) })
    }

    fn check_before_use(self: Arc<Self>, _: Vec<String>) -> Pending<Vec<Finding>> {
        Box::pin(async move {
            if let Some(error) = self.scheme_error().await {
                return Err(error);
            }
            // Without TLS, opening a connection tests neither the proxy nor the protocol.
            let options = &*self.options;
            if !options.url.is_encrypted() && (options.network.proxy.is_some() || options.network.is_http2) {
                let response =
                    self.client.options(self.limits()).await.map_err(|error| classify::error(options, &error))?;
                if matches!(response.status.as_u16(), 407 | 502..=504) {
                    let what = format!("a test request to {} got {}", options.url.origin(), response.status);
                    return Err(SendError::new(ErrorKind::Unreachable, what).hint("check the receiver and any proxy"));
                }
            }
            Ok(Vec::new())
        })
    }
}

#[cfg(test)]
mod tests;
