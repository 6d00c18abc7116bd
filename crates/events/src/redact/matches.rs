//! Counts the values that each rule has matched, so that an operator can see a rule that matches nothing.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::streak::Streak;

/// The most kinds of event that are followed for one outbox.
pub const MAX_KINDS: usize = 1000;

/// Longer event types are truncated, to bound the memory.
const MAX_TYPE_CHARS: usize = 200;

/// The streak of each rule, for each kind of event. A kind is a topic and an event type.
pub type Streaks = BTreeMap<String, BTreeMap<String, Streak>>;

thread_local! {
    static IS_PREVIEW: Cell<bool> = const { Cell::new(false) };
}

/// Routes rows that are not being published. They may be old, and would then end a run of misses.
pub fn without_streaks<T>(route: impl FnOnce() -> T) -> T {
    IS_PREVIEW.set(true);
    let routed = route();
    IS_PREVIEW.set(false);
    routed
}

/// The name and the count of each rule. Clones share the counts.
#[derive(Debug, Clone, Default)]
pub struct Matches {
    counts: Arc<[(String, AtomicU64)]>,
    streaks: Arc<Mutex<Streaks>>,
}

impl Matches {
    pub(super) fn new(rules: impl Iterator<Item = String>) -> Self {
        Self { counts: rules.map(|rule| (rule, AtomicU64::new(0))).collect(), streaks: Arc::default() }
    }

    pub(super) fn count(&self, rule: usize) {
        let (_, count) = &self.counts[rule];
        count.fetch_add(1, Ordering::Relaxed);
    }

    /// Notes for each rule whether it has matched an event.
    pub(crate) fn add_event(&self, topic: &str, event_type: Option<&[u8]>, matched: &[bool]) {
        if IS_PREVIEW.get() {
            return;
        }
        let kind = match event_type {
            Some(name) => format!("{topic}/{:.MAX_TYPE_CHARS$}", String::from_utf8_lossy(name)),
            None => topic.to_owned(),
        };
        let mut kinds = self.streaks();
        if kinds.len() < MAX_KINDS || kinds.contains_key(&kind) {
            let streaks = kinds.entry(kind).or_default();
            for ((rule, _), has_matched) in self.counts.iter().zip(matched) {
                streaks.entry(rule.clone()).or_default().append(Streak::of_event(*has_matched));
            }
        }
    }

    /// Returns the streaks since the caller last took them.
    pub fn streaks(&self) -> MutexGuard<'_, Streaks> {
        self.streaks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns each rule's path, or `header:` and its header, with its count.
    pub fn counts(&self) -> impl Iterator<Item = (&str, u64)> {
        self.counts.iter().map(|(rule, count)| (rule.as_str(), count.load(Ordering::Relaxed)))
    }
}

/// The counts are not part of a configuration.
impl PartialEq for Matches {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Matches {}
