//! Manages the topic of a turn in Google's emulator, and reads its events back.

use anyhow::{Context as _, Result};
use serde::Deserialize;
use serde_json::json;
use walpost_testkit::destinations::{Emulator, PROJECT};

use super::TOPIC;
use super::events::Event;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PullResponse {
    #[serde(default)]
    received_messages: Vec<ReceivedMessage>,
}

#[derive(Deserialize)]
struct ReceivedMessage {
    message: Event,
}

/// The subscription has no ordering and the longest deadline, so [`pull_all`] needs no acknowledgements.
pub(super) fn create_topic(emulator: &Emulator) -> Result<()> {
    emulator.call("PUT", &format!("topics/{TOPIC}"), &json!({}))?;
    let subscription = json!({"topic": format!("projects/{PROJECT}/topics/{TOPIC}"), "ackDeadlineSeconds": 600});
    emulator.call("PUT", &format!("subscriptions/{TOPIC}"), &subscription)?;
    Ok(())
}

pub(super) fn pull_all(emulator: &Emulator) -> Result<Vec<Event>> {
    let request = json!({"maxMessages": 1000, "returnImmediately": true});
    let mut events = Vec::new();
    loop {
        let response = emulator.call("POST", &format!("subscriptions/{TOPIC}:pull"), &request)?;
        let response = PullResponse::deserialize(response).context("cannot read the emulator's messages")?;
        if response.received_messages.is_empty() {
            return Ok(events);
        }
        events.extend(response.received_messages.into_iter().map(|received| received.message));
    }
}

pub(super) fn delete_topic(emulator: &Emulator) -> Result<()> {
    emulator.call("DELETE", &format!("subscriptions/{TOPIC}"), &json!({}))?;
    emulator.call("DELETE", &format!("topics/{TOPIC}"), &json!({}))?;
    Ok(())
}
