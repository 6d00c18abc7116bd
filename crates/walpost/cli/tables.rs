//! The arguments of `config new` and `prune`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap::builder::PossibleValuesParser;

use super::ConfigFile;
use super::events::Note;
use crate::commands::{NewLayout, NewSink};
use crate::config::settings::Retention;
use crate::{commands, destinations};

#[derive(Debug, Args)]
pub(super) struct NewConfig {
    /// The database, as a URL or a connection string [default: DATABASE_URL]
    ///
    /// A password in it is used, but not printed. PGPASSWORD works too. If it names a schema, the outbox is there.
    #[arg(long, value_name = "URL", env = "WALPOST_SOURCE__URL", hide_env_values = true)]
    url: Option<String>,
    /// The outbox table [default: the only one with "outbox" in its name, or of a known library]
    #[arg(long, value_name = "SCHEMA.TABLE")]
    table: Option<String>,
    /// The columns of a new outbox; debezium gives the same table and records in both modes
    ///
    /// Without it, WAL mode uses debezium, and poll mode uses walpost. An existing table keeps its columns.
    #[arg(long, value_name = "NAME")]
    layout: Option<NewLayout>,
    /// Kafka's bootstrap servers
    #[arg(long, value_name = "HOST:PORT", default_value = "localhost:9092")]
    brokers: String,
    /// Publish to this type of destination instead of Kafka; stdout needs no broker
    #[arg(long, value_name = "TYPE", conflicts_with = "brokers")]
    #[arg(value_parser = PossibleValuesParser::new(destinations::kinds().map(|kind| kind.name).chain(["stdout"])))]
    sink: Option<String>,
    /// Also publish the rows that the table already holds
    #[arg(long)]
    backfill: bool,
    /// Write a file for poll mode [default: only without logical decoding]
    #[arg(long)]
    poll: bool,
}

impl NewConfig {
    pub(super) fn into_options(self) -> commands::NewConfig {
        let Self { url, table, layout, brokers, sink, backfill, poll } = self;
        let destination = destinations::kinds().find(|kind| sink.as_deref() == Some(kind.name));
        let sink = match destination {
            Some(kind) => NewSink::Other(kind),
            None if sink.as_deref() == Some("stdout") => NewSink::Stdout,
            None => NewSink::Kafka(brokers),
        };
        commands::NewConfig { url, table, layout, sink, with_backfill: backfill, is_polling: poll }
    }
}

#[derive(Debug, Args)]
pub(super) struct Prune {
    #[command(flatten)]
    config: ConfigFile,
    /// An age such as 7d, or "published" for any age [default: retention.older_than]
    #[arg(long, value_name = "AGE", value_parser = Retention::parse_age)]
    older_than: Option<Duration>,
    /// The timestamp column that gives a row's age [default: outbox.time_column]
    #[arg(long, value_name = "COLUMN")]
    by: Option<String>,
    /// Write the rows to this directory first, as compressed JSON Lines
    #[arg(long, value_name = "DIR")]
    archive: Option<PathBuf>,
    /// Prune only this outbox
    #[arg(long, value_name = "TABLE")]
    outbox: Option<super::dlq::Outbox>,
    /// Also remove the rows that may never have been sent
    ///
    /// It works on one outbox, and needs an age other than "published".
    #[arg(long, requires = "older_than")]
    include_unproven: bool,
    #[command(flatten)]
    note: Note,
    /// Remove the rows instead of counting them
    #[arg(long)]
    yes: bool,
}

impl Prune {
    pub(super) fn into_options(self) -> (ConfigFile, commands::Prune) {
        let Self { config, older_than, by, archive, outbox, include_unproven, note, yes } = self;
        let options = commands::Prune {
            older_than,
            by,
            archive,
            outbox: outbox.map(|outbox| outbox.0),
            includes_unproven: include_unproven,
            note: note.text,
            is_agreed: yes,
        };
        (config, options)
    }
}
