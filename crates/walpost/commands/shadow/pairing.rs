//! Pairs events with the records of a relay that writes no ID header.
//!
//! Equal values of a key are paired first, so that one duplicate or one lost event shifts no other pair. The rest of
//! each key is then paired in order, and finally equal values with another key. A record from before the start is never
//! paired, because an earlier event with the same content would hide that the other relay publishes nothing.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::Hash;

/// How far the searches for the end of a backlog and for the event after a loss go.
const MAX_SEARCH: usize = 1000;

/// The hashes by which an event and a record are paired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Content {
    pub(super) topic: u128,
    pub(super) key: u64,
    pub(super) value: u64,
}

impl Content {
    fn of_key(self) -> (u128, u64) {
        (self.topic, self.key)
    }

    fn of_value(self) -> (u128, u64) {
        (self.topic, self.value)
    }
}

/// A record of the other relay.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate {
    pub(super) content: Content,
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) is_after_start: bool,
}

/// The index of a record's event, and how the two were paired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pair {
    Equal(usize),
    /// An earlier record has the event already.
    Duplicate(usize),
    /// The key or the value differs.
    Different(usize),
}

/// Returns the pair of each record. Events are in commit order, and records in the order in which they were read.
pub(super) fn pair(events: &[Content], records: &[Candidate]) -> Vec<Option<Pair>> {
    let mut pairing =
        Pairing { events, records, pairs: vec![None; records.len()], is_paired: vec![false; events.len()] };
    pairing.pair_next_of_key();
    pairing.pair_by(|content| content, pairing.unpaired_records(), Pair::Equal);
    pairing.mark_duplicates();
    pairing.pair_by(Content::of_key, pairing.without_backlog(), Pair::Different);
    pairing.pair_by(Content::of_value, pairing.unpaired_records(), Pair::Different);
    pairing.pairs
}

struct Pairing<'a> {
    events: &'a [Content],
    records: &'a [Candidate],
    pairs: Vec<Option<Pair>>,
    /// For each event, whether it has a record.
    is_paired: Vec<bool>,
}

impl Pairing<'_> {
    fn unpaired_records(&self) -> Vec<usize> {
        let is_wanted = |index: &usize| self.records[*index].is_after_start && self.pairs[*index].is_none();
        (0..self.records.len()).filter(is_wanted).collect()
    }

    fn unpaired_events<G: Hash + Eq>(&self, group_of: fn(Content) -> G) -> HashMap<G, VecDeque<usize>> {
        let mut groups: HashMap<G, VecDeque<usize>> = HashMap::new();
        for (index, content) in self.events.iter().enumerate().filter(|(index, _)| !self.is_paired[*index]) {
            groups.entry(group_of(*content)).or_default().push_back(index);
        }
        groups
    }

    /// Pairs each record that equals the next event of its key. So a duplicate cannot take a later, equal event. If a
    /// key has fewer records left than events, the record may follow that many lost ones.
    fn pair_next_of_key(&mut self) {
        let mut keys = self.unpaired_events(Content::of_key);
        let records = self.after_backlog(&keys);
        let mut left: HashMap<_, usize> = HashMap::new();
        for index in &records {
            *left.entry(self.records[*index].content.of_key()).or_default() += 1;
        }
        for index in records {
            let content = self.records[index].content;
            let Some(events) = keys.get_mut(&content.of_key()) else { continue };
            let left = left.entry(content.of_key()).or_default();
            let lost = events.len().saturating_sub(*left).min(MAX_SEARCH);
            *left -= 1;
            if let Some(place) = events.iter().take(lost + 1).position(|event| self.events[*event] == content) {
                self.is_paired[events[place]] = true;
                self.pairs[index] = Some(Pair::Equal(events[place]));
                events.drain(..=place);
            }
        }
    }

    /// Returns the records without those that begin a partition, and are of events from before the start. Where values
    /// repeat, those can equal later events. So the backlog ends where the longest run of expected records begins.
    fn after_backlog(&self, keys: &HashMap<(u128, u64), VecDeque<usize>>) -> Vec<usize> {
        let mut partitions: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        for index in self.unpaired_records() {
            let Candidate { content, partition, .. } = self.records[index];
            partitions.entry((content.topic, partition)).or_default().push(index);
        }
        let expected_run = |records: &[usize]| {
            let mut used: HashMap<_, usize> = HashMap::new();
            let is_expected = |index: &&usize| {
                let content = self.records[**index].content;
                let used = used.entry(content.of_key()).or_default();
                *used += 1;
                let next = keys.get(&content.of_key()).and_then(|events| events.get(*used - 1));
                next.is_some_and(|event| self.events[*event] == content)
            };
            records.iter().take(MAX_SEARCH).take_while(is_expected).count()
        };
        let mut kept = Vec::new();
        for records in partitions.values() {
            let starts = 0..records.len().min(MAX_SEARCH);
            let start = starts.min_by_key(|start| Reverse(expected_run(&records[*start..]))).unwrap_or_default();
            kept.extend(&records[start..]);
        }
        kept.sort_unstable();
        kept
    }

    /// Pairs each of the records with the first unpaired event of its group.
    fn pair_by<G: Hash + Eq>(&mut self, group_of: fn(Content) -> G, records: Vec<usize>, pair: fn(usize) -> Pair) {
        let mut groups = self.unpaired_events(group_of);
        for index in records {
            let events = groups.get_mut(&group_of(self.records[index].content));
            if let Some(event) = events.and_then(VecDeque::pop_front) {
                self.is_paired[event] = true;
                self.pairs[index] = Some(pair(event));
            }
        }
    }

    /// A duplicate follows its original.
    fn mark_duplicates(&mut self) {
        let mut originals = HashMap::new();
        for (record, pair) in self.records.iter().zip(&mut self.pairs).filter(|(record, _)| record.is_after_start) {
            match *pair {
                Some(Pair::Equal(event)) => {
                    originals.insert(record.content, event);
                }
                _ => *pair = originals.get(&record.content).copied().map(Pair::Duplicate),
            }
        }
    }

    /// Returns the unpaired records, except those that a lagging relay has published for events from before the start.
    /// Those precede every paired record of their partition, and are more than their key has events.
    fn without_backlog(&self) -> Vec<usize> {
        let mut first_paired = HashMap::new();
        for (record, _) in self.records.iter().zip(&self.pairs).filter(|(_, pair)| pair.is_some()) {
            first_paired.entry((record.content.topic, record.partition)).or_insert(record.offset);
        }
        let mut remaining = self.unpaired_records();
        let mut counts: HashMap<_, usize> = HashMap::new();
        for index in &remaining {
            *counts.entry(self.records[*index].content.of_key()).or_default() += 1;
        }
        let events = self.unpaired_events(Content::of_key);
        remaining.retain(|index| {
            let Candidate { content, partition, offset, .. } = self.records[*index];
            let is_early = first_paired.get(&(content.topic, partition)).is_none_or(|first| offset < *first);
            let count = counts.entry(content.of_key()).or_default();
            let is_backlog = is_early && *count > events.get(&content.of_key()).map_or(0, VecDeque::len);
            *count -= usize::from(is_backlog);
            !is_backlog
        });
        remaining
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is a key and a value. A record with `<` is older than the comparison.
    fn paired(events: &str, records: &str) -> String {
        let content = |word: &str| {
            let bytes = word.as_bytes();
            Content { topic: 0, key: bytes[0].into(), value: bytes[1].into() }
        };
        let events = Vec::from_iter(events.split(' ').map(content));
        let candidate = |(word, offset): (&str, i64)| Candidate {
            content: content(word),
            partition: 0,
            offset,
            is_after_start: !word.ends_with('<'),
        };
        let records = Vec::from_iter(records.split(' ').zip(0..).map(candidate));
        let text = |pair| match pair {
            Some(Pair::Equal(event)) => format!("={event}"),
            Some(Pair::Duplicate(event)) => format!("+{event}"),
            Some(Pair::Different(event)) => format!("~{event}"),
            None => "-".to_owned(),
        };
        Vec::from_iter(pair(&events, &records).into_iter().map(text)).join(" ")
    }

    #[test]
    fn one_difference_shifts_no_other_pair() {
        for (case, events, records, expected) in [
            ("equal", "a1 b1 a2", "b1 a1 a2", "=1 =0 =2"),
            ("a duplicate", "a3 a1 a2 a1", "a3 a1 a1 a2 a1", "=0 =1 +1 =2 =3"),
            ("an earlier record with a later value", "a2 a1", "a1 a2 a1", "- =0 =1"),
            ("earlier records with the first values", "a1 a2 a2", "a1 a2 a1 a2 a2", "- - =0 =1 =2"),
            ("a lost event among repeated values", "a3 a1 a2 a1 a2", "a3 a1 a1 a2", "=0 =1 =3 =4"),
            ("a lost event", "a1 a2 a3", "a1 a3", "=0 =2"),
            ("another value", "a1 a2 a3", "a9 a2 a3", "~0 =1 =2"),
            ("another value and a duplicate", "a1 a2 a3", "a1 a1 a9 a3", "=0 +0 ~1 =2"),
            ("another order", "a1 a2", "a2 a1", "=1 =0"),
            ("another key", "a1 b2", "x1 x2", "~0 ~1"),
            ("a backlog", "a1 a2", "a7 a8 a9 a2", "- - ~0 =1"),
            ("older records", "a1 a2", "a1< a5< a1", "- - =0"),
            ("an older record with the right value", "a1", "a1< a9", "- ~0"),
            ("only older records", "a1", "a1<", "-"),
        ] {
            assert_eq!(paired(events, records), expected, "{case}");
        }
    }
}
