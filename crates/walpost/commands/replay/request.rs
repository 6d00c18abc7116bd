//! What a replay selects, and the progress from which it resumes.
//!
//! [`Progress`] is stored as JSON in `walpost.history`, so its field names are part of that table's format.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::router::outbox::covers;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_postgres::admin::repair;
use walpost_postgres::client::sql;
use walpost_postgres::objects::RelayTable;
use walpost_postgres::own_records::history;

use crate::commands::resend::Position;
use crate::config::Settings;
use crate::exit::CommandError;
use crate::hint::quoted;
use crate::operations::error::SetupError;
use crate::operations::history::HIDDEN_KEY;
use crate::operations::reading::selection::Selection;

/// The options of `walpost replay`.
#[derive(Debug)]
pub(crate) struct Replay {
    /// With `resume`, only its keys count.
    pub(crate) request: Request,
    pub(crate) resume: Option<i64>,
    pub(crate) key_files: Vec<PathBuf>,
    pub(crate) note: Option<String>,
    pub(crate) is_agreed: bool,
}

/// The options that decide which records are sent.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Request {
    /// The period, in microseconds since 2000.
    pub(crate) since: i64,
    pub(crate) until: Option<i64>,
    pub(crate) selection: Selection,
    /// The schema and the name of a table or a pattern.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) outbox: Option<(String, String)>,
    pub(crate) to: Option<String>,
    pub(crate) archive: Option<String>,
    pub(crate) by: Option<String>,
    pub(crate) order_by: Option<String>,
    pub(crate) includes_unproven: bool,
    /// Whether it selects the rows of the open gaps.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_of_gap: bool,
    pub(crate) skips_bad: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Progress {
    pub(super) request: Request,
    key_count: usize,
    /// The value of the header `walpost-replay`.
    pub(super) started_at: String,
    pub(super) position: Position,
}

impl Request {
    pub(super) fn since(&self) -> Timestamp {
        Timestamp::from_postgres_micros(self.since)
    }

    pub(super) fn until(&self) -> Option<Timestamp> {
        self.until.map(Timestamp::from_postgres_micros)
    }

    pub(super) fn has_period(&self) -> bool {
        self.since > 0 || self.until.is_some()
    }

    pub(super) fn selects(&self, table: &TableName) -> bool {
        self.outbox().is_none_or(|outbox| covers(&outbox, table))
    }

    fn outbox(&self) -> Option<TableName> {
        self.outbox.clone().map(|(schema, table)| TableName { schema, table })
    }

    /// Returns whether it can send the rows of a gap to their own topics.
    pub(super) fn may_close_gaps(&self) -> bool {
        self.includes_unproven && self.to.is_none() && self.archive.is_none()
    }

    /// Returns whether it sends all events of a topic from this time on, to that topic.
    pub(super) fn resends_all(&self, topic: &str, since: Timestamp) -> bool {
        let Selection { topics, keys, ids, types } = &self.selection;
        let has_topic = topics.is_empty() || topics.iter().any(|selected| selected == topic);
        let has_period = self.since() <= since && self.until.is_none() && !self.is_of_gap;
        let has_all_rows = keys.is_empty() && ids.is_empty() && types.is_empty() && self.outbox.is_none();
        has_topic && has_period && has_all_rows && self.to.is_none() && self.archive.is_none()
    }

    pub(super) fn validate(&self, settings: &Settings) -> Result<(), CommandError> {
        let own_topics = [settings.checkpoint().topic(), settings.dead_letter().topic()];
        let (cause, hint) = if self.until.is_some_and(|until| until <= self.since) {
            ("--until is not later than --since", "set --until to a later time or day")
        } else if self.to.as_deref().is_some_and(|topic| own_topics.contains(&topic)) {
            ("--to names a topic in which walpost keeps its state", "choose another topic")
        } else if settings.outboxes().is_empty() {
            ("there is no outbox table, and logical messages leave no rows", "reset the consumer's offsets instead")
        } else if !settings.outboxes().iter().any(|outbox| self.selects(&outbox.table)) {
            ("--outbox names no table of this file", "correct the name, or use the file that lists the table")
        } else if settings.is_polling() && settings.poll().deletes && self.archive.is_none() {
            ("the relay deletes each published row", "to keep future rows, set poll.after_publish = \"mark\"")
        } else {
            return Ok(());
        };
        Err(CommandError::usage(Problem::new(codes::USAGE, "cannot replay").cause(cause).hint(hint)))
    }

    /// Returns the options for the audit trail.
    pub(super) fn describe(&self) -> String {
        let mut options = Vec::from_iter(self.has_period().then(|| format!("--since {}", self.since().to_rfc3339())));
        options.extend(self.until().map(|until| format!("--until {}", until.to_rfc3339())));
        options.extend(self.selection.keys.first().map(|_| format!("--key {HIDDEN_KEY}")));
        options.extend(self.selection.ids.first().map(|_| "--id [id]".to_owned()));
        options.extend(self.outbox().map(|outbox| format!("--outbox {}", quoted(&outbox.to_string()))));
        let lists = [
            ("topic", self.selection.topics.as_slice()),
            ("type", self.selection.types.as_slice()),
            ("to", self.to.as_slice()),
            ("archive", self.archive.as_slice()),
            ("by", self.by.as_slice()),
            ("order-by", self.order_by.as_slice()),
        ];
        for (name, values) in lists {
            options.extend(values.iter().map(|value| format!("--{name} {}", quoted(value))));
        }
        options.extend(self.is_of_gap.then(|| "--gap".to_owned()));
        options.extend(self.includes_unproven.then(|| "--include-unproven".to_owned()));
        options.extend(self.skips_bad.then(|| "--skip-bad".to_owned()));
        options.join(" ")
    }
}

impl Progress {
    /// Returns the stored progress for `--resume`, and otherwise the start of a new replay.
    pub(super) async fn load(sql: &sql::Session, settings: &Settings, options: &Replay) -> Result<Self, SetupError> {
        let Selection { keys, ids, .. } = &options.request.selection;
        let count = keys.len() + ids.len();
        let Some(id) = options.resume else {
            let started_at = repair::now(sql).await?.to_rfc3339();
            let request = options.request.clone();
            return Ok(Self { request, key_count: count, started_at, position: Position::default() });
        };
        let stored = match RelayTable::History.is_usable(sql).await? {
            true => history::progress(sql, settings.name(), id).await?,
            false => None,
        };
        let failure = Problem::new(codes::REPLAY_NOT_RESUMABLE, format!("cannot resume replay {id}"));
        let failure = match stored.and_then(|json| serde_json::from_str::<Self>(&json).ok()) {
            Some(mut progress) if progress.key_count == count => {
                progress.request.selection.keys.clone_from(keys);
                progress.request.selection.ids.clone_from(ids);
                return Ok(progress);
            }
            Some(Self { key_count, .. }) => failure
                .cause(format!("it had {key_count} --key options or IDs, and this command has {count}"))
                .hint("pass the same keys again, because they are never stored"),
            None => failure
                .cause(format!("the relay {:?} has no unfinished replay that began with that ID", settings.name()))
                .hint(Hint::new("to list the replays, run: ").walpost("history")),
        };
        Err(CommandError::usage(failure).into())
    }

    pub(super) fn at(&self, position: Position) -> Self {
        Self { position, ..self.clone() }
    }

    /// Returns the next step after an interruption.
    pub(super) fn resume_hint(&self, id: Option<i64>) -> Hint {
        let Some(id) = id else { return "without walpost.history, the replay can only start over".into() };
        let mut keys: Vec<String> =
            self.request.selection.keys.iter().map(|key| format!(" --key {}", quoted(key))).collect();
        keys.extend(self.request.selection.ids.iter().map(|id| format!(" --id {}", quoted(id))));
        Hint::new("to resume after an interruption, run: ")
            .walpost(format!("replay --resume {id}{} --yes", keys.concat()))
    }
}
