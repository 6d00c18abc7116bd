//! The arguments of `reconcile` and `shadow`.

use std::time::Duration;

use clap::{Args, ValueEnum};
use walpost_core::time::Timestamp;

use super::events::topic;
use super::{ConfigFile, duration, time};
use crate::commands;
use crate::compare::{Ignored, Kind, Part};
use crate::operations::recovering::reconcile::Gaps;

#[derive(Debug, Args)]
struct Comparison {
    #[command(flatten)]
    config: ConfigFile,
    /// Also read this topic, although no event is routed to it
    #[arg(long, value_name = "TOPIC", value_delimiter = ',', value_parser = topic)]
    topic: Vec<String>,
    /// Differences that do not count
    #[arg(long, value_name = "WHAT", value_delimiter = ',')]
    ignore: Vec<Ignore>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Ignore {
    Duplicated,
    Unknown,
    Extra,
    Unverifiable,
    Key,
    Value,
    Headers,
    Timestamp,
    Partition,
}

impl Comparison {
    fn ignored(&self) -> Ignored {
        let mut ignored = Ignored::default();
        for ignore in &self.ignore {
            match ignore {
                Ignore::Duplicated => ignored.kinds.push(Kind::Duplicated),
                Ignore::Unknown | Ignore::Extra => ignored.kinds.extend([Kind::Unknown, Kind::Extra]),
                Ignore::Unverifiable => ignored.kinds.push(Kind::Unverifiable),
                Ignore::Key => ignored.parts.push(Part::Key),
                Ignore::Value => ignored.parts.push(Part::Value),
                Ignore::Headers => ignored.parts.push(Part::Headers),
                Ignore::Timestamp => ignored.parts.push(Part::Timestamp),
                Ignore::Partition => ignored.parts.push(Part::Partition),
            }
        }
        ignored
    }
}

#[derive(Debug, Args)]
pub(super) struct Reconcile {
    /// The start of the period to compare: an age such as 1h, a date or an RFC 3339 time
    #[arg(long, value_name = "TIME", value_parser = time, required_unless_present = "gap")]
    since: Option<Timestamp>,
    /// The end of the period [default: now]
    #[arg(long, value_name = "TIME", value_parser = time)]
    until: Option<Timestamp>,
    /// Compare the rows that may have missed the stream, instead of a period
    ///
    /// This needs no time column. If all have arrived, the report about the gap ends. See `walpost man --read outboxes#skipped-rows`.
    #[arg(long, conflicts_with_all = ["since", "until"])]
    gap: bool,
    /// The timestamp column that gives a row's age [default: outbox.time_column]
    #[arg(long, value_name = "COLUMN")]
    by: Option<String>,
    /// How far a row's time may be from its record's timestamp
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = duration)]
    margin: Duration,
    /// Preview publishing the missing events; they arrive out of order
    #[arg(long, conflicts_with = "json")]
    publish_missing: bool,
    /// Also publish events that the broker may have removed; on a compacted topic, they replace newer values
    #[arg(long, requires = "publish_missing")]
    include_unverifiable: bool,
    /// Publish them instead of previewing
    #[arg(long, requires = "publish_missing")]
    yes: bool,
    #[command(flatten)]
    note: super::events::Note,
    #[command(flatten)]
    comparison: Comparison,
}

impl Reconcile {
    pub(super) fn into_options(self) -> (ConfigFile, commands::Reconcile) {
        let Self { since, until, gap, by, margin, publish_missing, include_unverifiable, yes, note, comparison } = self;
        let (ignored, publishes) = (comparison.ignored(), publish_missing.then_some(yes));
        let Comparison { config, topic: topics, json: is_json, .. } = comparison;
        (
            config,
            commands::Reconcile {
                since: since.unwrap_or_default(),
                until,
                gaps: if gap { Gaps::Selected } else { Gaps::Closed },
                margin,
                by,
                topics,
                ignored,
                is_json,
                publishes,
                include_unverifiable,
                note: note.text,
            },
        )
    }
}

#[derive(Debug, Args)]
#[cfg(feature = "kafka")]
pub(super) struct Shadow {
    /// How long to watch for new events
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = duration)]
    duration: Duration,
    /// Stop after this many events
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..=5_000_000))]
    events: u64,
    /// How long the other relay may take to publish the last event
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration)]
    wait: Duration,
    /// The header in which the other relay writes the event ID; records without it are paired by key and value
    #[arg(long, value_name = "NAME", default_value = "id")]
    id_header: String,
    /// Compare the values as JSON, so that white space and the order of members do not count
    #[arg(long)]
    as_json: bool,
    /// Leave out this member of the values, such as sent_at or meta.sent_at; implies --as-json
    #[arg(long, value_name = "PATH", value_delimiter = ',')]
    ignore_member: Vec<String>,
    #[command(flatten)]
    comparison: Comparison,
}

#[cfg(feature = "kafka")]
impl Shadow {
    pub(super) fn into_options(self) -> (ConfigFile, commands::Shadow) {
        let Self { duration, events, wait, id_header, as_json, ignore_member, comparison } = self;
        let steps = |path: &String| path.trim_start_matches("$.").split('.').map(str::to_owned).collect();
        let ignored_members: Vec<Vec<String>> = ignore_member.iter().map(steps).collect();
        let compares_json = as_json || !ignored_members.is_empty();
        let ignored = comparison.ignored();
        let Comparison { config, topic: topics, json: is_json, .. } = comparison;
        (
            config,
            commands::Shadow {
                duration,
                events,
                wait,
                id_header,
                topics,
                ignored,
                compares_json,
                ignored_members,
                is_json,
            },
        )
    }
}
