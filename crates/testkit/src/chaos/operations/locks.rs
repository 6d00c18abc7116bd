//! Measures how long writers wait for locks because of walpost.
//!
//! The time of a write would also include a busy machine and the administrator's locks. The monitor therefore samples
//! PostgreSQL's lock queues, and counts only the time during which walpost is among a write's blockers.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use super::Clock;
use super::application::Application;
use super::session::{HARNESS, Session};

const INTERVAL: Duration = Duration::from_millis(100);

/// The longest time for which walpost may delay a write.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(2);

/// One write that waited because of walpost.
#[derive(Clone, Debug)]
pub(super) struct Wait {
    /// When the monitor first saw it.
    pub(super) began: Duration,
    pub(super) duration: Duration,
    /// The state and the last statement of walpost's session.
    pub(super) blocker: String,
}

/// Lists the waiting writes that walpost blocks, directly or through a migration in the queue. A migration that also
/// waits for the application's own long transaction would block the write anyway.
fn blocked_writes() -> String {
    format!(
        "WITH RECURSIVE chain AS (
             SELECT pid AS writer, query_start AS since, unnest(pg_blocking_pids(pid)) AS blocker
             FROM pg_stat_activity
             WHERE application_name = '{HARNESS}writer' AND wait_event_type = 'Lock'
             UNION
             SELECT writer, since, unnest(pg_blocking_pids(blocker)) FROM chain
         ), blockers AS (
             SELECT * FROM chain JOIN pg_stat_activity ON pid = blocker
         )
         SELECT DISTINCT ON (writer) format('%s %s', writer, since), format('%s, %s', state, left(query, 200))
         FROM blockers
         WHERE backend_type IN ('client backend', 'walsender')
           AND application_name NOT LIKE '{HARNESS}%'
           AND (blocker = ANY (pg_blocking_pids(writer))
                OR writer NOT IN (SELECT writer FROM blockers WHERE application_name = '{HARNESS}long'))"
    )
}

/// Samples until the application stops, and returns the longest wait.
pub(super) fn watch(application: &Application, clock: Clock) -> Option<Wait> {
    let query = blocked_writes();
    let mut connected = None;
    let mut waiting: BTreeMap<String, Duration> = BTreeMap::new();
    let mut longest: Option<Wait> = None;
    while !application.is_stopped() {
        sleep(INTERVAL);
        let Some(session) = connected.take().or_else(|| Session::open(&application.url, "monitor").ok()) else {
            continue;
        };
        // A wait is measured from the end of its first sample to the start of its last, so it is never overstated.
        let before = clock.now();
        // The query fails during a failover.
        let Ok(rows) = session.rows(&query) else { continue };
        connected = Some(session);
        waiting.retain(|write, _| rows.iter().any(|row| row[0] == *write));
        for row in rows {
            let began = *waiting.entry(row[0].clone()).or_insert_with(|| clock.now());
            let duration = before.saturating_sub(began);
            if longest.as_ref().is_none_or(|wait| duration > wait.duration) {
                let blocker = row[1].split_whitespace().collect::<Vec<_>>().join(" ");
                longest = Some(Wait { began, duration, blocker });
            }
        }
    }
    longest
}
