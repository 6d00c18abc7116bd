//! The settings of a destination other than Kafka, and the reloading of its secrets.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting::{self, Lifetime, raise};
use walpost_core::util::options::OptionError;
use walpost_sink::{Kind, Reload, ValueType, Values};

use super::rotation::{can_reread, has_rereadable_files};
use super::{KafkaSettings, Settings, Sink};
use crate::config::environment::Process;
use crate::config::interpolate;
use crate::destinations::SinkType;

/// The validated values of `[sink.TYPE]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Destination {
    pub(crate) kind: &'static Kind,
    /// It is empty if a command has left out a secret that the address needs.
    pub(super) address: String,
    pub(super) values: Values,
    /// The unexpanded text of the values that come from files.
    pub(super) templates: Values,
}

impl Settings {
    /// Returns how long the sink waits for an answer.
    pub(crate) fn sink_timeout(&self) -> Duration {
        match self.sink() {
            Sink::Destination(destination) => Duration::from_millis(destination.values.number("timeout_ms")),
            #[cfg(feature = "kafka")]
            Sink::Kafka(kafka) => walpost_kafka::check::request_timeout(kafka),
            _ => Duration::ZERO,
        }
    }

    /// Returns the producer's settings, if the sink is Kafka.
    pub(crate) fn kafka(&self) -> Option<&KafkaSettings> {
        if let Sink::Kafka(kafka) = self.sink() { Some(kafka) } else { None }
    }

    /// Returns whether records go to standard output, so that a command must print its own lines elsewhere.
    pub(crate) fn prints_records(&self) -> bool {
        self.sink == Sink::Stdout
    }

    /// Returns the sink, if it has its own `[sink.TYPE]` section.
    pub(crate) fn destination(&self) -> Option<&Destination> {
        if let Sink::Destination(destination) = &self.sink { Some(destination) } else { None }
    }

    /// Returns the value of `sink.type`.
    pub(crate) fn sink_type(&self) -> &str {
        if let Some(description) = self.description() {
            return &description.sink;
        }
        let sink_type = match &self.sink {
            Sink::Kafka(_) => SinkType::Kafka,
            Sink::Stdout => SinkType::Stdout,
            Sink::Null => SinkType::Null,
            Sink::Destination(destination) => SinkType::Other(destination.kind),
        };
        sink_type.word()
    }

    /// Returns whether the address of the sink is known. It may be in a secret that this command cannot read.
    pub(crate) fn knows_sink_address(&self) -> bool {
        !self.omitted.has_brokers() && self.destination().is_none_or(|destination| !destination.address.is_empty())
    }

    /// Returns whether this command could read all secrets of the sink.
    pub(crate) fn can_log_in_to_sink(&self) -> bool {
        !self.omitted.has_sink_login()
    }

    /// Returns whether walpost can read the published events back, as `reconcile` does.
    pub(crate) fn can_read_back(&self) -> bool {
        self.kafka().is_some() || self.destination().is_some_and(|destination| destination.kind.has_reader)
    }

    /// Describes the sink for people, such as `Kafka at 127.0.0.1:9092`.
    pub(crate) fn sink_in_words(&self) -> String {
        if let Some(description) = self.description() {
            // The text is only shown, so its quotes need no escapes.
            return description.destination.escape_debug().to_string().replace("\\\"", "\"");
        }
        let name = match &self.sink {
            Sink::Kafka(_) => "Kafka",
            Sink::Stdout => "standard output",
            Sink::Null => "the null sink, which discards them",
            Sink::Destination(destination) => destination.kind.display_name,
        };
        match self.sink_address() {
            Some(address) if !address.is_empty() => format!("{name} at {address}"),
            _ => name.to_owned(),
        }
    }

    /// Describes the sink for messages, such as `kafka 127.0.0.1:9092`.
    pub(crate) fn sink_place(&self) -> String {
        let sink_type = self.sink_type();
        match self.sink_address() {
            Some(address) => format!("{sink_type} {address}"),
            None => sink_type.to_owned(),
        }
    }

    fn sink_address(&self) -> Option<&str> {
        if !self.knows_sink_address() {
            return None;
        }
        match &self.sink {
            #[cfg(feature = "kafka")]
            Sink::Kafka(kafka) => Some(kafka.servers()),
            Sink::Destination(destination) => Some(&destination.address),
            _ => None,
        }
    }
}

impl Destination {
    /// Builds the destination with the current content of its secret files, or else with that from startup.
    pub(crate) fn build(&self) -> Result<Arc<dyn walpost_sink::Destination>, OptionError> {
        self.rebuild(self.current_values()).or_else(|_| build(self.kind, &self.values))
    }

    /// Returns the number of events at which the destination discards the oldest, if the configuration sets one.
    pub(crate) fn max_length(&self) -> Option<&str> {
        self.values.text("max_length").filter(|length| *length != "0")
    }

    /// Returns what selects the receiver: the address, with the path, queue, topic, exchange or stream. It has no
    /// password and no query, because those can be rotated.
    pub(crate) fn full_address(&self) -> String {
        let mut parts = vec![self.address.as_str()];
        for name in ["url", "queue_url", "topic_arn", "exchange", "stream"] {
            let value = self.values.text(name).unwrap_or_default();
            let after_login = value.rsplit('@').next().unwrap_or_default();
            let after_scheme = after_login.rsplit("://").next().unwrap_or_default();
            parts.extend(after_scheme.split('?').next());
        }
        parts.extend(self.values.text("subject"));
        parts.extend(self.values.text("partitions").filter(|count| *count != "0"));
        parts.join(" ")
    }

    /// Returns what selects the receiver beyond the address: a webhook's path, or the subject of NATS. The path of a URL
    /// from a file counts as a secret, because the running relay follows that file.
    pub(crate) fn path(&self) -> Option<String> {
        if let Some(subject) = self.values.text("subject") {
            return Some(subject.to_owned());
        }
        if self.kind.name != walpost_webhook::KIND.name || self.templates.text("url").is_some() {
            return None;
        }
        let (_, after_scheme) = self.values.text("url")?.split_once("://")?;
        let before_query = after_scheme.split(['?', '#']).next()?;
        Some(before_query.split_once('/').map_or("", |(_, path)| path).to_owned())
    }

    /// Returns the value of `partitions`, which is 0 if the address has no `{partition}`.
    pub(crate) fn partitions(&self) -> u32 {
        self.values.text("partitions").and_then(|count| count.parse().ok()).unwrap_or_default()
    }

    /// Returns why no server can accept the client certificate.
    pub(crate) fn certificate_error(&self) -> Option<String> {
        self.values.tls_files().expiry_error()
    }

    /// Returns a function that builds it again whenever a secret or TLS file has changed.
    pub(crate) fn reload(&self) -> Reload {
        let settings = self.clone();
        let mut known = (Ok(self.values.clone()), self.file_contents());
        Box::new(move || {
            let values = settings.current_values();
            let current = (values.clone(), settings.file_contents());
            if current == known {
                return None;
            }
            known = current;
            let rebuilt = settings.rebuild(values);
            match &rebuilt {
                Ok(_) => {
                    lasting::clear(codes::DESTINATION_RELOAD_FAILED, "sink");
                    tracing::info!(code = "destination_reloaded", "using the sink's changed files");
                }
                Err(reason) => {
                    let message = "keeping the old secrets";
                    let finding =
                        Finding::warning(codes::DESTINATION_RELOAD_FAILED, "sink", message, "correct the file");
                    raise!(finding.cause(reason.to_string()), Lifetime::UntilCleared);
                }
            }
            rebuilt.ok()
        })
    }

    /// Only a start records and reports a change of the address.
    fn rebuild(&self, values: Result<Values, OptionError>) -> Result<Arc<dyn walpost_sink::Destination>, OptionError> {
        let rebuilt = Some(build(self.kind, &values?)?).filter(|rebuilt| rebuilt.address() == self.address);
        rebuilt.ok_or_else(|| OptionError::new("url", "the address has changed; restart the relay to use it"))
    }

    fn current_values(&self) -> Result<Values, OptionError> {
        let mut values = self.values.clone();
        for (name, template) in &self.templates.0 {
            let expanded = has_rereadable_files(template).then(|| interpolate::expand(template, &Process));
            let value = expanded.and_then(Result::ok).filter(|value| !is_blank(value));
            let value = value.ok_or_else(|| OptionError::new(name.clone(), "its file is empty or unreadable"))?;
            values.0.insert(name.clone(), value);
        }
        Ok(values)
    }

    fn file_contents(&self) -> Vec<Option<Vec<u8>>> {
        let keys = self.kind.keys().filter(|key| key.value == ValueType::File);
        let paths = keys.filter_map(|key| self.values.text(key.name)).filter(|path| can_reread(path));
        paths.map(|path| fs::read(path).ok()).collect()
    }
}

pub(super) fn build(kind: &Kind, values: &Values) -> Result<Arc<dyn walpost_sink::Destination>, OptionError> {
    let name = kind.name;
    let Some(build) = kind.build else {
        let reason = Problem::new(codes::DESTINATION_NOT_BUILT_IN, format!("this build lacks the {name} sink"))
            .hint(format!("add --features {name}"));
        return Err(OptionError::new("", reason));
    };
    build(values)
}

/// Returns whether a value, or a list of values, has no text.
pub(super) fn is_blank(value: &str) -> bool {
    value.split(',').all(|item| item.trim().is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_feature_is_named() {
        let error = build(&Kind { build: None, ..walpost_nats::KIND }, &Values::default()).err().unwrap();
        assert!(error.reason.to_string().ends_with("add --features nats"), "{error}");
    }
}
