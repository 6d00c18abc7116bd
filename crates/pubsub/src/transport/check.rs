//! Finds what would block, discard or reorder events. Pub/Sub acknowledges a message even if nothing will keep it.

use futures_util::{StreamExt as _, stream};
use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::severity::Severity;
use walpost_sink::{
    ErrorKind, SHORT_RETENTION_SECONDS, SendError, Subscribers, blocked, closed_route, is_loopback, unsafe_setting,
    untested,
};

use super::api::Api;
use super::classify::{Refusal, allow_publishing, deleted_schema, seek_command, subscribe_command};
use super::encoding::{TOPIC_RULE, is_topic};
use super::options::{Options, region_of_host};
use super::resources::{Subscription, SubscriptionNames, Topic, is_any_enabled, seconds};

const SUBJECT: &str = "sink.pubsub";

/// How many topics are checked at one time.
const OPEN_CHECKS: usize = 8;

/// The most subscriptions of a topic that are read. A project may make only 6,000 such calls a minute.
const MAX_SUBSCRIPTIONS: usize = 20;

const ALLOW_READING: &str = "grant walpost's account roles/pubsub.viewer on the topic and its subscriptions";

pub(super) async fn findings(api: &Api, topics: &[String]) -> Result<Vec<Finding>, SendError> {
    let mut findings = Vec::from_iter(of_endpoint(&api.options));
    let checks: Vec<_> = topics.iter().map(|topic| of_topic(api, topic)).collect();
    let mut checks = stream::iter(checks).buffered(OPEN_CHECKS);
    while let Some(found) = checks.next().await {
        findings.extend(found?);
    }
    Ok(findings)
}

/// Returns whether a subscription or the topic's own retention would keep a message, with as few calls as possible.
pub(super) async fn subscribers(api: &Api, name: &str) -> Result<Subscribers, SendError> {
    let options = &*api.options;
    let refused = |refusal: Refusal| match refusal.status.as_str() {
        "PERMISSION_DENIED" | "UNIMPLEMENTED" => Ok(Subscribers::Present),
        _ => Err(refusal.to_error(options, name)),
    };
    let resource = options.resource(name);
    match api.get::<Topic>(&resource).await? {
        Ok(topic) if topic.retention() > 0 => return Ok(Subscribers::Present),
        Ok(_) => {}
        Err(refusal) => return refused(refusal),
    }
    let names = match api.get::<SubscriptionNames>(&subscriptions_path(&resource)).await? {
        Ok(names) if names.next_page_token.is_empty() => names.subscriptions,
        Ok(_) => return Ok(Subscribers::Present),
        Err(refusal) => return refused(refusal),
    };
    for name in names {
        let Some(path) = subscription_path(&name) else { return Ok(Subscribers::Present) };
        match api.get::<Subscription>(&path).await? {
            Ok(subscription) if subscription.detached => {}
            Err(refusal) if refusal.status == "NOT_FOUND" => {}
            _ => return Ok(Subscribers::Present),
        }
    }
    Ok(Subscribers::Absent(unsubscribed(options, name)))
}

fn unsubscribed(options: &Options, topic: &str) -> SendError {
    let what = format!("the Pub/Sub topic {topic} has no subscription and no retention");
    SendError::unsubscribed("pubsub", &what, Hint::new("create one: ").shell(subscribe_command(options, topic)))
}

fn subscriptions_path(topic_resource: &str) -> String {
    format!("{topic_resource}/subscriptions?pageSize={MAX_SUBSCRIPTIONS}")
}

/// Returns the error if Pub/Sub refuses a call that needs no role and no topic. An empty outbox names no topic to
/// check.
pub(super) async fn of_project(api: &Api) -> Result<Option<Finding>, SendError> {
    let Some(refusal) = api.probe().await? else { return Ok(None) };
    // An emulator does not have this call.
    if matches!(refusal.status.as_str(), "NOT_FOUND" | "UNIMPLEMENTED") || refusal.is_missing_permission() {
        return Ok(None);
    }
    let error = format!("Pub/Sub answered {} to a test call", refusal.describe());
    let SendError { kind, message } = refusal.to_error(&api.options, "");
    let remedy = match kind {
        ErrorKind::Rejected => Hint::new("check sink.pubsub.project"),
        _ => message.hint,
    };
    Ok(Some(blocked(SUBJECT, &error, remedy)))
}

fn of_endpoint(options: &Options) -> Option<Finding> {
    let origin = options.origin();
    let host = options.endpoint.host().unwrap_or_default().trim_end_matches('.').to_ascii_lowercase();
    if options.is_emulator() {
        if is_loopback(&host) {
            return None;
        }
        let warning = format!("{origin} is taken for an emulator, so events travel without TLS or a login");
        return Some(unsafe_setting(
            SUBJECT,
            &warning,
            "for Google's service, use https, and unset PUBSUB_EMULATOR_HOST",
        ));
    }
    if !host.ends_with(".googleapis.com") {
        let note = format!("walpost cannot see whether {origin} leads to one region, which the order of a key needs");
        return Some(untested(SUBJECT, &note, "make it forward to REGION-pubsub.googleapis.com"));
    }
    if region_of_host(&host).is_some() {
        return None;
    }
    let warning =
        format!("{origin} has no region, so the events of a key can reach different regions and lose their order");
    Some(unsafe_setting(SUBJECT, &warning, "set sink.pubsub.region, and remove any sink.pubsub.endpoint"))
}

async fn of_topic(api: &Api, name: &str) -> Result<Vec<Finding>, SendError> {
    let options = &*api.options;
    if !is_topic(name) {
        let error = format!("the topic {name:?} cannot exist, because {TOPIC_RULE}");
        return Ok(vec![closed_route(SUBJECT, &error, "give the outbox another topic").of_topic(name)]);
    }
    let resource = options.resource(name);
    let topic = api.get::<Topic>(&resource).await?;
    if let Err(refusal) = &topic
        && let Some(error) = closure(options, name, refusal)
    {
        return Ok(vec![error]);
    }
    let mut findings = Vec::new();
    match api.may_publish(name).await? {
        Ok(true) => {}
        Ok(false) => {
            let error = format!("walpost may not publish to the topic {name}, or it does not exist");
            return Ok(vec![closed_route(SUBJECT, &error, allow_publishing(options, name)).of_topic(name)]);
        }
        // An emulator has no permissions.
        Err(_) if options.is_emulator() => {}
        Err(refusal) => match closure(options, name, &refusal) {
            Some(error) => return Ok(vec![error]),
            None => findings.push(unread(&resource, "whether it may publish", &refusal)),
        },
    }
    match topic {
        Ok(topic) => {
            findings.extend(of_settings(options, name, &topic));
            findings.extend(of_subscriptions(api, name, &topic).await?);
        }
        Err(refusal) => findings.push(unread(&resource, WHETHER_KEPT, &refusal)),
    }
    Ok(findings)
}

fn of_settings(options: &Options, name: &str, topic: &Topic) -> Vec<Finding> {
    let mut findings = Vec::new();
    if topic.has_deleted_schema() {
        findings.push(Finding::of(Severity::Error, SUBJECT, deleted_schema(options, name).message).of_topic(name));
    }
    // See "Message storage policy issues" in Google's "Troubleshooting a standard topic".
    let allowed = topic.allowed_regions();
    let remedy = format!("publish in one of these regions: {}", allowed.join(", ").escape_debug());
    match options.region() {
        _ if allowed.is_empty() => {}
        Some(region) if allowed.iter().any(|allowed| allowed == region) => {}
        Some(region) => {
            let error =
                format!("the topic {name} may not store messages in {region}, so it refuses each one with a key");
            findings.push(closed_route(SUBJECT, &error, remedy).of_topic(name));
        }
        None => {
            let note = "it has a storage policy, and walpost cannot see the endpoint's region";
            findings.push(untested(Subject::other(options.resource(name)), note, remedy));
        }
    }
    if is_any_enabled(&topic.message_transforms) {
        findings.push(transforming(&options.resource(name)));
    }
    findings
}

fn transforming(resource: &str) -> Finding {
    let note = "it has a message transform, which can change or drop events after Pub/Sub has acknowledged them";
    Finding::note(
        codes::DESTINATION_UNSAFE,
        Subject::other(resource),
        note,
        "check that the transform keeps each event that is needed",
    )
}

const WHETHER_KEPT: &str = "whether a subscription keeps its events, which Pub/Sub otherwise discards";

/// Returns the error if the refusal of a read means that publishing would fail too.
fn closure(options: &Options, topic: &str, refusal: &Refusal) -> Option<Finding> {
    let SendError { kind, message } = refusal.to_error(options, topic);
    if kind != ErrorKind::RouteClosed || refusal.is_missing_permission() {
        return None;
    }
    Some(Finding::of(Severity::Error, SUBJECT, message).of_topic(topic))
}

/// Returns the note about a read that Pub/Sub has refused.
fn unread(resource: &str, question: &str, refusal: &Refusal) -> Finding {
    if refusal.is_missing_permission() {
        return untested(
            Subject::other(resource),
            &format!("walpost may not read it, and cannot see {question}"),
            ALLOW_READING,
        );
    }
    let note = format!("Pub/Sub answered {}, so walpost cannot see {question}", refusal.describe());
    untested(Subject::other(resource), &note, "")
}

async fn of_subscriptions(api: &Api, name: &str, topic: &Topic) -> Result<Vec<Finding>, SendError> {
    let resource = api.options.resource(name);
    let names = match api.get::<SubscriptionNames>(&subscriptions_path(&resource)).await? {
        Ok(names) => names,
        Err(refusal) => return Ok(vec![unread(&resource, WHETHER_KEPT, &refusal)]),
    };
    let topic_retention = topic.retention();
    let mut findings = Vec::new();
    let mut readers = Readers::default();
    if !names.next_page_token.is_empty() || names.subscriptions.len() > MAX_SUBSCRIPTIONS {
        readers.may_take_all += 1;
        let note = format!("walpost has read only {MAX_SUBSCRIPTIONS} of its subscriptions");
        findings.push(untested(Subject::other(&resource), &note, "check that the others have message ordering"));
    }
    for name in names.subscriptions.iter().take(MAX_SUBSCRIPTIONS) {
        let Some(path) = subscription_path(name) else {
            readers.may_take_all += 1;
            continue;
        };
        match api.get::<Subscription>(&path).await? {
            Ok(subscription) if subscription.detached => {}
            Ok(subscription) => {
                readers.add(&subscription);
                findings.extend(of_subscription(&api.options, name, &subscription, topic_retention));
            }
            // It was deleted after it was listed.
            Err(refusal) if refusal.status == "NOT_FOUND" => {}
            Err(refusal) => {
                readers.may_take_all += 1;
                findings.push(unread(name, "whether it keeps the order of a key", &refusal));
            }
        }
    }
    findings.extend(readers.finding(&api.options, name, topic_retention));
    Ok(findings)
}

/// The subscriptions that receive a topic's events.
#[derive(Default)]
struct Readers {
    /// Those without a filter, and those that walpost has not read.
    may_take_all: usize,
    filtered: usize,
}

impl Readers {
    fn add(&mut self, subscription: &Subscription) {
        if subscription.filter.is_empty() {
            self.may_take_all += 1;
        } else {
            self.filtered += 1;
        }
    }

    fn finding(&self, options: &Options, topic: &str, retention: u64) -> Option<Finding> {
        let resource = options.resource(topic);
        if self.may_take_all > 0 || options.exempt.contains(topic) {
            return None;
        }
        if self.filtered > 0 {
            let note = "each of its subscriptions has a filter, so Pub/Sub discards the events that match none";
            let remedy = "if that is not intended, add a subscription without a filter";
            return Some(Finding::note(codes::DESTINATION_UNSAFE, Subject::other(resource), note, remedy));
        }
        let subscribe = subscribe_command(options, topic);
        if retention >= SHORT_RETENTION_SECONDS {
            let hours = retention / 3600;
            let note = format!("it has no subscription, so Pub/Sub discards its events after {hours} hours");
            if options.is_emulator() {
                let remedy = Hint::new("create a subscription: ").shell(subscribe);
                return Some(Finding::note(codes::DESTINATION_UNSAFE, Subject::other(resource), note, remedy));
            }
            let commands = format!("{subscribe} && {}", seek_command(options, topic));
            let remedy = Hint::new("create a subscription, and give it the events that the topic has kept: ");
            return Some(Finding::note(
                codes::DESTINATION_UNSAFE,
                Subject::other(resource),
                note,
                remedy.shell(commands),
            ));
        }
        if retention == 0 {
            return Some(Finding::of(Severity::Error, SUBJECT, unsubscribed(options, topic).message));
        }
        let warning = format!("it has no subscription, so Pub/Sub discards its events after {retention} seconds");
        Some(unsafe_setting(Subject::other(&resource), &warning, Hint::new("create a subscription: ").shell(subscribe)))
    }
}

fn of_subscription(options: &Options, name: &str, subscription: &Subscription, topic_retention: u64) -> Vec<Finding> {
    let mut findings = Vec::new();
    // An export has no subscriber that could act on events in the wrong order.
    if !subscription.enable_message_ordering && !subscription.is_export() {
        let warning = "it has no message ordering, so its subscribers can receive a key's events out of order";
        let remedy = "ordering cannot be added later, so create another subscription with --enable-message-ordering. \
                      Move the subscribers to it once they have drained this one";
        findings.push(unsafe_setting(Subject::other(name), warning, remedy));
    }
    if let Some(retention) = seconds(subscription.message_retention_duration.as_deref())
        && retention.max(topic_retention) < SHORT_RETENTION_SECONDS
    {
        let warning = format!("it discards events that are not acknowledged within {retention} seconds");
        findings.push(unsafe_setting(Subject::other(name), &warning, "raise its --message-retention-duration to 7d"));
    }
    if is_any_enabled(&subscription.message_transforms) {
        findings.push(transforming(name));
    }
    // An emulator shows no policy, and deletes nothing.
    if subscription.expires() && !options.is_emulator() {
        let note = "Pub/Sub deletes it, with its events, when no subscriber has used it for its expiration period";
        findings.push(Finding::note(
            codes::DESTINATION_UNSAFE,
            Subject::other(name),
            note,
            "update it with --expiration-period never",
        ));
    }
    findings
}

/// Returns a subscription's name as a path, unless it has characters that Pub/Sub does not allow.
fn subscription_path(name: &str) -> Option<String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.~+%:/".contains(&byte);
    if !name.starts_with("projects/") || name.len() > 600 || !name.bytes().all(is_allowed) {
        return None;
    }
    Some(name.replace('%', "%25").replace('+', "%2B"))
}

#[cfg(test)]
mod tests {
    use walpost_sink::Values;

    use super::*;

    #[test]
    fn settings_that_refuse_or_drop_events_are_reported() {
        let values = Values::from([("project", "shop"), ("concurrency", "1"), ("region", "us-east1")]);
        let options = Options::new(&values, None).unwrap();
        let policy = |region| format!(r#"{{"messageStoragePolicy": {{"allowedPersistenceRegions": ["{region}"]}}}}"#);
        for (json, expected) in [
            (r#"{"schemaSettings": {"schema": "_deleted-schema_"}}"#, Some(Severity::Error)),
            (&policy("europe-west3"), Some(Severity::Error)),
            (&policy("us-east1"), None),
            (r#"{"messageTransforms": [{"javascriptUdf": {}}]}"#, Some(Severity::Note)),
            (r#"{"messageTransforms": [{"disabled": true}]}"#, None),
        ] {
            let findings = of_settings(&options, "orders", &serde_json::from_str(json).unwrap());
            assert_eq!(findings.first().map(|finding| finding.severity()), expected, "{json}");
        }
        let expires = |json| serde_json::from_str::<Subscription>(json).unwrap().expires();
        assert!(expires("{}") && !expires(r#"{"expirationPolicy": {}}"#));
    }

    #[test]
    fn endpoint_without_a_region_gets_a_warning() {
        for (key, value, is_unsafe) in [
            ("endpoint", "https://PubSub.googleapis.com:443", true),
            ("endpoint", "https://pubsub-private.p.googleapis.com", true),
            ("endpoint", "http://emulator:8085", true),
            ("region", "europe-west1", false),
            ("endpoint", "https://pubsub.us-east1.rep.googleapis.com", false),
            ("endpoint", "http://127.0.0.1:8085", false),
        ] {
            let values = Values::from([("project", "shop"), ("concurrency", "1"), (key, value)]);
            let code = of_endpoint(&Options::new(&values, None).unwrap()).map(|finding| finding.code);
            assert_eq!(code, is_unsafe.then_some(codes::DESTINATION_UNSAFE), "{value}");
        }
    }
}
