//! Finds command-line options that select exactly one queue: the dead letters of one outbox, route and key.

use walpost_core::dlq::admin::{Affected, Filter, Listed, State};

use crate::backends::dlq::Error;
use crate::backends::dlq_admin::AnyDlqAdmin;
use crate::hint::quoted;

/// Returns the options that select the open dead letters in the queue of `affected`.
pub(super) async fn options(admin: &AnyDlqAdmin, affected: &Affected) -> Result<String, Error> {
    let outbox = quoted(&affected.outbox.to_string());
    let by_outbox = format!("--outbox {outbox}");
    let Some(key) = &affected.key else { return Ok(by_outbox) };
    let filter = Filter {
        outbox: Some(affected.outbox.clone()),
        key: Some(key.clone()),
        states: State::OPEN.to_vec(),
        ..Filter::default()
    };
    let same_key = admin.list(&filter, -1).await?;
    let by_key = format!("{by_outbox} --key {}", quoted(key));
    Ok(narrowed(by_key, &same_key, affected.first))
}

/// Narrows `by_key`, because `--key` also matches other routes with the same key. Adds `--topic` if that excludes them,
/// and otherwise lists IDs.
fn narrowed(by_key: String, same_key: &[Listed], first_id: i64) -> String {
    let Some(first) = same_key.iter().find(|entry| entry.id == first_id) else { return by_key };
    let is_in_queue = |entry: &Listed| entry.route == first.route;
    if same_key.iter().all(is_in_queue) {
        return by_key;
    }
    let has_topic = |entry: &Listed| entry.topic == first.topic;
    let topic_selects_queue = same_key.iter().all(|entry| has_topic(entry) == is_in_queue(entry));
    if let Some(topic) = &first.topic
        && topic_selects_queue
    {
        return format!("{by_key} --topic {}", quoted(topic));
    }
    let mut ids = Vec::new();
    for entry in same_key {
        if is_in_queue(entry) {
            ids.push(entry.id.to_string());
        }
    }
    format!("--id {}", ids.join(","))
}
