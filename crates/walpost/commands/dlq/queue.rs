//! Finds command-line options that select exactly one queue: the dead letters of one outbox, route and key.

use walpost_core::dlq::admin::{Affected, Filter, Listed, State};

use crate::backends::dlq::Error;
use crate::backends::dlq_admin::AnyDlqAdmin;
use crate::commands::hint::quoted;

/// Returns the options that select the open dead letters in the queue of `affected`.
pub(super) async fn options(admin: &AnyDlqAdmin, affected: &Affected) -> Result<String, Error> {
    let outbox = quoted(&affected.outbox.to_string());
    let Some(key) = &affected.key else { return Ok(format!("--outbox {outbox}")) };
    let filter = Filter {
        outbox: Some(affected.outbox.clone()),
        key: Some(key.clone()),
        states: State::OPEN.to_vec(),
        ..Filter::default()
    };
    let same_key = admin.list(&filter, -1).await?;
    let by_key = format!("--outbox {outbox} --key {}", quoted(key));
    Ok(narrowed(by_key, &same_key, affected.first))
}

/// Narrows `by_key`, because `--key` also matches other routes with the same key. Adds `--topic` if that excludes them,
/// and otherwise lists IDs.
fn narrowed(by_key: String, same_key: &[Listed], first: i64) -> String {
    let Some(first) = same_key.iter().find(|entry| entry.id == first) else { return by_key };
    let (ours, others): (Vec<&Listed>, Vec<&Listed>) = same_key.iter().partition(|entry| entry.route == first.route);
    if others.is_empty() {
        return by_key;
    }
    let has_topic = |entry: &&Listed| entry.topic == first.topic;
    match &first.topic {
        Some(topic) if ours.iter().all(has_topic) && !others.iter().any(has_topic) => {
            format!("{by_key} --topic {}", quoted(topic))
        }
        _ => format!("--id {}", ours.iter().map(|entry| entry.id.to_string()).collect::<Vec<_>>().join(",")),
    }
}
