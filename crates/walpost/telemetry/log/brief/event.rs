//! Reads the fields of a log event.

use std::fmt::Debug;

use tracing::Level;
use tracing::field::{Field, Visit};
use walpost_core::codes::{self, Code};
use walpost_core::problem::hint::Hint;
use walpost_core::problem::lasting::Logged;

#[derive(Debug)]
pub(super) struct Event {
    pub(super) level: Level,
    pub(super) fields: Vec<(&'static str, String)>,
    /// The next step with its commands still typed, if the event is a finding.
    pub(super) hint: Option<Hint>,
}

impl Event {
    pub(super) fn read(logged: &tracing::Event<'_>) -> Self {
        let mut event = Self { level: *logged.metadata().level(), fields: Vec::new(), hint: Logged::hint() };
        logged.record(&mut event);
        event
    }

    /// Returns the value of a field, or an empty text.
    pub(super) fn text(&self, name: &str) -> &str {
        self.fields.iter().find(|(known, _)| *known == name).map_or("", |(_, value)| value)
    }

    /// The events of other libraries have none.
    pub(super) fn code(&self) -> Option<Code> {
        codes::find(self.text("code")).map(|entry| entry.code)
    }

    pub(super) fn is_problem(&self) -> bool {
        matches!(self.level, Level::ERROR | Level::WARN)
    }
}

impl Visit for Event {
    fn record_str(&mut self, field: &Field, value: &str) {
        // A newline in a value must not pass as the start of another entry.
        self.fields.push((field.name(), value.replace('\n', "\\n")));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}
