//! Sends the requests.

mod classify;
mod options;
mod request;
mod url;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use options::Options;
use walpost_core::diagnostics::finding::Finding;
use walpost_core::util::options::OptionError;
use walpost_http::{Client, Limits};
use walpost_sink::{Connection, Destination, Message, Pending, SendError, Values, unsafe_setting, untested};

/// A response's body is read only to keep its connection.
const MAX_RESPONSE_BYTES: usize = 64 << 10;
const BODY_WAIT: Duration = Duration::from_millis(250);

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

    fn validate(&self, message: &Message) -> Result<(), SendError> {
        request::build(self, message, 0).map(drop)
    }

    fn connect(self: Arc<Self>) -> Pending<Arc<dyn Connection>> {
        Box::pin(async move {
            let client = Client::new(&self.url.server, &self.tls).map_err(|error| classify::error(&self, &error))?;
            let pool: Arc<dyn Connection> = Arc::new(Pool { client, options: self });
            Arc::clone(&pool).probe().await?;
            Ok(pool)
        })
    }
}

struct Pool {
    client: Client,
    options: Arc<Options>,
}

impl Connection for Pool {
    fn send(self: Arc<Self>, message: Message) -> Pending<()> {
        Box::pin(async move {
            let options = &*self.options;
            let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
            let request = request::build(options, &message, now.as_secs())?;
            let limits = Limits { timeout: options.timeout, max_bytes: MAX_RESPONSE_BYTES };
            match self.client.send_for_status(request, limits, BODY_WAIT).await {
                Ok(response) if response.status.is_success() => Ok(()),
                Ok(response) => Err(classify::response(options, &response, &message.record.topic)),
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
        if !options.is_authenticated() {
            let warning = "the receiver cannot verify who sends a request";
            findings.push(unsafe_setting("sink.webhook", warning, "set secret"));
        }
        Box::pin(async { Ok(findings) })
    }
}

#[cfg(test)]
mod tests;
