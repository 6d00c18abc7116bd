//! Turns a record into a signed request.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hmac::Mac as _;
use walpost_http::Request;
use walpost_http::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use walpost_http::http::Method;
use walpost_sink::{KEY_HEADER, Message, SendError, TOMBSTONE_HEADER, TOPIC_HEADER, percent_encoded};

use super::options::{Options, is_reserved};

/// Beyond these, some servers close the connection without a status, which would look like an outage.
const MAX_HEADERS: usize = 80;
const MAX_HEADER_BYTES: usize = 32 << 10;

/// With these, a row could choose another virtual host, path or method behind a proxy, or act as another client.
const ROUTING_HEADERS: &[&str] = &[
    "authorization",
    "cookie",
    "forwarded",
    "host",
    "proxy",
    "proxy-authorization",
    "x-http-method",
    "x-http-method-override",
    "x-method-override",
    "x-original-url",
    "x-real-ip",
    "x-rewrite-url",
];

/// Builds the request for an attempt at this Unix time.
pub(super) fn build(options: &Options, message: &Message, timestamp: u64) -> Result<Request<Bytes>, SendError> {
    let record = &*message.record;
    let body = record.value.clone().unwrap_or_default();
    let id = format!("msg_{}", message.deduplication_id());
    let own_headers = [
        (TOPIC_HEADER, Some(percent_encoded(record.topic.as_bytes()))),
        (KEY_HEADER, record.key.as_deref().map(percent_encoded)),
        (TOMBSTONE_HEADER, record.value.is_none().then(|| "true".to_owned())),
        // Some servers answer 411 to an empty POST without a length.
        ("content-length", body.is_empty().then(|| "0".to_owned())),
        ("webhook-signature", signatures(options, &id, timestamp, &body)),
        ("webhook-timestamp", Some(timestamp.to_string())),
        ("webhook-id", Some(id)),
    ];
    let mut headers = row_headers(options, message)?;
    for (name, value) in own_headers {
        if let Some(value) = value {
            headers.insert(name, header_value(name, value.into())?);
        }
    }
    let bytes: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    if bytes > MAX_HEADER_BYTES {
        return Err(SendError::unfit(&format!(
            "the key and the headers have {bytes} bytes, but the limit is {MAX_HEADER_BYTES}"
        )));
    }
    let mut request = Request::new(body);
    *request.method_mut() = Method::POST;
    *request.uri_mut() = options.url.target(record)?;
    *request.headers_mut() = headers;
    Ok(request)
}

/// Returns the configured headers together with those of the record.
fn row_headers(options: &Options, message: &Message) -> Result<HeaderMap, SendError> {
    if message.headers().count() > MAX_HEADERS {
        return Err(SendError::unfit(&format!("it has more than {MAX_HEADERS} headers")));
    }
    let mut headers = options.headers.clone();
    for (original, value) in message.headers() {
        // The record follows CloudEvents' Kafka binding.
        let (name, value) = match original.strip_prefix("ce_") {
            Some(attribute) => (HeaderName::try_from(format!("ce-{attribute}")), percent_encoded(value).into()),
            None => (HeaderName::try_from(original), value.clone()),
        };
        let name = name.map_err(|_| SendError::unfit_header(original, "has a name that HTTP does not allow"))?;
        // HTTP ignores case, so `ID` would replace the event's ID.
        let is_second_id = name == "id" && headers.get(&name).is_some_and(|id| id.as_bytes() != value);
        if is_second_id || is_forbidden(options, &name) {
            return Err(SendError::unfit_header(original, "is reserved for the relay"));
        }
        headers.insert(name, header_value(original, value)?);
    }
    Ok(headers)
}

fn is_forbidden(options: &Options, name: &HeaderName) -> bool {
    // CGI and WSGI do not distinguish an underscore from a hyphen.
    let plain = &*name.as_str().replace('_', "-");
    let is_configured = options.headers.contains_key(name) || options.headers.contains_key(plain);
    let is_for_routing = ROUTING_HEADERS.contains(&plain) || plain.starts_with("x-forwarded-");
    is_for_routing || is_reserved(plain) || (is_configured && plain != CONTENT_TYPE)
}

/// Returns the value of `webhook-signature`, unless there is no secret.
pub(super) fn signatures(options: &Options, id: &str, timestamp: u64, body: &[u8]) -> Option<String> {
    let mut signatures = Vec::new();
    for signer in &options.signers {
        let signature = signer.clone().chain_update(format!("{id}.{timestamp}.")).chain_update(body).finalize();
        signatures.push(format!("v1,{}", STANDARD.encode(signature.into_bytes())));
    }
    (!signatures.is_empty()).then(|| signatures.join(" "))
}

fn header_value(name: &str, value: Bytes) -> Result<HeaderValue, SendError> {
    HeaderValue::from_maybe_shared(value)
        .map_err(|_| SendError::unfit_header(name, "has a line break or a control character"))
}
