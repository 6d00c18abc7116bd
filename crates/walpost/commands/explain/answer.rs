//! What `walpost explain` prints about one event. The JSON field names are a stable interface.

use serde::Serialize;
use walpost_core::problem::hint::Hint;
use walpost_core::rows::{Name, Reason, State};
use walpost_core::table::TableName;

use crate::commands::dlq::printable;
use crate::output;

#[derive(Debug, Serialize)]
pub(super) struct Answer {
    id: String,
    state: &'static str,
    #[serde(skip)]
    pub(super) name: Name,
    pub(super) reason: String,
    outbox: Option<String>,
    pub(super) r#type: Option<String>,
    pub(super) topic: Option<String>,
    pub(super) time: Option<String>,
    has_row: bool,
    /// The IDs for `walpost dlq`: its own, and that of the failed row that parks it.
    pub(super) dead_letter: Option<i64>,
    pub(super) blocked_by: Option<i64>,
    /// The command to run next.
    pub(super) next: Option<String>,
}

impl Answer {
    pub(super) fn new(id: &str, reason: Reason) -> Self {
        Self {
            id: id.to_owned(),
            state: reason.state().word(),
            reason: reason.phrase().to_owned(),
            name: reason.name(),
            outbox: None,
            r#type: None,
            topic: None,
            time: None,
            has_row: true,
            dead_letter: None,
            blocked_by: None,
            next: None,
        }
    }

    pub(super) fn of(self, outbox: &TableName) -> Self {
        Self { outbox: Some(outbox.to_string()), ..self }
    }

    pub(super) fn may_be_truncated(&self) -> bool {
        self.id.chars().count() >= 100 && self.state != State::Published.word() && self.state != State::Pending.word()
    }

    pub(super) fn without_row(self) -> Self {
        Self { has_row: false, ..self }
    }

    pub(super) fn print(&self, is_json: bool) {
        if is_json {
            return say!("{}", crate::commands::dlq::json_line(self));
        }
        // Some reasons begin with the name, because other commands print them alone.
        let reason = self.reason.strip_prefix(&format!("{} ", self.name)).unwrap_or(&self.reason);
        report!("{}  {}: {}", printable(&self.id), self.name, printable(reason));
        // Nothing records where an event went.
        let basis = if self.dead_letter.is_none() { " (by the current configuration)" } else { "" };
        let topic = self.topic.as_ref().map(|topic| format!("{topic}{basis}"));
        let row = match (&self.outbox, &self.time) {
            (Some(outbox), _) if !self.has_row && self.state != State::Pending.word() => {
                Some(format!("no longer in {outbox}"))
            }
            (Some(outbox), Some(time)) => Some(format!("{outbox}, {time}")),
            (outbox, _) => outbox.clone(),
        };
        for (label, value) in [("type: ", &self.r#type), ("row:  ", &row), ("topic:", &topic)] {
            if let Some(value) = value {
                report!("  {label} {}", printable(value));
            }
        }
        if let Some(command) = &self.next {
            output::report(Hint::new("  next:  ").shell(printable(command)));
        }
    }
}
