//! The rules for a request, from Pub/Sub's pages "Quotas and limits", "Publish messages" and "Order messages".

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;

use super::ORDERING_KEY;
use crate::destinations::Message;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PublishRequest {
    messages: Vec<PubsubMessage>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct PubsubMessage {
    data: String,
    attributes: BTreeMap<String, String>,
    ordering_key: String,
}

pub(super) fn is_resource_name(name: &str) -> bool {
    let is_allowed = |ch: char| ch.is_ascii_alphanumeric() || "-_.~+%".contains(ch);
    let starts_well = name.starts_with(|ch: char| ch.is_ascii_alphabetic()) && !name.starts_with("goog");
    starts_well && (3..=255).contains(&name.len()) && name.chars().all(is_allowed)
}

/// Returns at least one message, or the rule that the request breaks.
pub(super) fn read_request(body: &[u8]) -> Result<Vec<Message>, &'static str> {
    require(body.len() <= 10 << 20, "a request has at most 10 MiB")?;
    let request: PublishRequest = serde_json::from_slice(body).map_err(|_| "the JSON is a PublishRequest")?;
    let messages = request.messages;
    require((1..=1000).contains(&messages.len()), "a request has 1 to 1,000 messages")?;
    let has_one_key = messages.iter().all(|message| message.ordering_key == messages[0].ordering_key);
    require(has_one_key, "a request has one ordering key, or none")?;
    messages.into_iter().map(read_message).collect()
}

fn read_message(message: PubsubMessage) -> Result<Message, &'static str> {
    let body = BASE64_STANDARD.decode(&message.data).map_err(|_| "the data is base64")?;
    require(!body.is_empty() || !message.attributes.is_empty(), "a message has data or an attribute")?;
    require(message.attributes.len() <= 100, "a message has at most 100 attributes")?;
    require(message.ordering_key.len() <= 1024, "an ordering key has at most 1,024 bytes")?;
    let mut fields = BTreeMap::new();
    for (name, value) in message.attributes {
        require((1..=256).contains(&name.len()), "an attribute's name has 1 to 256 bytes")?;
        // Google's client libraries send `googclient_traceparent` ("Pub/Sub OpenTelemetry tracing").
        let is_reserved = name.to_lowercase().starts_with("goog") && !name.starts_with("googclient_");
        require(!is_reserved, "no attribute's name starts with goog")?;
        require(value.len() <= 1024, "an attribute's value has at most 1,024 bytes")?;
        fields.insert(name, value.into_bytes());
    }
    if !message.ordering_key.is_empty() {
        fields.insert(ORDERING_KEY.to_owned(), message.ordering_key.into_bytes());
    }
    Ok(Message { fields, body })
}

fn require(is_kept: bool, rule: &'static str) -> Result<(), &'static str> {
    if is_kept { Ok(()) } else { Err(rule) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn stand_in_refuses_what_the_emulator_accepts() {
        let read = |messages| read_request(json!({ "messages": messages }).to_string().as_bytes());
        assert!(read(json!([{ "attributes": { "a": "" }, "orderingKey": "k" }])).is_ok());
        for messages in [
            json!([]),
            json!([{}]),
            json!([{ "data": "MQ==", "orderingKey": "k" }, { "data": "MQ==" }]),
            json!([{ "attributes": { "Goog": "" } }]),
            json!([{ "attributes": { "a": "v".repeat(1025) } }]),
            json!([{ "data": "MQ==", "orderingKey": "k".repeat(1025) }]),
            json!(vec![json!({ "data": "MQ==" }); 1001]),
        ] {
            assert!(read(messages).is_err());
        }
    }
}
