//! Routes the rows of a [topic's queue](crate::dlq::topic_queue) again, and passes them to the ledger.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::Session;
use crate::codes;
use crate::delivery::ledger::{Item, Origin, QueuedRow};
use crate::delivery::topic_queues::{OpenPage, PROBE_INTERVAL};
use crate::diagnostics::route_error::RouteError;
use crate::diagnostics::row_error::RowError;
use crate::dlq::deferral::Deferred;
use crate::dlq::topic_queue::Page;
use crate::dlq::{Marked, Request, WalRow};
use crate::table::description::Description;
use crate::time::Moment;
use crate::wal::catalog::StoredLayout;

/// All layouts are forgotten at this number, because a pattern can match any number of tables.
const MAX_LAYOUTS: usize = 4096;

pub(super) type Layouts = BTreeMap<Bytes, StoredLayout>;

/// What follows a row of a page.
enum Next {
    Row,
    /// The row's relation must be described first.
    Description,
    /// The rest of the page is not used.
    End,
}

impl Session {
    /// Answers an [`Action::Step`](super::Action::Step).
    pub fn stepped(&mut self, page: Page, now: Moment) {
        self.dispatcher.dlq.stepped(page, now);
        if self.dispatcher.dlq.undescribed_page.is_none() {
            self.take_page(now);
        }
        if self.dispatcher.dlq.topics.is_empty() {
            self.layouts.clear();
        }
    }

    /// Goes on with a page that has waited for this description.
    pub(super) fn describe_page(&mut self, relation: u32, description: &Description) {
        let dlq = &mut self.dispatcher.dlq;
        if dlq.undescribed_page.take_if(|(awaited, _)| *awaited == relation).is_none() {
            return;
        }
        if let Some(Marked { letter, .. }) = dlq.topics.page.as_ref().and_then(|page| page.entries.as_slice().first()) {
            if self.layouts.len() >= MAX_LAYOUTS {
                self.layouts.clear();
            }
            self.layouts.insert(letter.row.relation.clone(), self.decoder.catalog.stored_layout(letter, description));
        }
        self.take_page(self.polled_at);
    }

    fn take_page(&mut self, now: Moment) {
        let Some(mut page) = self.dispatcher.dlq.topics.page.take() else { return };
        let is_complete = loop {
            if page.entries.as_slice().is_empty() {
                break true;
            }
            match self.take_row(&mut page, now) {
                Next::Row => {}
                Next::Description => return self.dispatcher.dlq.topics.page = Some(page),
                Next::End => break false,
            }
        };
        let topics = &mut self.dispatcher.dlq.topics;
        if let Some(queue) = topics.get_mut(&page.topic) {
            queue.end_page(is_complete);
            self.has_new_page = queue.is_sending();
        }
        topics.end_if_empty(&page.topic);
    }

    fn take_row(&mut self, page: &mut OpenPage, now: Moment) -> Next {
        let dlq = &mut self.dispatcher.dlq;
        let Some(first) = page.entries.as_slice().first() else { return Next::End };
        let id = first.id;
        let is_dropped = first.request == Request::Drop || dlq.is_dropping(id);
        let bytes = first.letter.row.insert.len() as u64;
        let Some(queue) = dlq.topics.get_mut(&page.topic).filter(|queue| queue.pass() == page.pass) else {
            return Next::End;
        };
        if is_dropped && !queue.is_taken(id) {
            queue.pass_over(id);
            dlq.drop_queued(&page.topic, id, bytes);
            page.entries.next();
            return Next::Row;
        }
        let layout = self.layouts.get_mut(&first.letter.row.relation);
        let Some(layout) = layout.filter(|layout| layout.head.table == first.letter.table) else {
            dlq.undescribed_page = Some((first.letter.row.relation_id(), first.letter.table.clone()));
            return Next::Description;
        };
        if layout.needs_records && !page.has_records {
            queue.needs_records = true;
            return Next::End;
        }
        let Some(marked) = page.entries.next() else { return Next::End };
        let identity = marked.letter.identity;
        let mut row = WalRow {
            head: Arc::clone(&layout.head),
            commit_time: marked.letter.commit_time,
            insert: marked.letter.row.insert.clone(),
        };
        let (key, is_parked) = match queue.is_sending() {
            true => (None, false),
            false => (dlq.fields.key_texts(&row).map(|(key, _)| key), dlq.parks_queued(identity, &row)),
        };
        match dlq.topics.get_mut(&page.topic).and_then(|queue| queue.selects(id, key.as_ref(), is_parked)) {
            Some(true) => {}
            Some(false) => return Next::Row,
            None => return Next::End,
        }
        let routed = match marked.with_full_row() {
            Ok(marked) => {
                row.insert = marked.letter.row.insert.clone();
                self.decoder.catalog.route_stored(&marked.letter, layout)
            }
            Err(problem) => Err(RowError::new(problem).into()),
        };
        let Some(queue) = dlq.topics.get_mut(&page.topic) else { return Next::End };
        let made = match routed {
            Ok(record) => Ok(record),
            Err(RouteError::Pending(pending)) => {
                let reason = Deferred::for_topic(&page.topic, None, Arc::unwrap_or_clone(pending.problem));
                queue.close(id, reason.into(), Some(now.after(PROBE_INTERVAL)), now);
                queue.withdraw(id);
                return Next::End;
            }
            // A filter ends the wait for a route that nobody needs.
            Err(RouteError::Filtered) => {
                dlq.drop_queued(&page.topic, id, bytes);
                return Next::Row;
            }
            Err(error) => Err(error.into_rejection()),
        };
        queue.take(id, bytes, now);
        dlq.topics.allowances.take(&page.topic, now);
        let is_damaged = made.as_ref().is_err_and(|error| error.problem.code == codes::DLQ_ENTRY_DAMAGED);
        let has_known_key = layout.has_known_key && !is_damaged;
        let queued = QueuedRow { id, topic: Arc::clone(&page.topic), row, has_known_key };
        self.dispatcher.ledger.issue(Item { identity, made, origin: Origin::Queued(Box::new(queued)) });
        Next::Row
    }
}
