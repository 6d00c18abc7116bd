//! The inputs and queries for [deferred](crate::dlq::deferral) rows, which can park very many keys.

use super::Session;
use crate::dlq::ParkingKey;
use crate::port::Ticket;

impl Session {
    /// Returns whether a record is the replay of a deferred row.
    #[must_use]
    pub fn is_probe(&self, ticket: Ticket) -> bool {
        let Some(item) = self.dispatcher.ledger.item(ticket) else { return false };
        item.queued().is_some() || item.replay_id().is_some_and(|id| self.dispatcher.dlq.is_probe(id))
    }

    /// Call this at an [`Action::TakeInventory`](super::Action::TakeInventory). If the store finds the
    /// returned keys empty, the driver may answer with [`unparked`](Self::unparked) instead.
    pub fn take_emptied_keys(&mut self) -> Option<Vec<ParkingKey>> {
        self.dispatcher.dlq.take_emptied_keys(self.settings.small_dlq)
    }

    /// Reports that those keys have no open dead letter.
    pub fn unparked(&mut self, keys: Vec<ParkingKey>) {
        self.dispatcher.dlq.unparked(keys);
    }
}
