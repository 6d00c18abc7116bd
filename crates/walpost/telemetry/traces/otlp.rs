//! Encodes spans as an `ExportTraceServiceRequest`. The types are the fields of
//! <https://github.com/open-telemetry/opentelemetry-proto> that walpost sets.

use prost::Message;
use walpost_core::time::Timestamp;
use walpost_core::trace::TraceParent;

use super::Finished;

const KIND_INTERNAL: i32 = 1;
const KIND_PRODUCER: i32 = 4;
const STATUS_ERROR: i32 = 2;

#[derive(Message)]
struct Request {
    #[prost(message, repeated, tag = "1")]
    resource_spans: Vec<ResourceSpans>,
}

#[derive(Message)]
struct Response {
    #[prost(message, optional, tag = "1")]
    partial_success: Option<PartialSuccess>,
}

#[derive(Message)]
struct PartialSuccess {
    #[prost(int64, tag = "1")]
    rejected_spans: i64,
}

/// Returns the number of spans that a successful response rejects.
pub(super) fn rejected_spans(body: &[u8]) -> u64 {
    let partial = Response::decode(body).ok().and_then(|response| response.partial_success);
    partial.and_then(|partial| partial.rejected_spans.try_into().ok()).unwrap_or(0)
}

#[derive(Message)]
struct ResourceSpans {
    #[prost(message, optional, tag = "1")]
    resource: Option<Resource>,
    #[prost(message, repeated, tag = "2")]
    scope_spans: Vec<ScopeSpans>,
}

#[derive(Message)]
struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<KeyValue>,
}

#[derive(Message)]
struct ScopeSpans {
    #[prost(message, optional, tag = "1")]
    scope: Option<Scope>,
    #[prost(message, repeated, tag = "2")]
    spans: Vec<Span>,
}

#[derive(Message)]
struct Scope {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    version: String,
}

#[derive(Message)]
struct Span {
    #[prost(bytes = "vec", tag = "1")]
    trace_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    span_id: Vec<u8>,
    #[prost(string, tag = "3")]
    trace_state: String,
    #[prost(bytes = "vec", tag = "4")]
    parent_span_id: Vec<u8>,
    #[prost(string, tag = "5")]
    name: String,
    #[prost(int32, tag = "6")]
    kind: i32,
    #[prost(fixed64, tag = "7")]
    start_time_unix_nano: u64,
    #[prost(fixed64, tag = "8")]
    end_time_unix_nano: u64,
    #[prost(message, repeated, tag = "9")]
    attributes: Vec<KeyValue>,
    #[prost(message, optional, tag = "15")]
    status: Option<Status>,
    #[prost(fixed32, tag = "16")]
    flags: u32,
}

#[derive(Message)]
struct Status {
    #[prost(int32, tag = "3")]
    code: i32,
}

#[derive(Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<AnyValue>,
}

#[derive(Message)]
struct AnyValue {
    #[prost(string, optional, tag = "1")]
    string_value: Option<String>,
}

/// What all spans of this process share.
pub(super) struct Encoder {
    pub(super) resource: std::collections::BTreeMap<String, String>,
    /// The value of `messaging.system`.
    pub(super) system: &'static str,
    /// The name of the span for publishing.
    pub(super) operation: String,
    pub(super) database: String,
}

impl Encoder {
    pub(super) fn encode(&self, attempts: &[Finished]) -> Vec<u8> {
        let resource = attributes(self.resource.iter().map(|(name, value)| (name.as_str(), Some(value.as_str()))));
        let scope = Scope { name: "walpost".to_owned(), version: env!("CARGO_PKG_VERSION").to_owned() };
        let spans = attempts.iter().flat_map(|attempt| self.spans(attempt)).collect();
        let scope_spans = vec![ScopeSpans { scope: Some(scope), spans }];
        let resource_spans = vec![ResourceSpans { resource: Some(Resource { attributes: resource }), scope_spans }];
        Request { resource_spans }.encode_to_vec()
    }

    fn spans(&self, Finished { open, label, committed, reported, error }: &Finished) -> [Span; 2] {
        let span = |id: u64, parent: u64, (start, end): (Timestamp, Timestamp)| Span {
            trace_id: open.parent.trace_id.to_be_bytes().into(),
            span_id: id.to_be_bytes().into(),
            trace_state: String::from_utf8_lossy(open.state.as_deref().unwrap_or_default()).into_owned(),
            parent_span_id: parent.to_be_bytes().into(),
            // The server's clock may be ahead.
            start_time_unix_nano: nanos(start.min(end)),
            end_time_unix_nano: nanos(end),
            flags: (open.parent.flags | TraceParent::SAMPLED).into(),
            ..Span::default()
        };
        let [waiting, publishing] = open.span_ids;
        [
            Span {
                name: "db-log-write".to_owned(),
                kind: KIND_INTERNAL,
                attributes: attributes([
                    ("db.system.name", Some("postgresql")),
                    ("db.namespace", Some(&*self.database)),
                ]),
                ..span(waiting, open.parent.span_id, (committed.unwrap_or(open.published), open.published))
            },
            Span {
                name: self.operation.clone(),
                kind: KIND_PRODUCER,
                attributes: attributes([
                    ("messaging.system", Some(self.system)),
                    ("messaging.operation.type", Some("send")),
                    ("messaging.destination.name", Some(&*open.topic)),
                    ("messaging.message.id", label.message_id.as_deref()),
                    ("messaging.message.conversation_id", label.correlation_id.as_deref()),
                    ("walpost.event_type", label.event_type.as_deref()),
                    ("error.type", error.as_deref()),
                ]),
                status: error.as_ref().map(|_| Status { code: STATUS_ERROR }),
                ..span(publishing, waiting, (open.published, *reported))
            },
        ]
    }
}

fn attributes<'a>(pairs: impl IntoIterator<Item = (&'a str, Option<&'a str>)>) -> Vec<KeyValue> {
    let attribute = |(key, value): (&str, Option<&str>)| {
        Some(KeyValue { key: key.to_owned(), value: Some(AnyValue { string_value: Some(value?.to_owned()) }) })
    };
    pairs.into_iter().filter_map(attribute).collect()
}

fn nanos(time: Timestamp) -> u64 {
    u64::try_from(time.unix_micros()).unwrap_or(0).saturating_mul(1000)
}
