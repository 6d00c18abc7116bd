//! Reads the topics of any sink, and finds out what the absence of a record proves in each.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::record::{Header, Record};
use walpost_sink::{ErrorKind, Reader, Removals, SendError, Stored};

use crate::compare::{self, Fingerprint};
use crate::config::settings::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::checking::sink_check;

/// The records that a reader may be ahead of the comparison.
const READ_AHEAD: usize = 64;

#[allow(clippy::large_enum_variant, reason = "a comparison has one")]
pub(super) enum Topics {
    #[cfg(feature = "kafka")]
    Kafka(walpost_kafka::TopicReader, crate::config::settings::KafkaSettings),
    Other(Arc<dyn Reader>),
}

/// A record in a topic.
pub(super) struct Found<'a> {
    pub(super) fingerprint: Fingerprint,
    pub(super) headers: &'a [compare::Header<'a>],
    pub(super) offset: i64,
    pub(super) timestamp_ms: i64,
}

/// The rows that the broker may have had and removed.
#[derive(Debug, Default)]
pub(super) struct Unverifiable {
    /// By topic, the time of the latest such row, in Unix milliseconds.
    pub(super) until: BTreeMap<u32, i64>,
    /// The reason for each topic.
    pub(super) notes: Vec<Problem>,
}

impl Topics {
    pub(super) async fn open(settings: &Settings) -> Result<Self, CommandError> {
        #[cfg(feature = "kafka")]
        if let Some(kafka) = settings.kafka() {
            return Ok(Self::Kafka(compare::topic_reader(settings)?, kafka.clone()));
        }
        if let Some(destination) = settings.destination().filter(|_| settings.can_read_back())
            && let Some(reader) = sink_check::connect(destination).await.map_err(read_error)?.reader()
        {
            if let Some(obstacle) = reader.obstacle() {
                let problem = Problem::new(codes::CONFIG_CONFLICT, "cannot reconcile").because(obstacle);
                return Err(CommandError::new(Exit::Configuration, problem));
            }
            return Ok(Self::Other(reader));
        }
        let what = format!("cannot reconcile: walpost cannot read events back from the {} sink", settings.sink_type());
        let hint = Hint::new("to send events again without comparing, use ").walpost("replay");
        Err(CommandError::new(Exit::Configuration, Problem::new(codes::CONFIG_CONFLICT, what).hint(hint)))
    }

    /// A mistyped topic must not look like one without a difference.
    pub(super) async fn require_existing(&self, named: &[String]) -> Result<(), CommandError> {
        for topic in named {
            let exists = match self {
                #[cfg(feature = "kafka")]
                Self::Kafka(reader, _) => walpost_kafka::reader::events::topic_exists(reader, topic)
                    .map_err(|error| compare::read_error(&error))?,
                Self::Other(reader) => Arc::clone(reader).removals(topic.clone()).await.map_err(read_error)?.is_some(),
            };
            if !exists {
                let missing = Problem::new(codes::TOPIC_MISSING, format!("the topic \"{topic}\" does not exist"));
                return Err(CommandError::usage(missing.hint("correct --topic")));
            }
        }
        Ok(())
    }

    pub(super) async fn read(
        &mut self,
        topic: &str,
        since_ms: i64,
        view: &View,
        mut visit: impl FnMut(Found<'_>),
    ) -> Result<(), CommandError> {
        match self {
            #[cfg(feature = "kafka")]
            Self::Kafka(reader, _) => {
                let read = reader.read(topic, since_ms, |record| {
                    let record = &compare::without_headers(record, &view.position_headers);
                    let fingerprint = Fingerprint::found_by(topic, record, compare::ID_HEADER);
                    let headers = &record.headers;
                    visit(Found { fingerprint, headers, offset: record.offset, timestamp_ms: record.timestamp_ms });
                });
                read.map(drop).map_err(|error| compare::read_error(&error))
            }
            Self::Other(reader) => {
                let (sender, mut records) = mpsc::channel::<Stored>(READ_AHEAD);
                let visit_all = async {
                    while let Some(mut record) = records.recv().await {
                        for (name, _) in &mut record.headers {
                            *name = neutral_name(name);
                        }
                        record.headers.retain(|(name, _)| !view.position_headers.contains(name));
                        let headers = record.headers.iter().map(|(name, value)| (name.as_str(), Some(&value[..])));
                        let headers = &compare::unordered(headers);
                        let fingerprint = Fingerprint::stored(topic, &record, headers);
                        visit(Found { fingerprint, headers, offset: record.offset, timestamp_ms: record.timestamp_ms });
                    }
                };
                let (read, ()) = tokio::join!(Arc::clone(reader).read(topic.to_owned(), since_ms, sender), visit_all);
                read.map_err(read_error)
            }
        }
    }

    pub(super) async fn unverifiable(
        &self,
        topics: &BTreeMap<u32, String>,
        margin: Duration,
    ) -> Result<Unverifiable, CommandError> {
        let mut unverifiable = Unverifiable::default();
        let margin_ms = i64::try_from(margin.as_millis()).unwrap_or(i64::MAX);
        for (number, topic) in topics {
            let (until, cause) = match self.removals(topic).await? {
                Removals::None => continue,
                Removals::Before(time) => {
                    (time.saturating_add(margin_ms), "the broker has deleted records of that time")
                }
                Removals::Any(cause) => (i64::MAX, cause),
            };
            unverifiable.until.insert(*number, until);
            let what = format!("an event that is not in {topic} may still have been published");
            let hint = "--publish-missing leaves such events out, because an old event could replace a newer one; to \
                        publish them, add --include-unverifiable";
            unverifiable.notes.push(Problem::new(codes::RECONCILE_UNVERIFIABLE, what).cause(cause).hint(hint));
        }
        Ok(unverifiable)
    }

    async fn removals(&self, topic: &str) -> Result<Removals, CommandError> {
        match self {
            #[cfg(feature = "kafka")]
            Self::Kafka(reader, settings) => {
                use walpost_kafka::reader::events::{Removals as InKafka, removals};
                Ok(match removals(reader, settings, topic).await.map_err(|error| compare::read_error(&error))? {
                    InKafka::None => Removals::None,
                    InKafka::Before(time_ms) => Removals::Before(time_ms),
                    InKafka::Compacted => Removals::Any("that topic is compacted"),
                    InKafka::Unknown => {
                        Removals::Any("without the DescribeConfigs ACL, compaction cannot be ruled out")
                    }
                })
            }
            Self::Other(reader) => {
                Ok(Arc::clone(reader).removals(topic.to_owned()).await.map_err(read_error)?.unwrap_or(Removals::None))
            }
        }
    }
}

/// The parts of a record that are compared.
pub(super) struct View {
    position_headers: Vec<String>,
    /// `None` for Kafka.
    reader: Option<Arc<dyn Reader>>,
}

impl View {
    pub(super) fn new(settings: &Settings, topics: &Topics) -> Self {
        let position_headers = compare::position_headers(settings);
        match topics {
            #[cfg(feature = "kafka")]
            Topics::Kafka(..) => Self { position_headers, reader: None },
            Topics::Other(reader) => {
                let position_headers = position_headers.iter().map(|name| neutral_name(name)).collect();
                Self { position_headers, reader: Some(Arc::clone(reader)) }
            }
        }
    }

    /// Returns a record as [`Topics::read`] would find it.
    pub(super) fn as_stored(&self, mut record: Record) -> Record {
        if let Some(reader) = &self.reader {
            reader.remove_unstored_parts(&mut record);
            let names: Vec<String> = record.headers.iter().map(|header| neutral_name(&header.name)).collect();
            let values = record.headers.iter().map(|header| header.value.as_deref());
            let headers = compare::unordered(names.iter().map(String::as_str).zip(values)).into_iter();
            let headers =
                headers.map(|(name, value)| Header { name: name.into(), value: value.map(Bytes::copy_from_slice) });
            record.headers = headers.collect();
        }
        record.headers.retain(|header| self.position_headers.iter().all(|name| **name != *header.name));
        record
    }
}

/// The bindings of CloudEvents have different prefixes.
fn neutral_name(header: &str) -> String {
    header.strip_prefix("ce-").map_or_else(|| header.to_owned(), |attribute| format!("ce_{attribute}"))
}

fn read_error(error: SendError) -> CommandError {
    let is_refused = matches!(error.kind, ErrorKind::Denied | ErrorKind::RouteClosed);
    let exit = if is_refused { Exit::SinkRefused } else { Exit::Unreachable };
    CommandError::new(exit, error.message)
}
