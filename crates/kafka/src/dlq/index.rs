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
mod written;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::Bound;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ended::Ended;
pub(super) use entry::{Details, Entry, Known};
use tracing::warn;
use walpost_core::dlq::admin::{CauseKind, State, Unreadable};
use walpost_core::dlq::{Conclusion, DeadLetterId, Inventory, Parked, ParkingKey, Request};
use walpost_core::position::Place;
use walpost_core::time::Timestamp;

use super::format;
use super::format::{Fault, Standing};
use super::key::{self, Kind, NoKey, RowId};
use super::parts::{Gathered, PartOf};

/// The most damaged records to keep a warning for.
const NAMED: usize = 20;

/// How long an index stays valid without being updated. Compaction removes tombstones after `delete.retention.ms`, one
/// day by default. An older index could miss the end of a dead letter and keep its key parked forever.
const STALE_AFTER: Duration = Duration::from_hours(12);

/// A record read from the topic.
#[derive(Debug, Clone, Copy)]
pub(super) struct Told<'a> {
    pub(super) offset: i64,
    pub(super) key: &'a [u8],
    /// `None` is a tombstone.
    pub(super) value: Option<&'a [u8]>,
    /// The two headers of a document part.
    pub(super) part: Option<&'a [u8]>,
    pub(super) writing: Option<&'a [u8]>,
}

impl Told<'_> {
    /// Hashes everything except the offset. No two writes are identical, because each has a timestamp or a write id.
    pub(super) fn hash(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.key, self.value, self.part, self.writing).hash(&mut hasher);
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
    witness: Option<(i64, u64)>,
    letters: BTreeMap<RowId, Entry>,
    /// Summaries of ended dead letters.
    ended: BTreeMap<RowId, Ended>,
    /// Rows that reopened after they had ended. Their full entries are always kept.
    reopened: BTreeSet<RowId>,
    /// The part keys of dead letters that were written more than once.
    other_writings: BTreeSet<(RowId, Kind)>,
    /// The complete dead letters by id, which is the order in which they were dead-lettered.
    ids: BTreeMap<i64, RowId>,
    /// The ids of each key's open dead letters.
    queues: BTreeMap<Arc<ParkingKey>, BTreeSet<i64>>,
    /// The ids due for replay: the unbroken run at the head of each queue that is marked for replay or follows.
    going: BTreeSet<i64>,
    /// The ids in `going`, and all other open dead letters that are marked.
    marked: BTreeSet<i64>,
    /// The ids in `marked` that have no earlier open dead letter with the same key.
    ready: BTreeSet<i64>,
    letters_open: u64,
    /// The number of open dead letters that failed themselves, as opposed to being parked.
    roots: u64,
    parked_bytes: u64,
    damaged: Vec<String>,
    /// For each dead letter that the relay is acting on, the offset of its mark when it was handed out. A mark that is
    /// read later has not been acted on.
    acting: BTreeMap<i64, Option<i64>>,
}

/// An open dead letter's id and parking key.
type Standpoint = (i64, Arc<ParkingKey>);

/// The state of a row that is about to be dead-lettered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Before {
    /// The row has no complete dead letter.
    Unknown,
    /// The row has an open dead letter. The value is its state with the new attempt counted.
    Open(Standing),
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
            witness: None,
            letters: BTreeMap::new(),
            ended: BTreeMap::new(),
            reopened: BTreeSet::new(),
            other_writings: BTreeSet::new(),
            ids: BTreeMap::new(),
            queues: BTreeMap::new(),
            going: BTreeSet::new(),
            marked: BTreeSet::new(),
            ready: BTreeSet::new(),
            letters_open: 0,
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
    pub(super) fn witness(&self) -> Option<(i64, u64)> {
        self.witness
    }

    /// Returns warnings for the first few damaged records.
    pub(super) fn damaged(&self) -> &[String] {
        &self.damaged
    }

    /// Applies a record to the index.
    pub(super) fn fold(&mut self, told: &Told<'_>) {
        if told.offset < self.next {
            return;
        }
        self.next = told.offset.saturating_add(1);
        self.witness = Some((told.offset, told.hash()));
        match key::read(&self.relay, told.key) {
            None => {}
            Some(Err(NoKey)) => self.name_damaged(told.offset, "the key is not a valid DLQ key"),
            Some(Ok((row, kind))) => self.fold_ours(row, kind, told),
        }
    }

    fn fold_ours(&mut self, row: RowId, kind: Kind, told: &Told<'_>) {
        self.note_key(row, kind, told.value.is_none());
        if self.fold_ended(row, kind, told) {
            return;
        }
        let before = self.strike_out(&row);
        if let Err((offset, fault)) = self.take(row, kind, told) {
            self.take_fault(row, kind, offset, &fault.to_string());
        }
        let after = self.enter(&row);
        if let Some((id, queue)) = after.or(before) {
            self.mark_from(id, &queue);
        }
        self.shorten(row);
    }

    fn name_damaged(&mut self, offset: i64, reason: &str) {
        warn!(code = "dlq_record_skipped", offset, reason, "skipped a damaged record in the DLQ topic");
        if self.damaged.len() < NAMED {
            self.damaged.push(format!("[dlq_record_skipped] skipped the damaged record at offset {offset}: {reason}"));
        }
    }

    /// Records a decode error and keeps what is already known. A decoded document stays valid even if a damaged part
    /// follows it.
    fn take_fault(&mut self, row: RowId, kind: Kind, offset: i64, reason: &str) {
        let entry = self.letters.entry(row).or_default();
        let place = match kind {
            Kind::Standing => &mut entry.unread_standing,
            Kind::Part(..) if entry.letter.is_none() => &mut entry.unread_letter,
            Kind::Part(..) | Kind::Mark => return self.name_damaged(offset, reason),
        };
        warn!(code = "dlq_entry_unreadable", offset, reason, "cannot read one of this relay's dead letters");
        let key = key::write(&self.relay, &row, kind);
        *place = Some(Box::new(Unreadable { id: offset, key, reason: reason.to_owned() }));
    }

    /// Returns the unreadable dead letters that may be open, in order.
    pub(super) fn unreadable(&self) -> Vec<Unreadable> {
        let mut unreadable: Vec<_> = self.letters.values().filter_map(Entry::unreadable).cloned().collect();
        unreadable.sort_by_key(|letter| letter.id);
        unreadable
    }

    /// Returns the record keys of the unreadable dead letters among `ids`, and the number of those dead letters. Each
    /// one's state key comes last.
    pub(super) fn keys_of_unreadable(&self, ids: &[i64]) -> (Vec<String>, usize) {
        let is_meant = |entry: &Entry| entry.unreadable().is_some_and(|letter| ids.contains(&letter.id));
        let meant: Vec<_> = self.letters.iter().filter(|(_, entry)| is_meant(entry)).collect();
        (
            meant.iter().flat_map(|(row, entry)| self.keys_of(**row, entry.written, entry.marking.is_some())).collect(),
            meant.len(),
        )
    }

    /// Updates the row's entry. An error includes the offset of the bad record, which for a document is its first part.
    fn take(&mut self, row: RowId, kind: Kind, told: &Told<'_>) -> Result<(), (i64, Fault)> {
        let entry = self.letters.entry(row).or_default();
        let here = |fault| (told.offset, fault);
        match (kind, told.value) {
            (Kind::Standing, value) => {
                entry.standing = value.map(format::read_standing).transpose().map_err(here)?;
                entry.unread_standing = None;
            }
            (Kind::Mark, None) => entry.marking = None,
            (Kind::Mark, Some(value)) => {
                entry.marking = Some((told.offset, format::read_marking(value).map_err(here)?));
            }
            // A document that has lost a part no longer exists.
            (Kind::Part(..), None) => {
                entry.gathering.clear();
                entry.letter = None;
                entry.unread_letter = None;
            }
            (Kind::Part(number, _), Some(value)) => {
                let of = PartOf::read(number, told.part, told.writing).ok_or(here(Fault::Field("headers")))?;
                if let Some(gathered) = entry.gathering.take(told.offset, number, of, value) {
                    let first = gathered.offsets.first().copied().unwrap_or(told.offset);
                    return self.add(row, gathered).map_err(|fault| (first, fault));
                }
            }
        }
        Ok(())
    }

    /// Adds a complete document. If the dead letter already exists, it keeps its position and the copy counts as an
    /// attempt.
    fn add(&mut self, row: RowId, gathered: Gathered) -> Result<(), Fault> {
        let document = format::read_letter(&row, &gathered.bytes)?;
        let queue = document.letter.parking_key.as_ref().map(|key| self.intern(key));
        let Some(entry) = self.letters.get_mut(&row) else { return Ok(()) };
        entry.unread_letter = None;
        match &mut entry.letter {
            Some(known) => known.writings = known.writings.saturating_add(1),
            none => *none = Some(Known::new(&document, gathered.offsets, queue, self.is_detailed)),
        }
        Ok(())
    }

    /// Returns the copy of the key that all its dead letters share.
    fn intern(&self, key: &ParkingKey) -> Arc<ParkingKey> {
        self.queues.get_key_value(key).map_or_else(|| Arc::new(key.clone()), |(known, _)| Arc::clone(known))
    }

    /// Removes a row from the derived sets and counters, and returns its queue position. [`enter`](Self::enter) adds it
    /// back.
    fn strike_out(&mut self, row: &RowId) -> Option<Standpoint> {
        let entry = self.letters.get(row)?;
        let known = entry.letter.as_ref()?;
        let (id, queue) = (known.id(), known.queue.clone());
        let (root, bytes) = entry.weights();
        let is_open = entry.is_open();
        self.ids.remove(&id);
        self.going.remove(&id);
        self.marked.remove(&id);
        self.ready.remove(&id);
        if is_open {
            self.letters_open -= 1;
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
    fn enter(&mut self, row: &RowId) -> Option<Standpoint> {
        let entry = self.letters.get(row)?;
        if entry.is_nothing() {
            self.letters.remove(row);
            return None;
        }
        let known = entry.letter.as_ref()?;
        let (id, queue) = (known.id(), known.queue.clone());
        let (root, bytes) = entry.weights();
        let (is_open, is_marked) = (entry.is_open(), entry.state() != State::Waiting);
        self.ids.insert(id, *row);
        if !is_open {
            return None;
        }
        self.letters_open += 1;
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

    /// Recomputes `going`, `marked` and `ready` for a queue after the dead letter `changed` was updated. Stops at the
    /// first later dead letter whose membership in `going` stays the same.
    fn mark_from(&mut self, changed: i64, queue: &Arc<ParkingKey>) {
        let Self { letters, ids, queues, going, marked, ready, .. } = self;
        let Some(open) = queues.get(queue) else { return };
        let mut is_clear = open.range(..changed).next_back().is_none_or(|in_front| going.contains(in_front));
        for id in open.range(changed..) {
            let Some(entry) = ids.get(id).and_then(|row| letters.get(row)) else { continue };
            let state = entry.state();
            is_clear &= state == State::Replay || entry.may_follow();
            let has_changed = if is_clear { going.insert(*id) } else { going.remove(id) };
            if !has_changed && *id > changed {
                break;
            }
            if is_clear || state != State::Waiting {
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
        if self.going.contains(&id) { State::Replay } else { entry.state() }
    }

    pub(super) fn inventory(&self) -> Inventory {
        let mut queues: Vec<_> = self.queues.iter().collect();
        queues.sort_by_key(|(_, ids)| ids.first().copied());
        let parked = |(key, ids): (&Arc<ParkingKey>, &BTreeSet<i64>)| {
            let rows = ids.iter().filter_map(|id| self.ids.get(id));
            let first = rows.map(RowId::place).reduce(Place::earlier)?;
            Some(Parked { key: ParkingKey::clone(key), letters: ids.len() as u64, first })
        };
        Inventory {
            letters: self.letters_open,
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
        let ids = if is_overtaking { self.marked.iter().copied().take(limit).collect() } else { self.going(limit) };
        let mut chosen = 0;
        let next = |id: &i64| {
            let entry = self.letters.get(self.ids.get(id)?)?;
            let request = match self.state_of(*id, entry) {
                State::Replay if entry.accepts_changed() => Request::ReplayChanged,
                State::Replay => Request::Replay,
                State::Drop => Request::Drop,
                State::Waiting | State::Sent | State::Dropped => return None,
            };
            let letter = entry.letter.as_ref()?;
            Some((DeadLetterId(*id), request, letter.offsets.clone(), letter.parked_bytes))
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
    fn going(&self, limit: usize) -> BTreeSet<i64> {
        let share = (limit / self.ready.len().clamp(1, limit.max(1))).max(1);
        let run = |id: &i64| {
            let letter = self.ids.get(id).and_then(|row| self.letters.get(row)?.letter.as_ref());
            let queue = letter.and_then(|letter| self.queues.get(letter.queue.as_ref()?));
            let behind = queue.into_iter().flat_map(|queue| queue.range((Bound::Excluded(*id), Bound::Unbounded)));
            std::iter::once(*id)
                .chain(behind.copied().take_while(|id| self.marked.contains(id)))
                .take(share)
                .collect::<Vec<_>>()
        };
        self.ready.iter().take(limit).flat_map(run).collect()
    }

    /// Returns the dead letter with this id.
    pub(super) fn get(&self, id: DeadLetterId) -> Option<(&RowId, &Entry)> {
        let row = self.ids.get(&id.0)?;
        Some((row, self.letters.get(row)?))
    }

    /// Iterates over the complete dead letters with an id greater than `id`, in order. Ids start at 0.
    pub(super) fn behind(&self, id: i64) -> impl Iterator<Item = (i64, &RowId, &Entry)> {
        let behind = self.ids.range((Bound::Excluded(id), Bound::Unbounded));
        behind.filter_map(|(id, row)| Some((*id, row, self.letters.get(row)?)))
    }

    /// Returns the state of a row that is about to be dead-lettered.
    pub(super) fn before(&self, row: &RowId, now: Timestamp) -> Before {
        match self.letters.get(row) {
            None if self.ended.contains_key(row) => Before::Ended,
            Some(entry) if !entry.is_open() => Before::Ended,
            Some(entry) if entry.letter.is_some() => {
                let standing = entry.standing_now(now);
                Before::Open(Standing { attempts: standing.attempts.saturating_add(1), ..standing })
            }
            _ => Before::Unknown,
        }
    }

    /// Returns whether the dead letter exists and has not ended.
    pub(super) fn is_open(&self, id: DeadLetterId) -> bool {
        self.get(id).is_some_and(|(_, entry)| entry.is_open())
    }

    /// Returns the offset of the dead letter's mark, if it has one.
    pub(super) fn mark_of(&self, id: DeadLetterId) -> Option<i64> {
        let (_, entry) = self.get(id)?;
        entry.marking.as_ref().map(|(offset, _)| *offset)
    }

    /// Records that the relay is starting to act on the current marks of these dead letters.
    pub(super) fn acts_upon(&mut self, ids: impl Iterator<Item = DeadLetterId>) {
        let open: Vec<i64> = self.acting.keys().copied().filter(|id| self.is_open(DeadLetterId(*id))).collect();
        self.acting.retain(|id, _| open.binary_search(id).is_ok());
        for id in ids {
            self.acting.insert(id.0, self.mark_of(id));
        }
    }

    /// Records that the outcome for this dead letter is durable.
    pub(super) fn has_acted(&mut self, id: DeadLetterId) {
        self.acting.remove(&id.0);
    }

    /// Returns the state record to write for a conclusion, or `None` if nothing would change, for example because the
    /// dead letter has already ended.
    ///
    /// The record completes the mark that [`acts_upon`](Self::acts_upon) saw, which is none for a dead letter that
    /// followed. If `acts_upon` was not called for it, the record completes the last mark read.
    pub(super) fn concluded(&self, id: DeadLetterId, end: &Conclusion, now: Timestamp) -> Option<(RowId, Standing)> {
        let (row, entry) = self.get(id)?;
        if !entry.is_open() {
            return None;
        }
        let now = entry.standing_now(now);
        // A mark that was set in the meantime has a higher offset and stays pending.
        let acted_upon = self.acting.get(&id.0).copied().unwrap_or_else(|| self.mark_of(id));
        let marks_done = acted_upon.map_or(now.marks_done, |offset| offset.saturating_add(1));
        let tried = now.attempts.saturating_add(1);
        let standing = match end {
            Conclusion::Sent => {
                Standing { state: State::Sent, attempts: tried, ended_at: Some(now.last_at), marks_done, ..now }
            }
            Conclusion::Dropped => Standing { state: State::Dropped, ended_at: Some(now.last_at), marks_done, ..now },
            // A repeated call, made because the first response was lost, changes nothing.
            Conclusion::Returned(_) if self.state_of(id.0, entry) == State::Waiting => return None,
            Conclusion::Returned(reason) => {
                let cause = if now.cause == CauseKind::Parked { CauseKind::Row } else { now.cause };
                Standing { cause, reason: Some(reason.clone()), attempts: tried, marks_done, ..now }
            }
        };
        Some((*row, standing))
    }

    /// Returns the record keys of up to `limit` dead letters that ended before `time`. Each one's state key comes last,
    /// so that a partly deleted dead letter never looks open.
    pub(super) fn ended_before(&self, time: Timestamp, limit: usize) -> Vec<String> {
        let is_over = |entry: &Entry| !entry.is_open() && entry.ended_at().is_some_and(|at| at < time);
        let whole = self.letters.iter().filter(|(_, entry)| is_over(entry));
        let whole = whole.map(|(row, entry)| (*row, entry.written, entry.marking.is_some()));
        let short = self.ended.iter().filter(|(_, ended)| ended.at < time);
        let short = short.map(|(row, ended)| (*row, ended.written, ended.is_marked));
        whole
            .chain(short)
            .take(limit)
            .flat_map(|(row, written, is_marked)| self.keys_of(row, written, is_marked))
            .collect()
    }
}

#[cfg(test)]
mod tests;
