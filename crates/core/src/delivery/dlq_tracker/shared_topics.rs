//! Keeps the order of a key whose events come from several outboxes and go to one topic.
//!
//! The DLQ orders the rows of a key only within an outbox. So while one outbox has deferred rows of a key, a row of
//! another outbox with that key and topic holds the stream. A failed row does not do that, because it needs an operator.

use super::DlqTracker;
use super::open_entries::KeyEntries;
use crate::codes;
use crate::diagnostics::failure::{Class, Failure};
use crate::dlq::WalRow;
use crate::port::Ticket;
use crate::position::{Identity, Place};
use crate::problem::Problem;
use crate::problem::hint::Hint;
use crate::table::TableName;

impl DlqTracker {
    /// Returns why a row must wait for the deferred rows of another outbox, if it must.
    pub(crate) fn shared_topic_hold(&self, ticket: Ticket, identity: Identity, row: &WalRow) -> Option<Failure> {
        let place = Place::of(identity, row.commit_time);
        self.hold_by(row, |entries| entries.blocks(ticket, &place))
    }

    /// The same for a row of a topic's queue, which holds only that queue.
    pub(crate) fn shared_topic_hold_of_queued(&self, identity: Identity, row: &WalRow) -> Option<Failure> {
        let place = Place::of(identity, row.commit_time);
        self.hold_by(row, |entries| entries.blocks_queued(&place))
    }

    fn hold_by(&self, row: &WalRow, blocks: impl Fn(&KeyEntries) -> bool) -> Option<Failure> {
        if !self.deferral.is_active {
            return None;
        }
        let own = &row.head.table;
        for (table, keys) in &self.open.keys {
            if keys.is_empty() || table == own || self.is_former_name(table, row) {
                continue;
            }
            let (key, route) = self.fields.key_texts(row)?;
            let of_key = keys.range((key.clone(), None)..).take_while(|((other, _), _)| *other == key);
            for ((_, other_route), entries) in of_key {
                if !entries.has_failed
                    && blocks(entries)
                    && self.fields.may_share_topic(own, route.as_deref(), table, other_route.as_deref())
                {
                    return Some(hold_error(own, table));
                }
            }
        }
        None
    }

    fn is_former_name(&self, name: &TableName, row: &WalRow) -> bool {
        self.former_names(row).any(|former| former == name)
    }
}

fn hold_error(own: &TableName, other: &TableName) -> Failure {
    let reason = Problem::new(
        codes::SHARED_KEY_DEFERRED,
        format!("the next event of {own} must follow deferred events of {other}, which have the same key and topic"),
    )
    .hint(Hint::new("to see what they wait for, run: ").walpost("status"));
    Failure::new(Class::Route, reason)
}
