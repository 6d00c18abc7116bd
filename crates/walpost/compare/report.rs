//! The result of a comparison. The JSON field names are a stable interface.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde::Serialize;

use super::{Ignored, Part};
use crate::exit::Exit;
use crate::output;

/// How many differences of each kind the text and the JSON list.
const LISTED_IN_TEXT: usize = 10;
const LISTED_IN_JSON: u64 = 1000;

/// The outcome for an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    Matching,
    InFlight,
    DeadLettered,
    Erased,
    Missing,
    Unverifiable,
    Duplicated,
    Unknown,
    Extra,
    Altered,
    #[cfg_attr(not(feature = "kafka"), allow(dead_code, reason = "only `walpost shadow` reports it"))]
    Reordered,
    Unpublishable,
}

/// An event that differs.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Difference {
    pub(crate) event_id: String,
    pub(crate) outbox: Option<String>,
    pub(crate) topic: Option<String>,
    pub(crate) partition: Option<i32>,
    pub(crate) offset: Option<i64>,
    pub(crate) parts: Vec<Part>,
    pub(crate) detail: Option<String>,
}

#[derive(Debug, Serialize)]
struct Listed {
    kind: Kind,
    #[serde(flatten)]
    difference: Difference,
}

/// The counts, and the first differences.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    counts: BTreeMap<Kind, u64>,
    differences: Vec<Listed>,
    pub(crate) topics: Vec<String>,
    pub(crate) notes: Vec<String>,
}

impl Report {
    /// Creates a report that counts these kinds, unless they are ignored.
    pub(crate) fn new(kinds: &[Kind], ignored: &Ignored) -> Self {
        let counts = kinds.iter().filter(|kind| !ignored.kinds.contains(kind)).map(|kind| (*kind, 0)).collect();
        Self { counts, differences: Vec::new(), topics: Vec::new(), notes: Vec::new() }
    }

    /// Counts an event, and lists it if it is among the first differences of its kind.
    pub(crate) fn add(&mut self, kind: Kind, describe: impl FnOnce() -> Difference) {
        let Some(count) = self.counts.get_mut(&kind) else { return };
        *count += 1;
        if kind >= Kind::Missing && *count <= LISTED_IN_JSON {
            self.differences.push(Listed { kind, difference: describe() });
        }
    }

    pub(crate) fn count(&self, kind: Kind) -> u64 {
        self.counts.get(&kind).copied().unwrap_or_default()
    }

    /// Returns the event IDs of the listed differences of a kind.
    pub(crate) fn ids(&self, kind: Kind) -> impl Iterator<Item = &String> {
        self.differences.iter().filter(move |listed| listed.kind == kind).map(|listed| &listed.difference.event_id)
    }

    /// Returns the JSON name and the count of each result, and whether it is a difference.
    pub(crate) fn results(&self) -> impl Iterator<Item = (String, u64, bool)> {
        self.counts.iter().map(|(kind, count)| (json_name(kind), *count, *kind >= Kind::Missing))
    }

    /// Returns the number of differences.
    pub(crate) fn total(&self) -> u64 {
        self.counts.range(Kind::Missing..).map(|(_, count)| count).sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.counts.values().all(|count| *count == 0)
    }

    pub(crate) fn exit(&self) -> Exit {
        if self.total() == 0 { Exit::Success } else { Exit::Findings }
    }

    pub(crate) fn print(&self) {
        for (kind, count) in &self.counts {
            output::line(format_args!("  {:<15}{count:>10}", words(kind)));
        }
        for (kind, count) in self.counts.range(Kind::Missing..).filter(|(_, count)| **count > 0) {
            output::line(format_args!("{}:", words(kind)));
            for listed in self.differences.iter().filter(|listed| listed.kind == *kind).take(LISTED_IN_TEXT) {
                output::line(format_args!("  {}", listed.difference.describe()));
            }
            if let more @ 1.. = count.saturating_sub(LISTED_IN_TEXT as u64) {
                output::line(format_args!("  and {more} more"));
            }
        }
        self.notes.iter().for_each(|note| output::line(format_args!("note: {note}")));
    }
}

impl Difference {
    fn describe(&self) -> String {
        // Writing to a `String` cannot fail.
        let mut text = format!("id {:?}", self.event_id);
        let _ = self.outbox.iter().try_for_each(|outbox| write!(text, " of {outbox}"));
        let _ = self.topic.iter().try_for_each(|topic| write!(text, ", topic {topic}"));
        let _ = self
            .partition
            .zip(self.offset)
            .iter()
            .try_for_each(|(at, offset)| write!(text, ", partition {at}, offset {offset}"));
        if !self.parts.is_empty() {
            let _ = write!(text, ": different {}", self.parts.iter().map(words).collect::<Vec<_>>().join(", "));
        }
        let _ = self.detail.iter().flat_map(|detail| detail.lines()).try_for_each(|line| write!(text, "\n    {line}"));
        text
    }
}

/// Returns the JSON name of an enum value, with spaces.
fn words(value: &impl Serialize) -> String {
    json_name(value).replace("dead_", "dead-").replace('_', " ")
}

fn json_name(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default().trim_matches('"').to_owned()
}
