//! Says in a few words why a route is closed.
//!
//! The problem of a failed record is stored with it, so it names the topic, the record's size and the client's error.
//! A person who reads about the route needs none of that again.

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::{Hint, Part};
use walpost_core::problem::subject::Subject;

use crate::config::settings::Settings;

/// Gives a finding the cause and the next step from a record's problem. `outcome` says what happens once a topic is
/// open. Other problems offer several steps, of which only some have that outcome.
pub(crate) fn explain(finding: Finding, cause: &Problem, outcome: &str) -> Finding {
    let (state, advice) = match cause.code {
        codes::TOPIC_MISSING => ("does not exist", "set [sink.topic_creation], or create it: "),
        codes::TOPIC_NOT_AUTHORIZED => ("is denied to the relay's principal", "grant access: "),
        _ => return finding.because(cause),
    };
    let command = cause.hint.parts().iter().find(|part| matches!(part, Part::Shell(_)));
    let (Some(command), Some(topic)) = (command, &cause.topic) else { return finding.because(cause) };
    let quoted = format!("the topic \"{topic}\"");
    let name = if finding.subject.is_same(&Subject::other(&quoted)) { "it" } else { &quoted };
    let hint = Hint::new(advice).shell(command.to_string()).also(outcome);
    finding.because(Problem::new(cause.code, format!("{name} {state}")).of_topic(topic.clone()).hint(hint))
}

/// Gives a stored problem of a Kafka topic its command again, because a store keeps only text.
#[cfg_attr(not(feature = "kafka"), allow(unused_variables, reason = "only Kafka has such commands"))]
pub(crate) fn with_command(settings: &Settings, stored: Problem) -> Problem {
    #[cfg(feature = "kafka")]
    if let (Some(kafka), Some(topic)) = (settings.kafka(), stored.topic.clone()) {
        let servers = kafka.servers_argument();
        let cause = stored.codes().last();
        if cause == Some(codes::TOPIC_MISSING) && kafka.topic_creation().is_some() {
            return stored.hint(
                "the relay has not been able to create it, and logs the reason as topic_create_failed. Correct \
                 [sink.topic_creation] or the Create ACL, or create the topic yourself",
            );
        }
        if cause == Some(codes::TOPIC_MISSING) {
            return stored
                .hint(Hint::new("to create the topic, run: ").shell(walpost_kafka::create_command(&servers, &topic)));
        }
        if cause == Some(codes::TOPIC_NOT_AUTHORIZED) {
            return stored
                .hint(Hint::new("to grant access, run: ").shell(walpost_kafka::grant_command(&servers, &topic)));
        }
    }
    stored
}

/// Returns the finding about deferred events. `deferred` is the problem of one of them.
pub(crate) fn deferred(message: String, deferred: &Problem) -> Finding {
    let mut finding = Finding::error(codes::ROWS_DEFERRED, &deferred.subject, message, "");
    if let Some(cause) = deferred.causes().next() {
        let cause = cause.clone().hint(deferred.hint.clone());
        return explain(finding, &cause, "the deferred events then go out by themselves");
    }
    // Only the row of an unlisted table waits for something that has no code.
    let hint = "deploy a file that does, and the deferred events go out by themselves. To remove the outbox instead, \
                see `walpost man --read outboxes#removing-an-outbox`";
    finding.cause.clone_from(&deferred.cause);
    finding.hint(hint)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn missing_topic() -> Problem {
        Problem::new(codes::TOPIC_MISSING, "cannot deliver a record of 17 bytes to topic \"orders\"")
            .cause("UnknownTopicOrPartition (Broker: Unknown topic or partition)")
            .hint(Hint::new("to create the topic, run: ").shell("kafka-topics.sh --create --topic orders"))
            .of_topic("orders")
    }

    #[test]
    fn names_a_missing_topic_once() {
        let hint = "set [sink.topic_creation], or create it: kafka-topics.sh --create --topic orders";
        for (subject, cause) in [
            ("the topic \"orders\"", "[topic_missing] it does not exist"),
            ("", "[topic_missing] the topic \"orders\" does not exist"),
        ] {
            let finding = explain(Finding::error(codes::ROWS_DEFERRED, subject, "a", ""), &missing_topic(), "");
            assert_eq!(finding.cause.as_ref().unwrap().to_string(), cause);
            assert_eq!((finding.hint.to_string().as_str(), finding.topic.as_deref()), (hint, Some("orders")));
        }
    }

    #[test]
    fn keeps_any_other_reason() {
        let reason = Problem::new(codes::DESTINATION_ROUTE_CLOSED, "the server answered 404").hint("correct the URL");
        let finding = explain(Finding::error(codes::ROWS_DEFERRED, "a", "b", "wait"), &reason, "they go out");
        assert_eq!(finding.to_string(), format!("[rows_deferred] a: b: {reason}"));
    }
}
