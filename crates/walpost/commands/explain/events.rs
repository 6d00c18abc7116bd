//! Pairs the rows that `walpost explain` has found with their entries in the DLQ.

use std::collections::BTreeMap;

use walpost_core::rows::{Name, Reason};

use super::Row;
use super::queue::Entry;
use crate::config::Settings;
use crate::operations::rows::dead_letters::may_be_of;
use crate::operations::rows::state::TableStates;

/// A row, with its state and the entry that explains that state.
pub(super) struct Event<'a> {
    pub(super) row: Row<'a>,
    pub(super) reason: Reason,
    pub(super) entry: Option<Entry>,
}

impl Event<'_> {
    pub(super) fn name(&self) -> Name {
        self.entry.as_ref().map_or(self.reason.name(), |entry| entry.name)
    }
}

/// The entries for which no row has been found so far, by event ID.
pub(super) struct Unpaired(BTreeMap<String, Vec<Entry>>);

impl Unpaired {
    pub(super) fn new(entries: Vec<Entry>) -> Self {
        let mut by_id: BTreeMap<String, Vec<Entry>> = BTreeMap::new();
        for entry in entries {
            by_id.entry(entry.event_id.clone()).or_default().push(entry);
        }
        Self(by_id)
    }

    /// Takes the entries of a row.
    pub(super) fn pair<'a>(&mut self, settings: &Settings, states: &TableStates, row: Row<'a>) -> Event<'a> {
        let reason = states.reason(&row.event_id, row.in_table);
        let mut own = Vec::new();
        if let Some(same_id) = self.0.get_mut(&row.event_id) {
            own.extend(same_id.extract_if(.., |entry| may_be_of(settings, &entry.outbox, &row.table.outbox.table)));
        }
        let entry = own.into_iter().rfind(|entry| entry.reason == reason);
        Event { row, reason, entry }
    }

    /// Returns the entries whose rows are gone, in the order of their own IDs.
    pub(super) fn without_rows(self) -> Vec<Entry> {
        let mut entries: Vec<Entry> = self.0.into_values().flatten().collect();
        entries.sort_by_key(|entry| entry.id);
        entries
    }
}
