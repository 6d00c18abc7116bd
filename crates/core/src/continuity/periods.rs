//! Continues, begins and ends the periods.
//!
//! Everything that can make the relay skip rows must end a period. A changed publication, slot name, sink type, filter
//! or ID column does so by changing the period's setup. A command that moves the checkpoint reports [`Occasion::Skip`].

use super::planner::Planner;
use super::{Occasion, OutboxFacts, Period, Write, evidence};

impl Planner<'_> {
    pub(super) fn keep_period(&mut self, outbox: &OutboxFacts) {
        if outbox.is_pattern || self.records.periods.is_none() || !self.catalog.has_checkpoint_store {
            return;
        }
        let table = &outbox.table;
        match self.records.period(table) {
            Some(period) if !outbox.is_streamed() => self.suspend_period(outbox, period),
            Some(period) if self.is_valid(outbox, period) => {
                if period.awaits_start.is_some() && matches!(self.event, Occasion::Start { .. }) {
                    self.write(Write::ConfirmPeriod(table.clone()));
                }
                self.keep_ranges(outbox, period);
            }
            Some(period) if self.event.owns_the_slot() || self.has_same_settings(outbox, period) => {
                self.begin_period(outbox);
            }
            // A command with another file must begin no period, but the same evidence must not open a second gap.
            Some(_) if !evidence::in_period(self.records, outbox).is_empty() => {
                self.write(Write::EndPeriod(table.clone()));
            }
            None if outbox.is_streamed() && self.may_begin_first_period(outbox) => self.begin_period(outbox),
            Some(_) | None => {}
        }
    }

    /// Handles the period of an outbox that is not streamed. It continues if the table has only had another name.
    fn suspend_period(&mut self, outbox: &OutboxFacts, period: &Period) {
        let table = outbox.table.clone();
        if !self.event.continues(period.awaits_start) {
            return self.write(Write::EndPeriod(table));
        }
        // A rule that is dropped again leaves no trace.
        if outbox.bypass.is_some() {
            match self.has_same_settings(outbox, period) {
                true => self.write(Write::InterruptPeriod { table, setup: outbox.setup.interrupted() }),
                false => self.write(Write::EndPeriod(table)),
            }
        }
    }

    fn may_begin_first_period(&self, outbox: &OutboxFacts) -> bool {
        match self.event {
            // A command has ended the period, because it is about to skip rows.
            Occasion::Check { .. } => self.records.entries_of(outbox) != outbox.entries,
            event => event.owns_the_slot(),
        }
    }

    pub(super) fn is_valid(&self, outbox: &OutboxFacts, period: &Period) -> bool {
        let awaits_start = if self.is_covered_by_record(period) { None } else { period.awaits_start };
        self.event.continues(awaits_start) && outbox.is_unchanged_in(period)
    }

    /// Returns whether a period was begun with this file's slot, sink type, ID column and filters.
    pub(super) fn has_same_settings(&self, outbox: &OutboxFacts, period: &Period) -> bool {
        let setup = &outbox.setup;
        let known = [setup.with(self.records.entries_of(outbox)), setup.with(&outbox.entries), setup.interrupted()];
        known.contains(&period.setup)
    }

    /// Returns whether an instance whose file lacks the outbox leaves its period intact, because it defers or holds the
    /// rows of a recorded table.
    fn is_covered_by_record(&self, period: &Period) -> bool {
        let Some(record) = self.records.outbox(&period.table) else { return false };
        record.has_missed_no_row() && record.recorded_at <= period.since
    }

    fn begin_period(&mut self, outbox: &OutboxFacts) {
        let awaits_start = match self.event {
            Occasion::SetUp { position, .. } => Some(position),
            Occasion::Start { .. } | Occasion::Check { .. } | Occasion::Fill => None,
            _ => self.records.period(&outbox.table).and_then(|period| period.awaits_start),
        };
        let is_backfilled = self.has_only_streamed_rows(outbox);
        let setup = outbox.setup.with(&outbox.entries);
        self.write(Write::BeginPeriod { table: outbox.table.clone(), setup, awaits_start, is_backfilled });
        if !is_backfilled {
            self.list_all_leaves(outbox);
        }
    }

    /// Returns whether each row of a newly added outbox is in the DLQ or still in the slot.
    fn has_only_streamed_rows(&self, outbox: &OutboxFacts) -> bool {
        let records = self.records;
        let Some(record) = records.outbox(&outbox.table) else { return false };
        let was_followed =
            records.period(&outbox.table).is_some() || records.ranges_of(outbox.relation).next().is_some();
        let is_intact = record.was_empty && record.has_missed_no_row() && records.entries_of(outbox) == outbox.entries;
        if was_followed || !is_intact || records.ranges.is_none() || !matches!(self.event, Occasion::Start { .. }) {
            return false;
        }
        // The older period of another outbox shows that the slot has skipped nothing since.
        for other in &self.catalog.outboxes {
            if let Some(period) = records.period(&other.table)
                && period.since <= record.recorded_at
                && self.is_valid(other, period)
            {
                return !outbox.leaves.iter().any(|leaf| leaf.may_have_bypassed_since(period.since_xid));
            }
        }
        false
    }

    pub(super) fn end_unlisted_periods(&mut self) {
        for period in self.records.periods.iter().flatten() {
            let is_kept = self.event.continues(None) && self.is_covered_by_record(period);
            let is_followed = self.configured(&period.table).is_some() || is_kept;
            if !(is_followed && self.catalog.has_checkpoint_store) {
                self.write(Write::EndPeriod(period.table.clone()));
            }
        }
    }

    pub(super) fn end_all_periods(&mut self) {
        for period in self.records.periods.iter().flatten() {
            self.write(Write::EndPeriod(period.table.clone()));
        }
    }
}
