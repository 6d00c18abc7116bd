//! The parts of a comparison that only Kafka needs.

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_kafka::{Consumed, ReadError, TopicReader};

use super::{Fingerprint, Header, ID_HEADER, comparable, hashes, header, identity};
use crate::config::Settings;
use crate::exit::{CommandError, Exit};

impl Fingerprint {
    /// Summarizes a record of a relay that writes the ID to `id_header`.
    pub(crate) fn found_by(topic: &str, record: &Consumed<'_>, id_header: &str) -> Self {
        let id = header(&record.headers, id_header).map(|(_, value)| value);
        Self {
            // A record without the header matches no event.
            identity: if id.is_some() {
                identity((topic, id))
            } else {
                identity((topic, record.partition, record.offset))
            },
            hashes: hashes(record.key, record.value, &record.headers),
            timestamp_ms: record.is_create_time.then_some(record.timestamp_ms),
            partition: Some(record.partition),
        }
    }
}

/// Returns the headers that a relay other than walpost and Debezium can have, in the order of their names.
pub(crate) fn foreign_headers<'a>(headers: &[Header<'a>]) -> Vec<Header<'a>> {
    let mut headers = comparable(headers);
    headers.retain(|(name, _)| *name != ID_HEADER && !name.trim_start_matches('_').starts_with("walpost"));
    headers.sort_by_key(|(name, _)| *name);
    headers
}

pub(crate) fn without_headers<'a>(record: &Consumed<'a>, names: &[String]) -> Consumed<'a> {
    let mut headers = record.headers.clone();
    headers.retain(|(name, _)| names.iter().all(|other| other != name));
    Consumed { headers, ..*record }
}

/// Returns a reader for the sink's topics.
pub(crate) fn topic_reader(settings: &Settings) -> Result<TopicReader, CommandError> {
    let Some(kafka) = settings.kafka() else {
        let message = Problem::new(codes::CONFIG_CONFLICT, "there are no topics to compare with")
            .cause("sink.type is not \"kafka\"");
        return Err(CommandError::new(Exit::Configuration, message));
    };
    TopicReader::new(kafka).map_err(|error| read_error(&error))
}

pub(crate) fn read_error(error: &ReadError) -> CommandError {
    let exit = if error.is_retried() { Exit::Unreachable } else { Exit::SinkRefused };
    CommandError::new(exit, error)
}
