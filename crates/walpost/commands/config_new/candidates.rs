//! Chooses among several columns that look as if they marked the published rows.
//!
//! One of them may describe an order instead of its event. A poller would overwrite such a column, and a prune would
//! delete unpublished rows by it, so the user must decide unless the columns agree.

use super::facts::{Facts, normalized};
use super::state::{Marking, State};
use super::status::Meaning;

/// Words that describe a relay's work. Others, such as `completed` and `delivered`, also describe orders.
const RELAY_WORDS: [&str; 5] = ["publish", "sent", "processed", "relayed", "outbox"];

/// The meanings of the statuses that a poller does not publish.
const FINISHED: [Meaning; 3] = [Meaning::Sent, Meaning::Skipped, Meaning::Dead];

pub(super) struct Candidate<'a> {
    pub(super) column: &'a str,
    pub(super) marking: Marking,
}

/// Chooses between the status column and the flags and times, of which the most likely comes first.
pub(super) fn choose<'a>(facts: &Facts, status: Option<Candidate<'a>>, marks: Vec<Candidate<'a>>) -> Option<State> {
    let mut candidates = marks;
    if let Some(status) = status {
        let is_best = candidates.iter().all(|mark| status.is_better_than(facts, mark));
        candidates.insert(if is_best { 0 } else { candidates.len() }, status);
    }
    let mut candidates = candidates.into_iter();
    let best = candidates.next()?;
    let rival = candidates.find(|other| !best.is_consistent_with(facts, other));
    let doubt = rival.map(|rival| {
        format!("either \"{}\" or \"{}\" may show which rows are to be published.", best.column, rival.column)
    });
    Some(State::Column { column: best.column.to_owned(), marking: best.marking, doubt })
}

impl Candidate<'_> {
    /// A status says more than a time that goes with it or is never set. A flag beside it would be redundant, unless the
    /// status has another purpose.
    fn is_better_than(&self, facts: &Facts, mark: &Self) -> bool {
        let is_understood = matches!(&self.marking, Marking::Values(statuses) if statuses.doubt(self.column).is_none());
        let is_contradicted = !facts.is_unused(mark.column) && self.contradicts(facts, mark);
        is_understood && self.can_finish_rows() && mark.is_time() && !is_contradicted
    }

    /// Returns whether the other column gives no reason to doubt this one.
    fn is_consistent_with(&self, facts: &Facts, other: &Self) -> bool {
        if !other.can_finish_rows() {
            return self.has_relay_word() || !self.contradicts(facts, other);
        }
        other.is_time() && self.has_relay_word() && !self.contradicts(facts, other)
    }

    /// Returns whether the other column disagrees about a row that this one calls published or pending.
    fn contradicts(&self, facts: &Facts, other: &Self) -> bool {
        let mut rows = facts.cells(self.column).iter().zip(facts.cells(other.column));
        rows.any(|(ours, theirs)| match (self.meaning(ours.as_deref()), other.meaning(theirs.as_deref())) {
            (_, Meaning::Unknown) => false,
            (Meaning::Sent, theirs) => theirs != Meaning::Sent,
            (Meaning::Pending | Meaning::Processing, theirs) => FINISHED.contains(&theirs),
            _ => false,
        })
    }

    fn meaning(&self, value: Option<&str>) -> Meaning {
        let Some(value) = value else { return Meaning::Pending };
        let is_sent = match &self.marking {
            Marking::Values(statuses) => return statuses.meaning(value),
            Marking::Flag => value == "t",
            Marking::InvertedFlag => value == "f",
            Marking::Time | Marking::OtherTime => value != "0",
        };
        if is_sent { Meaning::Sent } else { Meaning::Pending }
    }

    fn is_time(&self) -> bool {
        matches!(self.marking, Marking::Time | Marking::OtherTime)
    }

    /// Returns whether a known value of the column would keep a row from being published.
    fn can_finish_rows(&self) -> bool {
        match &self.marking {
            Marking::Values(statuses) => !statuses.with(&FINISHED).is_empty(),
            _ => true,
        }
    }

    /// Returns whether the column's name, or its value for a published row, is clearly about a relay.
    fn has_relay_word(&self) -> bool {
        let mut texts = vec![self.column];
        if let Marking::Values(statuses) = &self.marking {
            texts.extend(statuses.with(&[Meaning::Sent]));
        }
        texts.into_iter().map(normalized).any(|text| RELAY_WORDS.iter().any(|word| text.contains(word)))
    }
}
