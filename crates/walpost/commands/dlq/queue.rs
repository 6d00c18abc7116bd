//! Finds command-line options that select exactly one queue: the dead letters of one outbox, route and key.

use walpost_core::dlq::admin::{Affected, Filter, Listed, State};

use super::admin::Desk;
use super::quoted;
use crate::backends::dlq::Error;

/// The options that select the open dead letters in the queue of `affected`.
pub(super) async fn options(desk: &Desk, affected: &Affected) -> Result<String, Error> {
    let outbox = quoted(&affected.outbox.to_string());
    let Some(key) = &affected.key else { return Ok(format!("--outbox {outbox}")) };
    let filter = Filter {
        outbox: Some(affected.outbox.clone()),
        key: Some(key.clone()),
        states: State::OPEN.to_vec(),
        ..Filter::default()
    };
    let same_key = desk.list(&filter, -1).await?;
    let by_key = format!("--outbox {outbox} --key {}", quoted(key));
    Ok(narrowed(by_key, &same_key, affected.first))
}

/// `--key` also matches other routes with the same key. This excludes them by topic if possible, and else lists ids.
fn narrowed(by_key: String, same_key: &[Listed], first: i64) -> String {
    let Some(first) = same_key.iter().find(|letter| letter.id == first) else { return by_key };
    let (ours, others): (Vec<&Listed>, Vec<&Listed>) = same_key.iter().partition(|letter| letter.route == first.route);
    if others.is_empty() {
        return by_key;
    }
    let has_topic = |letter: &&Listed| letter.topic == first.topic;
    match &first.topic {
        Some(topic) if ours.iter().all(has_topic) && !others.iter().any(has_topic) => {
            format!("{by_key} --topic {}", quoted(topic))
        }
        _ => format!("--id {}", ours.iter().map(|letter| letter.id.to_string()).collect::<Vec<_>>().join(",")),
    }
}
