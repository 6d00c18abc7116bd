//! The values of `sink.type`.

use walpost_sink::Kind;

/// A value of `sink.type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SinkType {
    Kafka,
    Stdout,
    Null,
    Other(&'static Kind),
}

const ALL: &[SinkType] = &[
    SinkType::Kafka,
    SinkType::Other(&walpost_webhook::KIND),
    SinkType::Other(&walpost_rabbitmq::KIND),
    SinkType::Other(&walpost_nats::KIND),
    SinkType::Other(&walpost_redis::KIND),
    SinkType::Other(&walpost_aws::SQS),
    SinkType::Other(&walpost_aws::SNS),
    SinkType::Other(&walpost_pubsub::KIND),
    SinkType::Stdout,
    SinkType::Null,
];

/// The same list for the reference page. A test compares the two.
pub(crate) const NAMES: &str = r#"`"kafka"`, `"webhook"`, `"rabbitmq"`, `"nats"`, `"redis"`, `"sqs"`, `"sns"`, `"pubsub"`, `"stdout"` or `"null"`"#;

impl SinkType {
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Kafka => "kafka",
            Self::Stdout => "stdout",
            Self::Null => "null",
            Self::Other(kind) => kind.name,
        }
    }

    pub(crate) fn kind(self) -> Option<&'static Kind> {
        if let Self::Other(kind) = self { Some(kind) } else { None }
    }
}

/// Returns each type with its name.
pub(crate) fn choices() -> Vec<(&'static str, SinkType)> {
    ALL.iter().map(|sink| (sink.word(), *sink)).collect()
}

/// Returns the destinations that have their own crate and section.
pub(crate) fn kinds() -> impl Iterator<Item = &'static Kind> {
    ALL.iter().filter_map(|sink| sink.kind())
}
