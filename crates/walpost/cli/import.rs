//! The arguments of `import`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{finish, load};
use crate::commands;
use crate::exit::Exit;
use walpost_import::snapshot::Purpose;

#[derive(Debug, Subcommand)]
pub(super) enum Import {
    /// Convert a Debezium outbox connector to a walpost.toml
    ///
    /// Converts the configuration of a Debezium PostgreSQL connector that uses the Outbox Event Router. Every option
    /// appears in the output, as a key or as a comment that explains why it has none. An unsupported option that would
    /// change what consumers receive becomes a line that walpost rejects until you resolve it. Passwords are never
    /// printed.
    ///
    /// A FILE can hold connectors as JSON (the Connect REST request, the bare map, or several of them), a connector or
    /// worker as a properties file, or Debezium Server's application.properties. These may be inside a ConfigMap or a
    /// curl script. Strimzi's KafkaConnector and KafkaConnect resources work too. Include the worker's file, because it
    /// names the brokers and the converters. That may be the Compose or Kubernetes YAML that sets the environment
    /// variables of the worker or of Debezium Server.
    ///
    /// With --checkpoint or --offsets, the command also takes over the stopped connector's position, and creates the
    /// same objects as `walpost init`. `walpost man --read handover` describes the whole migration and how to roll it back.
    #[command(after_long_help = "Examples:\n  walpost import debezium orders.json connect-distributed.properties > \
                           walpost.toml\n  walpost import debezium connectors.json worker.properties -o \
                           /etc/walpost\n  curl -s connect:8083/connectors?expand=info | walpost import debezium - \
                           worker.properties -o /etc/walpost\n  walpost import debezium orders.json \
                           connect-distributed.properties -c walpost.toml --offsets kafka:connect-offsets")]
    Debezium(ImportDebezium),
}

#[derive(Debug, Args)]
pub(super) struct ImportDebezium {
    /// Connector and worker configurations, or - for stdin
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Write one file per connector into this directory
    ///
    /// Existing files are not overwritten. Without this option, the input must hold a single connector, whose
    /// configuration goes to stdout.
    #[arg(short = 'o', long, value_name = "DIR")]
    output: Option<PathBuf>,
    /// Store the checkpoint for this existing configuration instead of generating one
    #[arg(short = 'c', long = "config", value_name = "CONFIG", requires = "position", conflicts_with = "output")]
    config: Option<PathBuf>,
    /// The Debezium version, such as 2.7, which determines the defaults
    #[arg(long, value_name = "X.Y")]
    debezium_version: Option<commands::Version>,
    /// Start from the slot's position; may publish duplicates
    #[arg(long, group = "position")]
    checkpoint: bool,
    /// Start from the offset that Connect stored, without duplicates
    ///
    /// Takes the offsets file of a standalone worker or of Debezium Server, or kafka:TOPIC (kafka:TOPIC@HOST:PORT for
    /// other brokers).
    #[arg(long, value_name = "OFFSETS", group = "position")]
    offsets: Option<commands::Offsets>,
    /// The connector has never run here, so convert snapshot.mode to a backfill
    #[arg(long, conflicts_with = "position")]
    first_start: bool,
}

impl ImportDebezium {
    /// Returns whether the command replaces the relay's checkpoint.
    pub(super) fn has_position(&self) -> bool {
        self.checkpoint || self.offsets.is_some()
    }
}

pub(super) fn run(options: ImportDebezium) -> Exit {
    let ImportDebezium { files, output, config, debezium_version, checkpoint, offsets, first_start } = options;
    let slot = checkpoint.then_some(commands::Position::Slot);
    let position = offsets.map(commands::Position::Offsets).or(slot);
    // Connect's offsets may be in a Kafka topic.
    let purpose = if checkpoint { crate::config::Purpose::Inspection } else { crate::config::Purpose::KafkaInspection };
    let into = match config {
        None => None,
        Some(path) => match load(purpose, &path) {
            Some(loaded) => Some(loaded.settings),
            None => return Exit::Configuration,
        },
    };
    let import = commands::Import { files, folder: output, into, version: debezium_version, position };
    finish(commands::import(import, if first_start { Purpose::FirstStart } else { Purpose::Handover }))
}
