//! Passes the state of [deferred](crate::dlq::deferral) rows between the driver and the session's parts.

use super::Session;
use crate::delivery::ledger::{Item, Origin};
use crate::dlq::ParkingKey;
use crate::dlq::deferral::{Deferral, UnlistedTable};
use crate::port::Ticket;
use crate::wal::internal::DeferRows;

impl Session {
    /// Passes a row to the dispatcher, unless the DLQ shows that an earlier session has settled it.
    #[inline]
    pub(super) fn admit(&mut self, item: Item) {
        if !self.dispatcher.dlq.deferral.in_wal_order.is_empty()
            && let Origin::Log(row) = &item.origin
            && self.dispatcher.dlq.is_settled(item.identity, row)
        {
            return self.decoder.count_as_skipped();
        }
        self.dispatcher.admit(item);
    }
}

impl DeferRows for Session {
    fn set_deferral(&mut self, deferral: Deferral) {
        self.dispatcher.dlq.deferral = deferral;
    }

    fn defer_tables(&mut self, tables: Vec<UnlistedTable>) {
        self.decoder.catalog.unlisted.tables = tables;
    }

    fn is_probe(&self, ticket: Ticket) -> bool {
        let replay = self.dispatcher.ledger.item(ticket).and_then(Item::replay_id);
        replay.is_some_and(|id| self.dispatcher.dlq.is_probe(id))
    }

    fn take_emptied_keys(&mut self) -> Option<Vec<ParkingKey>> {
        self.dispatcher.dlq.take_emptied_keys()
    }

    fn unparked(&mut self, keys: Vec<ParkingKey>) {
        self.dispatcher.dlq.unparked(keys);
    }
}
