//! Finds out whether a drop or an unmark comes in time, in WAL mode.
//!
//! The relay reads a mark once, and then retries the record until the destination answers. It does not store which
//! entries it has read. But it reads only those at the front of their queues, which are *within its reach*, and it
//! forgets them when it leaves the slot. While a relay is running, a drop of such an entry therefore waits for the
//! relay's answer, and an unmark leaves the entry alone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use walpost_core::codes;
use walpost_core::dlq::admin::{Filter, Listed, State};
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::rows::Reason;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::{inspect, repair};
use walpost_postgres::client::sql;

use super::UNUSED_ID;
use crate::backends::database::STATEMENT_TIMEOUT;
use crate::backends::dlq::Error;
use crate::backends::dlq_admin::AnyDlqAdmin;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::progress;

/// How long a drop waits for the relay's next answer, and how often it checks.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(10);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The most IDs that a message names.
const NAMED_IDS: usize = 10;

/// The most IDs that narrow a search, because the DLQ topic compares each entry with each of them.
const SEARCHED_IDS: usize = 1000;

type Ids = BTreeSet<i64>;

/// Checks whether a relay or a fill may be sending dead letters.
pub(super) struct RelayWatch<'a> {
    settings: &'a Settings,
    /// `None` if the database is unreachable, which does not stop a command on the DLQ topic.
    sql: Option<sql::Session>,
}

impl<'a> RelayWatch<'a> {
    pub(super) async fn open(settings: &'a Settings) -> Self {
        Self { settings, sql: settings.connect(STATEMENT_TIMEOUT).await.ok() }
    }

    /// Returns `false` only if the database shows that none is running.
    pub(super) async fn may_be_running(&self) -> bool {
        let Some(sql) = &self.sql else { return true };
        self.has_slot_user(sql).await.unwrap_or(true)
    }

    async fn has_slot_user(&self, sql: &sql::Session) -> Result<bool, PostgresError> {
        let slot = self.settings.slot();
        let is_streaming = inspect::slot_state(sql, slot).await?.is_some_and(|state| state.active_pid.is_some());
        Ok(is_streaming || repair::lock_holder(sql, slot).await?.is_some())
    }

    /// Returns the open entries that are within a relay's reach, in the queues that a filter can match.
    pub(super) async fn within_reach(&self, admin: &AnyDlqAdmin, filter: &Filter) -> Result<Ids, Error> {
        let is_parking = self.settings.dead_letter().policy().is_parking();
        let mut queues = BTreeMap::new();
        let mut ids = Ids::new();
        let examine = |entry: Listed| {
            let reason = entry.row_reason();
            // An unmarked parked entry has a time of marking only if an operator has stopped its automatic replay.
            let needs_operator = entry.state == State::Waiting
                && (reason == Reason::Failed
                    || (reason == Reason::BehindFailedRow && entry.stored.marked_at.is_some()));
            let mut is_blocked = needs_operator;
            if is_parking && entry.key.is_some() && !entry.is_in_topic_queue() {
                let new = if reason == Reason::Deferred { Queue::Deferred } else { Queue::Moving };
                let queue = queues.entry((entry.outbox, entry.route, entry.key)).or_insert(new);
                if needs_operator && *queue == Queue::Moving {
                    *queue = Queue::Blocked;
                }
                is_blocked |= *queue == Queue::Blocked;
            }
            if !is_blocked {
                ids.insert(entry.id);
            }
        };
        admin.visit(&whole_queues(filter, &State::OPEN), examine).await?;
        Ok(ids)
    }
}

/// What the entries of a queue so far mean for the next one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Queue {
    Moving,
    /// An entry waits for an operator.
    Blocked,
    /// Its first entry is deferred, so the relay carries out any drop in it at once.
    Deferred,
}

/// A drop whose entries were read before it marked them.
pub(super) struct PendingDrop<'a> {
    relay: RelayWatch<'a>,
    filter: Filter,
    selected: Ids,
    /// Those that were in a topic's queue.
    queued: Ids,
    /// The entries that the relay may have been sending then.
    reached: Ids,
}

impl<'a> PendingDrop<'a> {
    /// Reads the entries of a drop. If it names an ID or a key, it also answers for an earlier drop of those.
    pub(super) async fn read(settings: &'a Settings, admin: &AnyDlqAdmin, filter: &Filter) -> Result<Self, Error> {
        let mut filter = filter.clone();
        if filter.limit.is_none() && !filter.ids.is_empty() {
            filter.states.extend([State::Drop, State::Sent]);
        } else if filter.limit.is_none() && filter.key.is_some() {
            filter.states.push(State::Drop);
        }
        let entries = select(admin, &filter).await?;
        let queued = entries.iter().filter(|(_, entry)| entry.is_queued).map(|(id, _)| *id).collect();
        let selected = entries.into_keys().collect();
        let relay = RelayWatch::open(settings).await;
        let reached = relay.within_reach(admin, &filter).await?;
        Ok(Self { relay, filter, selected, queued, reached })
    }

    /// Waits until no attempt can start any more. Fails if an entry was sent, or may still be.
    pub(super) async fn confirm(&self, admin: &mut AnyDlqAdmin) -> Result<(), CommandError> {
        let unanswered = self.wait_for_relay(admin).await?;
        let mut sent_filter = whole_queues(&self.filter, &[]);
        if self.selected.len() <= SEARCHED_IDS {
            sent_filter.ids = self.selected.iter().copied().chain([UNUSED_ID]).collect();
        }
        // The relay deletes a row of a topic's queue once it has sent it.
        let mut sent = self.queued.clone();
        let examine = |entry: Listed| match entry.state {
            State::Sent => sent.extend(self.selected.get(&entry.id)),
            _ => drop(sent.remove(&entry.id)),
        };
        admin.visit(&sent_filter, examine).await?;
        // A relay that is busy with a replay reads no marks, but it cannot be sending an entry that was out of reach.
        let retried = &(&unanswered & &self.reached) - &sent;
        if retried.is_empty() {
            return if sent.is_empty() { Ok(()) } else { Err(already_sent(&sent)) };
        }
        let mut what = format!("it may be too late to drop {}", named(&retried));
        if !sent.is_empty() {
            what = format!("the relay has already published {}, and {what}", named(&sent));
        }
        let hint = Hint::new("restart the relay, which ends its retries, and then run: ")
            .walpost(format!("dlq drop --id {} --yes", first_ids(&retried).join(",")));
        let failure = Problem::new(codes::DLQ_TOO_LATE, what)
            .cause(format!("the relay may be retrying a replay, and has not confirmed the drop within {MAX_WAIT:?}"))
            .hint(hint);
        Err(CommandError::new(Exit::Findings, failure))
    }

    /// Returns the entries that are still within a running relay's reach when it has stopped answering.
    async fn wait_for_relay(&self, admin: &mut AnyDlqAdmin) -> Result<Ids, Error> {
        let _spinner = progress::wait("waiting for the relay");
        let mut fewest = usize::MAX;
        let mut answered_at = Instant::now();
        loop {
            let started_at = Instant::now();
            let is_running = self.relay.may_be_running().await;
            admin.catch_up().await?;
            if !is_running {
                return Ok(Ids::new());
            }
            let unanswered = &self.relay.within_reach(admin, &self.filter).await? & &self.selected;
            if unanswered.len() < fewest {
                fewest = unanswered.len();
                answered_at = Instant::now();
            }
            if unanswered.is_empty() || answered_at.elapsed() >= MAX_WAIT {
                return Ok(unanswered);
            }
            // Each round lists all open entries, so a large DLQ gets longer pauses.
            tokio::time::sleep(POLL_INTERVAL.max(4 * started_at.elapsed())).await;
        }
    }
}

/// An unmark whose entries were read before it changed them.
pub(super) struct PendingUnmark<'a> {
    relay: RelayWatch<'a>,
    /// The selected entries that are marked and within a relay's reach.
    reached: Ids,
    was_running: bool,
}

impl<'a> PendingUnmark<'a> {
    /// Reads the entries of an unmark, and takes those out of its filter that a running relay may have begun.
    pub(super) async fn read(settings: &'a Settings, admin: &AnyDlqAdmin, filter: &mut Filter) -> Result<Self, Error> {
        let relay = RelayWatch::open(settings).await;
        let selected = select(admin, filter).await?;
        let mut reached = relay.within_reach(admin, filter).await?;
        reached.retain(|id| selected.get(id).is_some_and(|entry| entry.state != State::Waiting));
        let was_running = relay.may_be_running().await;
        if was_running && !reached.is_empty() {
            // An empty list would match every dead letter.
            filter.ids = selected.into_keys().filter(|id| !reached.contains(id)).chain([UNUSED_ID]).collect();
        }
        Ok(Self { relay, reached, was_running })
    }

    /// Fails if a relay has started during the command, because it may have read the marks before they were removed.
    pub(super) async fn reject_new_relay(&self) -> Result<(), CommandError> {
        if self.was_running || self.reached.is_empty() || !self.relay.may_be_running().await {
            return Ok(());
        }
        Err(self.failure("a relay has started meanwhile, and may have begun the replay or drop"))
    }

    /// Fails if any entries were left out.
    pub(super) fn reject_begun(&self) -> Result<(), CommandError> {
        if !self.was_running || self.reached.is_empty() {
            return Ok(());
        }
        Err(self.failure("the running relay may have begun the replay or drop"))
    }

    fn failure(&self, cause: &str) -> CommandError {
        let hint = Hint::new("stop all instances, and run this command again for those that are still open");
        let failure = Problem::new(codes::DLQ_TOO_LATE, format!("it is too late to unmark {}", named(&self.reached)))
            .cause(cause)
            .hint(hint);
        CommandError::new(Exit::Findings, failure)
    }
}

/// Returns the error for dead letters that the relay has published before it read their drop.
pub(super) fn already_sent(ids: &Ids) -> CommandError {
    let failure = Problem::new(codes::DLQ_TOO_LATE, format!("it is too late to drop {}", named(ids)))
        .cause("the relay has already published each such event")
        .hint("undo its effects in the consumers");
    CommandError::new(Exit::Findings, failure)
}

struct Selected {
    state: State,
    is_queued: bool,
}

/// Returns the state of each entry that a filter selects.
async fn select(admin: &AnyDlqAdmin, filter: &Filter) -> Result<BTreeMap<i64, Selected>, Error> {
    let limit = filter.limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
    let mut states = BTreeMap::new();
    let keep = |entry: Listed| {
        if states.len() < limit {
            states.insert(entry.id, Selected { state: entry.state, is_queued: entry.is_in_topic_queue() });
        }
    };
    admin.visit(filter, keep).await?;
    Ok(states)
}

/// Returns a filter for the entries in these states, in all queues of which `filter` can match an entry.
fn whole_queues(filter: &Filter, states: &[State]) -> Filter {
    Filter { outbox: filter.outbox.clone(), key: filter.key.clone(), states: states.to_vec(), ..Filter::default() }
}

fn first_ids(ids: &Ids) -> Vec<String> {
    ids.iter().take(NAMED_IDS).map(i64::to_string).collect()
}

fn named(ids: &Ids) -> String {
    let list = first_ids(ids).join(", ");
    match ids.len() {
        1 => format!("dead letter {list}"),
        count if count <= NAMED_IDS => format!("dead letters {list}"),
        count => format!("dead letters {list} and {} more", count - NAMED_IDS),
    }
}
