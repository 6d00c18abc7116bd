//! Counts the values that each rule has matched, so that an operator can see a rule that matches nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The name and the count of each rule. Clones share the counts.
#[derive(Debug, Clone, Default)]
pub struct Matches(Arc<[(String, AtomicU64)]>);

impl Matches {
    pub(super) fn new(rules: impl Iterator<Item = String>) -> Self {
        Self(rules.map(|rule| (rule, AtomicU64::new(0))).collect())
    }

    pub(super) fn count(&self, rule: usize) {
        let (_, count) = &self.0[rule];
        count.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns each rule's path, or `header:` and its header, with its count.
    pub fn counts(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().map(|(rule, count)| (rule.as_str(), count.load(Ordering::Relaxed)))
    }
}

/// The counts are not part of a configuration.
impl PartialEq for Matches {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Matches {}
