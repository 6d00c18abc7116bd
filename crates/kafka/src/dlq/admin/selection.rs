//! Filters and selects dead letters in the index, as SQL queries do for the DLQ table.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use walpost_core::dlq::ParkingKey;
use walpost_core::dlq::admin::{Affected, CauseKind, FOLLOWS, Filter, Listed, Mark, Selection, State, TimeBound};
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
    fn of(index: &Index, (id, row, entry): (i64, &'a RowId, &'a Entry)) -> Option<Self> {
        let document = entry.document.as_ref()?;
        Some(Self { id, state: index.state_of(id, entry), row, entry, document, details: document.details.as_deref()? })
    }

    /// Returns whether only earlier dead letters with the same key hold this one back.
    fn may_follow(self) -> bool {
        self.state == State::Waiting && self.entry.may_follow()
    }

    fn reason(self) -> Option<&'a str> {
        let waits = self.entry.cause() == CauseKind::Parked;
        self.entry.new_reason().or(self.details.reason.as_deref()).filter(|_| !waits)
    }

    fn key(self) -> Option<&'a ParkingKey> {
        self.document.queue.as_deref()
    }
}

fn all(index: &Index) -> impl Iterator<Item = Candidate<'_>> {
    index.after(-1).filter_map(|item| Candidate::of(index, item))
}

/// Returns the matching dead letters whose id is greater than `after_id`, in order.
pub(super) fn list(index: &Index, filter: &Filter, after_id: i64, now: Timestamp) -> Vec<Listed> {
    let limit = filter.limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
    let matching = index
        .after(after_id)
        .filter_map(|item| Candidate::of(index, item))
        .filter(|candidate| matches_filter(*candidate, filter, now));
    matching.take(limit).map(|candidate| to_listed(candidate, now)).collect()
}

/// Counts the matching dead letters, ignoring the filter's limit.
pub(super) fn count(index: &Index, filter: &Filter, now: Timestamp) -> i64 {
    let matching = all(index).filter(|candidate| matches_filter(*candidate, filter, now));
    i64::try_from(matching.count()).unwrap_or(i64::MAX)
}

/// Returns the rows of the matching dead letters that were sent or dropped, ignoring the filter's limit.
pub(super) fn ended(index: &Index, filter: &Filter, now: Timestamp) -> BTreeSet<RowId> {
    let matching = all(index).filter(|candidate| !candidate.entry.is_open() && matches_filter(*candidate, filter, now));
    matching.map(|candidate| *candidate.row).collect()
}

/// Returns the listing of one dead letter.
pub(super) fn listed(index: &Index, id: i64, row: &RowId, entry: &Entry, now: Timestamp) -> Option<Listed> {
    Candidate::of(index, (id, row, entry)).map(|candidate| to_listed(candidate, now))
}

fn to_listed(candidate: Candidate<'_>, now: Timestamp) -> Listed {
    let Candidate { id, state, row, entry, document, details } = candidate;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mark_record = entry.mark_record();
    let follows = state == State::Replay && entry.may_follow() || entry.has_followed();
    Listed {
        id,
        state: state.word().to_owned(),
        cause: entry.cause().word().to_owned(),
        reason: candidate.reason().map(str::to_owned),
        attempts: i32::try_from(entry.attempts()).unwrap_or(i32::MAX),
        outbox: details.table.clone(),
        event_id: details.event_id.clone(),
        route: candidate.key().and_then(|key| key.route.as_deref()).map(text),
        key: candidate.key().map(|key| text(&key.key)),
        topic: details.topic.clone(),
        timeline: i64::from(row.identity.timeline.0),
        commit_lsn: row.identity.commit_lsn,
        ordinal: i64::try_from(row.identity.ordinal).unwrap_or(i64::MAX),
        commit_time: row.commit_time.to_rfc3339(),
        first_at: document.first_at.to_rfc3339(),
        last_at: entry.last_at().unwrap_or(document.first_at).to_rfc3339(),
        marked_by: mark_record.map(|mark_record| mark_record.by.clone()).or(follows.then(|| FOLLOWS.to_owned())),
        marked_at: mark_record.map(|mark_record| mark_record.at.to_rfc3339()),
        ended_at: entry.ended_at().map(Timestamp::to_rfc3339),
        bytes: i64::try_from(details.bytes).unwrap_or(i64::MAX),
        age: age(document.first_at, now),
    }
}

/// Returns whether a dead letter matches every condition in the filter.
fn matches_filter(candidate: Candidate<'_>, filter: &Filter, now: Timestamp) -> bool {
    let Filter { ids, outbox, topic, key, reason, causes, states, since, until, limit: _ } = filter;
    let is_at_or_after = |when: &TimeBound| match when {
        TimeBound::At(time) => candidate.document.first_at >= *time,
        TimeBound::Ago(time) => age(candidate.document.first_at, now) <= *time,
    };
    let contains =
        |part: &String| candidate.reason().is_some_and(|reason| reason.to_lowercase().contains(&part.to_lowercase()));
    (ids.is_empty() || ids.contains(&candidate.id))
        && (causes.is_empty() || causes.contains(&candidate.entry.cause()))
        && (states.is_empty() || states.contains(&candidate.state))
        && outbox.as_ref().is_none_or(|outbox| candidate.details.table == *outbox)
        && topic.as_ref().is_none_or(|topic| candidate.details.topic.as_ref() == Some(topic))
        && key.as_ref().is_none_or(|key| candidate.key().is_some_and(|ours| *ours.key == *key.as_bytes()))
        && reason.as_ref().is_none_or(contains)
        && since.as_ref().is_none_or(is_at_or_after)
        && until.as_ref().is_none_or(|until| !is_at_or_after(until))
}

/// Returns the open dead letters in a selection, in order.
fn selected<'a>(index: &'a Index, selection: &Selection, now: Timestamp) -> Vec<Candidate<'a>> {
    let Selection { filter, with_those_behind } = selection;
    let limit = filter.limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
    let is_chosen = |candidate: &Candidate<'_>| candidate.entry.is_open() && matches_filter(*candidate, filter, now);
    let mut chosen: Vec<Candidate<'a>> = all(index).filter(is_chosen).take(limit).collect();
    if *with_those_behind {
        let ids: BTreeSet<i64> = chosen.iter().map(|candidate| candidate.id).collect();
        let mut firsts: BTreeMap<&Arc<ParkingKey>, i64> = BTreeMap::new();
        for candidate in &chosen {
            if let Some(queue) = &candidate.document.queue {
                firsts.entry(queue).or_insert(candidate.id);
            }
        }
        let is_later = |candidate: &Candidate<'_>| {
            let first = candidate.document.queue.as_ref().and_then(|queue| firsts.get(queue));
            let waits = candidate.state == State::Waiting && !ids.contains(&candidate.id);
            waits && first.is_some_and(|first| *first < candidate.id)
        };
        let behind: Vec<Candidate<'a>> = all(index).filter(is_later).collect();
        chosen.extend(behind);
        chosen.sort_by_key(|candidate| candidate.id);
    }
    chosen
}

/// Returns the rows of the selected dead letters that do not already have this mark.
pub(super) fn to_mark(index: &Index, selection: &Selection, mark: Mark, now: Timestamp) -> Vec<RowId> {
    let needs_mark = |candidate: &Candidate<'_>| {
        let accepts_changed = mark == Mark::ReplayChanged;
        let has_mark = candidate.state == mark.state() && candidate.entry.accepts_changed() == accepts_changed;
        // Unmarking a parked dead letter still writes a mark, which stops it from following automatically.
        !has_mark || mark == Mark::Nothing && candidate.may_follow()
    };
    selected(index, selection, now).into_iter().filter(needs_mark).map(|candidate| *candidate.row).collect()
}

/// Groups dead letters by key. Those without a key form one group per outbox.
type Group<'a> = (Option<&'a Arc<ParkingKey>>, &'a TableName);

/// Returns the effect that marking the selection would have on each key.
pub(super) fn preview(index: &Index, selection: &Selection, now: Timestamp) -> Vec<Affected> {
    let chosen = selected(index, selection, now);
    let ids: BTreeSet<i64> = chosen.iter().map(|candidate| candidate.id).collect();
    let mut groups: BTreeMap<Group<'_>, KeyCounts> = BTreeMap::new();
    for candidate in &chosen {
        let key = candidate.key().map(|key| String::from_utf8_lossy(&key.key).into_owned());
        let new = || Affected::of(candidate.details.table.clone(), key, candidate.id);
        let group = (candidate.document.queue.as_ref(), &candidate.details.table);
        let counts = groups.entry(group).or_insert_with(|| KeyCounts {
            affected: new(),
            last: candidate.id,
            is_unblocked: true,
        });
        counts.affected.letters += 1;
        counts.last = candidate.id;
    }
    let are_others = |candidate: &Candidate<'_>| {
        matches!(candidate.state, State::Waiting | State::Replay) && !ids.contains(&candidate.id)
    };
    for candidate in all(index).filter(are_others) {
        let Some(queue) = &candidate.document.queue else { continue };
        if let Some(counts) = groups.get_mut(&(Some(queue), &candidate.details.table)) {
            counts.count(candidate);
        }
    }
    let mut affected: Vec<Affected> = groups.into_values().map(|counts| counts.affected).collect();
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
    /// Counts the next unselected dead letter that is waiting or due for replay.
    fn count(&mut self, candidate: Candidate<'_>) {
        let Self { affected, last, is_unblocked } = self;
        let (waits, is_later) = (candidate.state == State::Waiting, candidate.id > *last);
        *is_unblocked &= !waits || candidate.may_follow();
        affected.in_front += i64::from(!is_later && waits && !*is_unblocked);
        affected.behind += i64::from(is_later && waits);
        affected.staying += i64::from(is_later && waits && !*is_unblocked);
        affected.following += i64::from(is_later && *is_unblocked);
    }
}
