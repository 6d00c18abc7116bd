//! Finds the earlier row that a write must wait for, if the sink isolates keys.

use super::DlqTracker;
use crate::delivery::ledger::{Ledger, Origin};
use crate::port::Ticket;

impl DlqTracker {
    /// Like [`Ledger::first_undecided`], among the rows with the parking key of the row `end`.
    pub(super) fn first_undecided_of_key(
        &self,
        ledger: &Ledger<impl Copy + Ord>,
        from: Option<Ticket>,
        end: Ticket,
    ) -> Option<Ticket> {
        let key_of = |ticket| match &ledger.item(ticket)?.origin {
            Origin::Log(row) => Some((&row.head.table, self.fields.key_texts(row)?)),
            Origin::Letter(_) => None,
        };
        let key = key_of(end)?;
        let next = |Ticket(number): &Ticket| ledger.first_undecided(Some(Ticket(number + 1)), end);
        let mut undecided = std::iter::successors(ledger.first_undecided(from, end), next);
        undecided.find(|ticket| key_of(*ticket).as_ref() == Some(&key))
    }
}
