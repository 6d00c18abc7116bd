//! Turns records into Pub/Sub's messages, and refuses what the service would refuse.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Serialize;
use sha2::{Digest as _, Sha256};
use walpost_sink::{KEY_HEADER, Message, SendError, TOMBSTONE_HEADER, percent_encoded};

/// The most messages in one request.
pub(super) const MAX_MESSAGES: usize = 1000;

/// The limit of 10 MiB applies to the JSON, in which base64 makes the data a third larger.
const MAX_REQUEST_BYTES: usize = 10 << 20;
const MAX_ATTRIBUTES: usize = 100;
const MAX_NAME_BYTES: usize = 256;
const MAX_VALUE_BYTES: usize = 1024;
const MAX_KEY_BYTES: usize = 1024;

const REQUEST_START: &str = r#"{"messages":["#;
const REQUEST_END: &str = "]}";
const DATA_START: &str = r#"{"data":""#;
const DATA_END: &str = r#"","#;

/// Marks an empty value. Pub/Sub refuses a message that has neither data nor an attribute.
const ENCODING_ATTRIBUTE: &str = "walpost-encoding";

/// The rule that [`is_topic`] enforces.
pub(super) const TOPIC_RULE: &str =
    "a Pub/Sub topic has 3 to 255 characters, starts with a letter, and does not start with \"goog\"";

/// The body of a request to publish.
pub(super) struct Encoded {
    pub(super) body: Bytes,
    pub(super) messages: usize,
}

/// A valid message. Its data is encoded only into its request, because it can have megabytes.
pub(super) struct Checked<'a> {
    /// The JSON of the other members, without its opening brace.
    rest: String,
    data: &'a [u8],
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct OtherMembers<'a> {
    attributes: BTreeMap<&'a str, Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ordering_key: Option<Cow<'a, str>>,
}

impl Checked<'_> {
    fn len(&self) -> usize {
        DATA_START.len() + self.data.len().div_ceil(3) * 4 + DATA_END.len() + self.rest.len()
    }

    fn write(&self, out: &mut String) {
        out.push_str(DATA_START);
        STANDARD.encode_string(self.data, out);
        out.push_str(DATA_END);
        out.push_str(&self.rest);
    }
}

/// Returns whether Pub/Sub allows this name. Its answer to a bad name would look like that to a bad message.
pub(super) fn is_topic(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    (3..=255).contains(&name.len())
        && name.starts_with(|first: char| first.is_ascii_alphabetic())
        && !name.starts_with("goog")
        && name.bytes().all(is_allowed)
}

pub(super) fn check(message: &Message) -> Result<Checked<'_>, SendError> {
    let record = &*message.record;
    if !is_topic(&record.topic) {
        return Err(SendError::unfit(&format!("its topic is {:?}, but {TOPIC_RULE}", record.topic)));
    }
    let mut attributes = BTreeMap::new();
    for (name, value) in message.distinct_headers()? {
        attributes.insert(name, Cow::from(attribute_value(name, value)?));
    }
    let ordering_key = record.key.as_deref().map(|key| ordering_key(key, &mut attributes));
    match record.value.as_deref() {
        None => {
            attributes.insert(TOMBSTONE_HEADER, "true".into());
        }
        Some([]) if attributes.is_empty() => {
            attributes.insert(ENCODING_ATTRIBUTE, "empty".into());
        }
        Some(_) => {}
    }
    if attributes.len() > MAX_ATTRIBUTES {
        let count = attributes.len();
        return Err(SendError::unfit(&format!(
            "it has {count} attributes, but Pub/Sub takes at most {MAX_ATTRIBUTES}"
        )));
    }
    let json = serde_json::to_string(&OtherMembers { attributes, ordering_key });
    let rest = json.map_err(|error| SendError::unfit(&error.to_string()))?.split_off(1);
    let checked = Checked { rest, data: record.value.as_deref().unwrap_or_default() };
    let bytes = REQUEST_START.len() + checked.len() + REQUEST_END.len();
    if bytes > MAX_REQUEST_BYTES {
        return Err(SendError::unfit(&format!(
            "its request would have {bytes} bytes, but Pub/Sub takes at most {MAX_REQUEST_BYTES}, which is about \
             7.5 MiB of payload"
        )));
    }
    Ok(checked)
}

/// Encodes `first`, and as many of the next messages as fit into its request.
pub(super) fn encode_run(first: &Message, later: &[Message]) -> Result<Encoded, SendError> {
    let first = check(first)?;
    let mut bytes = REQUEST_START.len() + first.len() + REQUEST_END.len();
    let mut others = Vec::new();
    for message in later {
        // A bad message fails when it is the first of its own run.
        let Ok(checked) = check(message) else { break };
        if bytes + ",".len() + checked.len() > MAX_REQUEST_BYTES {
            break;
        }
        bytes += ",".len() + checked.len();
        others.push(checked);
    }
    let mut body = String::with_capacity(bytes);
    body.push_str(REQUEST_START);
    first.write(&mut body);
    for checked in &others {
        body.push(',');
        checked.write(&mut body);
    }
    body.push_str(REQUEST_END);
    Ok(Encoded { body: body.into(), messages: 1 + others.len() })
}

fn attribute_value<'a>(name: &str, value: &'a [u8]) -> Result<&'a str, SendError> {
    let unfit = |problem| Err(SendError::unfit_header(name, problem));
    if name.is_empty() || name.len() > MAX_NAME_BYTES {
        return unfit("needs a name of 1 to 256 bytes to be a Pub/Sub attribute");
    }
    let is_reserved = name.as_bytes().get(..4).is_some_and(|start| start.eq_ignore_ascii_case(b"goog"));
    // Google's own clients send attributes such as googclient_traceparent.
    if is_reserved && !name.starts_with("googclient_") {
        return unfit("starts with \"goog\", which Pub/Sub reserves");
    }
    if value.len() > MAX_VALUE_BYTES {
        return unfit("is longer than the 1024 bytes of a Pub/Sub attribute");
    }
    match str::from_utf8(value) {
        Ok(text) => Ok(text),
        Err(_) => unfit("is not UTF-8 text, which a Pub/Sub attribute must be"),
    }
}

/// Returns the key, or its hash if Pub/Sub does not allow it. An empty ordering key would mean that there is no order.
///
/// A key must keep its ordering key in every later release, or its events could overtake each other.
fn ordering_key<'a>(key: &'a [u8], attributes: &mut BTreeMap<&str, Cow<'_, str>>) -> Cow<'a, str> {
    if let Ok(text) = str::from_utf8(key)
        && (1..=MAX_KEY_BYTES).contains(&text.len())
    {
        return text.into();
    }
    let original = percent_encoded(key);
    if original.len() <= MAX_VALUE_BYTES {
        attributes.insert(KEY_HEADER, original.into());
    }
    format!("sha256:{}", hex::encode(Sha256::digest(key))).into()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use walpost_core::position::{Identity, Timeline};
    use walpost_core::protocol::lsn::Lsn;
    use walpost_core::record::{Header, Record};
    use walpost_sink::{Destination as _, ErrorKind, Values};

    use super::*;
    use crate::transport::options::Options;

    fn message(change: impl FnOnce(&mut Record)) -> Message {
        let mut record = Record {
            identity: Identity { timeline: Timeline(1), commit_lsn: Lsn::new(7), ordinal: 0 },
            topic: "orders".into(),
            key: Some("k".into()),
            value: Some("1".into()),
            headers: Vec::new().into(),
            timestamp_ms: 5,
            is_dated_by_row: false,
            partition: None,
        };
        change(&mut record);
        Message { record: record.into(), relay: "shop".into() }
    }

    fn json_of(change: impl FnOnce(&mut Record)) -> Value {
        let body = encode_run(&message(change), &[]).unwrap().body;
        serde_json::from_slice::<Value>(&body).unwrap()["messages"][0].take()
    }

    fn header(name: &str, value: impl Into<Bytes>) -> Header {
        Header { name: name.into(), value: Some(value.into()) }
    }

    #[test]
    fn key_that_cannot_be_an_ordering_key_is_hashed() {
        let empty = json_of(|record| record.key = Some(Bytes::new()));
        assert_eq!(empty["orderingKey"], "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855");
        let binary = json_of(|record| record.key = Some(Bytes::from_static(b"\xff")));
        assert_eq!(binary["attributes"], json!({"walpost-key": "%FF"}));
        let long = json_of(|record| record.key = Some("k".repeat(1025).into()));
        assert!(long["orderingKey"].as_str().unwrap().starts_with("sha256:") && long["attributes"] == json!({}));
        assert_eq!(json_of(|record| record.key = Some("k".repeat(1024).into()))["orderingKey"], "k".repeat(1024));
        assert_eq!(json_of(|record| record.key = None), json!({"data": "MQ==", "attributes": {}}));
    }

    #[test]
    fn no_message_is_empty() {
        assert_eq!(json_of(|record| record.value = None)["attributes"], json!({"walpost-tombstone": "true"}));
        let empty = json_of(|record| record.value = Some(Bytes::new()));
        assert_eq!(empty["attributes"], json!({"walpost-encoding": "empty"}));
    }

    #[test]
    fn what_pubsub_would_refuse_is_unfit() {
        let mut unfit = Vec::new();
        for bad in [
            header("", "v"),
            header("GOOGle", "v"),
            header(&"n".repeat(257), "v"),
            header("n", "v".repeat(1025)),
            header("n", &b"\xff"[..]),
        ] {
            unfit.push(message(|record| record.headers.push(bad)));
        }
        for topic in ["ab", "1st", "google", "a/b"] {
            unfit.push(message(|record| record.topic = topic.into()));
        }
        unfit.push(message(|record| record.headers.extend((0..101).map(|n| header(&format!("h{n}"), "")))));
        unfit.push(message(|record| record.value = Some(vec![0; 7_900_000].into())));
        for message in unfit {
            assert_eq!(check(&message).err().unwrap().kind, ErrorKind::Unfit);
        }
    }

    #[test]
    fn trace_context_never_fails_its_event() {
        let values = Values::from([("project", "shop"), ("region", "us-east1"), ("concurrency", "1")]);
        let destination = Options::new(&values, None).unwrap();
        let traced = |others: usize, state: usize| {
            let message = message(|record| {
                record.headers.extend((0..others).map(|n| header(&format!("googclient_{n}"), "")));
                record.headers.extend([header("traceparent", "00"), header("tracestate", "s".repeat(state))]);
            });
            destination.fit(message).map(|fitted| fitted.record.headers.len() - others).ok()
        };
        assert_eq!(
            [traced(0, 1024), traced(0, 1025), traced(100, 1), traced(101, 1)],
            [Some(2), Some(1), Some(0), None]
        );
    }

    #[test]
    fn run_ends_before_a_bad_message_or_the_size_limit() {
        let good = message(|_| {});
        let bad = message(|record| record.headers.push(header("goog", "")));
        assert_eq!(encode_run(&good, &[good.clone(), bad, good.clone()]).unwrap().messages, 2);
        let large = message(|record| record.value = Some(vec![0; 3_000_000].into()));
        assert_eq!(encode_run(&large, &[large.clone(), large.clone()]).unwrap().messages, 2);
    }
}
