//! Says in a few words why a route is closed.
//!
//! The reason of a failed record is stored with it, so it names the topic, the record's size and the client's error.
//! A person who reads about the route needs none of that again.

use walpost_core::codes;
use walpost_core::dlq::deferral;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::{Finding, TopicId};
use walpost_core::problem::hint::{Hint, Part};

/// Gives a finding the cause and the next step from a record's reason. `outcome` says what happens once a topic is
/// open. Other reasons offer several steps, of which only some have that outcome.
pub(crate) fn explain(finding: Finding, reason: &str, outcome: &str) -> Finding {
    let Problem { code, hint, .. } = Problem::parse(codes::DESTINATION_ROUTE_CLOSED, reason);
    let command = hint.parts().iter().find_map(|part| match part {
        Part::Shell(command) => Some(command),
        _ => None,
    });
    let (state, advice) = match code {
        codes::TOPIC_MISSING => ("does not exist", "set [sink.topic_creation], or create it: "),
        codes::TOPIC_NOT_AUTHORIZED => ("is denied to the relay's principal", "grant access: "),
        _ => return finding.because(reason),
    };
    let Some((command, topic)) = command.zip(quoted_topic(reason)) else { return finding.because(reason) };
    let missing_topic = (code == codes::TOPIC_MISSING).then(|| TopicId::of(topic));
    let topic = format!("the topic \"{topic}\"");
    let name = if finding.subject == topic { "it" } else { &topic };
    let hint = Hint::new(advice).shell(command).also(outcome);
    Finding { hint, missing_topic, ..finding }.cause(format!("{code} {name} {state}"))
}

pub(crate) fn quoted_topic(reason: &str) -> Option<&str> {
    Some(reason.split_once("topic \"")?.1.split_once('"')?.0)
}

/// Returns the finding about the events that are deferred with this reason.
pub(crate) fn deferred(message: String, reason: &str) -> Option<Finding> {
    let (route, cause) = deferral::split(reason)?;
    let finding = Finding::error(codes::ROWS_DEFERRED, route, message, "");
    if deferral::is_unlisted(reason) {
        let hint = "deploy a file that does, and the deferred events go out by themselves. To remove the outbox \
                    instead, see `walpost man --read outboxes#removing-an-outbox`";
        return Some(finding.cause(cause).also(hint));
    }
    Some(explain(finding, cause, "the deferred events then go out by themselves"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MISSING: &str = "[topic_missing] cannot deliver a record of 17 bytes to topic \"orders\": \
                           UnknownTopicOrPartition (Broker: Unknown topic or partition); to create the topic, run: \
                           kafka-topics.sh --create --topic orders";

    #[test]
    fn names_a_missing_topic_once() {
        let hint = "set [sink.topic_creation], or create it: kafka-topics.sh --create --topic orders";
        for (subject, cause) in [
            ("the topic \"orders\"", "[topic_missing] it does not exist"),
            ("", "[topic_missing] the topic \"orders\" does not exist"),
        ] {
            let finding = explain(Finding::error(codes::ROWS_DEFERRED, subject, "a", ""), MISSING, "");
            assert_eq!((finding.cause.as_deref(), finding.hint.to_string().as_str()), (Some(cause), hint));
        }
    }

    #[test]
    fn keeps_any_other_reason() {
        let reason = "[destination_route_closed] the server answered 404; correct the URL";
        let finding = explain(Finding::error(codes::ROWS_DEFERRED, "a", "b", "wait"), reason, "they go out");
        assert_eq!(finding.to_string(), format!("[rows_deferred] a: b: {reason}"));
    }
}
