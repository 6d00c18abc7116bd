//! A stream with the retention `interest` acknowledges a message that no consumer matches, and discards it.

use std::time::Duration;

use serde_json::Value;
use tokio::time::timeout;
use walpost_sink::{ErrorKind, SendError, Subscribers};

use super::session::Session;

/// The list of streams needs the cluster's leader, which publishing does not.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns whether the subject's stream would keep a message.
pub(super) async fn subscribers(session: &Session, subject: &str) -> Result<Subscribers, SendError> {
    // A stream of another account is not listed, so only publishing shows that there is none.
    let Ok(Ok(streams)) = timeout(LIST_TIMEOUT, session.streams_of(subject)).await else {
        return Ok(Subscribers::Present);
    };
    let Some(stream) = streams.first() else { return Ok(Subscribers::Present) };
    let info = match session.stream_info(stream).await {
        Err(error) if error.kind == ErrorKind::RouteClosed => return Ok(Subscribers::Present),
        info => info?,
    };
    Ok(missing_consumer(session, stream, &info, subject).await.map_or(Subscribers::Present, Subscribers::Absent))
}

/// Returns the error if the stream with this information would discard all messages that match a filter.
async fn missing_consumer(session: &Session, stream: &str, info: &Value, filter: &str) -> Option<SendError> {
    if info["config"]["retention"] != "interest" {
        return None;
    }
    // A user who may not list the consumers knows only their number.
    if info["state"]["consumer_count"] != 0 && may_match(&session.consumers(stream).await.ok()?, filter) {
        return None;
    }
    let what = format!("the stream {stream} has the retention interest, and no consumer for {filter}");
    Some(SendError::unsubscribed("nats", &what, "add a durable consumer"))
}

fn may_match(page: &Value, filter: &str) -> bool {
    let consumers = page["consumers"].as_array().map_or(&[][..], Vec::as_slice);
    if page["total"].as_u64() != Some(consumers.len() as u64) {
        return true;
    }
    consumers.iter().any(|consumer| {
        let config = &consumer["config"];
        let several = config["filter_subjects"].as_array().into_iter().flatten();
        let all = several.chain([&config["filter_subject"]]).filter_map(Value::as_str);
        let own: Vec<&str> = all.filter(|own| !own.is_empty()).collect();
        own.is_empty() || own.iter().any(|own| overlap(own, filter))
    })
}

/// Returns whether any subject matches both filters.
fn overlap(one: &str, other: &str) -> bool {
    let mut one = one.split('.');
    let mut other = other.split('.');
    loop {
        match (one.next(), other.next()) {
            (None, None) | (Some(">"), Some(_)) | (Some(_), Some(">")) => return true,
            (Some(a), Some(b)) if a == b || a == "*" || b == "*" => {}
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn consumer_counts_unless_its_filters_exclude_the_subject() {
        for (config, expected) in [
            (json!({}), true),
            (json!({"filter_subject": "shop.order"}), true),
            (json!({"filter_subject": "*.order"}), true),
            (json!({"filter_subjects": ["shop.refund", "shop.>"]}), true),
            (json!({"filter_subject": "shop.order.>"}), false),
            (json!({"filter_subjects": ["shop.refund", "shop"]}), false),
        ] {
            let page = json!({"total": 1, "consumers": [{"config": config}]});
            assert_eq!(may_match(&page, "shop.order"), expected, "{config}");
        }
        assert!(may_match(&json!({"total": 300, "consumers": []}), "shop.order"));
    }
}
