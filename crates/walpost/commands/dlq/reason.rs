//! Prepares a dead letter's stored reason for people.
//!
//! A store keeps only text, in which a command has no `-c`. Pasted as it is, that command could act on another relay.

use walpost_core::codes::{self, Code};
use walpost_core::dlq::admin::{Listed, Wait};
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;

use super::table::{printable, printable_line};
use crate::config::Settings;
use crate::telemetry::closed_route;

/// A reason whose control characters are escaped.
#[derive(Debug, Clone)]
pub(super) struct ShownReason {
    /// The code, what failed and why.
    pub(super) statement: String,
    pub(super) hint: Hint,
}

impl ShownReason {
    pub(super) fn of<S>(settings: &Settings, entry: &Listed<S>) -> Self {
        let Some(stored) = &entry.reason else {
            // In poll mode, a previous relay may have marked the row as failed.
            let is_parked = entry.wait == Wait::Parked;
            return Self::plain(if is_parked {
                "behind an earlier entry with this key"
            } else {
                "no error was recorded"
            });
        };
        let mut problem = Problem::from_stored(codes::ROW_UNPUBLISHABLE, stored);
        let has_code = Code::of_stored(stored).is_some();
        let statement = if has_code { problem.clone().without_hint().to_string() } else { problem.what.clone() };
        if let Wait::Deferred(deferred) = &entry.wait {
            problem = deferred.problem();
        } else if let Some(topic) = entry.topic.as_deref() {
            problem = problem.of_topic(topic);
        }
        let hint = with_config_file(closed_route::with_command(settings, problem), entry.id);
        Self { statement: printable(&statement), hint: printable_line(&hint) }
    }

    pub(super) fn plain(statement: &str) -> Self {
        Self { statement: statement.to_owned(), hint: Hint::default() }
    }

    pub(super) fn to_line(&self) -> Hint {
        Hint::new(&self.statement).also(self.hint.clone())
    }
}

/// Returns the arguments of the command with which a reason of this code can end.
fn command_of(code: Code, id: i64) -> Option<String> {
    match code {
        codes::COLUMN_MISSING => Some("dlq replay --reason column_missing --changed".to_owned()),
        codes::DLQ_SOURCE_ROW_CHANGED => Some(format!("dlq replay --id {id} --changed")),
        codes::DLQ_SOURCE_ROW_UNREADABLE | codes::DLQ_WOULD_OVERTAKE => Some(format!("dlq replay --id {id}")),
        codes::DLQ_SOURCE_ROW_MISSING | codes::DLQ_SOURCE_ROW_AMBIGUOUS => Some("dlq drop".to_owned()),
        codes::DLQ_ENTRY_DAMAGED => Some(format!("dlq drop --id {id}")),
        _ => None,
    }
}

/// Returns the next step, with the typed command of its code in place of the stored copy. Some codes also have reasons
/// with other advice, which stays as it is.
fn with_config_file(stored: Problem, id: i64) -> Hint {
    let Some(arguments) = command_of(stored.code, id) else { return stored.hint };
    match stored.hint.to_string().strip_suffix(&format!("walpost {arguments}")) {
        Some(advice) => Hint::new(advice).walpost(arguments),
        None => stored.hint,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hint_of(stored: &str) -> Hint {
        with_config_file(Problem::from_stored(codes::ROW_UNPUBLISHABLE, stored), 7)
    }

    #[test]
    fn command_of_the_code_is_typed() {
        let hint = hint_of("[dlq_would_overtake] a; run: walpost dlq replay --id 7");
        assert_eq!(hint, Hint::run("dlq replay --id 7"));
    }

    #[test]
    fn any_other_advice_stays_text() {
        for (code, advice) in [
            (codes::COLUMN_MISSING, "add the column"),
            (codes::DLQ_WOULD_OVERTAKE, "run: walpost dlq drop --all --yes"),
            (codes::ROW_UNPUBLISHABLE, "run: walpost dlq replay --id 7"),
        ] {
            assert_eq!(hint_of(&format!("{code} a; {advice}")), Hint::new(advice));
        }
    }
}
