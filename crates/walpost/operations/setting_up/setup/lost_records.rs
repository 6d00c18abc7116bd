//! Notices that the relay's tables were dropped while its slot remained, as by `DROP OWNED BY` its former role.
//!
//! The slot has confirmed the failed and deferred events, so only the outbox still has them.

use walpost_core::codes;
use walpost_core::continuity::{Occasion, PublicationEntry};
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::continuity::is_slot_read;
use walpost_postgres::objects::{Object, RelayTable};

use super::Preparation;
use crate::config::Settings;
use crate::operations::reconfiguring::publisher;
use crate::operations::recovering::continuity::{self, Continuity, report};

/// Who has read a slot of which walpost has no record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LostRecords {
    /// walpost has, to judge by its other records or by the slot's name.
    OfOwnSlot,
    /// It may have been a relay that walpost replaces.
    OfOtherSlot,
}

impl Preparation {
    /// Call it before the plan creates the tables.
    pub(super) async fn lost_records(&self, settings: &Settings) -> Result<Option<LostRecords>, PostgresError> {
        let creates = |table| self.plan.creates(&Object::Table(table));
        // Setup creates the list of erasures together with the DLQ.
        if creates(RelayTable::DeadLetter)
            && !self.facts.has(RelayTable::DeadLetter)
            && self.facts.has(RelayTable::Erased)
        {
            let previous = publisher::previous(&self.sql, settings).await?;
            if previous.is_some_and(|previous| previous.slot().is_some() && previous.dlq_topic.is_none()) {
                return Ok(Some(LostRecords::OfOwnSlot));
            }
        }
        let lacks_checkpoint = self.store.keeps_a_checkpoint() && !self.has_checkpoint();
        let lacks_records = lacks_checkpoint || (creates(RelayTable::Publisher) && creates(RelayTable::DeadLetter));
        if !lacks_records || self.plan.creates_slot() || !settings.dead_letter().is_used_table() {
            return Ok(None);
        }
        let has_published = self.facts.checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.commit_time.is_some());
        let was_read = has_published || is_slot_read(&self.sql, settings.slot()).await?;
        if !was_read || Continuity::new(&self.sql, settings).store().knows_slot().await? {
            return Ok(None);
        }
        if settings.slot().as_str().starts_with("walpost") {
            return Ok(Some(LostRecords::OfOwnSlot));
        }
        Ok(creates(RelayTable::DeadLetter).then_some(LostRecords::OfOtherSlot))
    }
}

impl LostRecords {
    /// Opens the gaps, if the slot is walpost's own, and returns the warnings.
    pub(super) async fn report(self, sql: &sql::Session, settings: &Settings) -> Result<Vec<Finding>, PostgresError> {
        if self == Self::OfOwnSlot {
            let planned = continuity::apply(sql, settings, Occasion::LostRecords).await?;
            return Ok(report::adoptions(&planned.plan.notices, false));
        }
        let planned = Continuity::new(sql, settings).preview(Occasion::LostRecords).await?;
        let mut entries = planned.catalog.outboxes.iter().flat_map(|outbox| &outbox.entries);
        if !entries.any(PublicationEntry::has_own_options) {
            return Ok(Vec::new());
        }
        let message = "a program has read the slot, and walpost has no record of that. If its tables were dropped, any \
                       failed or deferred events went with them";
        let hint = Hint::new("in that case, send those again as this page describes: ")
            .walpost("man --read migrations#if-the-tables-were-dropped");
        Ok(vec![Finding::warning(codes::DLQ_TABLE_RECREATED, "walpost.dead_letter", message, hint)])
    }
}
