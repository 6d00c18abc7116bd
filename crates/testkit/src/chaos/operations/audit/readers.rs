//! The rules for filters, `replay`, `explain` and `tail`.

use std::collections::{BTreeMap, BTreeSet};

use super::{FIRST, Findings, RelayAudit, Rule};

impl RelayAudit<'_> {
    pub(super) fn check_filters(&self, findings: &mut Findings) {
        let records = self.relay.deliveries.iter().chain(self.relay.replays.values().flatten());
        for record in records.filter(|record| !self.passes_filters(&record.key)) {
            findings.add(Rule::FiltersKept, format!("{} by relay {}", record.event_id, self.relay.name));
        }
    }

    /// A row that the first relay excludes must stay in its table until another relay has published it.
    pub(super) fn check_unclaimed_rows(&self, findings: &mut Findings) {
        let deliveries = self.evidence.relays.iter().flat_map(|relay| &relay.deliveries);
        let published: BTreeSet<&str> = deliveries.map(|delivery| delivery.event_id.as_str()).collect();
        for (id, write) in self.committed().filter(|(_, write)| !self.passes_filters(&write.key)) {
            if !self.evidence.in_tables.contains(id) && !published.contains(id) {
                findings.add(Rule::NoUnpublishedRowDeleted, self.describe(id, write));
            }
        }
    }

    pub(super) fn check_replays(&self, findings: &mut Findings) {
        let positions: BTreeMap<&String, usize> = self.evidence.ledger.iter().zip(0..).collect();
        for records in self.relay.replays.values() {
            let mut seen = BTreeSet::new();
            let mut latest = BTreeMap::new();
            for record in records.iter().filter(|record| seen.insert(&record.event_id)) {
                let id = &record.event_id;
                let was_published = self.first_deliveries.get(id.as_str()).is_some_and(|first| *first < record.index);
                let was_printed = self.index == FIRST && self.history.diverted.contains(id);
                if !was_published && !was_printed {
                    findings.add(Rule::ReplayRepeats, format!("{id} was unpublished before record {}", record.index));
                }
                if let Some(position) = positions.get(id)
                    && latest.insert(&record.key, position) > Some(position)
                {
                    findings.add(Rule::ReplayRepeats, format!("{id} is out of order as record {}", record.index));
                }
            }
        }
    }

    pub(super) fn check_explanations(&self, findings: &mut Findings) {
        let Some(explained) = &self.relay.explained else { return };
        for (id, write) in
            self.committed().filter(|(_, write)| self.relay.kinds.contains(&self.evidence.tables[write.table].kind))
        {
            let is_open = self.relay.open_dead_letters.contains(id);
            let was_printed = self.index == FIRST && self.history.diverted.contains(id);
            let state = explained.get(id).map(String::as_str);
            let agrees = match state {
                None => !self.evidence.in_tables.contains(id) && !is_open,
                Some("published") => !is_open && (self.first_deliveries.contains_key(id) || was_printed),
                Some("dead" | "parked") => is_open,
                Some("dropped" | "erased") => self.is_discarded(id, write),
                Some("filtered") => !self.passes_filters(&write.key),
                Some(_) => self.passes_filters(&write.key) && (self.evidence.is_poll_mode || !is_open),
            };
            if !agrees {
                findings.add(
                    Rule::ExplainAgrees,
                    format!("{} is {}", self.describe(id, write), state.unwrap_or("not found")),
                );
            }
        }
    }

    pub(super) fn check_tail(&self, findings: &mut Findings) {
        for id in &self.history.tailed {
            match self.evidence.writes.get(id) {
                Some(write) if !self.passes_filters(&write.key) => {
                    findings.add(Rule::FiltersKept, format!("{id} by tail"));
                }
                Some(write) if !write.is_rolled_back => {}
                _ => findings.add(Rule::TailShowsCommits, format!("{id} was never committed")),
            }
        }
        for id in &self.history.missed_by_tail {
            // In poll mode, `tail` warns that it misses a row that is pruned first.
            let was_pruned = self.evidence.is_poll_mode && !self.evidence.in_tables.contains(id);
            if !was_pruned && !self.evidence.writes.get(id).is_some_and(|write| self.may_miss_stream(write)) {
                findings.add(Rule::TailShowsCommits, format!("{id} was not shown"));
            }
        }
    }
}
