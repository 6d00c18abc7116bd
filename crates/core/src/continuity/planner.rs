//! Plans the writes for an event. This module decides the entries and the gaps of an outbox that has records. Its siblings
//! decide the first gaps of one that has none, the periods and the ranges.

use std::collections::BTreeMap;
use std::time::Duration;

use super::evidence::{self, Evidence};
use super::gap::EARLIEST;
use super::{
    Assessment, Backlog, CatalogFacts, Change, Entries, FormerTable, Gap, GapDetails, Obstacle, Occasion, OpenGap,
    OutboxFacts, OutboxRecord, Plan, PlanNotice, Records, ServerPoint, Write,
};
use crate::table::TableName;
use crate::time::Timestamp;

/// A relay may publish other rows for this long before it notices that an outbox has left its publication.
const NOTICED_WITHIN: Duration = Duration::from_secs(30);

/// Decides the periods, the ranges and the gaps after an event.
#[must_use]
pub fn plan(records: &Records, catalog: &CatalogFacts, event: Occasion<'_>) -> Plan {
    let mut planner = Planner {
        records,
        catalog,
        event,
        entries: records.entries.clone(),
        deletes: records.deletes.clone(),
        gaps: recorded_gaps(records),
        plan: Plan::default(),
    };
    for record in &records.outboxes {
        planner.complete_record(record);
    }
    if event.compares_outboxes() {
        for outbox in &catalog.outboxes {
            planner.inherit_gaps(outbox);
            planner.record_addition(outbox);
            planner.judge_backlog(outbox);
            planner.follow(outbox);
        }
    }
    if event.owns_the_slot() {
        planner.end_unlisted_periods();
        planner.forget_unlisted_entries();
        planner.forget_former_leaves();
    }
    planner.apply_event();
    planner.finish()
}

fn recorded_gaps(records: &Records) -> BTreeMap<TableName, Gap> {
    let mut gaps = BTreeMap::new();
    for record in &records.outboxes {
        let table = &record.columns.table;
        if let Some(stored) = &record.gap {
            gaps.insert(table.clone(), stored.to_gap(records.period(table)));
        }
    }
    gaps
}

/// A plan in the making, with the entries and the gaps as they will be.
pub(super) struct Planner<'a> {
    pub(super) records: &'a Records,
    pub(super) catalog: &'a CatalogFacts,
    pub(super) event: Occasion<'a>,
    entries: Option<Entries>,
    deletes: BTreeMap<String, i64>,
    pub(super) gaps: BTreeMap<TableName, Gap>,
    pub(super) plan: Plan,
}

impl<'a> Planner<'a> {
    pub(super) fn configured(&self, table: &TableName) -> Option<&'a OutboxFacts> {
        self.catalog.outboxes.iter().find(|outbox| outbox.table == *table)
    }

    pub(super) fn write(&mut self, write: Write) {
        self.plan.writes.push(write);
    }

    /// Adds what a migration and another reader of the slot do not record themselves.
    fn complete_record(&mut self, record: &OutboxRecord) {
        let table = &record.columns.table;
        let outbox = self.configured(table);
        if let Some(gap) = self.gaps.get_mut(table) {
            let is_of_migration = gap.details.change == Change::Unknown && gap.since == EARLIEST && record.was_added;
            // A row that was deleted before the table became an outbox was never meant to be published.
            if is_of_migration && let Some(outbox) = outbox {
                gap.details.change = Change::Added;
                gap.details.kept_xid = self.catalog.read_at.xid;
                gap.details.deletes = outbox.deletes;
            }
        } else if let Some(since) = record.ignored_since {
            let period = self.records.period(table);
            let may_have_skipped = if record.is_unlisted {
                self.catalog.written_unlisted.contains(table)
            } else {
                let found_rows =
                    period.is_some_and(|period| period.since > since && period.had_rows && !period.is_backfilled);
                record.was_added && found_rows
            };
            if may_have_skipped {
                self.open_gap(table, Change::Unlisted, ServerPoint { time: since, xid: 0 });
            }
        }
    }

    /// Moves the gap of a renamed table to its new name, where it stops a prune and a command can close it.
    fn inherit_gaps(&mut self, outbox: &OutboxFacts) {
        for (former_name, mut gap) in self.gaps.clone() {
            if self.configured(&former_name).is_some() || !self.is_gap_of(outbox, &former_name, &gap) {
                continue;
            }
            if let Some(own) = self.gaps.get(&outbox.table) {
                gap = gap.merged(own);
            }
            self.gaps.insert(outbox.table.clone(), gap);
            self.gaps.remove(&former_name);
            self.write(Write::CloseGap(former_name));
        }
    }

    /// Returns whether the gap that is recorded under this name belongs to the outbox's table, by its OID.
    fn is_gap_of(&self, outbox: &OutboxFacts, name: &TableName, gap: &Gap) -> bool {
        if matches!(self.event, Occasion::OtherServer) {
            return false;
        }
        if gap.details.relation.is_some() {
            return gap.details.relation == outbox.relation;
        }
        // A gap without details has no OID.
        let entries = self.records.entries.as_ref().and_then(|stored| stored.get(&name.to_string()));
        entries.is_some_and(|entries| outbox.is_table_of(entries))
    }

    /// Judges the changes of a configured outbox, and makes its current state the stored one.
    fn follow(&mut self, outbox: &OutboxFacts) {
        let worst = self.worst_evidence(outbox);
        let assessment = worst.map(|evidence| evidence.assess(self.event.is_watched()));
        if let Some((Evidence { change, .. }, assessment)) = worst.zip(assessment) {
            self.plan.notices.push(PlanNotice::Changed { table: outbox.table.clone(), change, assessment });
            if assessment != Assessment::Harmless {
                let start = self.unread_backlog(outbox, change).unwrap_or_else(|| self.last_intact(outbox));
                self.open_gap(&outbox.table, change, start);
            }
        }
        self.note_late_entry(outbox, worst.map(|evidence| evidence.change));
        self.locate_gap(outbox, assessment > Some(Assessment::Harmless));
        // Only the relay knows when it last saw the old state, so a command leaves the evidence to it.
        let is_left_to_relay = assessment == Some(Assessment::Harmless) && !self.event.owns_the_slot();
        if is_left_to_relay || matches!(self.event, Occasion::Skip) {
            return;
        }
        if outbox.is_streamed() && self.stores_state() {
            self.store_state(outbox);
        }
        self.keep_period(outbox);
    }

    fn worst_evidence(&self, outbox: &OutboxFacts) -> Option<Evidence> {
        // The remaining partitions say nothing about the rows of one that has left.
        let has_lost_partition = outbox.details.former_table.is_none() && self.has_lost_leaf(outbox, true);
        if evidence::never_had_rows(self.records, outbox) && !has_lost_partition {
            return None;
        }
        let mut all = evidence::in_period(self.records, outbox);
        // The entries outlast a skip. Whether they still count depends on the slot with which the relay goes on.
        if !matches!(self.event, Occasion::Skip) {
            all.extend(evidence::in_entries(self.records, self.catalog, outbox, self.event.is_watched()));
        }
        evidence::worst(all, self.event.is_watched())
    }

    /// Returns the start of the backlog, if another publication takes over before the relay has streamed. That affects the
    /// whole backlog, including its rows from before setup's check.
    fn unread_backlog(&self, outbox: &OutboxFacts, change: Change) -> Option<ServerPoint> {
        let records = self.records;
        let is_switch = matches!(change, Change::PublicationReplaced | Change::NewerThanBacklog);
        let has_started = records.period(&outbox.table).is_some_and(|period| period.awaits_start.is_none());
        if !is_switch || has_started || records.has_published() || matches!(self.event, Occasion::Check { .. }) {
            return None;
        }
        self.catalog.backlog.as_ref().map(Backlog::start)
    }

    /// Returns a moment before which a new gap cannot have begun, because a check would have noticed it.
    fn last_intact(&self, outbox: &OutboxFacts) -> ServerPoint {
        let records = self.records;
        let relation = records.entries_of(outbox).first().map_or(outbox.relation, |entry| entry.relation);
        let xid = if outbox.is_pattern { records.horizon } else { records.checked_xid(relation) };
        if let Occasion::Check { previous, .. } = self.event {
            return ServerPoint { xid: xid.map_or(previous.xid, |xid| xid.min(previous.xid)), ..previous };
        }
        let time = match (records.last_commit, records.period(&outbox.table)) {
            (Some(last_commit), _) => last_commit.before(NOTICED_WITHIN),
            (None, Some(period)) => period.since,
            (None, None) => EARLIEST,
        };
        ServerPoint { time, xid: xid.unwrap_or(0) }
    }

    pub(super) fn open_gap(&mut self, table: &TableName, change: Change, last_intact: ServerPoint) {
        let details = GapDetails {
            certainty: change.certainty(),
            change,
            noticed_at: self.catalog.read_at.time.postgres_micros(),
            relation: self.configured(table).and_then(|outbox| outbox.relation),
            from_xid: last_intact.xid,
            kept_xid: last_intact.xid,
            deletes: self.records.deletes.get(&table.to_string()).copied().unwrap_or(0),
            has_rows_elsewhere: change == Change::Diverted,
        };
        let mut gap = Gap { since: last_intact.time, details };
        if let Some(earlier) = self.gaps.get(table) {
            gap = earlier.merged(&gap);
        }
        self.gaps.insert(table.clone(), gap);
    }

    /// Notes if rows of an outbox's gap may be in a table or partition that has left the outbox.
    fn locate_gap(&mut self, outbox: &OutboxFacts, has_new_gap: bool) {
        if outbox.relation.is_none() || !self.gaps.contains_key(&outbox.table) {
            return;
        }
        let has_lost_leaf = self.has_lost_leaf(outbox, has_new_gap);
        let Some(gap) = self.gaps.get_mut(&outbox.table) else { return };
        let is_other_table = gap.details.relation.is_some() && gap.details.relation != outbox.relation;
        if is_other_table {
            gap.forget_place();
        }
        // A reset of the statistics erases the only sign of the deletes since the start of the gap.
        let counted_before = self.records.deletes.get(&outbox.table.to_string()).copied().unwrap_or(0);
        if outbox.deletes < counted_before && !is_other_table {
            gap.details.has_rows_elsewhere |= counted_before > gap.details.deletes;
        }
        let was_former_table_outside = outbox.details.former_table == Some(FormerTable::Unpublished);
        // A restored table has another OID too, but all its rows.
        let is_replaced = is_other_table && outbox.details.former_table.is_some();
        gap.details.has_rows_elsewhere |= has_lost_leaf || is_replaced || was_former_table_outside;
    }

    /// Returns whether the plan stores the state of the streamed outboxes. Until one does, they are judged by the backlog.
    pub(super) fn stores_state(&self) -> bool {
        match &self.records.entries {
            _ if self.event.owns_the_slot() => true,
            _ if matches!(self.event, Occasion::Skip) => false,
            None => false,
            // A relay stores entries when it starts, so the slot's reader is another program.
            Some(entries) => !(entries.is_empty() && self.event.is_watched()),
        }
    }

    fn store_state(&mut self, outbox: &OutboxFacts) {
        let name = outbox.table.to_string();
        self.entries.get_or_insert_default().insert(name.clone(), outbox.entries.clone());
        if outbox.deletes == 0 {
            self.deletes.remove(&name);
        } else {
            self.deletes.insert(name, outbox.deletes);
        }
    }

    /// Forgets the entries that no later file can need. A recorded table keeps its own, because it may return.
    fn forget_unlisted_entries(&mut self) {
        let outboxes = &self.catalog.outboxes;
        let recorded = &self.records.outboxes;
        let stored = self.entries.get_or_insert_default();
        stored.retain(|name, entries| {
            if outboxes.iter().any(|outbox| outbox.table.to_string() == *name) {
                return true;
            }
            let is_recorded = recorded.iter().any(|record| record.columns.table.to_string() == *name);
            let is_table = entries.iter().all(|entry| entry.relation.is_some());
            let is_renamed = outboxes.iter().any(|outbox| outbox.is_table_of(entries));
            is_recorded && is_table && !is_renamed
        });
        self.deletes.retain(|name, _| stored.contains_key(name));
    }

    fn apply_event(&mut self) {
        match self.event {
            Occasion::Skip => self.end_all_periods(),
            Occasion::NewSlot => {
                self.start_over();
                for outbox in self.catalog.outboxes.iter().filter(|outbox| outbox.is_streamed()) {
                    self.store_state(outbox);
                }
            }
            Occasion::UnreadableSlot => self.lose_backlog(),
            Occasion::LostRecords => self.lose_dead_letters(),
            Occasion::Takeover => {
                for outbox in &self.catalog.outboxes {
                    self.record_addition(outbox);
                }
            }
            Occasion::OtherServer => {
                self.start_over();
                self.gaps.values_mut().for_each(Gap::forget_place);
            }
            Occasion::Unlisted { table, since } => self.skip_unlisted(table, since),
            Occasion::Backfill { table, started_at } => self.prove_backfill(table, started_at),
            Occasion::Delivery { readings, .. } => {
                for reading in readings {
                    if let Some(now) = self.describe(&reading.before.table) {
                        let obstacle = reading.obstacle(&now);
                        self.close(&now.table, obstacle);
                        if obstacle.is_none() && reading.covers_older_rows() {
                            self.prove_backfill(&now.table, reading.began_at);
                        }
                    }
                }
            }
            Occasion::Acceptance { table, .. } => {
                if let Some(now) = self.describe(table) {
                    self.close(table, now.is_ongoing.then_some(Obstacle::Ongoing));
                }
            }
            Occasion::SetUp { .. }
            | Occasion::Start { .. }
            | Occasion::Check { .. }
            | Occasion::Inspection { .. }
            | Occasion::Fill => {}
        }
    }

    fn start_over(&mut self) {
        self.entries = Some(Entries::new());
        self.deletes.clear();
        self.end_all_periods();
    }

    fn skip_unlisted(&mut self, table: &TableName, since: Timestamp) {
        let entries = self.records.entries.as_ref().and_then(|stored| stored.get(&table.to_string()));
        let relation = entries.and_then(|entries| entries.first()?.relation);
        let xid = self.records.checked_xid(relation).unwrap_or(0);
        self.open_gap(table, Change::Unlisted, ServerPoint { time: since, xid });
        if self.records.period(table).is_some() {
            self.write(Write::EndPeriod(table.clone()));
        }
    }

    fn close(&mut self, table: &TableName, obstacle: Option<Obstacle>) {
        if let Some(obstacle) = obstacle {
            return self.plan.notices.push(PlanNotice::StillOpen(table.clone(), obstacle));
        }
        self.gaps.remove(table);
        self.write(Write::CloseGap(table.clone()));
        self.plan.notices.push(PlanNotice::Closed(table.clone()));
    }

    fn describe(&self, table: &TableName) -> Option<OpenGap> {
        let record = self.records.outbox(table);
        let outbox = self.configured(table);
        let is_being_skipped = match record {
            Some(record) => record.is_being_skipped,
            None => self.event.is_watched() && outbox.is_some_and(|outbox| outbox.was_unlisted),
        };
        Some(OpenGap {
            table: table.clone(),
            gap: self.gaps.get(table)?.clone(),
            is_new: record.is_none_or(|record| record.gap.is_none()),
            is_unlisted: is_being_skipped || outbox.is_none(),
            is_ongoing: is_being_skipped || outbox.is_some_and(OutboxFacts::is_outside_the_stream),
        })
    }

    fn finish(mut self) -> Plan {
        let recorded = recorded_gaps(self.records);
        for (table, gap) in self.gaps.clone() {
            self.plan.gaps.extend(self.describe(&table));
            if recorded.get(&table) != Some(&gap) {
                self.write(Write::StoreGap { table, gap });
            }
        }
        if self.entries != self.records.entries {
            self.plan.writes.extend(self.entries.map(Write::StoreEntries));
        }
        if self.deletes != self.records.deletes {
            self.plan.writes.push(Write::StoreDeletes(self.deletes));
        }
        self.plan
    }
}
