//! Chooses the deferred rows to send next.
//!
//! A closed route gets a few probes each second. They rotate through its rows, because an address can depend on the
//! key. Each success widens the route's window and each failure narrows it, so an open route drains at full speed.
//! After its first success, it starts again at its oldest row.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use super::{Cause, Conclusion, DeadLetterId};
use crate::dlq::deferral::Deferred;
use crate::time::Moment;

const INTERVAL: Duration = Duration::from_secs(1);
const PROBES_PER_ROUTE: usize = 3;
const ROUTES_PER_INTERVAL: usize = 10;

/// The most probes of one interval.
pub(crate) const MAX_PROBES: usize = PROBES_PER_ROUTE * ROUTES_PER_INTERVAL;

const MAX_WINDOW: usize = 500;
const WINDOW_PER_SUCCESS: usize = 16;
const WINDOW_PER_FAILURE: usize = 4;

/// The deferred rows of one relay, by route.
#[derive(Debug, Default)]
pub struct Probes {
    routes: BTreeMap<String, Route>,
    /// The route of each row that is being sent or dropped.
    active: BTreeMap<DeadLetterId, String>,
    probed_at: Option<Moment>,
}

#[derive(Debug, Default)]
struct Route {
    rows: BTreeSet<DeadLetterId>,
    /// The next attempt starts after this row. Until a row has an outcome, it is therefore chosen again.
    last_failed: Option<DeadLetterId>,
    /// How many rows to send at once. It is zero while the route is closed.
    window: usize,
    probed_at: Option<Moment>,
    /// Only the first success restarts the rotation, because the oldest rows may have keys that stay closed.
    has_opened: bool,
}

impl Probes {
    /// Adds a dead letter, if it waits for a closed route.
    pub fn add(&mut self, id: DeadLetterId, cause: &Cause) {
        if let Some(route) = route_of(cause) {
            self.routes.entry(route.to_owned()).or_default().rows.insert(id);
        }
    }

    /// Returns at most `limit` rows to send now. The caller reports what becomes of each.
    pub fn due(&mut self, limit: usize, now: Moment) -> Vec<DeadLetterId> {
        let mut routes_to_probe = 0;
        if self.probed_at.is_none_or(|probed_at| now.since(probed_at) >= INTERVAL) {
            self.probed_at = Some(now);
            routes_to_probe = ROUTES_PER_INTERVAL;
        }
        let mut routes: Vec<_> = self.routes.iter_mut().collect();
        routes.sort_by_key(|(_, route)| route.probed_at);
        let mut due = Vec::new();
        for (name, route) in routes {
            let mut count = route.window;
            if count == 0 && routes_to_probe > 0 {
                routes_to_probe -= 1;
                count = PROBES_PER_ROUTE;
            }
            for id in route.next_rows(count.min(limit - due.len())) {
                route.probed_at = Some(now);
                self.active.insert(id, name.clone());
                due.push(id);
            }
        }
        due
    }

    /// Notes that an operator has marked a dead letter, so that its outcome removes it.
    pub fn marked(&mut self, id: DeadLetterId, cause: &Cause) {
        self.active.extend(route_of(cause).map(|route| (id, route.to_owned())));
    }

    /// Passes over a due row that must wait for an earlier row of its key.
    pub fn skip(&mut self, id: DeadLetterId) {
        if let Some(route) = self.active.remove(&id).and_then(|name| self.routes.get_mut(&name)) {
            route.last_failed = Some(id);
            route.window = route.window.saturating_sub(WINDOW_PER_FAILURE);
        }
    }

    /// Removes a due row that is no longer deferred.
    pub fn forget(&mut self, id: DeadLetterId) {
        let Some(name) = self.active.remove(&id) else { return };
        let Some(route) = self.routes.get_mut(&name) else { return };
        route.rows.remove(&id);
        if route.rows.is_empty() {
            self.routes.remove(&name);
        }
    }

    /// Applies the outcome of any replay or drop.
    pub fn concluded(&mut self, id: DeadLetterId, conclusion: &Conclusion) {
        let name = self.active.get(&id).map(String::as_str);
        match conclusion {
            Conclusion::Returned(cause) if route_of(cause) == name => self.skip(id),
            Conclusion::Returned(cause) => {
                self.forget(id);
                self.add(id, cause);
            }
            Conclusion::Sent => {
                if let Some(route) = name.and_then(|name| self.routes.get_mut(name)) {
                    route.window = MAX_WINDOW.min(route.window + WINDOW_PER_SUCCESS);
                    if !std::mem::replace(&mut route.has_opened, true) {
                        route.last_failed = None;
                    }
                }
                self.forget(id);
            }
            Conclusion::Dropped => self.forget(id),
        }
    }
}

impl Route {
    fn next_rows(&self, count: usize) -> Vec<DeadLetterId> {
        let later = self.rows.range((self.last_failed.map_or(Unbounded, Excluded), Unbounded));
        later.chain(&self.rows).take(count.min(self.rows.len())).copied().collect()
    }
}

/// No probe can open an unlisted table.
fn route_of(cause: &Cause) -> Option<&str> {
    let Cause::Deferred(deferred) = cause else { return None };
    match &**deferred {
        Deferred::Route { route, .. } | Deferred::Behind { route, .. } => Some(route),
        Deferred::Unlisted { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codes;
    use crate::problem::Problem;

    fn cause(id: DeadLetterId, routes: i64) -> Cause {
        let missing = Problem::new(codes::TOPIC_MISSING, "missing");
        Cause::Deferred(Deferred::for_topic(&format!("topic{}", id.0 % routes), None, missing).into())
    }

    fn deferred(rows: i64, routes: i64) -> Probes {
        let mut probes = Probes::default();
        for id in (0..rows).map(DeadLetterId) {
            probes.add(id, &cause(id, routes));
        }
        probes
    }

    fn at(second: u64) -> Moment {
        Moment::since_origin(Duration::from_secs(second))
    }

    #[test]
    fn probes_are_bounded_and_reach_every_row() {
        let mut probes = deferred(600, 100);
        let mut tried = BTreeSet::new();
        for second in 0..20 {
            let due = probes.due(500, at(second));
            assert_eq!(due.len(), MAX_PROBES);
            for id in due {
                probes.concluded(id, &Conclusion::Returned(cause(id, 100)));
                tried.insert(id);
            }
            assert_eq!(probes.due(500, at(second)), []);
        }
        assert_eq!(tried.len(), 600);
    }

    #[test]
    fn rows_leave_oldest_first_once_a_probe_has_succeeded() {
        let mut probes = deferred(20, 1);
        for id in probes.due(500, at(0)) {
            probes.concluded(id, &Conclusion::Returned(cause(id, 1)));
        }
        for id in probes.due(500, at(1)) {
            probes.concluded(id, &Conclusion::Sent);
        }
        let rest = Vec::from_iter((0..3).chain(6..20).map(DeadLetterId));
        assert_eq!(probes.due(500, at(1)), rest);
    }

    #[test]
    fn unanswered_probes_do_not_accumulate() {
        let mut probes = deferred(100, 1);
        assert_eq!(probes.due(500, at(0)), probes.due(500, at(1)));
    }

    #[test]
    fn open_route_drains_without_pauses_beside_a_closed_one() {
        let mut probes = deferred(10_000, 2);
        let mut failures = 0;
        for _ in 0..12 {
            for id in probes.due(500, at(0)) {
                let outcome = if id.0 % 2 == 0 { Conclusion::Sent } else { Conclusion::Returned(cause(id, 2)) };
                failures += usize::from(!outcome.is_final());
                probes.concluded(id, &outcome);
            }
        }
        assert_eq!(failures, PROBES_PER_ROUTE);
        assert_eq!(probes.routes.values().map(|route| route.rows.len()).collect::<Vec<_>>(), [5000]);
    }
}
