//! The programs and configurations that the benchmark compares.

use std::fmt;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// A way to get events out of the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Contestant {
    /// pg_recvlogical writing to /dev/null: the baseline for drain rate.
    PgRecvlogical,
    /// The writers publish directly after each commit: the baseline for latency.
    Producer,
    /// walpost with the null sink, which discards all records.
    Null,
    /// walpost publishing to Kafka, with its default settings.
    Kafka,
    /// The same with lz4.
    Compressed,
    /// walpost publishing to Kafka, with the checkpoint in the same Kafka transactions as the events.
    ExactlyOnce,
    /// walpost publishing to Kafka, with `source.streaming = false`.
    Unstreamed,
    /// walpost publishing to Kafka, with `dead_letter.on_closed_route = "defer"`.
    Deferring,
    /// Two walpost relays publishing to Kafka, each with half of the keys.
    TwoShards,
    /// walpost publishing the same rows from the table, as a backfill.
    Backfill,
    /// `walpost reconcile`, comparing the table with the topics after a drain.
    Reconcile,
    /// `walpost replay`, sending the rows of the table again.
    Replay,
    /// Debezium with its Outbox Event Router and default settings.
    Debezium,
    /// Debezium tuned for the workload.
    DebeziumTuned,
    /// The same with Kafka Connect's exactly-once delivery.
    DebeziumExactlyOnce,
    /// walpost in poll mode, publishing to Kafka.
    Poll,
    /// The textbook claim-and-mark loop.
    Textbook,
    /// Four textbook loops on one table.
    TextbookParallel,
    /// namastack outbox, tuned, with a handler that publishes to Kafka.
    Namastack,
    /// walpost validating each payload against a JSON Schema in a directory.
    Validation,
    /// walpost encoding for a registry, with an Avro schema.
    Avro,
    /// walpost encoding for a registry, with a Protobuf schema.
    Protobuf,
    /// walpost encoding for a registry, with a JSON Schema.
    JsonSchema,
    /// walpost publishing CloudEvents in binary mode.
    CloudeventsBinary,
    /// walpost publishing CloudEvents in structured mode.
    CloudeventsStructured,
    /// walpost wrapping the payload in a body of six members.
    Body,
    /// walpost masking one field.
    Mask,
    /// walpost hashing one field.
    Hash,
    /// walpost encrypting one field.
    Encrypt,
    /// The load tool for HTTP.
    Wrk,
    /// walpost posting signed webhooks.
    Webhook,
    /// A broker's own load tool.
    LoadTool,
    /// walpost publishing to a quorum queue.
    Rabbitmq,
    /// walpost publishing to JetStream.
    Nats,
    /// walpost appending to a Redis stream.
    Redis,
    /// walpost sending to a stand-in for SQS.
    Sqs,
    /// walpost publishing to Google's emulator for Pub/Sub, or to a stand-in.
    Pubsub,
    /// Google's own Python client, publishing to the emulator.
    PythonPublisher,
    /// The binary of `--baseline`, with the same destination.
    Baseline,
    /// The binary of `--baseline` with exactly-once delivery.
    ExactlyOnceBaseline,
    /// The binary of `--baseline` in poll mode, on the table that it creates.
    PollBaseline,
    /// Debezium Server with its HTTP sink.
    DebeziumServer,
}

impl Contestant {
    /// Returns whether the contestant is another product, which runs only on request.
    pub(crate) fn is_peer(self) -> bool {
        matches!(
            self,
            Self::Debezium | Self::DebeziumTuned | Self::DebeziumExactlyOnce | Self::DebeziumServer | Self::Namastack
        )
    }

    /// Returns whether the contestant polls the table instead of reading the WAL.
    pub(crate) fn polls(self) -> bool {
        matches!(self, Self::Poll | Self::PollBaseline | Self::Textbook | Self::TextbookParallel | Self::Namastack)
    }

    pub(crate) fn is_walpost(self) -> bool {
        !self.is_peer()
            && !matches!(
                self,
                Self::PgRecvlogical | Self::Producer | Self::PythonPublisher | Self::Textbook | Self::TextbookParallel
            )
    }

    /// Returns whether the contestant publishes to Kafka.
    pub(crate) fn needs_broker(self) -> bool {
        !matches!(self, Self::PgRecvlogical | Self::Null)
    }

    pub(crate) fn is_baseline(self) -> bool {
        matches!(self, Self::Baseline | Self::ExactlyOnceBaseline | Self::PollBaseline)
    }

    /// Returns whether the contestant is walpost with exactly-once delivery.
    pub(crate) fn is_exactly_once(self) -> bool {
        matches!(self, Self::ExactlyOnce | Self::ExactlyOnceBaseline)
    }
}

impl fmt::Display for Contestant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::PgRecvlogical => "pg_recvlogical",
            Self::Producer => "direct producer",
            Self::Null => "walpost, null sink",
            Self::Kafka => "walpost, Kafka",
            Self::Compressed => "walpost, lz4",
            Self::ExactlyOnce => "walpost, exactly once",
            Self::ExactlyOnceBaseline => "baseline, exactly once",
            Self::Unstreamed => "walpost, protocol 1",
            Self::Deferring => "walpost, deferring",
            Self::TwoShards => "walpost, two shards",
            Self::Backfill => "walpost, backfill",
            Self::Reconcile => "walpost reconcile",
            Self::Replay => "walpost replay",
            Self::Debezium => "Debezium",
            Self::DebeziumTuned => "Debezium, tuned",
            Self::DebeziumExactlyOnce => "Debezium, exactly once",
            Self::Poll => "walpost, poll mode",
            Self::Textbook => "textbook loop",
            Self::TextbookParallel => "textbook, four workers",
            Self::Namastack => "namastack",
            Self::Validation => "validation",
            Self::Avro => "Avro",
            Self::Protobuf => "Protobuf",
            Self::JsonSchema => "JSON Schema, registry",
            Self::CloudeventsBinary => "CloudEvents binary",
            Self::CloudeventsStructured => "CloudEvents structured",
            Self::Body => "body of six members",
            Self::Mask => "redaction, mask",
            Self::Hash => "redaction, hash",
            Self::Encrypt => "redaction, encrypt",
            Self::DebeziumServer => "Debezium Server",
            Self::Wrk => "wrk",
            Self::Webhook => "walpost, webhook",
            Self::LoadTool => "load tool",
            Self::Rabbitmq => "walpost, RabbitMQ",
            Self::Nats => "walpost, NATS",
            Self::Redis => "walpost, Redis",
            Self::Sqs => "walpost, SQS",
            Self::Pubsub => "walpost, Pub/Sub",
            Self::PythonPublisher => "Python publisher",
            Self::Baseline | Self::PollBaseline => "walpost, baseline",
        })
    }
}
