//! Who takes part.

use std::fmt;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// Somebody who gets events out of the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Contestant {
    /// PostgreSQL's own program, to nowhere: the yardstick of a drain.
    PgRecvlogical,
    /// The writers themselves, once they have committed: the floor of latency.
    Producer,
    /// walpost with the sink that takes everything and keeps nothing.
    Null,
    /// walpost into Kafka, at least once.
    Kafka,
    /// walpost into Kafka, with the checkpoint in the transactions that carry the events.
    ExactlyOnce,
    /// Two of walpost into Kafka, each with half of the keys.
    TwoShards,
    /// Debezium with its Outbox Event Router, as it comes.
    Debezium,
    /// The same, tuned for the workload.
    DebeziumTuned,
}

impl Contestant {
    pub(crate) fn is_peer(self) -> bool {
        matches!(self, Self::Debezium | Self::DebeziumTuned)
    }

    pub(crate) fn is_walpost(self) -> bool {
        matches!(self, Self::Null | Self::Kafka | Self::ExactlyOnce | Self::TwoShards)
    }

    /// Whether a broker takes what it publishes.
    pub(crate) fn needs_broker(self) -> bool {
        !matches!(self, Self::PgRecvlogical | Self::Null)
    }
}

impl fmt::Display for Contestant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::PgRecvlogical => "pg_recvlogical",
            Self::Producer => "producer alone",
            Self::Null => "walpost, null",
            Self::Kafka => "walpost, Kafka",
            Self::ExactlyOnce => "walpost, exactly once",
            Self::TwoShards => "walpost, two shards",
            Self::Debezium => "Debezium",
            Self::DebeziumTuned => "Debezium, tuned",
        })
    }
}
