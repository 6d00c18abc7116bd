//! Keeps a replay from replacing the newer values of a compacted topic.

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_kafka::reader::events::{is_compacted, topic_exists};

use super::Request;
use super::collect::Tally;
use crate::compare::{read_error, topic_reader};
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::output;

pub(super) async fn check(settings: &Settings, request: &Request, tally: &Tally) -> Result<(), CommandError> {
    let Some(kafka) = settings.kafka() else { return Ok(()) };
    let reader = topic_reader(settings)?;
    let destinations: Vec<&str> = match &request.to {
        Some(topic) => vec![topic],
        None => tally.topics.keys().map(|topic| &**topic).collect(),
    };
    for topic in destinations {
        if !topic_exists(&reader, topic).map_err(|error| read_error(&error))? {
            let warning = Problem::new(codes::TOPIC_MISSING, format!("the topic {topic} does not exist"));
            output::warning(&warning.hint("create it, unless the brokers or [sink.topic_creation] do"));
            continue;
        }
        let cause = match is_compacted(kafka, topic).await {
            Some(false) => continue,
            Some(true) => "the topic is compacted",
            None => "without the DescribeConfigs ACL, compaction cannot be ruled out",
        };
        let what = format!("old events could replace newer values in {topic}");
        let danger = Problem::new(codes::REPLAY_COMPACTED, what).cause(cause);
        if tally.topics.contains_key(topic) {
            let hint = "nothing was sent. Send the events to another topic with --to, or select others with --topic";
            return Err(CommandError::new(Exit::SinkRefused, danger.hint(hint)));
        }
        output::warning(&danger);
    }
    Ok(())
}
