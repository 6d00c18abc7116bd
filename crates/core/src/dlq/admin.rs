//! Types for DLQ administration: listing, filtering and marking dead letters.
//!
//! Each store runs the queries in its own way, but all stores share these filters, states and results.

mod listed;

use std::time::Duration;

pub use self::listed::{Listed, PolledRow, Stored, Wait};
use crate::problem::Reason;
use crate::table::TableName;
use crate::time::Timestamp;

/// Defines an enum whose variants have names, which both the store and the command line use.
macro_rules! named_enum {
    ($(#[$attribute:meta])* $name:ident { $( $(#[$variant_attribute:meta])* $variant:ident = $word:literal, )+ }) => {
        $(#[$attribute])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum $name {
            $( $(#[$variant_attribute])* $variant, )+
        }

        impl $name {
            /// All variants.
            pub const ALL: &'static [Self] = &[$( Self::$variant, )+];

            /// Returns the name used in the store and on the command line.
            #[must_use]
            pub const fn word(self) -> &'static str {
                match self {
                    $( Self::$variant => $word, )+
                }
            }

            /// Reverses [`word`](Self::word).
            #[must_use]
            pub fn from_word(word: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|variant| variant.word() == word)
            }
        }
    };
}

named_enum! {
    /// The state of a dead letter.
    State {
        /// Open and unmarked.
        Waiting = "waiting",
        /// Marked for replay.
        Replay = "replay",
        /// Marked to be dropped.
        Drop = "drop",
        /// Replayed, and acknowledged by the broker.
        Sent = "sent",
        /// Dropped without being published.
        Dropped = "dropped",
    }
}

named_enum! {
    /// The reason why a row was dead-lettered, without the error message.
    CauseKind {
        /// The row cannot be published.
        Row = "row",
        /// The topic is missing or not authorized.
        Route = "route",
        /// The row is parked behind a dead letter with the same key.
        Parked = "parked",
    }
}

impl State {
    /// The states of dead letters that are neither sent nor dropped.
    pub const OPEN: [Self; 3] = [Self::Waiting, Self::Replay, Self::Drop];
}

/// A point in time, by the DLQ store's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeBound {
    /// An absolute time.
    At(Timestamp),
    /// A duration before now.
    Ago(Duration),
}

/// Selects the dead letters that match all given conditions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filter {
    /// Matches any of these IDs. Empty matches all.
    pub ids: Vec<i64>,
    /// Matches this outbox.
    pub outbox: Option<TableName>,
    /// Matches the record's topic.
    pub topic: Option<String>,
    /// Matches the key's text.
    pub key: Option<String>,
    /// Matches a substring of the reason, ignoring case.
    pub reason: Option<String>,
    /// Matches any of these causes. Empty matches all.
    pub causes: Vec<CauseKind>,
    /// Matches any of these states. Empty matches all.
    pub states: Vec<State>,
    /// Matches rows dead-lettered at or after this time.
    pub since: Option<TimeBound>,
    /// Matches rows dead-lettered before this time.
    pub until: Option<TimeBound>,
    /// Matches rows whose transaction committed before this time. A polled row goes by its time column.
    pub committed_before: Option<TimeBound>,
    /// Matches only open entries that are not in a topic's queue, which can be very long. Only a listing applies it.
    pub is_by_key: bool,
    /// Narrows a listing to this event ID, if the store can do that.
    pub event_id: Option<String>,
    /// The maximum number of matches.
    pub limit: Option<u32>,
}

impl Filter {
    /// Returns whether it has a condition on a time.
    #[must_use]
    pub fn has_time_bound(&self) -> bool {
        self.since.is_some() || self.until.is_some() || self.committed_before.is_some()
    }
}

/// The dead letters to mark.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection {
    /// Selects the dead letters.
    pub filter: Filter,
    /// Whether to include later dead letters with the same keys: the waiting ones, and those that are marked for replay
    /// if the filter lists that state.
    pub with_those_behind: bool,
}

/// The mark to set on a dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mark {
    /// Replay it.
    Replay,
    /// Replay it, even if its row has changed since.
    ReplayChanged,
    /// Drop it.
    Drop,
    /// Remove its mark.
    Nothing,
}

impl Mark {
    /// Returns the state of a dead letter with this mark.
    #[must_use]
    pub fn state(self) -> State {
        match self {
            Self::Replay | Self::ReplayChanged => State::Replay,
            Self::Drop => State::Drop,
            Self::Nothing => State::Waiting,
        }
    }
}

/// The `marked_by` value of a parked dead letter that is replayed automatically. Such a mark has no timestamp.
///
/// The PostgreSQL store writes this text to its table.
pub const FOLLOWS: &str = "walpost (it follows what stood in front of it)";

/// A dead letter that cannot be parsed, because it is corrupt or a newer walpost version wrote it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unreadable {
    /// Its ID, which is the position of the unreadable record.
    pub id: i64,
    /// The key of that record.
    pub key: String,
    /// The parse error.
    pub reason: Reason,
}

/// The effect of marking on the dead letters of one key, or on an outbox's dead letters without a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Affected {
    /// The outbox.
    pub outbox: TableName,
    /// The key's text.
    pub key: Option<String>,
    /// The ID of the first dead letter being marked.
    pub first: i64,
    /// The number of dead letters being marked.
    pub entries: i64,
    /// The number of unmarked dead letters before the last marked one. They block the ones after them.
    pub in_front: i64,
    /// The number of unmarked dead letters after all marked ones.
    pub behind: i64,
    /// How many of `behind` will stay in the DLQ, because they are roots, were unmarked by an operator, or are parked
    /// behind such a dead letter.
    pub staying: i64,
    /// The number of later dead letters that will be replayed after the marked ones, either automatically or because
    /// they are already marked.
    pub following: i64,
}

impl Affected {
    /// Returns a summary for this key with all counts at zero.
    #[must_use]
    pub fn of(outbox: TableName, key: Option<String>, first: i64) -> Self {
        Self { outbox, key, first, entries: 0, in_front: 0, behind: 0, staying: 0, following: 0 }
    }
}
