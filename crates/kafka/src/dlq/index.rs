//! An in-memory index of the DLQ topic. It holds the part offsets and state of each dead letter, but not its document.
//!
//! The index is built from the start of the topic and then updated incrementally. Applying a record twice has no
//! effect. Writers never update the index, so a write shows up only once it is read back.
//!
//! A parked dead letter *follows*: it is replayed automatically once no earlier dead letter with the same key blocks
//! it. No record stores this. Each reader derives it from the states of the key's dead letters in id order, so all
//! readers agree regardless of compaction. A dead letter that an operator has unmarked does not follow.
//!
//! An undecodable dead letter of this relay is tracked as unreadable, because its parking key is unknown. Records that
//! no relay could have written are reported and skipped.

mod ended;
mod entry;
mod part_keys;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::Bound;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ended::Ended;
pub(super) use entry::{Details, DocumentInfo, Entry};
use tracing::warn;
use walpost_core::codes;
use walpost_core::dlq::admin::{CauseKind, State, Unreadable};
use walpost_core::dlq::{Conclusion, DeadLetterId, Inventory, Parked, ParkingKey, Request, TableNames};
use walpost_core::position::Place;
use walpost_core::problem::Problem;
use walpost_core::problem::Reason;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::lasting::{Lifetime, raise};
use walpost_core::time::Timestamp;

use super::format;
use super::format::{DecodeError, StateRecord};
use super::key::{self, InvalidKey, Kind, RowId};
use super::parts::{Assembled, PartHeaders};

/// The most damaged records to keep a warning for.
const MAX_DAMAGE_WARNINGS: usize = 20;

/// How long an index stays valid without being updated. Compaction removes tombstones after `delete.retention.ms`, one
/// day by default. An older index could miss the end of a dead letter and keep its key parked forever.
const STALE_AFTER: Duration = Duration::from_hours(12);

/// A record read from the topic.
#[derive(Debug, Clone, Copy)]
pub(super) struct TopicRecord<'a> {
    pub(super) offset: i64,
    pub(super) key: &'a [u8],
    /// `None` is a tombstone.
    pub(super) value: Option<&'a [u8]>,
    /// The two headers of a document part.
    pub(super) part: Option<&'a [u8]>,
    pub(super) write_id: Option<&'a [u8]>,
}

impl TopicRecord<'_> {
    /// Hashes everything except the offset. No two writes are identical, because each has a timestamp or a write id.
    pub(super) fn hash(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.key, self.value, self.part, self.write_id).hash(&mut hasher);
        hasher.finish()
    }
}

/// The state of one relay's dead letters, derived from the records read so far.
#[derive(Debug)]
pub(crate) struct Index {
    relay: String,
    /// Whether to keep the details that operators list. A relay does not need them.
    is_detailed: bool,
    /// How many times the index has been cleared. A read must stop if this changes while it runs.
    generation: u64,
    /// The offset of the next record to read.
    next: i64,
    /// When the topic was last read to the end.
    read_at: Option<Instant>,
    /// The offset and hash of the last record read, used to check that the topic is still the same one.
    last_record: Option<(i64, u64)>,
    entries: BTreeMap<RowId, Entry>,
    /// Summaries of ended dead letters.
    ended: BTreeMap<RowId, Ended>,
    /// Rows that reopened after they had ended. Their full entries are always kept.
    reopened: BTreeSet<RowId>,
    /// The part keys of dead letters that were written more than once.
    other_part_keys: BTreeSet<(RowId, Kind)>,
    /// The complete dead letters by id, which is the order in which they entered the DLQ.
    ids: BTreeMap<i64, RowId>,
    /// The ids of each key's open dead letters.
    queues: BTreeMap<Arc<ParkingKey>, BTreeSet<i64>>,
    /// The ids due for replay: the unbroken run at the head of each queue that is marked for replay or follows.
    replayable: BTreeSet<i64>,
    /// The ids in `replayable`, and all other open dead letters that are marked.
    marked: BTreeSet<i64>,
    /// The ids in `marked` that have no earlier open dead letter with the same key.
    ready: BTreeSet<i64>,
    /// The table names of all dead letters read so far.
    pub(super) table_names: TableNames,
    open_count: u64,
    /// The number of open dead letters that failed themselves, as opposed to being parked.
    roots: u64,
    parked_bytes: u64,
    damaged: Vec<Problem>,
    /// For each dead letter that the relay is acting on, the offset of its mark when it was handed out. A mark that is
    /// read later has not been acted on.
    acting: BTreeMap<i64, Option<i64>>,
}

/// An open dead letter's id and parking key.
type QueuePosition = (i64, Arc<ParkingKey>);

/// The state of a row before it is moved to the DLQ.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PriorState {
    /// The row has no complete dead letter.
    Unknown,
    /// The row has an open dead letter. The value is its state with the new attempt counted.
    Open(StateRecord),
    /// The row's dead letter was sent or dropped.
    Ended,
}

impl Index {
    pub(super) fn new(relay: &str, is_detailed: bool) -> Self {
        Self {
            relay: relay.to_owned(),
            is_detailed,
            generation: 0,
            next: 0,
            read_at: None,
            last_record: None,
            entries: BTreeMap::new(),
            ended: BTreeMap::new(),
            reopened: BTreeSet::new(),
            other_part_keys: BTreeSet::new(),
            ids: BTreeMap::new(),
            queues: BTreeMap::new(),
            replayable: BTreeSet::new(),
            marked: BTreeSet::new(),
            ready: BTreeSet::new(),
            table_names: TableNames::new(),
            open_count: 0,
            roots: 0,
            parked_bytes: 0,
            damaged: Vec::new(),
            acting: BTreeMap::new(),
        }
    }

    /// Returns the offset of the next record to read.
    pub(super) fn next(&self) -> i64 {
        self.next
    }

    /// Records that all offsets before `end` have been read, including transaction markers.
    pub(super) fn has_read_to(&mut self, end: i64) {
        self.next = self.next.max(end);
        self.read_at = Some(Instant::now());
    }

    /// Clears the index if it is too old to update incrementally.
    pub(super) fn clear_if_stale(&mut self, now: Instant) {
        if self.read_at.is_some_and(|read_at| now.duration_since(read_at) > STALE_AFTER) {
            self.clear();
        }
    }

    /// Clears the index, so that the topic is reread from the beginning.
    pub(super) fn clear(&mut self) {
        let generation = self.generation + 1;
        let reopened = std::mem::take(&mut self.reopened);
        let acting = std::mem::take(&mut self.acting);
        *self = Self { generation, reopened, acting, ..Self::new(&self.relay, self.is_detailed) };
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    /// Returns the offset and hash of the last record read.
    pub(super) fn last_record(&self) -> Option<(i64, u64)> {
        self.last_record
    }

    /// Returns warnings for the first few damaged records.
    pub(super) fn damaged(&self) -> &[Problem] {
        &self.damaged
    }

    /// Applies a record to the index.
    pub(super) fn apply(&mut self, record: &TopicRecord<'_>) {
        if record.offset < self.next {
            return;
        }
        self.next = record.offset.saturating_add(1);
        self.last_record = Some((record.offset, record.hash()));
        match key::read(&self.relay, record.key) {
            None => {}
            Some(Err(InvalidKey)) => self.report_damaged(record.offset, &"the key is not a valid DLQ key".into()),
            Some(Ok((row, kind))) => self.apply_own(row, kind, record),
        }
    }

    fn apply_own(&mut self, row: RowId, kind: Kind, record: &TopicRecord<'_>) {
        self.track_key(row, kind, record.value.is_none());
        if self.apply_to_summary(row, kind, record) {
            return;
        }
        let before = self.unlink(&row);
        if let Err((offset, error)) = self.update_entry(row, kind, record) {
            self.record_decode_error(row, kind, offset, &error.reason());
        }
        let after = self.link(&row);
        if let Some((id, queue)) = after.or(before) {
            self.refresh_queue(id, &queue);
        }
        self.summarize(row);
    }

    fn report_damaged(&mut self, offset: i64, reason: &Reason) {
        let message = "skipped a damaged record in the DLQ topic";
        let hint = Hint::new("to see the damaged records, run: ").walpost("dlq list");
        let finding = Finding::warning(codes::DLQ_RECORD_SKIPPED, "dead_letter.topic", message, hint);
        raise!(finding.cause(reason), Lifetime::HOUR, offset);
        if self.damaged.len() < MAX_DAMAGE_WARNINGS {
            self.damaged.push(
                Problem::new(codes::DLQ_RECORD_SKIPPED, format!("skipped the damaged record at offset {offset}"))
                    .cause(reason),
            );
        }
    }

    /// Records a decode error and keeps what is already known. A decoded document stays valid even if a damaged part
    /// follows it.
    fn record_decode_error(&mut self, row: RowId, kind: Kind, offset: i64, reason: &Reason) {
        let entry = self.entries.entry(row).or_default();
        let place = match kind {
            Kind::State => &mut entry.unreadable_state,
            Kind::Part(..) if entry.document.is_none() => &mut entry.unreadable_document,
            Kind::Part(..) | Kind::Mark => return self.report_damaged(offset, reason),
        };
        warn!(
            code = "dlq_entry_unreadable",
            offset,
            reason = reason.to_string(),
            "cannot read one of this relay's dead letters"
        );
        let key = key::write(&self.relay, &row, kind);
        *place = Some(Box::new(Unreadable { id: offset, key, reason: reason.clone() }));
    }

    /// Returns the unreadable dead letters that may be open, in order.
    pub(super) fn unreadable(&self) -> Vec<Unreadable> {
        let mut unreadable: Vec<_> = self.entries.values().filter_map(Entry::unreadable).cloned().collect();
        unreadable.sort_by_key(|unreadable| unreadable.id);
        unreadable
    }

    /// Returns the record keys of the unreadable dead letters among `ids`, and the number of those dead letters. Each
    /// one's state key comes last.
    pub(super) fn keys_of_unreadable(&self, ids: &[i64]) -> (Vec<String>, usize) {
        let is_selected = |entry: &Entry| entry.unreadable().is_some_and(|unreadable| ids.contains(&unreadable.id));
        let selected: Vec<_> = self.entries.iter().filter(|(_, entry)| is_selected(entry)).collect();
        (
            selected
                .iter()
                .flat_map(|(row, entry)| self.keys_of(**row, entry.part_keys, entry.mark_record.is_some()))
                .collect(),
            selected.len(),
        )
    }

    /// Updates the row's entry. An error includes the offset of the bad record, which for a document is its first part.
    fn update_entry(&mut self, row: RowId, kind: Kind, record: &TopicRecord<'_>) -> Result<(), (i64, DecodeError)> {
        let entry = self.entries.entry(row).or_default();
        let at_offset = |error| (record.offset, error);
        match (kind, record.value) {
            (Kind::State, value) => {
                entry.state_record = value.map(format::read_state_record).transpose().map_err(at_offset)?;
                entry.unreadable_state = None;
            }
            (Kind::Mark, None) => entry.mark_record = None,
            (Kind::Mark, Some(value)) => {
                entry.mark_record = Some((record.offset, format::read_mark_record(value).map_err(at_offset)?));
            }
            // A document that has lost a part no longer exists.
            (Kind::Part(..), None) => {
                entry.assembler.clear();
                entry.document = None;
                entry.unreadable_document = None;
            }
            (Kind::Part(number, _), Some(value)) => {
                let headers = PartHeaders::read(number, record.part, record.write_id)
                    .ok_or(at_offset(DecodeError::Field("headers")))?;
                if let Some(assembled) = entry.assembler.take(record.offset, number, headers, value) {
                    let first = assembled.offsets.first().copied().unwrap_or(record.offset);
                    return self.add(row, assembled).map_err(|error| (first, error));
                }
            }
        }
        Ok(())
    }

    /// Adds a complete document. If the dead letter already exists, it keeps its position and the copy counts as an
    /// attempt.
    fn add(&mut self, row: RowId, assembled: Assembled) -> Result<(), DecodeError> {
        let document = format::read_document(&row, &assembled.bytes)?;
        let dead_letter = &document.dead_letter;
        let queue = dead_letter.parking_key.as_ref().map(|key| self.intern(key));
        self.table_names.entry(dead_letter.row.relation_id()).or_default().insert(dead_letter.table.clone());
        let Some(entry) = self.entries.get_mut(&row) else { return Ok(()) };
        entry.unreadable_document = None;
        match &mut entry.document {
            Some(known) => known.writes = known.writes.saturating_add(1),
            none => *none = Some(DocumentInfo::new(&document, assembled.offsets, queue, self.is_detailed)),
        }
        Ok(())
    }

    /// Returns the copy of the key that all its dead letters share.
    fn intern(&self, key: &ParkingKey) -> Arc<ParkingKey> {
        self.queues.get_key_value(key).map_or_else(|| Arc::new(key.clone()), |(known, _)| Arc::clone(known))
    }

    /// Removes a row from the derived sets and counters, and returns its queue position. [`link`](Self::link) adds it
    /// back.
    fn unlink(&mut self, row: &RowId) -> Option<QueuePosition> {
        let entry = self.entries.get(row)?;
        let known = entry.document.as_ref()?;
        let id = known.id();
        let queue = known.queue.clone();
        let (root, bytes) = entry.weights();
        let is_open = entry.is_open();
        self.ids.remove(&id);
        self.replayable.remove(&id);
        self.marked.remove(&id);
        self.ready.remove(&id);
        if is_open {
            self.open_count -= 1;
            self.roots -= root;
            self.parked_bytes -= bytes;
        }
        let queue = queue?;
        if let Some(ids) = self.queues.get_mut(&queue) {
            ids.remove(&id);
            if ids.is_empty() {
                self.queues.remove(&queue);
            }
        }
        Some((id, queue))
    }

    /// Adds a row to the derived sets and counters. Returns its queue position if it is open and has a key.
    fn link(&mut self, row: &RowId) -> Option<QueuePosition> {
        let entry = self.entries.get(row)?;
        if entry.is_empty() {
            self.entries.remove(row);
            return None;
        }
        let known = entry.document.as_ref()?;
        let id = known.id();
        let queue = known.queue.clone();
        let (root, bytes) = entry.weights();
        let is_open = entry.is_open();
        let is_marked = entry.state() != State::Waiting;
        self.ids.insert(id, *row);
        if !is_open {
            return None;
        }
        self.open_count += 1;
        self.roots += root;
        self.parked_bytes += bytes;
        if let Some(queue) = queue {
            self.queues.entry(Arc::clone(&queue)).or_default().insert(id);
            return Some((id, queue));
        }
        if is_marked {
            self.marked.insert(id);
            self.ready.insert(id);
        }
        None
    }

    /// Recomputes `replayable`, `marked` and `ready` for a queue after the dead letter `changed` was updated. Stops at
    /// the first later dead letter whose membership in `replayable` stays the same.
    fn refresh_queue(&mut self, changed: i64, queue: &Arc<ParkingKey>) {
        let Self { entries, ids, queues, replayable, marked, ready, .. } = self;
        let Some(open) = queues.get(queue) else { return };
        let mut is_unblocked = open.range(..changed).next_back().is_none_or(|previous| replayable.contains(previous));
        for id in open.range(changed..) {
            let Some(entry) = ids.get(id).and_then(|row| entries.get(row)) else { continue };
            let state = entry.state();
            is_unblocked &= state == State::Replay || entry.may_follow();
            let has_changed = if is_unblocked { replayable.insert(*id) } else { replayable.remove(id) };
            if !has_changed && *id > changed {
                break;
            }
            if is_unblocked || state != State::Waiting {
                marked.insert(*id)
            } else {
                marked.remove(id)
            };
        }
        let mut firsts = open.iter();
        if let Some(head) = firsts.next().filter(|head| marked.contains(head)) {
            ready.insert(*head);
        }
        // The previous head may now be second.
        if let Some(second) = firsts.next() {
            ready.remove(second);
        }
    }

    /// Returns a dead letter's effective state, which is `Replay` if it follows.
    pub(super) fn state_of(&self, id: i64, entry: &Entry) -> State {
        if self.replayable.contains(&id) { State::Replay } else { entry.state() }
    }

    pub(super) fn inventory(&self) -> Inventory {
        let mut queues: Vec<_> = self.queues.iter().collect();
        queues.sort_by_key(|(_, ids)| ids.first().copied());
        let parked = |(key, ids): (&Arc<ParkingKey>, &BTreeSet<i64>)| {
            let rows = ids.iter().filter_map(|id| self.ids.get(id));
            let first = rows.map(RowId::place).reduce(Place::earlier)?;
            // The topic defers no rows, so each queue has begun with a failed one.
            Some(Parked { key: ParkingKey::clone(key), entries: ids.len() as u64, first, has_failed: true })
        };
        Inventory {
            entries: self.open_count,
            parked: queues.into_iter().filter_map(parked).collect(),
            roots: self.roots,
            parked_bytes: self.parked_bytes,
        }
    }

    /// Returns the next dead letters to replay or drop, in order, with their part offsets. Stops after `limit` of them,
    /// or once their rows total `bytes`.
    pub(super) fn marked(
        &self,
        limit: usize,
        bytes: u64,
        is_overtaking: bool,
    ) -> Vec<(DeadLetterId, Request, Vec<i64>)> {
        let ids =
            if is_overtaking { self.marked.iter().copied().take(limit).collect() } else { self.ready_runs(limit) };
        let mut chosen = 0;
        let next = |id: &i64| {
            let entry = self.entries.get(self.ids.get(id)?)?;
            let request = match self.state_of(*id, entry) {
                State::Replay if entry.accepts_changed() => Request::ReplayChanged,
                State::Replay => Request::Replay,
                State::Drop => Request::Drop,
                State::Waiting | State::Sent | State::Dropped => return None,
            };
            let document = entry.document.as_ref()?;
            Some((DeadLetterId(*id), request, document.offsets.clone(), document.parked_bytes))
        };
        let fits = |(id, request, offsets, weight)| {
            let is_chosen = chosen < bytes;
            chosen += weight;
            is_chosen.then_some((id, request, offsets))
        };
        ids.iter().filter_map(next).map_while(fits).take(limit).collect()
    }

    /// Returns the ready dead letters, each with the run of marked ones that comes after it in its queue. Keys share
    /// `limit` equally.
    fn ready_runs(&self, limit: usize) -> BTreeSet<i64> {
        let share = (limit / self.ready.len().clamp(1, limit.max(1))).max(1);
        let run = |id: &i64| {
            let document = self.ids.get(id).and_then(|row| self.entries.get(row)?.document.as_ref());
            let queue = document.and_then(|document| self.queues.get(document.queue.as_ref()?));
            let later = queue.into_iter().flat_map(|queue| queue.range((Bound::Excluded(*id), Bound::Unbounded)));
            std::iter::once(*id)
                .chain(later.copied().take_while(|id| self.marked.contains(id)))
                .take(share)
                .collect::<Vec<_>>()
        };
        self.ready.iter().take(limit).flat_map(run).collect()
    }

    /// Returns the dead letter with this id.
    pub(super) fn get(&self, id: DeadLetterId) -> Option<(&RowId, &Entry)> {
        let row = self.ids.get(&id.0)?;
        Some((row, self.entries.get(row)?))
    }

    /// Iterates over the complete dead letters with an id greater than `id`, in order. Ids start at 0.
    pub(super) fn after(&self, id: i64) -> impl Iterator<Item = (i64, &RowId, &Entry)> {
        let later = self.ids.range((Bound::Excluded(id), Bound::Unbounded));
        later.filter_map(|(id, row)| Some((*id, row, self.entries.get(row)?)))
    }

    /// Returns the state of a row before it is moved to the DLQ.
    pub(super) fn prior_state(&self, row: &RowId, now: Timestamp) -> PriorState {
        match self.entries.get(row) {
            None if self.ended.contains_key(row) => PriorState::Ended,
            Some(entry) if !entry.is_open() => PriorState::Ended,
            Some(entry) if entry.document.is_some() => {
                let state_record = entry.current_state_record(now);
                PriorState::Open(StateRecord { attempts: state_record.attempts.saturating_add(1), ..state_record })
            }
            _ => PriorState::Unknown,
        }
    }

    /// Returns whether the dead letter exists and has not ended.
    pub(super) fn is_open(&self, id: DeadLetterId) -> bool {
        self.get(id).is_some_and(|(_, entry)| entry.is_open())
    }

    /// Returns the offset of the dead letter's mark, if it has one.
    pub(super) fn mark_of(&self, id: DeadLetterId) -> Option<i64> {
        let (_, entry) = self.get(id)?;
        entry.mark_record.as_ref().map(|(offset, _)| *offset)
    }

    /// Records that the relay is starting to act on the current marks of these dead letters.
    pub(super) fn start_acting_on(&mut self, ids: impl Iterator<Item = DeadLetterId>) {
        let open: Vec<i64> = self.acting.keys().copied().filter(|id| self.is_open(DeadLetterId(*id))).collect();
        self.acting.retain(|id, _| open.binary_search(id).is_ok());
        for id in ids {
            self.acting.insert(id.0, self.mark_of(id));
        }
    }

    /// Records that the outcome for this dead letter is durable.
    pub(super) fn finish_acting_on(&mut self, id: DeadLetterId) {
        self.acting.remove(&id.0);
    }

    /// Returns the state record to write for a conclusion, or `None` if nothing would change, for example because the
    /// dead letter has already ended.
    ///
    /// The record completes the mark that [`Self::start_acting_on`] saw, which is none for a dead letter that followed.
    /// If that method was not called for it, the record completes the last mark read.
    pub(super) fn concluded(&self, id: DeadLetterId, end: &Conclusion, now: Timestamp) -> Option<(RowId, StateRecord)> {
        let (row, entry) = self.get(id)?;
        if !entry.is_open() {
            return None;
        }
        let current = entry.current_state_record(now);
        // A mark that was set in the meantime has a higher offset and stays pending.
        let acted_upon = self.acting.get(&id.0).copied().unwrap_or_else(|| self.mark_of(id));
        let marks_done = acted_upon.map_or(current.marks_done, |offset| offset.saturating_add(1));
        let attempts = current.attempts.saturating_add(1);
        let state_record = match end {
            Conclusion::Sent => {
                StateRecord { state: State::Sent, attempts, ended_at: Some(current.last_at), marks_done, ..current }
            }
            Conclusion::Dropped => {
                StateRecord { state: State::Dropped, ended_at: Some(current.last_at), marks_done, ..current }
            }
            // A repeated call, made because the first response was lost, changes nothing.
            Conclusion::Returned(_) if self.state_of(id.0, entry) == State::Waiting => return None,
            Conclusion::Returned(failed) => {
                let cause = if current.cause == CauseKind::Parked { CauseKind::Row } else { current.cause };
                StateRecord { cause, reason: failed.stored_reason(), attempts, marks_done, ..current }
            }
        };
        Some((*row, state_record))
    }

    /// Returns the record keys of up to `limit` dead letters that ended before `time`. Each one's state key comes last,
    /// so that a partly deleted dead letter never looks open.
    pub(super) fn ended_before(&self, time: Timestamp, limit: usize) -> Vec<String> {
        let is_expired = |entry: &Entry| !entry.is_open() && entry.ended_at().is_some_and(|at| at < time);
        let full = self.entries.iter().filter(|(_, entry)| is_expired(entry));
        let full = full.map(|(row, entry)| (*row, entry.part_keys, entry.mark_record.is_some()));
        let summaries = self.ended.iter().filter(|(_, ended)| ended.at < time);
        let summaries = summaries.map(|(row, ended)| (*row, ended.part_keys, ended.is_marked));
        full.chain(summaries)
            .take(limit)
            .flat_map(|(row, part_keys, is_marked)| self.keys_of(row, part_keys, is_marked))
            .collect()
    }
}

#[cfg(test)]
mod tests;
