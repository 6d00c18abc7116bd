//! The arguments of `tail`, `replay`, `explain` and `history`.

use super::target::RelayChoice;
use std::path::PathBuf;

use clap::{ArgGroup, Args};
use walpost_core::time::Timestamp;
use walpost_core::util::topic_name;

use super::{ConfigFile, time};
use crate::commands;
use crate::operations::reading::selection::Selection;

const MAX_NOTE_CHARACTERS: usize = 1000;

pub(super) const TAIL_EXAMPLES: &str = "\
Examples:
  walpost tail --key order-1017            follow the events of one key
  walpost tail --last 5 --no-follow        show the newest rows as records, and exit
  walpost tail --type OrderPlaced --json   follow one type as JSON lines";

pub(super) const REPLAY_EXAMPLES: &str = "\
Examples:
  walpost replay --since 1d                                         preview the replay
  walpost replay --key order-1017 --yes                             resend the events of one key
  walpost replay --since 1d --type OrderPlaced --yes                resend one type of event
  walpost replay --since 90d --archive /srv/archive --to rebuild    preview a replay into another topic
  walpost replay --resume 12 --yes                                  continue after an interruption";

pub(super) const EXPLAIN_EXAMPLES: &str = "\
Examples:
  walpost explain --key order-1017    show what became of each event of one key
  walpost explain --id 42 --json      show one event as a JSON line";

/// The option that every recorded operation has.
#[derive(Debug, Args)]
pub(super) struct Note {
    /// A reason or a ticket, for `walpost history`
    #[arg(long = "note", id = "note", value_name = "TEXT", value_parser = note, hide_short_help = true)]
    pub(super) text: Option<String>,
}

#[derive(Debug, Args)]
struct Filters {
    /// Select the events of this topic; repeat it for several
    #[arg(long, value_parser = topic)]
    topic: Vec<String>,
    /// Select the events with this value in the key column; repeat it for several
    #[arg(long, allow_hyphen_values = true, value_parser = not_empty)]
    key: Vec<String>,
    /// Select the events with this value in outbox.type_column; repeat it for several
    #[arg(long = "type", value_name = "TYPE", value_parser = not_empty)]
    event_type: Vec<String>,
}

impl From<Filters> for Selection {
    fn from(filters: Filters) -> Self {
        Self { topics: filters.topic, keys: filters.key, ids: Vec::new(), types: filters.event_type }
    }
}

#[derive(Debug, Args)]
pub(super) struct Tail {
    #[command(flatten)]
    config: ConfigFile,
    #[command(flatten)]
    filters: Filters,
    /// Start with the newest N selected rows of the table; at most 10000
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(..=10_000))]
    last: Option<u16>,
    /// Exit after those rows
    #[arg(long, requires = "last")]
    no_follow: bool,
    /// Print JSON lines on a terminal too
    #[arg(long)]
    json: bool,
}

impl Tail {
    pub(super) fn into_options(self) -> (ConfigFile, commands::Tail) {
        let Self { config, filters, last, no_follow, json } = self;
        let last = last.unwrap_or(0).into();
        (config, commands::Tail { selection: filters.into(), last, follows: !no_follow, is_json: json })
    }
}

#[derive(Debug, Args)]
pub(super) struct Replay {
    #[command(flatten)]
    config: ConfigFile,
    /// Select the rows from this time on: an age such as 1d, a date or an RFC 3339 time
    #[arg(long, value_name = "TIME", value_parser = time, required_unless_present_any = ["resume", "id", "key", "gap"])]
    since: Option<Timestamp>,
    /// Select the rows written before this time
    #[arg(long, value_name = "TIME", value_parser = time)]
    until: Option<Timestamp>,
    #[command(flatten)]
    filters: Filters,
    /// Select the event with this ID; repeat it for several
    #[arg(long, allow_hyphen_values = true, value_parser = not_empty)]
    id: Vec<String>,
    /// Select only the rows of this table, quoted as in SQL
    #[arg(long, value_name = "TABLE", conflicts_with = "resume")]
    outbox: Option<super::dlq::Outbox>,
    /// Select the rows that may have missed the stream, and the later ones of their keys
    ///
    /// This needs no time column, and ends the report about the gap. See `walpost man --read outboxes#skipped-rows`.
    #[arg(long, conflicts_with_all = ["since", "until", "archive", "resume"])]
    gap: bool,
    /// Send the events to this topic instead of their own
    #[arg(long, value_name = "TOPIC", value_parser = topic)]
    to: Option<String>,
    /// Read the rows from this directory of archives instead of the table
    #[arg(long, value_name = "DIR", value_parser = absolute)]
    archive: Option<String>,
    /// A key for encrypted archives, besides retention.archive_key_file
    #[arg(long, value_name = "FILE", hide_short_help = true)]
    key_file: Vec<PathBuf>,
    /// The timestamp column that gives a row's age [default: outbox.time_column]
    #[arg(long, value_name = "COLUMN")]
    by: Option<String>,
    /// The integer or timestamp column that orders each key's events, or header:sequence for numbered events
    #[arg(long, value_name = "COLUMN")]
    order_by: Option<String>,
    /// Also send rows that were written while the relay did not follow the table
    #[arg(long)]
    include_unproven: bool,
    /// Leave out the rows that the current configuration or the sink rejects
    #[arg(long, hide_short_help = true)]
    skip_bad: bool,
    /// Continue the interrupted replay with this ID, with the options that it had
    #[arg(long, value_name = "ID")]
    #[arg(conflicts_with_all = ["since", "until", "topic", "event_type", "to", "archive", "by", "order_by"])]
    #[arg(conflicts_with_all = ["include_unproven", "skip_bad"])]
    resume: Option<i64>,
    #[command(flatten)]
    note: Note,
    /// Send the events instead of counting them
    #[arg(long)]
    yes: bool,
}

impl Replay {
    pub(super) fn into_options(self) -> (ConfigFile, commands::Replay) {
        let request = commands::ReplayRequest {
            since: self.since.unwrap_or_default().postgres_micros(),
            until: self.until.map(Timestamp::postgres_micros),
            selection: Selection { ids: self.id, ..self.filters.into() },
            outbox: self.outbox.map(|outbox| (outbox.0.schema, outbox.0.table)),
            to: self.to,
            archive: self.archive,
            by: self.by,
            order_by: self.order_by,
            includes_unproven: self.include_unproven || self.gap,
            is_of_gap: self.gap,
            skips_bad: self.skip_bad,
        };
        let Self { config, resume, key_file, note, yes, .. } = self;
        (config, commands::Replay { request, resume, key_files: key_file, note: note.text, is_agreed: yes })
    }
}

#[derive(Debug, Args)]
pub(super) struct History {
    #[command(flatten)]
    target: RelayChoice,
    /// List the operations from this time on: an age such as 7d, a date or an RFC 3339 time
    #[arg(long, value_name = "TIME", value_parser = time)]
    since: Option<Timestamp>,
    /// List at most this many of the latest operations
    #[arg(long, value_name = "COUNT", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

impl History {
    pub(super) fn into_options(self) -> (RelayChoice, commands::History) {
        (self.target, commands::History { since: self.since, limit: self.limit, is_json: self.json })
    }
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("sought").args(["id", "key"]).required(true).multiple(true))]
pub(super) struct Explain {
    #[command(flatten)]
    target: RelayChoice,
    /// Explain the event with this value in the ID column; repeat it for several
    #[arg(long, allow_hyphen_values = true, value_parser = not_empty)]
    id: Vec<String>,
    /// Explain the events with this value in the key column; repeat it for several
    #[arg(long, allow_hyphen_values = true, value_parser = not_empty)]
    key: Vec<String>,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    /// Print every event of a key, instead of about twenty; --json always does
    #[arg(long)]
    all: bool,
}

impl Explain {
    pub(super) fn into_options(self) -> (RelayChoice, commands::Explain) {
        (self.target, commands::Explain { ids: self.id, keys: self.key, is_json: self.json, has_all: self.all })
    }
}

pub(super) fn topic(text: &str) -> Result<String, &'static str> {
    topic_name::broken_rule(text).map_or_else(|| Ok(text.to_owned()), |_| Err(topic_name::REMEDY))
}

/// An empty value usually comes from an unset shell variable.
fn not_empty(text: &str) -> Result<String, &'static str> {
    if text.is_empty() { Err("the value is empty") } else { Ok(text.to_owned()) }
}

/// A replay may be resumed from another directory.
fn absolute(path: &str) -> std::io::Result<String> {
    Ok(std::path::absolute(path)?.to_string_lossy().into_owned())
}

fn note(text: &str) -> Result<String, String> {
    if text.chars().count() > MAX_NOTE_CHARACTERS {
        return Err(format!("a note has at most {MAX_NOTE_CHARACTERS} characters"));
    }
    Ok(text.to_owned())
}
