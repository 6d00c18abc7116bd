//! Chooses the rows of a fill and their order.

use super::{CommitTimes, Concern, Deleted, Facts, Serial, Source, TableFacts};
use crate::problem::Problem;
use crate::rows::{Changed, Sequence};

/// How a fill reads each table, and what stands against it.
#[derive(Debug, Clone, Default)]
pub struct Plan {
    /// The choice for each table, or `None` if its rows have no times.
    pub choices: Vec<Option<Choice>>,
    /// All concerns, each with its message.
    pub concerns: Vec<(Concern, Problem)>,
}

/// How the rows of one table are selected and ordered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Choice {
    /// The source of their times.
    pub source: Source,
    /// What orders the rows of one key.
    pub sequence: Sequence,
}

/// Plans a fill.
pub fn plan<'a>(facts: &Facts, tables: impl IntoIterator<Item = &'a TableFacts>) -> Plan {
    let mut plan = Plan::default();
    let mut of_relay = Planner { facts, table: &TableFacts::default(), plan: &mut plan };
    of_relay.report_if(facts.lacks_checkpoint_store, Concern::NoCheckpointStore);
    of_relay.report_if(facts.reads_messages, Concern::MessagesLost);
    if let Some(tables) = &facts.removed {
        of_relay.report(Concern::TablesRemoved(tables.clone()));
    }
    for table in tables {
        let choice = Planner { facts, table, plan: &mut plan }.choose();
        plan.choices.push(choice);
    }
    plan
}

struct Planner<'a> {
    facts: &'a Facts,
    table: &'a TableFacts,
    plan: &'a mut Plan,
}

impl Planner<'_> {
    fn choose(&mut self) -> Option<Choice> {
        self.check_deletes();
        let source = self.source()?;
        self.check_selection(source);
        let choice = Choice { source, sequence: self.sequence(source) };
        self.check_order(choice);
        Some(choice)
    }

    /// Prefers commit times, because the records are then identical to those of the stream.
    fn source(&mut self) -> Option<Source> {
        let has_column = self.table.time_column.is_some();
        if self.facts.by == Some(Source::Column) || self.facts.commit_times == CommitTimes::Off {
            self.report_if(!has_column, Concern::TimeColumnNeeded);
            return has_column.then_some(Source::Column);
        }
        let counts = &self.table.by_commit;
        // A row without a commit time is older than every row that has one.
        let may_be_in_gap = counts.older == 0 && self.facts.commit_times == CommitTimes::Partial;
        if counts.without_time > 0 || (counts.unknown > 0 && may_be_in_gap) {
            self.report(if has_column { Concern::CommitTimesReplaced } else { Concern::CommitTimesNeeded });
            return has_column.then_some(Source::Column);
        }
        self.report_count(counts.wrapped, Concern::WrappedRows);
        if self.facts.by == Some(Source::Commit) || !(self.suspects_updates() || counts.wrapped > 0) {
            return Some(Source::Commit);
        }
        if let Some(column) = &self.table.time_column
            && (!column.is_guessed || column.is_insert_time || self.has_ordered_serial())
        {
            return Some(Source::Column);
        }
        self.report_if(counts.contradicted > 0 || !self.table.timestamp_columns.is_empty(), Concern::OrderUndecided);
        Some(Source::Commit)
    }

    /// An updated row has the commit time of its update, which would move it after later events of its key.
    fn suspects_updates(&self) -> bool {
        let counts = &self.table.by_commit;
        match counts.updated {
            Changed::No => false,
            Changed::Yes => counts.rows > 0,
            // A failover resets the statistics, and concurrent writers contradict a timestamp all the time.
            Changed::Unknown => counts.contradicted > 0 && (self.table.has_seen_updates || !self.facts.is_automatic),
        }
    }

    fn sequence(&self, source: Source) -> Sequence {
        let counts = &self.table.by_column;
        match source {
            Source::Commit => Sequence::Commit,
            Source::Column => Sequence::choose(counts.has_commit_times, counts.updated, self.has_ordered_serial()),
        }
    }

    fn has_ordered_serial(&self) -> bool {
        self.table.serial == Some(Serial::Ordered)
    }

    fn check_order(&mut self, choice: Choice) {
        let table = self.table;
        let counts = table.counts(choice.source);
        let may_be_updated = self.suspects_updates() || (table.has_seen_updates && counts.updated != Changed::No);
        self.report_if(may_be_updated, Concern::CurrentValues);
        if !table.has_key {
            return;
        }
        self.report_if(counts.has_survivors && self.facts.has_since, Concern::LaterRowsPruned);
        let is_age_unknown = counts.is_past_wraparound && table.time_column.is_none();
        self.report_if(is_age_unknown && counts.rows > 0, Concern::AgeUnknown);
        match choice.sequence {
            Sequence::Serial => self.report_if(counts.shared_keys > 0, Concern::OrderNeedsLock),
            Sequence::Time if table.time_column.as_ref().is_some_and(|column| column.is_insert_time) => {
                self.report_count(counts.tied_keys, Concern::TransactionsUnordered);
                self.report_if(counts.tied_keys == 0 && counts.shared_keys > 0, Concern::OrderNeedsLock);
            }
            Sequence::Time => self.report_count(counts.shared_keys, Concern::TransactionsUnordered),
            Sequence::Commit if counts.updated != Changed::No && self.suspects_updates() => {
                self.report(Concern::OrderOfUpdates);
            }
            Sequence::Commit => {
                let is_unverified = counts.updated == Changed::Unknown && !table.has_reference;
                self.report_if(is_unverified && counts.rows > 0, Concern::UpdatesUnknown);
                self.report_count(counts.contradicted, Concern::OrderDiffers);
                if table.serial.is_none() {
                    self.report_count(counts.split_keys, Concern::StatementUnordered);
                }
            }
        }
    }

    /// Checks that the selection has every unpublished row.
    fn check_selection(&mut self, source: Source) {
        let facts = self.facts;
        let counts = self.table.counts(source);
        self.report_count(counts.dropped, Concern::DroppedRows);
        self.report_count(counts.outside_backfill, Concern::OutsideBackfill);
        // The automatic fill has no margin, so the last few published rows are always among these.
        if !facts.is_automatic {
            self.report_count(counts.earlier, Concern::EarlierRows);
        }
        // A horizon lists the tables' files, and so shows a TRUNCATE itself.
        let may_be_emptied = counts.older + counts.unknown == 0 && self.table.inserts > counts.rows;
        self.report_if(may_be_emptied && !facts.has_horizon && !facts.rows_are_kept, Concern::Emptied);
        if source == Source::Commit {
            return self.report_count(counts.unknown, Concern::UntimedRowsExcluded);
        }
        self.report(Concern::OrderedByColumn);
        // Only a horizon shows which of the rows without a time are settled.
        self.report_count(if facts.has_horizon { counts.without_time } else { counts.unknown }, Concern::TimeIsNull);
        if !facts.has_horizon && !facts.has_since && facts.commit_times != CommitTimes::Complete {
            self.report_count(counts.older, Concern::OlderRowsUnproven);
        }
    }

    fn check_deletes(&mut self) {
        match (self.table.deleted, self.facts.rows_are_kept) {
            (Deleted::Unexplained, true) => self.report(Concern::DeletedDespiteSetting),
            (Deleted::Unexplained, false) => self.report(Concern::Deleted),
            (Deleted::Pruned, false) => self.report(Concern::Pruned),
            (Deleted::Unknown, false) => self.report(Concern::DeletesUnknown),
            _ => {}
        }
    }

    fn report_count(&mut self, count: i64, concern: fn(i64) -> Concern) {
        self.report_if(count > 0, concern(count));
    }

    fn report_if(&mut self, applies: bool, concern: Concern) {
        if applies {
            self.report(concern);
        }
    }

    fn report(&mut self, concern: Concern) {
        let problem = concern.problem(self.table);
        self.plan.concerns.push((concern, problem));
    }
}
