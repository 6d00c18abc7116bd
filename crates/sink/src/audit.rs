//! Makes a running relay report what `walpost check` would say about settings that lose acknowledged messages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinSet;
use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::lasting::{self, Lifetime, log_finding};
use walpost_core::problem::subject::Subject;
use walpost_core::severity::Severity;
use walpost_core::time::Moment;

use crate::{Connection, lock};

/// A topic that has had another message is checked again after this long, because its settings can change.
const INTERVAL: Duration = Duration::from_mins(1);

/// The most topics that are checked in one interval.
const MAX_TOPICS: usize = 200;

/// The most warnings that are remembered, so that they are not repeated.
const MAX_WARNINGS: usize = 1000;

/// A destination that keeps its messages for less than a day gets a warning.
pub const SHORT_RETENTION_SECONDS: u64 = 86_400;

/// Returns the warning about a setting that can lose, reorder or expose events.
#[must_use]
pub fn unsafe_setting(subject: impl Into<Subject>, message: &str, remedy: impl Into<Hint>) -> Finding {
    Finding::warning(codes::DESTINATION_UNSAFE, subject, message, remedy)
}

/// Returns whether a server's version is known to be before this major and minor version.
///
/// ```
/// use walpost_sink::is_older;
/// assert!(is_older("2.9.10", [2, 10]));
/// assert!(!is_older("2.10.0-beta", [2, 10]) && !is_older("", [2, 10]));
/// ```
#[must_use]
pub fn is_older(version: &str, oldest: [u32; 2]) -> bool {
    let numbers: Vec<u32> = version.split('.').take(2).map_while(|part| part.parse().ok()).collect();
    numbers.len() == 2 && numbers[..] < oldest[..]
}

/// Returns the note about something that could not be checked.
#[must_use]
pub fn untested(subject: impl Into<Subject>, message: &str, remedy: impl Into<Hint>) -> Finding {
    Finding::note(codes::DESTINATION_UNTESTED, subject, message, remedy)
}

/// Returns the error about a topic that the destination would not take.
#[must_use]
pub fn closed_route(subject: impl Into<Subject>, message: &str, remedy: impl Into<Hint>) -> Finding {
    Finding::error(codes::DESTINATION_ROUTE_CLOSED, subject, message, remedy)
}

/// Returns the error about a destination that takes no messages in its current state.
#[must_use]
pub fn blocked(subject: impl Into<Subject>, message: &str, remedy: impl Into<Hint>) -> Finding {
    Finding::error(codes::DESTINATION_FAILED, subject, message, remedy)
}

#[derive(Default)]
pub(crate) struct Audit {
    /// The topics of this interval, and whether each has had a message since it was queued for its check.
    seen: BTreeMap<Arc<str>, bool>,
    unchecked: Vec<String>,
    forget_at: Option<Moment>,
    checks: JoinSet<()>,
    logged: Arc<Mutex<BTreeSet<String>>>,
}

impl Audit {
    /// Notes a topic to which a message was delivered.
    pub(crate) fn add(&mut self, topic: &Arc<str>, now: Moment) {
        self.renew(now);
        if let Some(is_used_again) = self.seen.get_mut(topic) {
            *is_used_again = true;
        } else if self.seen.len() < MAX_TOPICS {
            self.seen.insert(Arc::clone(topic), false);
            self.unchecked.push(topic.to_string());
        }
    }

    /// Starts the next interval if it is due. A check then follows even the last message of a topic that falls silent.
    pub(crate) fn renew(&mut self, now: Moment) {
        if self.forget_at.is_some_and(|at| now < at) || !self.unchecked.is_empty() {
            return;
        }
        self.forget_at = Some(now.after(INTERVAL));
        self.seen.retain(|_, is_used_again| std::mem::take(is_used_again));
        self.unchecked.extend(self.seen.keys().map(ToString::to_string));
    }

    /// Checks the new topics in the background, unless a check is running.
    pub(crate) fn start(&mut self, connection: &Arc<dyn Connection>) {
        self.checks.try_join_next();
        if self.unchecked.is_empty() || !self.checks.is_empty() {
            return;
        }
        let check = Arc::clone(connection).check(std::mem::take(&mut self.unchecked));
        let logged = Arc::clone(&self.logged);
        self.checks.spawn(async move {
            // A lost connection is reported by the deliveries.
            for finding in check.await.unwrap_or_default() {
                report_unsafe_setting(finding, &mut lock(&logged));
            }
        });
    }

    /// Waits until all topics are checked, so that a short run warns too.
    pub(crate) async fn finish(&mut self, connection: &Arc<dyn Connection>) {
        self.start(connection);
        while self.checks.join_next().await.is_some() {
            self.start(connection);
        }
    }
}

fn report_unsafe_setting(finding: Finding, logged: &mut BTreeSet<String>) {
    if finding.code != codes::DESTINATION_UNSAFE
        || finding.severity() == Severity::Note
        || lasting::is_accepted(&finding)
    {
        return;
    }
    if logged.len() >= MAX_WARNINGS {
        logged.clear();
    }
    if logged.insert(finding.to_string()) {
        log_finding!(&finding);
    }
    lasting::show_setting(finding, Lifetime::UNLESS_RENEWED);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_message_of_a_topic_is_followed_by_a_check() {
        let at = |seconds| Moment::since_origin(Duration::from_secs(seconds));
        let mut audit = Audit::default();
        audit.add(&"orders".into(), at(0));
        audit.add(&"refunds".into(), at(0));
        assert_eq!(std::mem::take(&mut audit.unchecked), ["orders", "refunds"]);
        audit.add(&"orders".into(), at(20));
        for (seconds, expected) in [(59, &[][..]), (60, &["orders"]), (120, &[])] {
            audit.renew(at(seconds));
            assert_eq!(std::mem::take(&mut audit.unchecked), expected);
        }
    }
}
