//! A stream with the retention `interest` acknowledges a message that no consumer matches, and discards it.

use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, timeout};
use walpost_sink::{ErrorKind, SendError, Subscribers};

use super::JetStream;
use super::session::Session;

/// The list of streams needs the cluster's leader, which publishing does not.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns whether the subject's stream would keep a message.
pub(super) async fn subscribers(jetstream: &JetStream, subject: &str) -> Result<Subscribers, SendError> {
    let JetStream { session, kept, .. } = jetstream;
    let streams = match timeout(LIST_TIMEOUT, session.streams_of(subject)).await {
        Ok(Ok(streams)) => streams,
        // The user may not list the streams, so no subject can be checked.
        Ok(Err(error)) if error.kind == ErrorKind::RouteClosed => {
            kept.add([">"], Instant::now());
            return Ok(Subscribers::Present);
        }
        _ => return Ok(Subscribers::Present),
    };
    // A stream of another account is not listed, so only publishing shows that there is none.
    let Some(stream) = streams.first() else { return Ok(Subscribers::Present) };
    let info = match session.stream_info(stream).await {
        Err(error) if error.kind == ErrorKind::RouteClosed => return Ok(Subscribers::Present),
        info => info?,
    };
    if info["config"]["retention"] != "interest" {
        let filters = info["config"]["subjects"].as_array().into_iter().flatten().filter_map(Value::as_str);
        kept.add(filters, Instant::now());
        return Ok(Subscribers::Present);
    }
    Ok(missing_consumer(session, stream, &info, subject).await.map_or(Subscribers::Present, Subscribers::Absent))
}

/// Returns the error if the interest stream with this information would discard all messages that match a filter.
async fn missing_consumer(session: &Session, stream: &str, info: &Value, filter: &str) -> Option<SendError> {
    // A user who may not list the consumers knows only their number.
    let stored = stored_subjects(&info["config"]["subject_transform"], filter);
    if info["state"]["consumer_count"] != 0 && may_match(&session.consumers(stream).await.ok()?, &stored) {
        return None;
    }
    if session.streams().await.is_ok_and(|page| is_copied(&page, stream)) {
        return None;
    }
    let what = format!("the stream {stream} has the retention interest, and no consumer for {filter}");
    Some(SendError::unsubscribed("nats", &what, "add a durable consumer"))
}

/// Returns a filter for the subjects under which the stream stores these. Consumers see a message after the transform.
fn stored_subjects(transform: &Value, filter: &str) -> String {
    let source = transform["src"].as_str().filter(|source| !source.is_empty()).unwrap_or(">");
    let Some(destination) = transform["dest"].as_str().filter(|_| overlap(source, filter)) else {
        return filter.to_owned();
    };
    // A function such as `{{split(1,-)}}` can yield any number of tokens, so only the tokens before it are certain.
    let fixed = destination.split('.').take_while(|token| !token.contains(['{', '$', '>']));
    let fixed = Vec::from_iter(fixed).join(".");
    match fixed.as_str() {
        "" => ">".to_owned(),
        all if all == destination => fixed,
        start => format!("{start}.>"),
    }
}

/// Returns whether another stream has this one as its source or mirrors it. The server does not list that consumer.
fn is_copied(page: &Value, stream: &str) -> bool {
    page["streams"].as_array().into_iter().flatten().any(|other| {
        let sources = other["config"]["sources"].as_array().into_iter().flatten();
        sources.chain([&other["config"]["mirror"]]).any(|source| source["name"] == stream)
    })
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
pub(super) fn overlap(one: &str, other: &str) -> bool {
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
    fn consumers_are_compared_with_the_transformed_subject() {
        for (transform, expected) in [
            (json!(null), "shop.order"),
            (json!({"src": "other.*", "dest": "moved.$1"}), "shop.order"),
            (json!({"src": "shop.*", "dest": "shard.{{partition(2,1)}}.{{wildcard(1)}}"}), "shard.>"),
            (json!({"src": "shop.order", "dest": "v2.order"}), "v2.order"),
            (json!({"dest": "{{wildcard(1)}}"}), ">"),
        ] {
            assert_eq!(stored_subjects(&transform, "shop.order"), expected, "{transform}");
        }
    }

    #[test]
    fn a_source_or_a_mirror_consumes_its_stream() {
        let page =
            json!({"streams": [{"config": {"sources": [{"name": "A"}]}}, {"config": {"mirror": {"name": "B"}}}]});
        assert_eq!(["A", "B", "C"].map(|stream| is_copied(&page, stream)), [true, true, false]);
    }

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
