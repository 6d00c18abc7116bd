//! Handles the messages that carry no event: updates, deletes, truncates and unknown types.

use super::Decoder;
use crate::router::InvalidOperation;
use crate::wal::catalog::Lookup;
use crate::wal::reassembly::Skipped;
use crate::wal::session::outcomes::{Counters, Notice, ProtocolError, SessionError};

impl Decoder {
    pub(super) fn on_update(&mut self, relation: u32) -> Result<(), SessionError> {
        let Some(open) = &mut self.open else {
            return Err(ProtocolError::RowOutside.into());
        };
        let lookup = self.catalog.outbox_of(relation).ok_or(ProtocolError::UnknownRelation(relation))?;
        let Lookup::Outbox { outbox, .. } = lookup else {
            self.counters.other_changes += 1;
            return Ok(());
        };
        if open.is_skipped {
            return Ok(());
        }
        self.counters.updates += 1;
        match outbox.router.on_update() {
            InvalidOperation::Fatal => Err(SessionError::Updated(outbox.table.clone())),
            behavior @ (InvalidOperation::Warn | InvalidOperation::Error) => {
                if !open.has_reported_update {
                    open.has_reported_update = true;
                    self.notices.push_back(Notice::Updated(outbox.table.clone(), behavior));
                }
                Ok(())
            }
        }
    }

    /// Counts a DELETE or TRUNCATE. Like Debezium, walpost publishes nothing for it. (A TRUNCATE would fail Debezium's
    /// task.)
    pub(super) fn on_removal(
        &mut self,
        relation: u32,
        counter: fn(&mut Counters) -> &mut u64,
    ) -> Result<(), ProtocolError> {
        if self.open.is_none() {
            return Err(ProtocolError::RowOutside);
        }
        match self.catalog.outbox_of(relation).ok_or(ProtocolError::UnknownRelation(relation))? {
            Lookup::Other => self.counters.other_changes += 1,
            Lookup::Outbox { outbox, .. } => {
                *counter(&mut self.counters) += 1;
                if !self.has_reported_removal {
                    self.has_reported_removal = true;
                    self.notices.push_back(Notice::Removed(outbox.table.clone()));
                }
            }
        }
        Ok(())
    }

    #[cold]
    pub(super) fn on_unknown(&mut self, tag: u8, data: &[u8]) {
        if let Some(skipped) = Skipped::parse(data)
            && let Some(open) = &mut self.open
        {
            open.ordinal += skipped.inserts;
            self.counters.other_inserts += if open.is_skipped { 0 } else { skipped.inserts };
            self.counters.other_changes += skipped.other_changes;
            self.counters.logical_messages += skipped.logical_messages;
            return;
        }
        self.counters.unknown_messages += 1;
        if self.counters.unknown_messages == 1 {
            self.notices.push_back(Notice::UnknownMessage(tag));
        }
    }
}
