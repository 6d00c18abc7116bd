//! Turns the messages of the replication stream into routed rows and transaction boundaries.

mod other_changes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::Start;
use super::divergence::{Diverged, DivergenceCheck};
use super::outcomes::{Counters, Notice, ProtocolError, SessionError};
use super::schema_wait::SchemaWait;
use crate::codes;
use crate::delivery::ledger::{Item, Ledger, Origin};
use crate::diagnostics::failure::{Class, Failure};
use crate::diagnostics::route_error::{PendingSchema, RouteError};
use crate::diagnostics::row_error::RowError;
use crate::dlq::{DeadLetter, OnBadRow, WalRow};
use crate::position::{Identity, SettledRows, Timeline};
use crate::problem::Problem;
use crate::problem::hint::Hint;
use crate::protocol::frame::{Keepalive, XLogData};
use crate::protocol::lsn::Lsn;
use crate::protocol::pgoutput::{Begin, Commit, Insert, LogicalMessage, Message};
use crate::record::Record;
use crate::router::Input;
use crate::router::event::Event;
use crate::router::outbox::Outboxes;
use crate::table::TableName;
use crate::table::description::Description;
use crate::time::Timestamp;
use crate::wal::catalog::{Catalog, Lookup};
use crate::wal::traffic::Traffic;

/// The maximum number of rows (5 MB) to remember as settled ahead of the watermark. Each lost connection can add as
/// many as the ledger holds. Rows beyond the limit are published again.
const MAX_SETTLED_AHEAD: usize = 200_000;

/// Decodes and routes the rows of one connection, and skips the rows that are already settled.
#[derive(Debug)]
pub(super) struct Decoder {
    pub(super) catalog: Catalog,
    timeline: Timeline,
    start: Lsn,
    /// Set until the stream has reached the start position and passed the check.
    divergence_check: Option<DivergenceCheck>,
    on_bad_row: OnBadRow,
    /// See [`Start::first_pending`]. Cleared when its transaction is complete.
    first_pending: Option<Identity>,
    /// See [`Start::settled_ahead`].
    settled_ahead: Arc<[Identity]>,
    /// See [`Start::settled_rows`].
    settled_rows: Option<SettledRows>,
    open: Option<Transaction>,
    /// The time between the commit of the latest transaction and the server sending it.
    delay: Duration,
    /// The end of the last complete transaction, or the start position.
    complete: Lsn,
    received: Lsn,
    counters: Counters,
    traffic: Traffic,
    notices: VecDeque<Notice>,
    has_reported_removal: bool,
    /// An insert with an unknown enum label or a table name that may be stale. It is applied again after the query.
    deferred: Option<XLogData>,
    /// A frame that is applied again when its row's schema is available.
    pub(super) schema_wait: Option<Box<SchemaWait>>,
    /// Whether the rows of an [unlisted](deferral) table go to the DLQ.
    pub(super) defers_unlisted: bool,
    /// Set at the first such row otherwise, or at a row whose key or route column is gone. Only another file helps, so
    /// the hold lasts for the session.
    hold: Option<Failure>,
    /// Enum labels that already caused a description. A label that was renamed since stays unknown.
    checked_labels: BTreeSet<(u32, Vec<u8>)>,
    lossy_values: LossyValues,
    /// The end of the message that was just returned, if it belongs to no transaction.
    pub(super) standalone_end: Option<Lsn>,
}

/// How many values the records did not preserve, by outbox and column name.
pub type LossyValues = BTreeMap<(TableName, Arc<str>), u64>;

/// A source transaction whose COMMIT has not arrived.
#[derive(Debug)]
struct Transaction {
    xid: u32,
    commit_lsn: Lsn,
    commit_time: Timestamp,
    /// The ordinal of the next insert.
    ordinal: u64,
    /// Whether it is before the start position. It is then already settled, and arrives only because the slot is
    /// behind.
    is_skipped: bool,
    has_reported_update: bool,
}

impl Decoder {
    pub(super) fn new(outboxes: Outboxes, on_bad_row: OnBadRow, start: &Start) -> Self {
        Self {
            catalog: Catalog::new(outboxes).with_relations(start.relations.clone()),
            timeline: start.timeline,
            start: start.position,
            divergence_check: DivergenceCheck::of(start),
            on_bad_row,
            // On another timeline, the same LSN can hold another transaction.
            first_pending: start.first_pending.filter(|first| first.timeline == start.timeline),
            settled_ahead: Arc::clone(&start.settled_ahead),
            settled_rows: start.settled_rows,
            open: None,
            delay: Duration::ZERO,
            complete: start.position,
            received: start.position,
            counters: Counters::default(),
            traffic: Traffic::default(),
            notices: VecDeque::new(),
            has_reported_removal: false,
            deferred: None,
            schema_wait: None,
            defers_unlisted: false,
            hold: None,
            checked_labels: BTreeSet::new(),
            lossy_values: LossyValues::new(),
            standalone_end: None,
        }
    }

    /// Applies one message. For an outbox row to deliver, returns an item with the record or the routing error.
    pub(super) fn apply(&mut self, frame: &XLogData, ledger: &mut Ledger<Lsn>) -> Result<Option<Item>, SessionError> {
        // Match by reference, because a message is several hundred bytes and moving it costs more than parsing it.
        match &Message::parse(&frame.data) {
            Ok(Message::Insert(insert)) => return self.on_insert(insert, frame),
            Ok(Message::Begin(begin)) => self.on_begin(*begin, frame.server_time)?,
            Ok(Message::Commit(commit)) => self.on_commit(*commit, ledger)?,
            Ok(Message::Relation(relation)) => self.notices.extend(self.catalog.learn(relation).map(Notice::Renamed)),
            Ok(Message::Update(update)) => self.on_update(update.relation)?,
            Ok(Message::Delete(delete)) => self.on_removal(delete.relation, |counters| &mut counters.deletes)?,
            Ok(Message::Truncate(truncate)) => {
                for relation in &truncate.relations {
                    self.on_removal(*relation, |counters| &mut counters.truncates)?;
                }
            }
            Ok(Message::Logical(message)) => return self.on_message(message, frame),
            Ok(Message::Type(message)) => self.catalog.learn_type(message),
            Ok(Message::Origin(_)) => {}
            Ok(Message::Unknown(tag)) => self.on_unknown(*tag, &frame.data),
            Err(error) => return Err(SessionError::Unreadable(*error)),
        }
        Ok(None)
    }

    /// Advances to the server's WAL end. Does nothing inside a transaction, because the WAL end does not show how much
    /// of that transaction has been sent.
    pub(super) fn on_keepalive(&mut self, keepalive: &Keepalive, ledger: &mut Ledger<Lsn>) -> Result<(), SessionError> {
        if self.open.is_none() {
            self.reach(keepalive.wal_end)?;
            self.received = self.received.max(keepalive.wal_end);
            ledger.advance_to(keepalive.wal_end);
        }
        Ok(())
    }

    /// Returns whether the WAL before the start position has yet to pass the divergence check.
    pub(super) fn is_checking_divergence(&self) -> bool {
        self.divergence_check.is_some()
    }

    /// Finishes the divergence check if `position`, up to which the server has sent all commits, has reached the start.
    fn reach(&mut self, position: Lsn) -> Result<(), Diverged> {
        if let Some(check) = self.divergence_check
            && position >= self.start
        {
            check.result()?;
            self.divergence_check = None;
        }
        Ok(())
    }

    /// Returns whether a transaction is partly processed. It is either the open one, or one that the previous
    /// connection interrupted and that has not been received again.
    pub(super) fn is_in_transaction(&self) -> bool {
        let is_ahead = |last: &Identity| last.commit_lsn >= self.complete && last.timeline == self.timeline;
        self.open.is_some()
            || self.first_pending.is_some_and(|first| first.ordinal > 0)
            || self.settled_ahead.last().is_some_and(is_ahead)
    }

    /// Returns the number of rows remembered as settled ahead by earlier sessions.
    #[cfg(test)]
    pub(super) fn settled_ahead_count(&self) -> usize {
        self.settled_ahead.len()
    }

    /// Returns whether the stream is paused for the description of an outbox, or for a table's current name.
    pub(super) fn is_awaiting_description(&self) -> bool {
        self.catalog.is_awaiting() || self.catalog.is_awaiting_name()
    }

    /// Returns whether the next frame must wait, for a description or because the last row is not applied yet.
    pub(super) fn is_paused(&self) -> bool {
        self.is_awaiting_description() || self.schema_wait.is_some() || self.hold.is_some()
    }

    /// Returns whether a description must be requested. Returns `true` only once for each request.
    pub(super) fn take_describe_request(&mut self) -> bool {
        self.catalog.take_describe_request()
    }

    /// Returns the OID and name of the outbox that awaits its description.
    pub(super) fn undescribed(&self) -> Option<(u32, &TableName)> {
        self.catalog.awaited()
    }

    pub(super) fn described(&mut self, relation: u32, description: &Description) {
        self.catalog.described(relation, description);
    }

    /// Returns the deferred insert, once its query is answered.
    pub(super) fn take_deferred(&mut self) -> Option<XLogData> {
        if self.is_awaiting_description() { None } else { self.deferred.take() }
    }

    pub(super) fn take_lossy_values(&mut self) -> LossyValues {
        std::mem::take(&mut self.lossy_values)
    }

    /// Routes a dead letter's row with the current configuration. See [`Catalog::reroute`].
    pub(super) fn reroute(&self, dead_letter: &DeadLetter, description: &Description) -> Result<Record, RouteError> {
        self.catalog.reroute(dead_letter, description)
    }

    pub(super) fn received(&self) -> Lsn {
        self.received
    }

    pub(super) fn delay(&self) -> Duration {
        self.delay
    }

    /// Corrects the counters for an event that turns out to be settled.
    pub(super) fn count_as_skipped(&mut self) {
        self.counters.events -= 1;
        self.counters.skipped_rows += 1;
    }

    pub(super) fn counters(&self) -> Counters {
        self.counters
    }

    pub(super) fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// Returns the commit time of the open transaction, unless it is already settled.
    pub(super) fn open_commit_time(&self) -> Option<Timestamp> {
        self.open.as_ref().filter(|open| !open.is_skipped).map(|open| open.commit_time)
    }

    /// Returns the commit LSN of the open transaction.
    pub(super) fn open_commit(&self) -> Option<Lsn> {
        self.open.as_ref().map(|open| open.commit_lsn)
    }

    pub(super) fn take_notice(&mut self) -> Option<Notice> {
        self.notices.pop_front()
    }

    /// Returns the identity of the next row in the open transaction. If an interrupted transaction has not been
    /// received again yet, returns its first pending row from the previous session.
    pub(super) fn next_identity(&self) -> Option<Identity> {
        let Some(open) = self.open.as_ref().filter(|open| !open.is_skipped) else { return self.first_pending };
        let next = Identity { timeline: self.timeline, commit_lsn: open.commit_lsn, ordinal: open.ordinal };
        // Rows that the previous session settled stay settled, even if they have not been received again yet.
        let settled = self.first_pending.filter(|first| is_settled_before(next, *first));
        Some(settled.unwrap_or(next))
    }

    /// Returns the rows after the watermark that this session or an earlier one settled.
    pub(super) fn settled_ahead(&self, ledger: &Ledger<Lsn>) -> Arc<[Identity]> {
        let watermark = ledger.watermark().position;
        let is_ahead = |row: &Identity| row.commit_lsn >= watermark && row.timeline == self.timeline;
        let known = self.settled_ahead.iter().copied();
        let mut ahead: Vec<Identity> = known.chain(ledger.settled_ahead()).filter(is_ahead).collect();
        ahead.sort_unstable();
        ahead.truncate(MAX_SETTLED_AHEAD);
        ahead.into()
    }

    /// Forgets the inherited settled rows once the watermark has passed all of them. Until then they must be passed on
    /// to the next session, because they are not in this session's ledger.
    fn forget_passed(&mut self, watermark: Lsn) {
        if self.settled_ahead.last().is_some_and(|last| last.commit_lsn < watermark) {
            self.settled_ahead = Arc::default();
        }
    }

    fn on_begin(&mut self, begin: Begin, sent_at: Timestamp) -> Result<(), SessionError> {
        if let Some(open) = &self.open {
            return Err(ProtocolError::NestedBegin { open: open.commit_lsn, next: begin.final_lsn }.into());
        }
        self.reach(begin.final_lsn)?;
        self.delay = sent_at.since(begin.commit_time).unwrap_or_default();
        // This is the server's own rule: it skips a transaction if and only if its commit record starts before the
        // position (`SnapBuildXactNeedsSkip` in snapbuild.c).
        let is_skipped = begin.final_lsn < self.start;
        self.open = Some(Transaction {
            xid: begin.xid,
            commit_lsn: begin.final_lsn,
            commit_time: begin.commit_time,
            ordinal: 0,
            is_skipped,
            has_reported_update: false,
        });
        Ok(())
    }

    fn on_commit(&mut self, commit: Commit, ledger: &mut Ledger<Lsn>) -> Result<(), ProtocolError> {
        let Some(open) = &self.open else {
            return Err(ProtocolError::CommitOutside(commit.commit_lsn));
        };
        if open.commit_lsn != commit.commit_lsn {
            return Err(ProtocolError::CommitOfAnother { open: open.commit_lsn, committed: commit.commit_lsn });
        }
        if open.is_skipped {
            self.open = None;
            self.counters.skipped_transactions += 1;
            if let Some(check) = &mut self.divergence_check {
                check.on_commit(commit.commit_time);
            }
            return Ok(());
        }
        if commit.end_lsn <= commit.commit_lsn || commit.end_lsn < self.complete {
            return Err(ProtocolError::Backwards {
                commit_lsn: commit.commit_lsn,
                commit_end: commit.end_lsn,
                behind: self.complete,
            });
        }
        self.open = None;
        self.first_pending = None;
        self.counters.transactions += 1;
        self.complete = commit.end_lsn;
        self.received = self.received.max(commit.end_lsn);
        ledger.close_transaction(commit.end_lsn, commit.commit_time);
        self.forget_passed(ledger.watermark().position);
        Ok(())
    }

    /// Handles an insert. The ordinal advances only on success, so a row that ends the session is the next session's
    /// first pending row.
    fn on_insert(&mut self, insert: &Insert<'_>, frame: &XLogData) -> Result<Option<Item>, SessionError> {
        let must_wait = self.awaits_name(insert.relation)
            || (self.has_new_label(insert, frame) && self.catalog.describe_again(insert.relation));
        if must_wait {
            self.deferred = Some(frame.clone());
            return Ok(None);
        }
        let item = self.item_of(insert, frame);
        // A row that waits for its schema or is held is applied again, and must get the same ordinal then.
        if item.is_ok()
            && self.hold.is_none()
            && self.schema_wait.is_none()
            && let Some(open) = &mut self.open
        {
            open.ordinal += 1;
        }
        item
    }

    /// Returns whether a row of the open transaction must wait, because its table may have been renamed.
    fn awaits_name(&mut self, relation: u32) -> bool {
        let Some(open) = self.open.as_ref().filter(|open| !open.is_skipped) else { return false };
        !self.catalog.check_name(relation, open.xid, open.commit_lsn)
    }

    /// Whether the row has an enum label that is missing from its schema and has not been looked up yet.
    ///
    /// `ALTER TYPE` does not make pgoutput send the relation again, so a row is the only sign of a new label.
    fn has_new_label(&mut self, insert: &Insert<'_>, frame: &XLogData) -> bool {
        let Some(Lookup::Outbox { binding, .. }) = self.catalog.outbox_of(insert.relation) else { return false };
        let checked = self.checked_labels.len();
        self.checked_labels.extend(binding.checks.unknown_labels(&insert.new.cells, &frame.data));
        self.checked_labels.len() > checked
    }

    fn item_of(&mut self, insert: &Insert<'_>, frame: &XLogData) -> Result<Option<Item>, SessionError> {
        let Some(open) = &self.open else {
            return Err(ProtocolError::RowOutside.into());
        };
        let identity = Identity { timeline: self.timeline, commit_lsn: open.commit_lsn, ordinal: open.ordinal };
        let is_settled = self.was_settled(identity, frame);
        let lookup = self.catalog.outbox_of(insert.relation).ok_or(ProtocolError::UnknownRelation(insert.relation))?;
        let Lookup::Outbox { outbox, binding, head } = lookup else {
            if open.is_skipped {
                return Ok(None);
            }
            let unlisted = if is_settled { None } else { self.catalog.unlisted.layout(insert.relation) };
            let Some(head) = unlisted else {
                self.counters.other_inserts += 1;
                return Ok(None);
            };
            if !self.defers_unlisted {
                let hold = self.hold.insert(unlisted_hold(&head.table));
                self.notices.push_back(Notice::Held(Arc::clone(&hold.problem)));
                return Ok(None);
            }
            self.counters.events += 1;
            let made = Err(RowError { problem: unlisted_hold(&head.table).problem });
            let row = WalRow { head, commit_time: open.commit_time, insert: frame.data.clone() };
            return Ok(Some(Item { identity, made, origin: Origin::Log(row) }));
        };
        if open.is_skipped {
            if let Some(check) = &mut self.divergence_check {
                check.on_row(open.commit_time);
            }
            return Ok(None);
        }
        if is_settled {
            self.counters.skipped_rows += 1;
            return Ok(None);
        }
        let event = Event { identity, commit_time: open.commit_time, cells: &insert.new.cells, frame: &frame.data };
        let mut routed = outbox.router.route(binding, &event);
        if routed.is_ok()
            && let Err(error) = binding.reject_scheduled(&event, frame.server_time)
        {
            routed = Err(error.into());
        }
        let made = match routed {
            Ok(record) => {
                self.traffic.count(&outbox.table, &record);
                for column in binding.checks.lossy_columns(event.cells, event.frame) {
                    *self.lossy_values.entry((outbox.table.clone(), Arc::clone(column))).or_default() += 1;
                }
                Ok(record)
            }
            Err(RouteError::Pending(pending)) => return Ok(self.wait_for_schema(&pending, frame)),
            Err(RouteError::Rejected(error)) => {
                // A dead letter without its key would park nothing. One tenant's table must not stop the others.
                let keeps_order = self.on_bad_row == OnBadRow::Park && outbox.input() == Input::Table;
                if let Some(lost) = binding.lost_order_column.as_ref().filter(|_| keeps_order) {
                    let hold = self.hold.insert(lost_column_hold(lost));
                    self.notices.push_back(Notice::Held(Arc::clone(&hold.problem)));
                    return Ok(None);
                }
                Err(error)
            }
            Err(RouteError::Filtered) => {
                self.counters.dropped += 1;
                return Ok(None);
            }
        };
        let row = WalRow { head: Arc::clone(head), commit_time: open.commit_time, insert: frame.data.clone() };
        self.count_event(identity, made.as_ref().err(), &row)?;
        Ok(Some(Item { identity, made, origin: Origin::Log(row) }))
    }

    /// Handles a logical decoding message. One with an outbox's prefix takes an ordinal, like an insert.
    #[inline(never)]
    fn on_message(&mut self, message: &LogicalMessage<'_>, frame: &XLogData) -> Result<Option<Item>, SessionError> {
        self.counters.logical_messages += 1;
        let Some(outbox) = self.catalog.message_outbox(message.prefix) else { return Ok(None) };
        if !message.is_transactional() {
            return self.on_standalone_message(outbox, message, frame);
        }
        let open = self.open.as_ref().ok_or(ProtocolError::RowOutside)?;
        let identity = Identity { timeline: self.timeline, commit_lsn: open.commit_lsn, ordinal: open.ordinal };
        let mut item = None;
        if open.is_skipped {
            if let Some(check) = &mut self.divergence_check {
                check.on_row(open.commit_time);
            }
        } else if self.was_settled(identity, frame) {
            self.counters.skipped_rows += 1;
        } else if let Some((made, row)) =
            self.catalog.route_message(outbox, (message.content, &frame.data), (identity, open.commit_time))
        {
            match made {
                Err(RouteError::Pending(pending)) => return Ok(self.wait_for_schema(&pending, frame)),
                Err(RouteError::Filtered) => self.counters.dropped += 1,
                made => {
                    let made = made.map_err(RouteError::into_rejection);
                    self.count_event(identity, made.as_ref().err(), &row)?;
                    if let Ok(record) = &made {
                        self.traffic.count(&row.head.table, record);
                    }
                    item = Some(Item { identity, made, origin: Origin::Log(row) });
                }
            }
        }
        if let Some(open) = &mut self.open {
            open.ordinal += 1;
        }
        Ok(item)
    }

    /// Fails a message that is not transactional, because the server sends it even if its transaction rolls back.
    ///
    /// It counts as a transaction of its own, without a commit time. Its LSN is the end of its WAL record, where a
    /// commit record may start, so its identity has the position before that.
    #[cold]
    fn on_standalone_message(
        &mut self,
        outbox: usize,
        message: &LogicalMessage<'_>,
        frame: &XLogData,
    ) -> Result<Option<Item>, SessionError> {
        let position = Lsn::new(message.lsn.get().saturating_sub(1));
        if let Some(open) = &self.open {
            return Err(ProtocolError::NestedBegin { open: open.commit_lsn, next: position }.into());
        }
        self.reach(position)?;
        let identity = Identity { timeline: self.timeline, commit_lsn: position, ordinal: 0 };
        if position < self.start {
            return Ok(None);
        }
        self.first_pending.take_if(|first| *first == identity);
        self.complete = self.complete.max(message.lsn);
        self.received = self.received.max(message.lsn);
        if self.was_settled(identity, frame) {
            return Ok(None);
        }
        let routed = self.catalog.route_message(outbox, (message.content, &frame.data), (identity, frame.server_time));
        let Some((made, row)) = routed else { return Ok(None) };
        if matches!(made, Err(RouteError::Filtered)) {
            self.counters.dropped += 1;
            return Ok(None);
        }
        let failure = Problem::new(codes::MESSAGE_NOT_TRANSACTIONAL, "the message is not transactional")
            .cause("its transaction may have rolled back")
            .hint("pass true as the first argument of pg_logical_emit_message, and replay it only if it has committed");
        let error = RowError::new(failure);
        self.count_event(identity, Some(&error), &row)?;
        self.standalone_end = Some(message.lsn);
        Ok(Some(Item { identity, made: Err(error), origin: Origin::Log(row) }))
    }

    #[cold]
    fn wait_for_schema(&mut self, pending: &PendingSchema, frame: &XLogData) -> Option<Item> {
        self.schema_wait = Some(SchemaWait::new(frame.clone(), Arc::clone(&pending.problem)));
        None
    }

    /// Returns why the stream is held at a row, which has no schema or is of an unlisted table.
    pub(super) fn hold(&self) -> Option<&Failure> {
        if self.hold.is_some() {
            return self.hold.as_ref();
        }
        self.schema_wait.as_ref()?.wait.as_ref()?.hold()
    }

    /// Returns whether an earlier session or a previous relay has settled this event.
    #[inline]
    fn was_settled(&self, identity: Identity, frame: &XLogData) -> bool {
        self.settled_rows.is_some_and(|rows| rows.contain(identity.commit_lsn, frame.wal_start))
            || self.first_pending.is_some_and(|first| is_settled_before(identity, first))
            || self.settled_ahead.binary_search(&identity).is_ok()
    }

    /// Counts an event. Fails if it has a routing error and the policy is to stop.
    #[inline]
    fn count_event(&mut self, identity: Identity, error: Option<&RowError>, row: &WalRow) -> Result<(), SessionError> {
        if let Some(error) = error {
            if self.on_bad_row == OnBadRow::Stop {
                let table = row.head.table.clone();
                let event_id = self.catalog.row_fields().event_id(row);
                return Err(SessionError::Row { table, identity, event_id, error: error.clone() });
            }
            self.counters.bad_rows += 1;
        }
        self.counters.events += 1;
        Ok(())
    }
}

/// Returns why the stream is held at a row of an unlisted table.
fn unlisted_hold(table: &TableName) -> Failure {
    let reason = Problem::new(
        codes::OUTBOX_UNLISTED,
        format!("the next event is in the outbox {table}, which the file of the active instance does not list"),
    )
    .hint(
        Hint::new("deploy a file that does, or to remove the outbox instead, see: ")
            .walpost("man --read outboxes#removing-an-outbox"),
    );
    Failure::new(Class::Route, reason)
}

/// Returns why the stream is held at a row whose key or route column is gone.
fn lost_column_hold(error: &RowError) -> Failure {
    let hint = "restart the relay with the column's new name in [[outbox]]. The events then go out in order";
    Failure::new(Class::Route, Problem::from(error).hint(hint))
}

/// Returns whether a row is before `first_pending` in the same transaction. Both must be on the same timeline.
fn is_settled_before(identity: Identity, first_pending: Identity) -> bool {
    identity.commit_lsn == first_pending.commit_lsn && identity.ordinal < first_pending.ordinal
}
