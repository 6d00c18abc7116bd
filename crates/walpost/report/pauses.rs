//! Says what an operator has paused, since when and why.

use serde::Serialize;
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::quoting::shell_word;
use walpost_postgres::own_records::pause::{Pause, Pauses};

use crate::output::Line;
use crate::wall_clock::wall_clock;

/// A pause in `status --json` and `/readyz`. The field names are a stable interface.
#[derive(Debug, Serialize)]
pub(crate) struct PauseEntry<'a> {
    /// Null for the whole relay.
    topic: Option<&'a str>,
    by: &'a str,
    since: String,
    note: Option<&'a str>,
}

pub(crate) fn as_json(pauses: &Pauses) -> Vec<PauseEntry<'_>> {
    let mut entries = Vec::new();
    for (topic, pause) in pauses.all() {
        entries.push(PauseEntry {
            topic,
            by: &pause.by,
            since: pause.start().to_rfc3339(),
            note: pause.note.as_deref(),
        });
    }
    entries
}

impl PauseEntry<'_> {
    /// Removes the operator and the note, which is free text and may name a customer.
    pub(crate) fn anonymous(self) -> Self {
        Self { by: "", note: None, ..self }
    }
}

/// Returns the lines of a report.
pub(super) fn lines(pauses: &Pauses, hides_names: bool) -> Vec<Line> {
    let mut lines = Vec::new();
    for (topic, pause) in pauses.all() {
        if hides_names {
            let subject = if topic.is_some() { "a topic" } else { "all events" };
            lines.push(Line::new("paused", format!("{subject}, {}", since(pause))));
            continue;
        }
        let subject = topic.map_or("all events".to_owned(), |topic| format!("the topic {topic:?}"));
        lines.push(Line::new("paused", format!("{subject}, {}", origin(pause))));
        lines.push(Line::new("hint", resume_hint(topic)));
    }
    lines
}

/// Describes the pause of a topic, or of the whole relay.
pub(crate) fn problem(topic: Option<&str>, pause: &Pause) -> Problem {
    let subject = topic.map_or("the relay".to_owned(), |topic| format!("the topic {topic:?}"));
    Problem::new(codes::PAUSED, format!("{subject} is paused, {}", origin(pause))).hint(resume_hint(topic))
}

/// Returns the command that ends a pause.
pub(crate) fn resume_hint(topic: Option<&str>) -> Hint {
    let option = topic.map(|topic| format!(" --topic {}", shell_word(topic))).unwrap_or_default();
    Hint::new("to end the pause, run: ").walpost(format!("resume{option}"))
}

fn origin(pause: &Pause) -> String {
    let note = pause.note.as_ref().map(|note| format!(": {note:?}")).unwrap_or_default();
    format!("by {} {}{note}", pause.by.escape_debug(), since(pause))
}

fn since(pause: &Pause) -> String {
    let age = wall_clock().since(pause.start()).unwrap_or_default();
    format!("since {} ({} ago)", pause.start().to_rfc3339(), indicatif::HumanDuration(age))
}
