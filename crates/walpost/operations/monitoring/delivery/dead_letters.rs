//! Finds the dead letters that keep events from being published, in both modes.

use crate::exit::CommandError;
use crate::operations::rows::dead_letters::Heads;
use std::collections::BTreeMap;
use std::sync::Arc;
use walpost_core::dlq::admin::Listed;
use walpost_core::dlq::admin::TimeBound;
use walpost_core::rows::Name;
use walpost_core::time::Timestamp;
use walpost_postgres::dlq::deferred::WaitingRows;

use walpost_core::codes;
use walpost_core::dlq::admin::{Affected, CauseKind, Filter, Selection, State};
use walpost_core::dlq::deferral::Deferred;
use walpost_core::problem::Problem;
use walpost_postgres::client::sql;
use walpost_postgres::dlq::admin::tally;
use walpost_postgres::poll::PolledTable;

use crate::backends::dlq_admin::AnyDlqAdmin;
use crate::config::Settings;
use crate::operations::error::SetupError;

/// The most dead letters that a message names.
const NAMED: u16 = 5;

/// The dead letters that wait for an operator.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct OpenDeadLetters {
    pub(crate) count: u64,
    /// The ID of the first ones, and the ID of their events.
    first: Vec<(i64, Option<String>)>,
    /// The number of those that the relay has yet to replay or drop.
    pub(super) marked: u64,
    /// Whether the relay can process a mark, or an open Kafka transaction hides some.
    pub(super) is_changing: bool,
    /// What a deferred row waits for, if there is one.
    pub(super) deferred: Option<Deferred>,
}

impl OpenDeadLetters {
    pub(super) async fn in_table(sql: &sql::Session, table: &PolledTable) -> Result<Self, SetupError> {
        let causes = CauseKind::ALL.iter().copied().filter(|cause| *cause != CauseKind::Parked).collect();
        let filter = Filter { causes, limit: Some(NAMED.into()), ..Filter::default() };
        let table = table.without_retrying();
        let (count, _) = table.count_blocking(sql, &Filter::default()).await?;
        let first = table.blocking(sql, &filter).await?.into_iter().map(|row| (row.id, row.event_id)).collect();
        Ok(Self { count, first, ..Self::default() })
    }

    /// `open` keeps the DLQ open between calls, because reading a topic takes long.
    pub(super) async fn in_dlq(
        sql: &sql::Session,
        open: &mut Option<AnyDlqAdmin>,
        settings: &Settings,
    ) -> Result<Self, SetupError> {
        if !settings.dead_letter().is_used_table() {
            return Self::count(open, settings).await;
        }
        // Deferred rows come and go between the queries, so they are ruled out both before and after a count.
        if let Some(deferred) = Self::deferred(sql, settings).await? {
            return Ok(deferred);
        }
        let found = Self::count(open, settings).await?;
        Ok(Self::deferred(sql, settings).await?.unwrap_or(found))
    }

    /// Returns the rows that leave the DLQ without an operator, if there are any.
    async fn deferred(sql: &sql::Session, settings: &Settings) -> Result<Option<Self>, SetupError> {
        let routes = tally(sql, settings.name()).await.map_err(|error| SetupError::Dlq(error.into()))?.routes;
        let marked = routes.iter().map(|route| route.rows).sum();
        let reasons = routes.iter().filter_map(|route| Deferred::from_stored(route.reason.as_deref()?));
        // A closed topic says most about why they wait, and a paused one least.
        let deferred = reasons.min_by_key(|reason| (reason.is_paused(), matches!(reason, Deferred::Behind { .. })));
        Ok((marked > 0).then(|| Self { marked, is_changing: true, deferred, ..Self::default() }))
    }

    /// Returns the topics for which rows are deferred.
    pub(super) async fn deferred_topics(sql: &sql::Session, settings: &Settings) -> Result<Vec<Arc<str>>, SetupError> {
        let routes = tally(sql, settings.name()).await.map_err(|error| SetupError::Dlq(error.into()))?.routes;
        let topic = |route: &WaitingRows| Deferred::from_stored(route.reason.as_deref()?)?.problem().topic;
        Ok(routes.iter().filter_map(topic).collect())
    }

    /// Returns these dead letters, each with the ID of its event.
    pub(crate) fn of(entries: BTreeMap<i64, Option<String>>) -> Self {
        Self { count: entries.len() as u64, first: entries.into_iter().take(NAMED.into()).collect(), ..Self::default() }
    }

    async fn count(open: &mut Option<AnyDlqAdmin>, settings: &Settings) -> Result<Self, SetupError> {
        if !settings.dead_letter().is_used() {
            return Ok(Self::default());
        }
        let admin = match open.take() {
            Some(mut admin) => admin.catch_up().await.map(|()| admin)?,
            None => AnyDlqAdmin::open(settings).await?,
        };

        // A failed replay makes its dead letter wait again, so the marked ones are counted first.
        let marked = admin.count(&with_states(&[State::Replay, State::Drop])).await?.unsigned_abs();
        let waiting = with_states(&[State::Waiting]);
        let unreadable = admin.unreadable();
        let count = admin.count(&waiting).await?.unsigned_abs() + unreadable.len() as u64;
        let listed = admin.list(&Filter { limit: Some(NAMED.into()), ..waiting }, -1).await?;
        let named = listed.into_iter().map(|entry| (entry.id, entry.event_id));
        let first = named.chain(unreadable.iter().map(|entry| (entry.id, None))).take(NAMED.into()).collect();
        let can_proceed = marked > 0
            && (count == 0 || !settings.dead_letter().policy().is_parking() || has_unblocked_mark(&admin).await?);
        let is_changing = can_proceed || (admin.is_incomplete() && unreadable.is_empty());
        *open = Some(admin);
        Ok(Self { count, first, marked, is_changing, deferred: None })
    }

    /// Names the dead letters, if there are any.
    pub(crate) fn problem(&self) -> Option<Problem> {
        let name = |(id, event_id): &(i64, Option<String>)| match event_id {
            Some(event_id) => format!("{id} (event {event_id:?})"),
            None => id.to_string(),
        };
        let names: Vec<String> = self.first.iter().map(name).collect();
        let what = match self.count {
            0 => return None,
            1 => format!("the dead letter {} is open", names.join("")),
            count => format!("{count} dead letters are open, and the first have the IDs {}", names.join(", ")),
        };
        Some(Problem::new(codes::DEAD_LETTERS_OPEN, what))
    }
}

pub(super) async fn undecided_rows(
    sql: &sql::Session,
    table: &PolledTable,
    until: Option<Timestamp>,
) -> Result<BTreeMap<i64, Option<String>>, SetupError> {
    if until.is_some() && !table.has_time() {
        let problem = Problem::new(codes::TIME_COLUMN_NEEDED, "ignoring dead letters by their age needs a time column");
        return Err(CommandError::usage(problem.hint("set outbox.time_column")).into());
    }
    let rows = table
        .without_retrying()
        .blocking(sql, &Filter { until: until.map(TimeBound::At), ..Filter::default() })
        .await?;
    Ok(rows.into_iter().map(|row| (row.id, row.event_id)).collect())
}

pub(super) async fn undecided_entries(
    settings: &Settings,
    until: Option<Timestamp>,
) -> Result<BTreeMap<i64, Option<String>>, SetupError> {
    let mut entries = BTreeMap::new();
    if !settings.dead_letter().is_used() {
        return Ok(entries);
    }
    let admin = AnyDlqAdmin::open(settings).await?;
    let mut heads = Heads::default();
    let add = |mut entry: Listed| {
        heads.pass_on_reason(&mut entry);
        if matches!(entry.name(), Name::Failed | Name::Parked) {
            entries.insert(entry.id, entry.event_id);
        }
    };
    admin.visit(&Filter { until: until.map(TimeBound::At), is_by_key: true, ..with_states(&State::OPEN) }, add).await?;
    entries.extend(admin.unreadable().iter().map(|entry| (entry.id, None)));
    Ok(entries)
}

fn with_states(states: &[State]) -> Filter {
    Filter { states: states.to_vec(), ..Filter::default() }
}

/// Returns whether a dead letter is to be dropped, or to be replayed with no waiting one before it in its key.
async fn has_unblocked_mark(admin: &AnyDlqAdmin) -> Result<bool, SetupError> {
    let keys =
        async |state| admin.preview(&Selection { filter: with_states(&[state]), with_those_behind: false }).await;
    let replayed = keys(State::Replay).await?;
    let waiting = keys(State::Waiting).await?;
    let first_waiting: BTreeMap<_, _> = waiting.iter().map(|key| ((&key.outbox, &key.key), key.first)).collect();
    let is_unblocked = |key: &Affected| {
        key.in_front == 0 || first_waiting.get(&(&key.outbox, &key.key)).is_none_or(|first| key.first < *first)
    };
    Ok(replayed.iter().any(is_unblocked) || admin.count(&with_states(&[State::Drop])).await? > 0)
}
