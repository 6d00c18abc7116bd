//! Decides what a failed call means. Pub/Sub's own message is not quoted, because it can repeat a part of the payload.

use std::time::Duration;

use serde_json::Value;
use walpost_core::diagnostics::failure::chain;
use walpost_core::problem::hint::Hint;
use walpost_google::{LoginError, Rejection};
use walpost_http::{Error, StatusCode};
use walpost_sink::{ErrorKind, SendError};

use super::options::Options;

const SEE_STATUS: &str = "see Google Cloud's service health";

/// An error in the format of Google's APIs (AIP-193).
#[derive(Debug)]
pub(super) struct Refusal {
    http_status: StatusCode,
    /// The name of a gRPC status, such as `NOT_FOUND`. Several of them share the HTTP status 400.
    pub(super) status: String,
    /// A more specific constant, such as `SERVICE_DISABLED`.
    reason: Option<String>,
    retry_after: Option<Duration>,
}

impl Refusal {
    /// Returns `None` if the body is not from Pub/Sub.
    pub(super) fn parse(http_status: StatusCode, retry_after: Option<Duration>, body: &[u8]) -> Option<Self> {
        let body: Value = serde_json::from_slice(body).ok()?;
        let error = &body["error"];
        let status = constant(&error["status"])?;
        let mut details = error["details"].as_array().into_iter().flatten();
        let reason = details.find_map(|detail| constant(&detail["reason"]));
        Some(Self { http_status, status, reason, retry_after })
    }

    /// Returns whether only a missing role explains it.
    pub(super) fn is_missing_permission(&self) -> bool {
        self.status == "PERMISSION_DENIED" && matches!(self.reason.as_deref(), None | Some("IAM_PERMISSION_DENIED"))
    }

    /// Returns whether it names a message that does not match the schema, as `INVALID_JSON_AVRO_MESSAGE` does.
    pub(super) fn is_about_message(&self) -> bool {
        self.reason.as_deref().is_some_and(|reason| reason.ends_with("_MESSAGE"))
    }

    /// Returns what it means for a request to publish.
    pub(super) fn to_error(&self, options: &Options, topic: &str) -> SendError {
        let closed = |hint: &str| (ErrorKind::RouteClosed, Hint::new(hint));
        let (kind, hint) = match (self.status.as_str(), self.reason.as_deref()) {
            (_, Some("SERVICE_DISABLED")) => closed("enable pubsub.googleapis.com in the project of the credentials"),
            (_, Some("ACCESS_TOKEN_SCOPE_INSUFFICIENT")) => closed("give the VM the access scope cloud-platform"),
            (_, Some("CONSUMER_INVALID" | "RESOURCE_PROJECT_INVALID")) => closed("correct sink.pubsub.project"),
            (_, Some("USER_PROJECT_DENIED")) => closed(
                "grant walpost's account roles/serviceusage.serviceUsageConsumer on its quota project, or remove that \
                 project from the credentials and from GOOGLE_CLOUD_QUOTA_PROJECT",
            ),
            (_, Some("BILLING_DISABLED")) => closed("enable billing for the project"),
            (_, Some("SECURITY_POLICY_VIOLATED")) => {
                closed("let the perimeter of VPC Service Controls admit the relay")
            }
            ("INVALID_ARGUMENT", _) => {
                (ErrorKind::Rejected, "correct the row; it may not match the topic's schema or its transforms".into())
            }
            ("NOT_FOUND", _) => (ErrorKind::RouteClosed, create_topic(options, topic)),
            _ if self.is_missing_permission() => (ErrorKind::RouteClosed, allow_publishing(options, topic)),
            ("PERMISSION_DENIED", _) => closed("look this reason up in Google's list, google.api.ErrorReason"),
            ("FAILED_PRECONDITION", _) => closed(
                "check the project's billing, the topic's encryption key, and that its storage policy allows \
                        the region",
            ),
            ("RESOURCE_EXHAUSTED", _) => (
                ErrorKind::Throttled(self.retry_after.unwrap_or_default()),
                "raise the quota, or set limits.events_per_second. One key can carry at most 1 MB a second".into(),
            ),
            ("DEADLINE_EXCEEDED", _) => (ErrorKind::TimedOut, SEE_STATUS.into()),
            _ => (ErrorKind::Temporary, SEE_STATUS.into()),
        };
        let mut what = format!("Pub/Sub answered {} for the topic {topic}", self.describe());
        if self.status == "NOT_FOUND" {
            what += ", which does not exist";
        }
        SendError::new(kind, what).hint(hint)
    }

    pub(super) fn describe(&self) -> String {
        let code = format!("{} {}", self.http_status.as_u16(), self.status);
        match &self.reason {
            Some(reason) => format!("{code} ({reason})"),
            None => code,
        }
    }
}

/// Returns a name such as `NOT_FOUND`, and no other text.
fn constant(value: &Value) -> Option<String> {
    let text = value.as_str()?;
    let is_constant =
        (1..=63).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_');
    is_constant.then(|| text.to_owned())
}

pub(super) fn deleted_schema(options: &Options, topic: &str) -> SendError {
    let what = format!("the schema of the Pub/Sub topic {topic} was deleted, so the topic refuses every message");
    let clear = format!("gcloud pubsub topics update {topic} --project {} --clear-schema-settings", options.project);
    SendError::new(ErrorKind::RouteClosed, what).hint(Hint::new("give it another schema, or none: ").shell(clear))
}

/// Returns the hint for a missing topic. A relay that may not read the subscriptions publishes as soon as the topic
/// exists. So the command gives it a retention, from which a subscription can be filled.
pub(super) fn create_topic(options: &Options, topic: &str) -> Hint {
    let hint = Hint::new("correct the project or the topic's name, or create the topic and a subscription");
    if options.is_emulator() {
        let url = format!("{}/v1/{}", options.origin(), options.resource(topic));
        let create = format!(
            r#"curl -X PUT '{url}' -H 'Content-Type: application/json' -d '{{"messageRetentionDuration": "604800s"}}'"#
        );
        return hint.text(": ").shell(format!("{create} && {}", subscribe_command(options, topic)));
    }
    let project = &options.project;
    let create = format!("gcloud pubsub topics create {topic} --project {project} --message-retention-duration 7d");
    let hint = hint.text(", and rewind the subscription to the events that arrive before it exists: ");
    hint.shell(format!("{create} && {} && {}", subscribe_command(options, topic), seek_command(options, topic)))
}

/// Returns the command that gives the subscription with the topic's name all events that the topic has kept.
pub(super) fn seek_command(options: &Options, topic: &str) -> String {
    const BEFORE_ALL_EVENTS: &str = "2020-01-01T00:00:00Z";
    format!("gcloud pubsub subscriptions seek {topic} --project {} --time {BEFORE_ALL_EVENTS}", options.project)
}

/// Returns the command that creates an ordered subscription with the topic's name.
pub(super) fn subscribe_command(options: &Options, topic: &str) -> String {
    let project = &options.project;
    if options.is_emulator() {
        let url = format!("{}/v1/projects/{project}/subscriptions/{topic}", options.origin());
        let body = format!(r#"{{"topic": "{}", "enableMessageOrdering": true}}"#, options.resource(topic));
        return format!("curl -X PUT '{url}' -H 'Content-Type: application/json' -d '{body}'");
    }
    format!(
        "gcloud pubsub subscriptions create {topic} --topic {topic} --project {project} --enable-message-ordering \
         --expiration-period never"
    )
}

/// Pub/Sub does not reveal whether a topic exists to a caller without a role.
pub(super) fn allow_publishing(options: &Options, topic: &str) -> Hint {
    Hint::new("grant walpost's account roles/pubsub.publisher on the topic. If the topic is missing, ")
        .append(create_topic(options, topic))
}

/// Describes an answer that is not Pub/Sub's, such as the error page of a proxy. It says nothing about the message.
pub(super) fn foreign_answer(options: &Options, status: StatusCode) -> SendError {
    let what = format!("{} answered {status}, but not as Pub/Sub does", options.origin());
    let (kind, hint) = match status.as_u16() {
        407 => (ErrorKind::Denied, "check the user and the password in sink.pubsub.proxy"),
        429 => (ErrorKind::Throttled(Duration::ZERO), "raise the quota, or set limits.events_per_second"),
        413 => (ErrorKind::Ambiguous, "let the proxy in front of Pub/Sub accept requests of 10 MiB"),
        408 | 499.. => (ErrorKind::Temporary, "see Google Cloud's service health, and check any proxy"),
        _ => (ErrorKind::Unreachable, "check sink.pubsub.region, sink.pubsub.endpoint and any proxy"),
    };
    SendError::new(kind, what).hint(hint)
}

pub(super) fn rejected_token(options: &Options, rejection: Rejection) -> SendError {
    let what = format!("{} answered 401 UNAUTHENTICATED", options.origin());
    if options.is_emulator() {
        return SendError::new(ErrorKind::Denied, what).hint("walpost sends a token only with TLS, so write https://");
    }
    let kind = match rejection {
        Rejection::Outdated => ErrorKind::Temporary,
        Rejection::Final => ErrorKind::Denied,
    };
    SendError::new(kind, what)
        .hint("check that the service account and its key are enabled, and that the clock is right")
}

pub(super) fn login(error: LoginError) -> SendError {
    let kind = if error.is_temporary { ErrorKind::Unreachable } else { ErrorKind::Denied };
    SendError::new(kind, error.what).hint(error.remedy)
}

pub(super) fn transport(options: &Options, error: &Error) -> SendError {
    let (kind, hint) = match error {
        Error::ResponseTimeout(_) => (ErrorKind::TimedOut, "see Google Cloud's service health, or raise timeout_ms"),
        Error::Exchange(_) | Error::Request(_) => {
            (ErrorKind::Temporary, "check the network, the endpoint and any proxy")
        }
        _ => return error.into(),
    };
    SendError::new(kind, format!("a request to {} failed", options.origin())).cause(chain(error)).hint(hint)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use walpost_sink::Values;

    use super::*;

    fn options() -> Options {
        Options::new(&Values::from([("project", "shop"), ("region", "us-east1"), ("concurrency", "1")]), None).unwrap()
    }

    #[test]
    fn only_an_invalid_argument_is_a_rejection() {
        for (code, status, reason, kind) in [
            (400, "INVALID_ARGUMENT", "INVALID_JSON_AVRO_MESSAGE", ErrorKind::Rejected),
            (400, "INVALID_ARGUMENT", "RESOURCE_PROJECT_INVALID", ErrorKind::RouteClosed),
            (400, "FAILED_PRECONDITION", "secret", ErrorKind::RouteClosed),
            (403, "PERMISSION_DENIED", "SERVICE_DISABLED", ErrorKind::RouteClosed),
            (404, "NOT_FOUND", "", ErrorKind::RouteClosed),
            (409, "ABORTED", "", ErrorKind::Temporary),
            (429, "RESOURCE_EXHAUSTED", "", ErrorKind::Throttled(Duration::ZERO)),
            (499, "CANCELLED", "", ErrorKind::Temporary),
            (500, "INTERNAL", "", ErrorKind::Temporary),
            (504, "DEADLINE_EXCEEDED", "", ErrorKind::TimedOut),
        ] {
            let body = json!({"error": {"status": status, "message": "secret", "details": [{"reason": reason}]}});
            let refusal = Refusal::parse(StatusCode::from_u16(code).unwrap(), None, body.to_string().as_bytes());
            let error = refusal.unwrap().to_error(&options(), "orders");
            assert!(error.kind == kind && !error.message.to_string().contains("secret"), "{error:?}");
        }
    }

    #[test]
    fn only_a_missing_role_gets_the_hint_to_grant_one_on_the_topic() {
        for (reason, word) in [
            ("IAM_PERMISSION_DENIED", "roles/pubsub.publisher"),
            ("USER_PROJECT_DENIED", "quota project"),
            ("LOCATION_POLICY_VIOLATED", "ErrorReason"),
        ] {
            let body = json!({"error": {"status": "PERMISSION_DENIED", "details": [{"reason": reason}]}});
            let refusal = Refusal::parse(StatusCode::FORBIDDEN, None, body.to_string().as_bytes()).unwrap();
            let hint = refusal.to_error(&options(), "orders").message.hint.to_string();
            assert!(hint.contains(word) && hint.contains("gcloud") == refusal.is_missing_permission(), "{hint}");
        }
    }

    #[test]
    fn answer_of_another_server_concerns_no_event_or_topic() {
        for code in [200, 302, 400, 403, 404, 502] {
            let status = StatusCode::from_u16(code).unwrap();
            assert!(Refusal::parse(status, None, b"<html>").is_none());
            assert!(matches!(foreign_answer(&options(), status).kind, ErrorKind::Temporary | ErrorKind::Unreachable));
        }
    }
}
