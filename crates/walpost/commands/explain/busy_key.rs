//! Chooses which events of a busy key `walpost explain` prints, and keeps no others in memory.

use std::collections::{BTreeMap, VecDeque};

use walpost_core::rows::Name;

/// The newest events are printed, and also the oldest that are not published, because those hold up the rest.
const NEWEST: usize = 15;
const OLDEST_UNPUBLISHED: usize = 5;

/// The number of events that are left out, by their state.
#[derive(Debug, Default)]
pub(super) struct Omitted(BTreeMap<Name, u64>);

impl Omitted {
    /// Returns a note about them, if there are any.
    pub(super) fn note(&self) -> Option<String> {
        if self.0.is_empty() {
            return None;
        }
        let counts = Vec::from_iter(self.0.iter().map(|(name, count)| format!("{count} {name}")));
        Some(format!("older events are left out ({}); to see them, add --all", counts.join(", ")))
    }
}

/// The events to print among those that it has been given, the oldest first.
#[derive(Debug)]
pub(super) struct Shortlist<T> {
    older: Vec<T>,
    has_older_failure: bool,
    newest: VecDeque<(Name, T)>,
    /// Whether there are too many events to print them all.
    is_long: bool,
    omitted: Omitted,
}

impl<T> Shortlist<T> {
    /// Starts a list from which some events may have been left out already.
    pub(super) fn new(omitted: Omitted) -> Self {
        Self { older: Vec::new(), has_older_failure: false, newest: VecDeque::new(), is_long: false, omitted }
    }

    pub(super) fn push(&mut self, name: Name, event: T) {
        self.newest.push_back((name, event));
        self.is_long |= self.newest.len() > NEWEST + OLDEST_UNPUBLISHED;
        while self.is_long
            && self.newest.len() > NEWEST
            && let Some((name, event)) = self.newest.pop_front()
        {
            self.keep_or_count(name, event);
        }
    }

    fn keep_or_count(&mut self, name: Name, event: T) {
        // No state that needs a decision may be left out altogether.
        let is_first_failure = name == Name::Failed && !self.has_older_failure;
        if is_first_failure || (name != Name::Published && self.older.len() < OLDEST_UNPUBLISHED) {
            self.has_older_failure |= name == Name::Failed;
            self.older.push(event);
        } else {
            *self.omitted.0.entry(name).or_default() += 1;
        }
    }

    pub(super) fn finish(mut self) -> (Vec<T>, Omitted) {
        self.older.extend(self.newest.into_iter().map(|(_, event)| event));
        (self.older, self.omitted)
    }
}

#[cfg(test)]
mod tests {
    use walpost_core::rows::Reason;

    use super::*;

    fn shortened(runs: &[(Reason, usize)]) -> (Vec<Name>, Option<String>) {
        let mut list = Shortlist::new(Omitted::default());
        for reason in runs.iter().flat_map(|(reason, count)| std::iter::repeat_n(*reason, *count)) {
            list.push(reason.name(), reason.name());
        }
        let (names, omitted) = list.finish();
        (names, omitted.note())
    }

    #[test]
    fn failed_event_among_thousands_is_shown() {
        let runs = [(Reason::Settled, 900), (Reason::Excluded, 9), (Reason::Failed, 1), (Reason::BehindFailedRow, 99)];
        let (names, note) = shortened(&runs);
        let expected = "older events are left out (900 published, 84 parked, 4 filtered); to see them, add --all";
        assert_eq!(note.unwrap(), expected);
        assert_eq!((names.len(), names[5]), (21, Name::Failed));
    }

    #[test]
    fn few_events_are_all_shown() {
        let (names, note) = shortened(&[(Reason::Settled, 20)]);
        assert_eq!((names.len(), note), (20, None));
    }
}
