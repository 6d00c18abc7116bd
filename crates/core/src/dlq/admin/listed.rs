//! An event that `walpost dlq` lists, and what it waits for. Both stores and poll mode decode their rows to this type.

use std::time::Duration;

use super::{CauseKind, State};
use crate::dlq::deferral::Deferred;
use crate::protocol::lsn::Lsn;
use crate::rows::{Name, Reason};
use crate::table::TableName;
use crate::time::Timestamp;

/// What an open entry waits for, apart from an operator's mark.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wait {
    /// An operator, because it has failed.
    Failed,
    /// The relay's next attempt. Only a polled row does that.
    Retrying,
    /// A closed route or a paused topic, in the DLQ.
    Deferred(Deferred),
    /// A paused topic, in a polled table.
    Paused(Deferred),
    /// An earlier event with the same key.
    Parked,
}

impl Wait {
    /// Decodes the cause and the reason that a DLQ stores.
    #[must_use]
    pub fn of_dead_letter(cause: CauseKind, reason: Option<&str>) -> Self {
        match reason.and_then(Deferred::from_stored) {
            Some(deferred) => Self::Deferred(deferred),
            None if cause == CauseKind::Parked => Self::Parked,
            None => Self::Failed,
        }
    }
}

/// A dead letter's metadata, without its content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed<S = Stored> {
    /// Its ID.
    pub id: i64,
    /// Whether it is marked, or has ended.
    pub state: State,
    /// What it waits for.
    pub wait: Wait,
    /// Why it was dead-lettered.
    pub cause: CauseKind,
    /// The error message, unless it is only parked.
    pub reason: Option<String>,
    /// The number of attempts.
    pub attempts: i64,
    /// The outbox.
    pub outbox: TableName,
    /// The event ID.
    pub event_id: Option<String>,
    /// The value that selects the topic. A DLQ stores a parked row under the route of the dead letter that it follows,
    /// so that both are in one queue.
    pub route: Option<String>,
    /// The key's text.
    pub key: Option<String>,
    /// The topic, if the row has one.
    pub topic: Option<String>,
    /// The time since it was dead-lettered. For a polled row, the time since its insert, if a column has that.
    pub age: Option<Duration>,
    /// What only a DLQ knows.
    pub stored: S,
}

/// A dead, retrying, paused or parked row of a polled table. It has no mark, so its state is [`State::Waiting`].
pub type PolledRow = Listed<()>;

/// What a DLQ stores about an entry, beyond what a polled table has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// The timeline of its transaction.
    pub timeline: i64,
    /// The commit LSN of its transaction.
    pub commit_lsn: Lsn,
    /// The index of its insert in the transaction.
    pub ordinal: i64,
    /// The commit time.
    pub commit_time: Timestamp,
    /// When it was dead-lettered.
    pub first_at: Timestamp,
    /// When it was last tried.
    pub last_at: Timestamp,
    /// Who marked it last.
    pub marked_by: Option<String>,
    /// When it was last marked.
    pub marked_at: Option<Timestamp>,
    /// When it was sent or dropped.
    pub ended_at: Option<Timestamp>,
    /// Its size in bytes.
    pub bytes: i64,
}

impl Listed {
    /// Returns whether it is a row of a [topic's queue](crate::dlq::topic_queue).
    #[must_use]
    pub fn is_in_topic_queue(&self) -> bool {
        self.attempts == 0 && self.deferred().is_some() && State::OPEN.contains(&self.state)
    }
}

impl<S> Listed<S> {
    /// Returns the closed route or the paused topic that it waits for.
    #[must_use]
    pub fn deferred(&self) -> Option<&Deferred> {
        match &self.wait {
            Wait::Deferred(deferred) | Wait::Paused(deferred) => Some(deferred),
            Wait::Failed | Wait::Retrying | Wait::Parked => None,
        }
    }

    /// Replaces the reason of a dead letter, and with it what the entry waits for.
    pub fn set_reason(&mut self, reason: String) {
        self.wait = Wait::of_dead_letter(self.cause, Some(&reason));
        self.reason = Some(reason);
    }

    /// Returns what it says about its outbox row.
    #[must_use]
    pub fn row_reason(&self) -> Reason {
        match (self.state, &self.wait) {
            (State::Sent, _) => Reason::Settled,
            (State::Dropped, _) => Reason::Dropped,
            (_, Wait::Failed) => Reason::Failed,
            (_, Wait::Retrying) => Reason::Retrying,
            (_, Wait::Deferred(_) | Wait::Paused(_)) => Reason::Deferred,
            (_, Wait::Parked) => Reason::BehindFailedRow,
        }
    }

    /// Returns what people read for its state.
    #[must_use]
    pub fn name(&self) -> Name {
        match (self.state, &self.wait) {
            (State::Drop, _) => Name::Dropping,
            (State::Replay, Wait::Failed | Wait::Parked) => Name::Replaying,
            _ => self.row_reason().name(),
        }
    }

    /// Returns its `state` in JSON.
    #[must_use]
    pub fn state_word(&self) -> &'static str {
        match self.wait {
            Wait::Retrying => "retrying",
            Wait::Paused(_) => "paused",
            Wait::Failed | Wait::Deferred(_) | Wait::Parked => self.state.word(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFERRED: &str = "[row_deferred] the topic \"orders\" is closed: [topic_missing] no such topic";

    fn entry(state: State, cause: CauseKind, reason: Option<&str>) -> PolledRow {
        Listed {
            id: 1,
            state,
            wait: Wait::of_dead_letter(cause, reason),
            cause,
            reason: reason.map(str::to_owned),
            attempts: 1,
            outbox: TableName { schema: "public".to_owned(), table: "outbox".to_owned() },
            event_id: None,
            route: None,
            key: None,
            topic: None,
            age: None,
            stored: (),
        }
    }

    #[test]
    fn the_name_follows_from_the_mark_and_the_wait() {
        for (state, cause, reason, name) in [
            (State::Waiting, CauseKind::Row, Some("bad"), Name::Failed),
            (State::Waiting, CauseKind::Route, Some("[topic_missing] no such topic"), Name::Failed),
            (State::Waiting, CauseKind::Route, Some(DEFERRED), Name::Deferred),
            (State::Waiting, CauseKind::Parked, None, Name::Parked),
            (State::Replay, CauseKind::Parked, None, Name::Replaying),
            (State::Replay, CauseKind::Route, Some(DEFERRED), Name::Deferred),
            (State::Drop, CauseKind::Route, Some(DEFERRED), Name::Dropping),
            (State::Sent, CauseKind::Row, Some("bad"), Name::Published),
            (State::Dropped, CauseKind::Parked, None, Name::Dropped),
        ] {
            let entry = entry(state, cause, reason);
            assert_eq!((entry.name(), entry.state_word()), (name, state.word()), "{entry:?}");
        }
    }

    #[test]
    fn a_parked_row_is_deferred_by_the_reason_of_the_row_before_it() {
        let mut parked = entry(State::Waiting, CauseKind::Parked, None);
        parked.set_reason("nothing is before it".to_owned());
        assert_eq!(parked.wait, Wait::Parked);
        parked.set_reason(DEFERRED.to_owned());
        assert_eq!(parked.deferred().map(Deferred::route), Some("the topic \"orders\""));
    }
}
