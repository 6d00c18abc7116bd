//! Filters and selects dead letters in the index, as SQL queries do for the DLQ table.

use std::collections::{BTreeMap, BTreeSet};

use walpost_core::dlq::ParkingKey;
use walpost_core::dlq::admin::{
    Affected, CauseKind, FOLLOWS, Filter, Listed, Mark, Selection, State, Stored, TimeBound, Wait,
};
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;

use super::super::index::{Details, DocumentInfo, Entry, Index};
use super::super::key::RowId;
use super::age;

/// A dead letter with the fields that an operator can filter on.
#[derive(Clone, Copy)]
struct Candidate<'a> {
    id: i64,
    state: State,
    row: &'a RowId,
    entry: &'a Entry,
    document: &'a DocumentInfo,
    details: &'a Details,
}

impl<'a> Candidate<'a> {
    fn of(index: &Index, id: i64, row: &'a RowId, entry: &'a Entry) -> Option<Self> {
        let document = entry.document.as_ref()?;
        let details = document.details.as_deref()?;
        let state = index.state_of(id, entry);
        Some(Self { id, state, row, entry, document, details })
    }

    /// Returns whether only earlier dead letters with the same key hold this one back.
    fn may_follow(self) -> bool {
        self.state == State::Waiting && self.entry.may_follow()
    }

    fn reason(self) -> Option<&'a str> {
        if self.entry.cause() == CauseKind::Parked {
            return None;
        }
        let first_reason = self.details.reason.as_deref();
        self.entry.new_reason().or(first_reason)
    }

    fn key(self) -> Option<&'a ParkingKey> {
        self.document.queue.as_deref()
    }

    fn group(self) -> Group<'a> {
        (self.key(), &self.details.table)
    }
}

fn all(index: &Index) -> impl Iterator<Item = Candidate<'_>> {
    after(index, -1)
}

fn after(index: &Index, after_id: i64) -> impl Iterator<Item = Candidate<'_>> {
    let entries = index.after(after_id);
    entries.filter_map(|(id, row, entry)| Candidate::of(index, id, row, entry))
}

fn limit_of(filter: &Filter) -> usize {
    let Some(limit) = filter.limit else { return usize::MAX };
    usize::try_from(limit).unwrap_or(usize::MAX)
}

/// Returns the matching dead letters whose id is greater than `after_id`, in order.
pub(super) fn list(index: &Index, filter: &Filter, after_id: i64, now: Timestamp) -> Vec<Listed> {
    let matching = after(index, after_id).filter(|candidate| matches_filter(*candidate, filter, now));
    let limited = matching.take(limit_of(filter));
    limited.map(|candidate| to_listed(candidate, now)).collect()
}

/// Counts the matching dead letters, ignoring the filter's limit.
pub(super) fn count(index: &Index, filter: &Filter, now: Timestamp) -> i64 {
    let matching = all(index).filter(|candidate| matches_filter(*candidate, filter, now));
    i64::try_from(matching.count()).unwrap_or(i64::MAX)
}

/// Returns the rows of the matching dead letters that were sent or dropped, ignoring the filter's limit.
pub(super) fn ended(index: &Index, filter: &Filter, now: Timestamp) -> BTreeSet<RowId> {
    let mut rows = BTreeSet::new();
    for candidate in all(index) {
        if !candidate.entry.is_open() && matches_filter(candidate, filter, now) {
            rows.insert(*candidate.row);
        }
    }
    rows
}

/// Returns the listing of one dead letter.
pub(super) fn listed(index: &Index, id: i64, row: &RowId, entry: &Entry, now: Timestamp) -> Option<Listed> {
    let candidate = Candidate::of(index, id, row, entry)?;
    Some(to_listed(candidate, now))
}

fn to_listed(candidate: Candidate<'_>, now: Timestamp) -> Listed {
    let Candidate { id, state, row, entry, document, details } = candidate;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mark_record = entry.mark_record();
    let is_automatic = (state == State::Replay && entry.may_follow()) || entry.has_followed();
    let marked_by = match mark_record {
        Some(mark_record) => Some(mark_record.by.clone()),
        None if is_automatic => Some(FOLLOWS.to_owned()),
        None => None,
    };
    Listed {
        id,
        state,
        wait: Wait::of_dead_letter(entry.cause(), candidate.reason()),
        cause: entry.cause(),
        reason: candidate.reason().map(str::to_owned),
        attempts: entry.attempts().into(),
        outbox: details.table.clone(),
        event_id: details.event_id.clone(),
        route: candidate.key().and_then(|key| key.route.as_deref()).map(text),
        key: candidate.key().map(|key| text(&key.key)),
        topic: details.topic.clone(),
        age: Some(age(document.first_at, now)),
        stored: Stored {
            timeline: i64::from(row.identity.timeline.0),
            commit_lsn: row.identity.commit_lsn,
            ordinal: i64::try_from(row.identity.ordinal).unwrap_or(i64::MAX),
            commit_time: row.commit_time,
            first_at: document.first_at,
            last_at: entry.last_at().unwrap_or(document.first_at),
            marked_by,
            marked_at: mark_record.map(|mark_record| mark_record.at),
            ended_at: entry.ended_at(),
            bytes: i64::try_from(details.bytes).unwrap_or(i64::MAX),
        },
    }
}

/// Returns whether a dead letter matches every condition in the filter.
fn matches_filter(candidate: Candidate<'_>, filter: &Filter, now: Timestamp) -> bool {
    let Filter {
        ids,
        outbox,
        topic,
        key,
        reason,
        causes,
        states,
        since,
        until,
        committed_before,
        limit: _,
        is_by_key: _,
        event_id: _,
    } = filter;
    let Details { table, topic: own_topic, .. } = candidate.details;
    let first_at = candidate.document.first_at;
    let is_before = |time: Timestamp, bound: TimeBound| match bound {
        TimeBound::At(bound) => time < bound,
        TimeBound::Ago(bound) => age(time, now) > bound,
    };
    let has_key = |wanted: &str| candidate.key().is_some_and(|own| *own.key == *wanted.as_bytes());
    let has_in_reason = |part: &str| {
        let Some(own_reason) = candidate.reason() else { return false };
        own_reason.to_lowercase().contains(&part.to_lowercase())
    };
    allows(ids, &candidate.id)
        && allows(causes, &candidate.entry.cause())
        && allows(states, &candidate.state)
        && outbox.as_ref().is_none_or(|outbox| outbox == table)
        && (topic.is_none() || topic == own_topic)
        && key.as_deref().is_none_or(has_key)
        && reason.as_deref().is_none_or(has_in_reason)
        && since.is_none_or(|since| !is_before(first_at, since))
        && until.is_none_or(|until| is_before(first_at, until))
        && committed_before.is_none_or(|bound| is_before(candidate.row.commit_time, bound))
}

/// An empty list allows every value.
fn allows<T: PartialEq>(list: &[T], value: &T) -> bool {
    list.is_empty() || list.contains(value)
}

/// Returns the open dead letters in a selection, in order.
fn selected<'a>(index: &'a Index, selection: &Selection, now: Timestamp) -> Vec<Candidate<'a>> {
    let Selection { filter, with_those_behind } = selection;
    let open = all(index).filter(|candidate| candidate.entry.is_open());
    let matching = open.filter(|candidate| matches_filter(*candidate, filter, now));
    let mut chosen: Vec<_> = matching.take(limit_of(filter)).collect();
    if *with_those_behind {
        chosen.extend(parked_after(index, &chosen, filter.states.contains(&State::Replay)));
        chosen.sort_by_key(|candidate| candidate.id);
    }
    chosen
}

/// Returns the other waiting dead letters that follow a chosen one with the same key, and on request those that
/// are marked for replay.
fn parked_after<'a>(index: &'a Index, chosen: &[Candidate<'a>], with_replays: bool) -> Vec<Candidate<'a>> {
    let mut chosen_ids = BTreeSet::new();
    let mut first_ids = BTreeMap::new();
    for candidate in chosen {
        chosen_ids.insert(candidate.id);
        if let Some(key) = candidate.key() {
            first_ids.entry(key).or_insert(candidate.id);
        }
    }
    let mut later = Vec::new();
    for candidate in all(index) {
        if (candidate.state == State::Waiting || (with_replays && candidate.state == State::Replay))
            && !chosen_ids.contains(&candidate.id)
            && let Some(key) = candidate.key()
            && let Some(&first_id) = first_ids.get(key)
            && first_id < candidate.id
        {
            later.push(candidate);
        }
    }
    later
}

/// Returns the rows of the selected dead letters that do not already have this mark.
pub(super) fn to_mark(index: &Index, selection: &Selection, mark: Mark, now: Timestamp) -> Vec<RowId> {
    let accepts_changed = mark == Mark::ReplayChanged;
    let mut rows = Vec::new();
    for candidate in selected(index, selection, now) {
        let has_mark = candidate.state == mark.state() && candidate.entry.accepts_changed() == accepts_changed;
        // Unmarking a parked dead letter still writes a mark, which stops its automatic replay.
        let stops_replay = mark == Mark::Nothing && candidate.may_follow();
        if !has_mark || stops_replay {
            rows.push(*candidate.row);
        }
    }
    rows
}

/// Groups dead letters by key. Those without a key form one group per outbox.
type Group<'a> = (Option<&'a ParkingKey>, &'a TableName);

/// Returns the effect that marking the selection would have on each key.
pub(super) fn preview(index: &Index, selection: &Selection, now: Timestamp) -> Vec<Affected> {
    let mut chosen_ids = BTreeSet::new();
    let mut groups: BTreeMap<Group<'_>, KeyCounts> = BTreeMap::new();
    for candidate in selected(index, selection, now) {
        chosen_ids.insert(candidate.id);
        let counts = groups.entry(candidate.group()).or_insert_with(|| KeyCounts::starting_at(candidate));
        counts.affected.entries += 1;
        counts.last = candidate.id;
    }
    for candidate in all(index) {
        if matches!(candidate.state, State::Waiting | State::Replay)
            && !chosen_ids.contains(&candidate.id)
            && candidate.key().is_some()
            && let Some(counts) = groups.get_mut(&candidate.group())
        {
            counts.count(candidate);
        }
    }
    let mut affected: Vec<_> = groups.into_values().map(|counts| counts.affected).collect();
    affected.sort_by_key(|affected| affected.first);
    affected
}

/// The running counts for one key.
struct KeyCounts {
    affected: Affected,
    /// The id of the key's last selected dead letter.
    last: i64,
    /// Whether none of the dead letters counted so far blocks the later ones.
    is_unblocked: bool,
}

impl KeyCounts {
    fn starting_at(first: Candidate<'_>) -> Self {
        let key = first.key().map(|key| String::from_utf8_lossy(&key.key).into_owned());
        let affected = Affected::of(first.details.table.clone(), key, first.id);
        Self { affected, last: first.id, is_unblocked: true }
    }

    /// Counts the next unselected dead letter that is waiting or due for replay.
    fn count(&mut self, candidate: Candidate<'_>) {
        let is_waiting = candidate.state == State::Waiting;
        let is_after_selection = candidate.id > self.last;
        if is_waiting && !candidate.may_follow() {
            self.is_unblocked = false;
        }
        let stays = is_waiting && !self.is_unblocked;
        if is_after_selection {
            self.affected.behind += i64::from(is_waiting);
            self.affected.staying += i64::from(stays);
            self.affected.following += i64::from(self.is_unblocked);
        } else {
            self.affected.in_front += i64::from(stays);
        }
    }
}
