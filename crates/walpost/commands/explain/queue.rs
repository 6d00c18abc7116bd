//! Finds the entries that `walpost dlq` lists for an event, in both modes.

use std::collections::BTreeMap;

use walpost_core::codes::{self, Code};
use walpost_core::dlq::admin::{CauseKind, Filter, Listed, State};
use walpost_core::dlq::deferral::Deferred;
use walpost_core::rows::{self, Name, Reason};
use walpost_core::table::TableName;
use walpost_postgres::client::sql;
use walpost_postgres::poll::PolledTable;

use super::answer::Answer;
use super::{Row, Sought};
use crate::backends::dlq_admin::AnyDlqAdmin;
use crate::compare::label;
use crate::config::Settings;
use crate::hint::command;
use crate::operations::error::SetupError;
use crate::operations::rows::dead_letters::Heads;
use crate::operations::setting_up::polled::Polled;

pub(super) struct Queue<'a> {
    store: Store<'a>,
    /// The result of [`Queue::blocker`] for each key and route, because a key can have thousands of parked rows.
    blockers: BTreeMap<(Option<String>, Option<String>), Option<i64>>,
}

#[allow(clippy::large_enum_variant, reason = "a command has one")]
enum Store<'a> {
    None,
    Dlq(AnyDlqAdmin),
    Polled(&'a sql::Session, PolledTable),
}

/// A dead letter, or a polled row that has failed or is parked.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub(super) id: i64,
    pub(super) outbox: TableName,
    pub(super) event_id: String,
    pub(super) reason: Reason,
    pub(super) name: Name,
    key: Option<String>,
    route: Option<String>,
    topic: Option<String>,
    /// Its last error, which may quote the payload.
    error: Option<String>,
    deferred: Option<Deferred>,
    /// What an operator has requested, until the relay has done it.
    mark: Option<State>,
}

impl<'a> Queue<'a> {
    pub(super) async fn open(
        sql: &'a sql::Session,
        settings: &Settings,
        dlq: Option<AnyDlqAdmin>,
    ) -> Result<Self, SetupError> {
        let store = match Polled::of(settings) {
            Some(polled) => Store::Polled(sql, polled.open(sql, None).await?),
            None => dlq.map_or(Store::None, Store::Dlq),
        };
        Ok(Self { store, blockers: BTreeMap::new() })
    }

    /// Returns the entries of an ID or a key, in the order of their own IDs.
    pub(super) async fn entries(&self, sought: Sought<'_>, rows: &[Row<'_>]) -> Result<Vec<Entry>, SetupError> {
        let Filter { mut key, event_id: id, .. } = filter_of(sought, rows);
        if id.is_some() && matches!(self.store, Store::Dlq(_)) {
            // Only the other entries of its key show what a parked one waits for.
            let mut found = Vec::new();
            self.visit(&Filter { event_id: id.clone(), ..Filter::default() }, |entry| found.push(entry)).await?;
            found.retain(|entry| id.as_ref() == Some(&entry.event_id));
            match found.as_slice() {
                all if all.iter().all(|entry| entry.reason != Reason::BehindFailedRow) => return Ok(found),
                [only] => key.clone_from(&only.key),
                _ => {}
            }
        }
        let mut entries = Vec::new();
        let keep = |entry: Entry| {
            if id.as_ref().is_none_or(|id| *id == entry.event_id) {
                entries.push(entry);
            }
        };
        self.visit(&Filter { key, ..Filter::default() }, keep).await?;
        Ok(entries)
    }

    /// Adds what an entry knows, and the failed row that parks it.
    pub(super) async fn describe(&mut self, entry: &Entry, answer: &mut Answer) -> Result<(), SetupError> {
        answer.dead_letter = Some(entry.id);
        answer.name = entry.name;
        answer.topic = entry.topic.clone().or(answer.topic.take());
        if entry.reason == Reason::Deferred
            && entry.mark != Some(State::Drop)
            && let Some(deferred) = &entry.deferred
            && let Some(cause) = short_cause(deferred)
        {
            // A polled row stays in its table.
            let state = if matches!(self.store, Store::Polled(..)) { &entry.name.to_string() } else { &answer.reason };
            answer.reason = format!("{state}, waiting for {} ({cause})", deferred.route());
            answer.next = Some(command("status"));
            return Ok(());
        }
        match entry.reason.state() {
            rows::State::Dead | rows::State::Pending => {
                if let Some((code, _)) = entry.error.as_deref().and_then(Code::of_stored) {
                    answer.reason = format!("{} ({})", answer.reason, code.name());
                }
                answer.next = Some(command(&format!("dlq show {}", entry.id)));
            }
            rows::State::Parked => {
                answer.blocked_by = self.blocker(entry).await?;
                answer.next =
                    Some(command(&answer.blocked_by.map_or("dlq list".to_owned(), |id| format!("dlq show {id}"))));
            }
            _ => {}
        }
        if let Some(mark) = entry.mark {
            answer.reason = format!("{}; marked for {}, which needs a running relay", answer.reason, mark.word());
            answer.next = Some(command("status"));
        }
        Ok(())
    }

    /// Returns the first failed row of a key, and prefers one with the same route.
    async fn blocker(&mut self, parked: &Entry) -> Result<Option<i64>, SetupError> {
        let key_and_route = (parked.key.clone(), parked.route.clone());
        if let Some(known) = self.blockers.get(&key_and_route) {
            return Ok(*known);
        }
        let causes = CauseKind::ALL.iter().copied().filter(|cause| *cause != CauseKind::Parked).collect();
        let filter = Filter {
            key: parked.key.clone(),
            causes,
            states: State::OPEN.to_vec(),
            is_by_key: true,
            ..Filter::default()
        };
        let mut failed = Vec::new();
        let keep =
            |entry: Entry| failed.extend((entry.key == parked.key).then(|| (entry.route != parked.route, entry.id)));
        self.visit(&filter, keep).await?;
        let first = failed.into_iter().min().map(|(_, id)| id);
        self.blockers.insert(key_and_route, first);
        Ok(first)
    }

    async fn visit(&self, filter: &Filter, mut visit: impl FnMut(Entry)) -> Result<(), SetupError> {
        match &self.store {
            Store::None => {}
            Store::Dlq(admin) => {
                let mut heads = Heads::default();
                let explain = |mut listed: Listed| {
                    heads.pass_on_reason(&mut listed);
                    visit(Entry::of(listed));
                };
                admin.visit(filter, explain).await?;
            }
            Store::Polled(sql, table) => {
                for row in table.blocking_as_long_read(sql, filter).await? {
                    visit(Entry::of(row));
                }
            }
        }
        Ok(())
    }
}

/// Returns the filter for the entries of an ID or a key.
pub(super) fn filter_of(sought: Sought<'_>, rows: &[Row<'_>]) -> Filter {
    match sought {
        Sought::Key(key) => Filter { key: Some(key.to_owned()), ..Filter::default() },
        // The row has the spelling that a dead letter has.
        Sought::Id(id) => {
            let event_id = rows.first().map_or_else(|| label(id.as_bytes()), |row| row.event_id.clone());
            Filter { event_id: Some(event_id), ..Filter::default() }
        }
    }
}

/// Names why a route is closed. A row that only follows one that is being sent has no such cause.
fn short_cause(deferred: &Deferred) -> Option<String> {
    match deferred {
        Deferred::Route { cause, .. } if cause.what.is_empty() => None,
        Deferred::Route { cause, .. } => Some(cause.code.name().to_owned()),
        Deferred::Behind { is_limited, .. } => is_limited.then(|| codes::TOPIC_RATE_LIMITED.name().to_owned()),
        Deferred::Unlisted { .. } => deferred.problem().cause.map(|cause| cause.to_string()),
    }
}

impl Entry {
    fn of<S>(listed: Listed<S>) -> Self {
        Self {
            reason: listed.row_reason(),
            name: listed.name(),
            deferred: listed.deferred().cloned(),
            mark: Some(listed.state).filter(|state| matches!(state, State::Replay | State::Drop)),
            id: listed.id,
            outbox: listed.outbox,
            event_id: listed.event_id.unwrap_or_default(),
            key: listed.key,
            route: listed.route,
            topic: listed.topic,
            error: listed.reason,
        }
    }
}
