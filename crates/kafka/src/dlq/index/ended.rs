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
use super::super::parts::PartHeaders;
use super::part_keys::PartKeys;
use super::{Entry, Index, TopicRecord};

/// The summary of a sent or dropped dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ended {
    pub(super) at: Timestamp,
    pub(super) part_keys: PartKeys,
    pub(super) is_marked: bool,
    /// Whether none of its parts has a tombstone.
    is_complete: bool,
}

impl Ended {
    fn of(entry: &Entry) -> Option<Self> {
        let has_ended = !entry.is_open() && entry.document.is_some() && entry.assembler.is_empty();
        let is_readable = entry.unreadable_document.is_none() && entry.unreadable_state.is_none();
        let at = entry.ended_at().filter(|_| has_ended && is_readable)?;
        Some(Self { at, part_keys: entry.part_keys, is_marked: entry.mark_record.is_some(), is_complete: true })
    }
}

/// The effect of a record on a summarized dead letter.
enum Update {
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
    pub(super) fn summarize(&mut self, row: RowId) {
        if self.is_detailed || self.reopened.contains(&row) {
            return;
        }
        let Some(entry) = self.entries.get(&row) else { return };
        let Some((ended, id)) = Ended::of(entry).zip(entry.document.as_ref().map(super::DocumentInfo::id)) else {
            return;
        };
        self.entries.remove(&row);
        self.ids.remove(&id);
        self.ended.insert(row, ended);
    }

    /// Applies a record to a summarized dead letter. Returns `false` if the row has no summary.
    pub(super) fn apply_to_summary(&mut self, row: RowId, kind: Kind, record: &TopicRecord<'_>) -> bool {
        let Some(summary) = self.ended.get(&row).copied() else { return false };
        match summary.after(kind, record) {
            Update::Ended(ended) => drop(self.ended.insert(row, ended)),
            Update::Gone => drop(self.ended.remove(&row)),
            Update::Damaged(reason) => self.report_damaged(record.offset, &reason.into()),
            Update::Open => {
                warn!(
                    code = "dlq_topic_changed",
                    offset = record.offset,
                    "a sent or dropped dead letter may be open again; rereading the DLQ topic"
                );
                self.clear();
                self.reopened.insert(row);
            }
        }
        true
    }

    #[cfg(test)]
    pub(super) fn summarized(&self) -> usize {
        self.ended.len()
    }
}

impl Ended {
    fn after(self, kind: Kind, TopicRecord { value, part, write_id, .. }: &TopicRecord<'_>) -> Update {
        match (kind, value) {
            (Kind::State, None) if self.is_complete => Update::Open,
            (Kind::State, None) => Update::Gone,
            (Kind::State, Some(value)) => match format::read_state_record(value) {
                Ok(format::StateRecord { state: State::Sent | State::Dropped, ended_at: Some(at), .. }) => {
                    Update::Ended(Self { at, ..self })
                }
                _ => Update::Open,
            },
            (Kind::Mark, None) => Update::Ended(Self { is_marked: false, ..self }),
            (Kind::Mark, Some(value)) if format::read_mark_record(value).is_err() => {
                Update::Damaged("a sent or dropped dead letter has an invalid mark")
            }
            (Kind::Mark, Some(_)) => Update::Ended(Self { is_marked: true, ..self }),
            (Kind::Part(..), None) => Update::Ended(Self { is_complete: false, ..self }),
            (Kind::Part(number, _), Some(_)) => match PartHeaders::read(number, *part, *write_id) {
                Some(_) => Update::Ended(Self { is_complete: true, ..self }),
                None => Update::Damaged("a part of a sent or dropped dead letter has invalid headers"),
            },
        }
    }
}
