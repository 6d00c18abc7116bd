//! Answers from the database whether the events of one moment are settled. `status`, `wait` and `run --drain` use it.
//!
//! A [`Watch`] looks only for the oldest unsettled event, so a large backlog costs no more than a small one.

mod dead_letters;
mod slot;

use crate::operations::pausing;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;
use walpost_core::time::Timestamp;

pub(crate) use dead_letters::OpenDeadLetters;
use slot::SlotWatch;
use tokio::time::{Instant, sleep};
use walpost_core::dlq::deferral::Deferred;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::protocol::lsn::Lsn;
use walpost_postgres::admin::inspect::slot_state;
use walpost_postgres::client::sql;
use walpost_postgres::poll::PolledTable;
use walpost_postgres::poll::progress::Committed;
use walpost_postgres::retention::other_relays::has_live_pollers;

use crate::backends::database::STATEMENT_TIMEOUT;
use crate::backends::dlq_admin::AnyDlqAdmin;
use crate::config::Settings;
use crate::operations::error::SetupError;
use crate::operations::setting_up::polled::Polled;

/// The pause between two looks is at least this long, and `PAUSE_FACTOR` times as long as the last look.
const MIN_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_millis(500);
const PAUSE_FACTOR: u32 = 4;

/// Follows the events that were committed when it first reached the database. It changes no table.
pub(crate) struct Watch {
    settings: Settings,
    sql: Option<sql::Session>,
    source: Option<Source>,
    /// The position before which the checkpoint shows all events as settled.
    checkpoint: Lsn,
    dlq: Option<AnyDlqAdmin>,
    /// The number of marked dead letters at the last look.
    marked: u64,
    last_duration: Duration,
    created_at: Instant,
    is_observer: bool,
}

enum Source {
    Slot(Box<SlotWatch>),
    Table { table: Box<PolledTable>, committed: Committed, first_ids: Vec<i64> },
}

/// The state of the watched events.
#[derive(Debug, Clone)]
pub(crate) struct Look {
    /// Whether the oldest events have been settled since the previous look.
    pub(crate) has_advanced: bool,
    /// `None` if all are settled.
    pub(crate) oldest: Option<Unsettled>,
}

/// The oldest work that is left.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Unsettled {
    /// An event in the slot. If its progress is hidden, it is in a large transaction, and the relay does not record how
    /// far it has come.
    Event {
        commit_lsn: Lsn,
        age: Duration,
        hides_progress: bool,
    },
    /// A row of the polled table.
    Row(i64),
    Backfill,
    /// Dead letters that an operator has marked to be replayed or dropped.
    Marks,
    /// Rows that wait in the DLQ for their route to open.
    Deferred(Deferred),
    /// The slot has unconfirmed WAL, which was not decoded for the reason on this line.
    Unknown(Hint),
}

impl Watch {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            settings: settings.without_transforms(),
            sql: None,
            source: None,
            checkpoint: Lsn::INVALID,
            dlq: None,
            marked: 0,
            last_duration: Duration::ZERO,
            created_at: Instant::now(),
            is_observer: false,
        }
    }

    /// Says whether the role is another one than the relay's, and may only read its tables.
    pub(crate) fn for_observer(self, is_observer: bool) -> Self {
        Self { is_observer, ..self }
    }

    /// Counts the events before a checkpoint as settled. The slot may be behind it.
    pub(crate) fn skip_to(&mut self, checkpoint: Lsn) {
        self.checkpoint = checkpoint;
    }

    /// Returns the WAL position before which the watched events have committed.
    pub(crate) fn end(&self) -> Option<Lsn> {
        match &self.source {
            Some(Source::Slot(slot)) => Some(slot.end),
            _ => None,
        }
    }

    /// Opens a new session. The first success decides which events are watched.
    pub(crate) async fn connect(&mut self) -> Result<&sql::Session, SetupError> {
        self.sql = None;
        let sql = self.take_session().await?;
        Ok(self.sql.insert(sql))
    }

    /// Returns whether a relay reads the slot or the table.
    pub(crate) async fn is_connected(&mut self) -> Result<bool, SetupError> {
        let sql = self.take_session().await?;
        let is_connected = match &self.source {
            Some(Source::Table { table, .. }) => has_live_pollers(&sql, &table.outbox().table).await?,
            _ => slot_state(&sql, self.settings.slot()).await?.is_some_and(|slot| slot.active_pid.is_some()),
        };
        self.sql = Some(sql);
        Ok(is_connected)
    }

    /// Looks at the events. `own` is the durable position of the relay in this process, if it streams.
    ///
    /// After an error, the next call reconnects, because a failover may have made the server a standby.
    pub(crate) async fn look(&mut self, own: Option<Lsn>) -> Result<Look, SetupError> {
        let started_at = Instant::now();
        let sql = self.take_session().await?;
        let look = match &mut self.source {
            Some(Source::Slot(slot)) => slot.look(&sql, &self.settings, self.checkpoint, own).await?,
            Some(Source::Table { table, committed, first_ids }) => {
                // Retries change which rows come first, so other IDs alone are no progress.
                let has_advanced = Committed::has_settled_any(&sql, table, first_ids).await?;
                *first_ids = committed.first_unsettled(&sql, table).await?;
                Look { has_advanced, oldest: first_ids.first().copied().map(Unsettled::Row) }
            }
            None => Look { has_advanced: false, oldest: None },
        };
        self.sql = Some(sql);
        self.last_duration = started_at.elapsed();
        Ok(look)
    }

    /// Like [`look`](Self::look), but also waits for the replays and drops that were requested.
    pub(crate) async fn look_with_marks(&mut self, own: Option<Lsn>) -> Result<(Look, OpenDeadLetters), SetupError> {
        let mut look = self.look(own).await?;
        let mut open = OpenDeadLetters::default();
        if look.oldest.is_none() {
            open = self.dead_letters().await?;
            look.oldest =
                open.deferred.clone().map(Unsettled::Deferred).or(open.is_changing.then_some(Unsettled::Marks));
            look.has_advanced |= open.marked < std::mem::replace(&mut self.marked, open.marked);
        }
        Ok((look, open))
    }

    /// Fails if the events that are left cannot be published before an operator ends a pause.
    pub(crate) async fn refuse_pause(&mut self, oldest: &Unsettled) -> Result<(), SetupError> {
        let sql = self.take_session().await?;
        let pauses = pausing::load(&sql, &self.settings).await?;
        let topics = match (&self.source, oldest) {
            _ if pauses.topics.is_empty() => Vec::new(),
            (Some(Source::Table { table, .. }), _) => table.paused_topics(&sql, &pauses.paused()).await?,
            (_, Unsettled::Deferred(_)) => OpenDeadLetters::deferred_topics(&sql, &self.settings).await?,
            _ => Vec::new(),
        };
        self.sql = Some(sql);
        let is_awaited = |topic: &str| topics.iter().any(|awaited| **awaited == *topic);
        match pauses.all().find(|(topic, _)| topic.is_none_or(is_awaited)) {
            Some((topic, pause)) => Err(pausing::refusal(topic, pause).into()),
            None => Ok(()),
        }
    }

    /// Returns the ID of each dead letter that waits for an operator, with that of its event. In poll mode, `before` is
    /// compared with the time of the row.
    pub(crate) async fn undecided(
        &mut self,
        before: Option<Timestamp>,
    ) -> Result<BTreeMap<i64, Option<String>>, SetupError> {
        let sql = self.take_session().await?;
        let undecided = match &self.source {
            Some(Source::Table { table, .. }) => dead_letters::undecided_rows(&sql, table, before).await?,
            _ => dead_letters::undecided_entries(&self.settings, before).await?,
        };
        self.sql = Some(sql);
        Ok(undecided)
    }

    pub(crate) async fn dead_letters(&mut self) -> Result<OpenDeadLetters, SetupError> {
        let sql = self.take_session().await?;
        let open = match &self.source {
            Some(Source::Table { table, .. }) => OpenDeadLetters::in_table(&sql, table).await?,
            _ => OpenDeadLetters::in_dlq(&sql, &mut self.dlq, &self.settings).await?,
        };
        self.sql = Some(sql);
        Ok(open)
    }

    /// In poll mode, returns why the first row that waits for a retry has failed.
    pub(crate) async fn retry_reason(&mut self) -> Result<Option<Problem>, SetupError> {
        let sql = self.take_session().await?;
        let Some(Source::Table { table, .. }) = &self.source else { return Ok(None) };
        let Some(polled) = Polled::of(&self.settings) else { return Ok(None) };
        let reasons = table.retry_reasons(&sql).await?;
        Ok(reasons.first().map(|first| polled.retry_problem(first)))
    }

    /// Waits until the next look is due. The first ones come sooner, so that they prolong a short wait by only a tenth.
    pub(crate) async fn pause(&self) {
        let pause = (self.last_duration * PAUSE_FACTOR).clamp(MIN_PAUSE, MAX_PAUSE);
        sleep(pause.min(self.created_at.elapsed() / 10)).await;
    }

    async fn take_session(&mut self) -> Result<sql::Session, SetupError> {
        let sql = match self.sql.take() {
            Some(sql) => sql,
            None => {
                let mut sql = self.settings.connect(STATEMENT_TIMEOUT).await?;
                if self.is_observer {
                    sql.become_observer();
                }
                sql.keep_facts();
                sql
            }
        };
        if self.source.is_none() {
            self.source = Some(match Polled::of(&self.settings) {
                Some(polled) => {
                    let table = Box::new(polled.open(&sql, None).await?);
                    let committed = Committed::now(&sql, &table).await?;
                    Source::Table { table, committed, first_ids: Vec::new() }
                }
                None => Source::Slot(Box::new(SlotWatch::start(&sql).await?)),
            });
        }
        Ok(sql)
    }
}

/// Describes a slot or a table that nothing reads. A poller gives up its leases while its sink is unreachable.
pub(crate) fn no_relay(settings: &Settings) -> &'static str {
    if settings.is_polling() { "no relay is connected, or none can reach its sink" } else { "no relay is connected" }
}

impl Unsettled {
    /// Returns the line that `Display` writes, with its commands still typed.
    pub(crate) fn to_line(&self) -> Hint {
        match self {
            Self::Event { age, .. } => {
                Hint::new(format!("the oldest pending event was committed {} s ago", age.as_secs()))
            }
            Self::Row(id) => Hint::new(format!("row {id} is not published yet")),
            Self::Backfill => Hint::new("a backfill has not finished"),
            Self::Marks => Hint::new("dead letters are marked to be replayed or dropped"),
            Self::Deferred(deferred) => Hint::new("events are deferred: ").append(deferred.problem().to_line()),
            Self::Unknown(line) => line.clone(),
        }
    }
}

impl fmt::Display for Unsettled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_line().fmt(f)
    }
}
