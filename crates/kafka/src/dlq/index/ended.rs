//! Reduces each sent or dropped dead letter to a summary until its records are purged.
//!
//! The summary holds the row's id, so that a redelivered row does not become a new dead letter, along with the end time
//! and the record keys. It takes only about a hundred bytes because nothing limits the number of summaries: a busy key
//! that is parked for a week leaves one for each of its rows.
//!
//! A detailed index keeps full entries instead. So does a relay for a dead letter that reopens after it ended, which
//! can happen when a frozen relay resumes and writes an outdated state. The last record in the topic wins, and the
//! summary lacks the details, so the topic is reread from the beginning.

use tracing::warn;
use walpost_core::dlq::admin::State;
use walpost_core::time::Timestamp;

use super::super::format;
use super::super::key::{Kind, RowId};
use super::super::parts::PartOf;
use super::written::Written;
use super::{Entry, Index, Told};

/// The summary of a sent or dropped dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ended {
    pub(super) at: Timestamp,
    pub(super) written: Written,
    pub(super) is_marked: bool,
    /// Whether none of its parts has a tombstone.
    is_whole: bool,
}

impl Ended {
    fn of(entry: &Entry) -> Option<Self> {
        let is_over = !entry.is_open() && entry.letter.is_some() && entry.gathering.is_empty();
        let is_read = entry.unread_letter.is_none() && entry.unread_standing.is_none();
        let at = entry.ended_at().filter(|_| is_over && is_read)?;
        Some(Self { at, written: entry.written, is_marked: entry.marking.is_some(), is_whole: true })
    }
}

/// The effect of a record on a summarized dead letter.
enum News {
    /// The dead letter is still ended, and has this summary.
    Ended(Ended),
    /// The dead letter is fully purged.
    Gone,
    /// The dead letter may be open again.
    Open,
    /// The record cannot be decoded and changes nothing.
    Damaged(&'static str),
}

impl Index {
    /// Replaces an ended dead letter's entry with a summary, unless the index is detailed or the dead letter has
    /// reopened before.
    pub(super) fn shorten(&mut self, row: RowId) {
        if self.is_detailed || self.reopened.contains(&row) {
            return;
        }
        let Some(entry) = self.letters.get(&row) else { return };
        let Some((ended, id)) = Ended::of(entry).zip(entry.letter.as_ref().map(super::Known::id)) else { return };
        self.letters.remove(&row);
        self.ids.remove(&id);
        self.ended.insert(row, ended);
    }

    /// Applies a record to a summarized dead letter. Returns `false` if the row has no summary.
    pub(super) fn fold_ended(&mut self, row: RowId, kind: Kind, told: &Told<'_>) -> bool {
        let Some(known) = self.ended.get(&row).copied() else { return false };
        match known.after(kind, told) {
            News::Ended(ended) => drop(self.ended.insert(row, ended)),
            News::Gone => drop(self.ended.remove(&row)),
            News::Damaged(reason) => self.name_damaged(told.offset, reason),
            News::Open => {
                warn!(
                    code = "dlq_topic_changed",
                    offset = told.offset,
                    "a sent or dropped dead letter may be open again; rereading the DLQ topic"
                );
                self.clear();
                self.reopened.insert(row);
            }
        }
        true
    }

    #[cfg(test)]
    pub(super) fn shortened(&self) -> usize {
        self.ended.len()
    }
}

impl Ended {
    fn after(self, kind: Kind, Told { value, part, writing, .. }: &Told<'_>) -> News {
        match (kind, value) {
            (Kind::Standing, None) if self.is_whole => News::Open,
            (Kind::Standing, None) => News::Gone,
            (Kind::Standing, Some(value)) => match format::read_standing(value) {
                Ok(format::Standing { state: State::Sent | State::Dropped, ended_at: Some(at), .. }) => {
                    News::Ended(Self { at, ..self })
                }
                _ => News::Open,
            },
            (Kind::Mark, None) => News::Ended(Self { is_marked: false, ..self }),
            (Kind::Mark, Some(value)) if format::read_marking(value).is_err() => {
                News::Damaged("a sent or dropped dead letter has an invalid mark")
            }
            (Kind::Mark, Some(_)) => News::Ended(Self { is_marked: true, ..self }),
            (Kind::Part(..), None) => News::Ended(Self { is_whole: false, ..self }),
            (Kind::Part(number, _), Some(_)) => match PartOf::read(number, *part, *writing) {
                Some(_) => News::Ended(Self { is_whole: true, ..self }),
                None => News::Damaged("a part of a sent or dropped dead letter has invalid headers"),
            },
        }
    }
}
