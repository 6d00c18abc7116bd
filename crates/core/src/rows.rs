//! The answers about an outbox row that all commands share: what became of it, and what shows its order.

/// What became of a row, for one relay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// The relay will publish it, or has not confirmed it yet.
    Pending,
    /// The destination has acknowledged it.
    Published,
    /// It failed, and waits for an operator.
    Dead,
    /// It waits behind a failed row with the same key.
    Parked,
    /// An operator decided that it is never published.
    Dropped,
    /// Like `Dropped`, and its dead letter was deleted.
    Erased,
    /// It is not meant for this relay.
    Filtered,
    /// Nothing shows whether it was published.
    Unproven,
}

/// What people read for the state of an event, in every command, on the status page and in the log. JSON keeps the
/// released words of [`State`] and of the DLQ, which do not show whether an event goes out by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Name {
    /// It is on its way, or next in a backlog.
    Pending,
    /// Its time has not come.
    Scheduled,
    /// The relay tries it again by itself.
    Retrying,
    /// It goes out by itself once its route opens.
    Deferred,
    /// The destination has acknowledged it.
    Published,
    /// It waits for an operator.
    Failed,
    /// It waits behind an earlier event with the same key.
    Parked,
    /// An operator has requested its replay.
    Replaying,
    /// An operator has requested that it be dropped.
    Dropping,
    /// It is never published.
    Dropped,
    /// Like `Dropped`, and its dead letter was deleted.
    Erased,
    /// It is not meant for this relay.
    Filtered,
    /// Nothing shows whether it was published.
    Unproven,
}

impl std::fmt::Display for Name {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Pending => "pending",
            Self::Scheduled => "scheduled",
            Self::Retrying => "retrying",
            Self::Deferred => "deferred",
            Self::Published => "published",
            Self::Failed => "failed",
            Self::Parked => "parked",
            Self::Replaying => "replaying",
            Self::Dropping => "dropping",
            Self::Dropped => "dropped",
            Self::Erased => "erased",
            Self::Filtered => "filtered",
            Self::Unproven => "unproven",
        })
    }
}

/// Why a row has its state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// Its transaction, or an older one, is waiting in the slot.
    Unconfirmed,
    /// Like `Unconfirmed`, for a transaction after the oldest such one.
    BehindUnconfirmed,
    /// The slot has passed it, but an older transaction is still open.
    OlderTransactionOpen,
    /// A polled row that the next read takes.
    Ready,
    /// A polled row whose time has not come.
    Scheduled,
    /// A polled row that waits for another attempt.
    Retrying,
    /// The relay has settled its transaction, or has marked the row as sent.
    Settled,
    /// It has an open dead letter, or the status of a dead row.
    Failed,
    /// An earlier row of its key has failed.
    BehindFailedRow,
    /// It waits in the DLQ for a closed route, or behind a row of its key that does.
    Deferred,
    /// `dlq drop` selected it.
    Dropped,
    /// `dlq erase` selected it.
    Erased,
    /// A filter excludes it.
    Excluded,
    /// A polled row whose status the relay does not read.
    OtherStatus,
    /// The relay was not following its table when it was written.
    NotFollowed,
    /// It passes a filter now, but an update may have caused that.
    FilterUnproven,
}

/// What is known about a row.
#[derive(Debug, Clone, Copy)]
pub struct Facts {
    /// What the row itself, the relay's progress and the records of drops show.
    pub in_table: Reason,
    /// What a dead letter with its event ID shows.
    pub in_dlq: Option<Reason>,
    /// Whether an erasure has its event ID.
    pub is_erased: bool,
}

impl Facts {
    /// Decides what became of the row. A settled transaction only means that its rows were published or dead-lettered,
    /// so the DLQ and the erasures take precedence.
    #[must_use]
    pub fn reason(self) -> Reason {
        match self.in_dlq {
            _ if self.in_table == Reason::Excluded => Reason::Excluded,
            // An erasure holds for every relay, but another relay's dead letter can still be replayed.
            Some(reason @ (Reason::Failed | Reason::BehindFailedRow | Reason::Deferred)) => reason,
            _ if self.is_erased => Reason::Erased,
            Some(reason) => reason,
            None => self.in_table,
        }
    }
}

impl Reason {
    const ALL: [Self; 16] = [
        Self::Unconfirmed,
        Self::BehindUnconfirmed,
        Self::OlderTransactionOpen,
        Self::Ready,
        Self::Scheduled,
        Self::Retrying,
        Self::Settled,
        Self::Failed,
        Self::BehindFailedRow,
        Self::Deferred,
        Self::Dropped,
        Self::Erased,
        Self::Excluded,
        Self::OtherStatus,
        Self::NotFollowed,
        Self::FilterUnproven,
    ];

    /// Returns the number that stands for it in a query or a temporary file.
    #[must_use]
    pub fn number(self) -> u8 {
        self as u8
    }

    /// Reverses [`number`](Self::number).
    #[must_use]
    pub fn of_number(number: i64) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| i64::from(reason.number()) == number)
    }

    /// Returns the state of a row with this reason.
    #[must_use]
    pub fn state(self) -> State {
        match self {
            Self::Unconfirmed
            | Self::BehindUnconfirmed
            | Self::OlderTransactionOpen
            | Self::Ready
            | Self::Scheduled
            | Self::Retrying
            | Self::Deferred => State::Pending,
            Self::Settled => State::Published,
            Self::Failed => State::Dead,
            Self::BehindFailedRow => State::Parked,
            Self::Dropped => State::Dropped,
            Self::Erased => State::Erased,
            Self::Excluded | Self::OtherStatus => State::Filtered,
            Self::NotFollowed | Self::FilterUnproven => State::Unproven,
        }
    }

    /// Returns what people read for a row with this reason.
    #[must_use]
    pub fn name(self) -> Name {
        match self {
            Self::Unconfirmed | Self::BehindUnconfirmed | Self::OlderTransactionOpen | Self::Ready => Name::Pending,
            Self::Scheduled => Name::Scheduled,
            Self::Retrying => Name::Retrying,
            Self::Deferred => Name::Deferred,
            Self::Settled => Name::Published,
            Self::Failed => Name::Failed,
            Self::BehindFailedRow => Name::Parked,
            Self::Dropped => Name::Dropped,
            Self::Erased => Name::Erased,
            Self::Excluded | Self::OtherStatus => Name::Filtered,
            Self::NotFollowed | Self::FilterUnproven => Name::Unproven,
        }
    }

    /// Returns whether the row is or was in the DLQ, or is erased. No gap can lose such a row.
    #[must_use]
    pub fn has_reached_the_dlq(self) -> bool {
        matches!(self, Self::Failed | Self::BehindFailedRow | Self::Deferred | Self::Dropped | Self::Erased)
    }

    /// Returns a phrase that fits one row or several.
    #[must_use]
    pub fn phrase(self) -> &'static str {
        match self {
            Self::Unconfirmed => "not confirmed by the relay yet, and next in line",
            Self::BehindUnconfirmed => {
                "not confirmed by the relay yet, which confirms in order, so it may have arrived"
            }
            Self::OlderTransactionOpen => "delivered, but an older open transaction delays the proof",
            Self::Ready => "not published yet",
            Self::Scheduled => "scheduled for a later time",
            Self::Retrying => "retrying after a failed attempt",
            Self::Settled => "acknowledged by the destination",
            Self::Failed => "in the DLQ",
            Self::BehindFailedRow => "parked behind an earlier row with the same key",
            Self::Deferred => "deferred in the DLQ",
            Self::Dropped => "dropped by an operator",
            Self::Erased => "erased by an operator",
            Self::Excluded => "excluded by the publication's row filter or the outbox's filters",
            Self::OtherStatus => "excluded by a status that the relay does not read",
            Self::NotFollowed => {
                "not proven to be published, because the relay was not following the table on this server, or had \
                 another name, table name or sink, at that time"
            }
            Self::FilterUnproven => {
                "not proven to be published, because the table is filtered, and its statistics show an update or were \
                 reset"
            }
        }
    }
}

impl State {
    /// Returns its stable name.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Published => "published",
            Self::Dead => "dead",
            Self::Parked => "parked",
            Self::Dropped => "dropped",
            Self::Erased => "erased",
            Self::Filtered => "filtered",
            Self::Unproven => "unproven",
        }
    }
}

/// Whether rows were updated, or whether rows were deleted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Changed {
    /// The statistics rule it out.
    No,
    /// The statistics have counted such a change in the table.
    Yes,
    /// The statistics do not cover the period.
    #[default]
    Unknown,
}

/// What shows the order of a key's rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sequence {
    /// The commit times, which is the order of the stream.
    Commit,
    /// A serial column. It differs from the commit order where transactions overlapped.
    Serial,
    /// Only a time column, which usually holds the start of the transaction.
    Time,
}

impl Sequence {
    /// Chooses the best one. An update gives a row the commit time of that update.
    #[must_use]
    pub fn choose(has_commit_times: bool, updated: Changed, has_serial: bool) -> Self {
        if has_commit_times && updated == Changed::No {
            Self::Commit
        } else if has_serial {
            Self::Serial
        } else {
            Self::Time
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(in_table: Reason, in_dlq: Option<Reason>, is_erased: bool) -> State {
        Facts { in_table, in_dlq, is_erased }.reason().state()
    }

    #[test]
    fn only_a_settled_row_without_a_dead_letter_or_an_erasure_is_published() {
        for in_table in Reason::ALL {
            assert_eq!(state(in_table, None, false) == State::Published, in_table == Reason::Settled);
            assert_ne!(state(in_table, None, true), State::Published);
            for in_dlq in [Reason::Failed, Reason::BehindFailedRow, Reason::Dropped] {
                assert_ne!(state(in_table, Some(in_dlq), false), State::Published);
            }
        }
    }

    #[test]
    fn row_is_not_erased_while_its_dead_letter_is_open() {
        assert_eq!(state(Reason::Settled, Some(Reason::Failed), true), State::Dead);
        assert_eq!(state(Reason::Settled, Some(Reason::Dropped), true), State::Erased);
    }

    #[test]
    fn row_of_another_relay_stays_filtered() {
        assert_eq!(state(Reason::Excluded, Some(Reason::Failed), true), State::Filtered);
    }

    #[test]
    fn each_reason_has_its_own_number() {
        for (reason, number) in Reason::ALL.into_iter().zip(0..) {
            assert_eq!(Reason::of_number(number), Some(reason));
        }
    }

    #[test]
    fn commit_times_order_rows_only_if_updates_are_ruled_out() {
        assert_eq!(Sequence::choose(true, Changed::No, true), Sequence::Commit);
        assert_eq!(Sequence::choose(true, Changed::Unknown, true), Sequence::Serial);
        assert_eq!(Sequence::choose(true, Changed::Yes, false), Sequence::Time);
        assert_eq!(Sequence::choose(false, Changed::No, false), Sequence::Time);
    }
}
