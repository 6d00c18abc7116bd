//! Reads the fields of a log event.

use std::error::Error;
use std::fmt::Debug;

use tracing::Level;
use tracing::field::{Field, Visit};
use walpost_core::codes::{self, Code};
use walpost_core::problem::Problem;
use walpost_core::problem::logged::attached;

use crate::telemetry::log::Notice;

#[derive(Debug)]
pub(super) struct Event {
    pub(super) level: Level,
    pub(super) fields: Vec<(&'static str, String)>,
    /// The problem that the event reports, if it was logged as one.
    pub(super) problem: Option<Problem>,
    /// The problem in its field `reason`.
    pub(super) reason: Option<Problem>,
    pub(super) notice: Option<Notice>,
}

impl Event {
    pub(super) fn read(traced: &tracing::Event<'_>) -> Self {
        let mut event =
            Self { level: *traced.metadata().level(), fields: Vec::new(), problem: None, reason: None, notice: None };
        traced.record(&mut event);
        event
    }

    /// Returns the value of a field, or an empty text.
    pub(super) fn text(&self, name: &str) -> &str {
        self.fields.iter().find(|(known, _)| *known == name).map_or("", |(_, value)| value)
    }

    /// Returns the problems that cause the event, outermost first.
    pub(super) fn causes(&self) -> Vec<&Problem> {
        match (&self.reason, &self.problem) {
            (Some(reason), _) => std::iter::once(reason).chain(reason.causes()).collect(),
            (None, Some(problem)) => problem.causes().collect(),
            (None, None) => Vec::new(),
        }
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

    fn record_error(&mut self, field: &Field, value: &(dyn Error + 'static)) {
        if field.name() == "reason" {
            self.reason = attached(value).cloned();
        } else {
            self.problem = attached(value).cloned();
            self.notice = attached(value).cloned();
        }
        self.record_str(field, &value.to_string());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}
