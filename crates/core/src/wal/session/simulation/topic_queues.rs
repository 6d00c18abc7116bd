//! The topic queues of the simulated DLQ store, and the pauses and rate limits that fill them.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;

use super::dlq_store::{DlqStore, Entry, id_of};
use super::oracle::Oracle;
use super::server::TOPICS;
use crate::dlq::topic_queue::{Page, QueueSize, QueueStep, StoredQueue};
use crate::dlq::{Cause, DeadLetter, DeadLetterId, Marked, Request};
use crate::position::Place;
use crate::util::random::Random;
use crate::wal::session::Settings;

/// Counts the cases that only the runs with topic queues reach.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Coverage {
    pub(super) deleted: u64,
    pub(super) separated: u64,
    pub(super) continued: u64,
}

impl Coverage {
    pub(super) fn add(&mut self, other: Self) {
        self.deleted += other.deleted;
        self.separated += other.separated;
        self.continued += other.continued;
    }

    pub(super) fn is_complete(self) -> bool {
        self.deleted > 0 && self.separated > 0 && self.continued > 0
    }
}

/// Pauses or limits some topics for one session.
pub(super) fn restrict_topics(settings: &mut Settings, oracle: &mut Oracle, random: &mut Random) {
    for (index, route) in TOPICS.iter().enumerate() {
        let topic = format!("outbox.event.{route}");
        match random.below(6) {
            0 => drop(settings.paused.topics.insert(topic.into())),
            1 => settings.topic_limits.0.extend(NonZeroU64::new(random.pick(&[1, 5])).map(|limit| (topic, limit))),
            _ => continue,
        }
        oracle.were_closed[index] = true;
    }
}

impl Entry {
    /// Returns its topic, if it is in that topic's queue.
    pub(super) fn queue(&self) -> Option<&Arc<str>> {
        let record = self.dead_letter.record.as_ref()?;
        (self.is_open && self.dead_letter.cause.is_queued()).then_some(&record.topic)
    }
}

impl DlqStore {
    pub(super) fn has_queued_rows(&self) -> bool {
        self.entries.iter().any(|entry| entry.queue().is_some())
    }

    /// Returns the queues for a new session. That session may send each of their rows again.
    pub(super) fn stored_queues(&mut self, oracle: &mut Oracle) -> Vec<StoredQueue> {
        let mut queues: BTreeMap<Arc<str>, StoredQueue> = BTreeMap::new();
        for (index, entry) in self.entries.iter().enumerate() {
            let (Some(topic), Cause::Queued(reason)) = (entry.queue(), &entry.dead_letter.cause) else { continue };
            let DeadLetter { identity, commit_time, table, parking_key, row, .. } = &entry.dead_letter;
            let route = (table.clone(), parking_key.as_ref().and_then(|key| key.route.clone()));
            let queue = queues.entry(Arc::clone(topic)).or_insert_with(|| StoredQueue {
                topic: Arc::clone(topic),
                size: QueueSize::default(),
                first: id_of(index),
                reason: Arc::clone(reason),
                settled_until: None,
                route,
            });
            queue.size.add_row(row.insert.len() as u64);
            // A failover rolls a real table back together with the outbox.
            queue.settled_until = (!oracle.events[entry.event].is_lost).then_some(Place::of(*identity, *commit_time));
            oracle.replay(entry.event);
        }
        self.queue_coverage.continued += queues.len() as u64;
        queues.into_values().collect()
    }

    pub(super) fn step(&mut self, step: &QueueStep, oracle: &mut Oracle) -> Page {
        for id in &step.sent {
            let entry = &mut self.entries[usize::try_from(id.0).unwrap()];
            assert!(oracle.is_delivered(entry.event), "undelivered event {} was deleted", entry.event);
            if entry.queue().is_some() {
                entry.is_open = false;
                entry.is_deleted = entry.mark != Some(Request::Drop);
                self.queue_coverage.deleted += 1;
            }
        }
        let Some(request) = step.read else { return Page::default() };
        assert!(request.size.records > 0, "an empty page was requested");
        let mut rows = self.entries.iter().enumerate();
        let mut rows =
            rows.by_ref().filter(|(index, entry)| id_of(*index) > request.after && entry.queue() == Some(&step.topic));
        let mut entries = Vec::new();
        // A short limit makes a probe's search cross pages.
        for (index, entry) in rows.by_ref().take(request.size.records.min(5)) {
            let is_dropped = entry.mark == Some(Request::Drop);
            oracle.events[entry.event].is_being_dropped |= is_dropped;
            let mut letter = entry.dead_letter.clone();
            letter.record.take_if(|_| !request.with_records);
            let request = if is_dropped { Request::Drop } else { Request::Replay };
            entries.push(Marked { id: id_of(index), request, letter, fetched: None });
        }
        Page { entries, is_last: rows.next().is_none() }
    }

    pub(super) fn separate(&mut self, id: DeadLetterId, new: DeadLetter, oracle: &mut Oracle) -> bool {
        let entry = &mut self.entries[usize::try_from(id.0).unwrap()];
        if entry.queue().is_none() {
            return false;
        }
        if new.cause.is_root() {
            super::dlq_store::check_cause(&new.cause, entry.event, oracle);
        }
        entry.dead_letter = DeadLetter { record: entry.dead_letter.record.take(), ..new };
        entry.mark.take_if(|mark| *mark != Request::Drop);
        entry.was_unmarked = false;
        entry.was_separated = true;
        self.queue_coverage.separated += 1;
        true
    }
}
