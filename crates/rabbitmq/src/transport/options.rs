//! Validates `[sink.rabbitmq]`.

use std::time::Duration;

use walpost_core::util::options::OptionError;
use walpost_http::Uri;
use walpost_sink::{Placeholder, Scheme, Servers, Template, Values};

const AMQP: Scheme = Scheme { name: "amqp", port: 5672 };
pub(super) const AMQPS: Scheme = Scheme { name: "amqps", port: 5671 };

/// The limit of AMQP's short strings.
const MAX_NAME_BYTES: usize = 255;

pub(super) struct Options {
    pub(super) servers: Servers,
    pub(super) exchange: Template,
    pub(super) routing_key: Template,
    pub(super) content_type: String,
    pub(super) management: Option<Uri>,
    pub(super) timeout: Duration,
    /// The headers of `[outbox.headers]`.
    pub(super) named_headers: Vec<String>,
}

impl Options {
    pub(super) fn new(values: &Values) -> Result<Self, OptionError> {
        let servers = Servers::parse(values, AMQP, AMQPS)?;
        short("url", virtual_host(&servers))?;
        let text = |key, default| short(key, values.text(key).unwrap_or(default));
        Ok(Self {
            exchange: Template::parse("exchange", text("exchange", "")?, &[Placeholder::Topic], values)?,
            routing_key: Template::parse("routing_key", text("routing_key", "{topic}")?, Placeholder::ALL, values)?,
            content_type: text("content_type", "application/json")?.to_owned(),
            management: values.text("management_url").map(management).transpose()?,
            timeout: Duration::from_millis(values.number("timeout_ms")),
            named_headers: values.named_headers().into_iter().map(str::to_owned).collect(),
            servers,
        })
    }
}

pub(super) fn virtual_host(servers: &Servers) -> &str {
    servers.path.as_deref().unwrap_or("/")
}

/// Returns the user and the password, with the defaults of every AMQP client.
pub(super) fn credentials(servers: &Servers) -> [&str; 2] {
    [&servers.username, &servers.password].map(|value| value.as_deref().unwrap_or("guest"))
}

fn short<'a>(key: &'static str, text: &'a str) -> Result<&'a str, OptionError> {
    if text.len() > MAX_NAME_BYTES || text.contains(char::is_control) {
        return Err(OptionError::new(key, format!("use at most {MAX_NAME_BYTES} bytes, without control characters")));
    }
    Ok(text)
}

fn management(text: &str) -> Result<Uri, OptionError> {
    let is_valid = |url: &Uri| matches!(url.scheme_str(), Some("http" | "https")) && !text.contains(['@', '?']);
    let reason = "write an http:// or https:// URL without credentials; those of the broker are used";
    text.parse().ok().filter(is_valid).ok_or_else(|| OptionError::new("management_url", reason))
}
