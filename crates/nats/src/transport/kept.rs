//! Spares a relay with a subject for each entity the check of each subject.
//!
//! A check takes two requests, and the sink remembers its result. Only a stream with the retention `interest` can
//! discard an event. So once there are many subjects, those of the other streams go unchecked for a period.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;
use walpost_sink::lock;

use super::interest::overlap;

/// After this long, the streams are read again, because their retention can change.
const PERIOD: Duration = Duration::from_secs(20);

/// Up to this many checks in a period, each subject has its own, which also reports what such a change has discarded.
const MAX_CHECKS: usize = 500;

/// The subjects whose streams keep their messages whether or not they have consumers.
#[derive(Default)]
pub(super) struct KeptSubjects(Mutex<Option<Period>>);

struct Period {
    began_at: Instant,
    checks: usize,
    filters: BTreeSet<String>,
}

impl KeptSubjects {
    /// Notes that a check has found no reason to examine the subjects of these filters.
    pub(super) fn add<'a>(&self, filters: impl IntoIterator<Item = &'a str>, now: Instant) {
        let mut current = lock(&self.0);
        current.take_if(|period| now >= period.began_at + PERIOD);
        let period = current.get_or_insert(Period { began_at: now, checks: 0, filters: BTreeSet::new() });
        period.checks += 1;
        if period.filters.len() < MAX_CHECKS {
            period.filters.extend(filters.into_iter().map(str::to_owned));
        }
    }

    pub(super) fn needs_check(&self, subject: &str, now: Instant) -> bool {
        match &*lock(&self.0) {
            Some(period) if period.checks >= MAX_CHECKS && now < period.began_at + PERIOD => {
                !period.filters.iter().any(|filter| overlap(filter, subject))
            }
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_subjects_of_a_known_stream_go_unchecked_and_only_among_many() {
        let now = Instant::now();
        let kept = KeptSubjects::default();
        for _ in 0..MAX_CHECKS {
            assert!(kept.needs_check("order.1", now));
            kept.add(["order.*"], now);
        }
        assert!(!kept.needs_check("order.1", now));
        assert!(kept.needs_check("refund.1", now));
        assert!(kept.needs_check("order.1", now + PERIOD));
        kept.add(["order.*"], now + PERIOD);
        assert!(kept.needs_check("order.1", now + PERIOD));
    }
}
