//! Decides whether a cached answer of the schema registry is recent enough to use, and when to ask again.

use std::time::Duration;

use walpost_core::time::Timestamp;

/// How often to check for a newer version of a subject that is in use.
const REFRESH_INTERVAL: Duration = Duration::from_mins(1);

/// How old an answer may be to justify a dead letter. It must exceed the interval at which callers ask again.
const MAX_REJECTION_AGE: Duration = Duration::from_secs(1);

/// The delay after the first failed fetch. It doubles up to the maximum.
const FIRST_RETRY: Duration = Duration::from_millis(100);
const MAX_RETRY: Duration = Duration::from_secs(5);

/// The settings of an outbox's registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// Whether the outbox uses one version of each subject instead of the latest.
    pub is_pinned: bool,
    /// Whether a missing subject makes dead letters instead of holding the stream.
    pub rejects_missing: bool,
}

/// The last completed fetch of a subject.
#[derive(Debug, Clone, Copy)]
pub struct Fetch {
    /// When it began, by the wall clock.
    pub began: Timestamp,
    /// The time since it ended.
    pub age: Duration,
    /// Its result.
    pub outcome: Outcome,
    /// The number of consecutive fetches that have failed.
    pub failures: u32,
    /// Whether a schema is cached, from this fetch or an earlier one.
    pub has_schema: bool,
}

/// The result of a fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The registry returned a usable schema.
    Loaded,
    /// The registry does not have the subject or the version.
    Missing,
    /// Any other failure.
    Failed,
}

/// The commit of an event that the cached answer would reject.
#[derive(Debug, Clone, Copy)]
pub struct Commit {
    /// Its time, by the database's clock.
    pub time: Timestamp,
    /// The current time, by the wall clock.
    pub now: Timestamp,
}

/// What to do with an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// Use the cached schema.
    Use,
    /// Use the cached schema, and look for a newer one in the background.
    UseAndFetch,
    /// Make the event a dead letter, because its subject is missing.
    Reject,
    /// Hold the event, and start a fetch.
    FetchAndWait,
    /// Hold the event. It is too early for another fetch.
    Wait,
}

impl Policy {
    /// Decides for a subject. With `commit`, only a fetch that began after it may reject the event.
    #[must_use]
    pub fn decide(self, last: Option<Fetch>, commit: Option<Commit>) -> Decision {
        let Some(last) = last else { return Decision::FetchAndWait };
        // A commit time in the future means that the database's clock is ahead, so the order is unknown.
        let follows = |commit: Commit| last.began >= commit.time || commit.time > commit.now;
        let is_recent = last.age < MAX_REJECTION_AGE && commit.is_some_and(follows);
        let is_confirmed = is_recent && last.outcome == Outcome::Loaded;
        if last.has_schema && (commit.is_none() || self.is_pinned || is_confirmed) {
            let is_stale = !self.is_pinned && last.age >= REFRESH_INTERVAL;
            return if is_stale { Decision::UseAndFetch } else { Decision::Use };
        }
        match last.outcome {
            Outcome::Missing if self.rejects_missing && is_recent => Decision::Reject,
            // The caller asks again with the commit, and the last answer may suffice for that.
            Outcome::Missing if self.rejects_missing && commit.is_none() => Decision::Wait,
            Outcome::Missing if self.rejects_missing => Decision::FetchAndWait,
            Outcome::Missing | Outcome::Failed if last.age < retry_delay(last.failures) => Decision::Wait,
            _ => Decision::FetchAndWait,
        }
    }
}

fn retry_delay(failures: u32) -> Duration {
    let doublings = failures.clamp(1, 8) - 1;
    (FIRST_RETRY * 2_u32.pow(doublings)).min(MAX_RETRY)
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: Policy = Policy { is_pinned: false, rejects_missing: true };

    fn fetch(outcome: Outcome, age_ms: u64) -> Option<Fetch> {
        let began = Timestamp::from_postgres_micros(10);
        let age = Duration::from_millis(age_ms);
        Some(Fetch { began, age, outcome, failures: 3, has_schema: outcome == Outcome::Loaded })
    }

    fn commit(micros: i64) -> Option<Commit> {
        Some(Commit { time: Timestamp::from_postgres_micros(micros), now: Timestamp::from_postgres_micros(20) })
    }

    #[test]
    fn only_a_recent_fetch_after_the_commit_rejects_an_event() {
        assert_eq!(POLICY.decide(fetch(Outcome::Missing, 0), commit(9)), Decision::Reject);
        assert_eq!(POLICY.decide(fetch(Outcome::Missing, 0), commit(11)), Decision::FetchAndWait);
        assert_eq!(POLICY.decide(fetch(Outcome::Missing, 1000), commit(9)), Decision::FetchAndWait);
        assert_eq!(POLICY.decide(fetch(Outcome::Missing, 0), commit(21)), Decision::Reject);
        assert_eq!(POLICY.decide(fetch(Outcome::Loaded, 0), commit(11)), Decision::FetchAndWait);
    }

    #[test]
    fn refreshes_only_the_latest_version() {
        let old = fetch(Outcome::Loaded, 60_000);
        assert_eq!(POLICY.decide(old, None), Decision::UseAndFetch);
        assert_eq!(Policy { is_pinned: true, ..POLICY }.decide(old, commit(11)), Decision::Use);
    }

    #[test]
    fn retries_with_backoff() {
        assert_eq!(POLICY.decide(fetch(Outcome::Failed, 399), None), Decision::Wait);
        assert_eq!(POLICY.decide(fetch(Outcome::Failed, 400), None), Decision::FetchAndWait);
    }
}
