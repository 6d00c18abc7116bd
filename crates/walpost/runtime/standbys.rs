//! Watches whether the standbys keep a copy of the failover slot, and whether a former primary keeps its old slot.

use std::collections::BTreeMap;
use std::time::Duration;

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::time::Moment;
use walpost_postgres::admin::standby::{Server, SlotCopy};

/// A new standby needs a while to synchronize the slot.
const GRACE_PERIOD: Duration = Duration::from_mins(5);

/// A slot that has not moved for this long is abandoned.
const IDLE_PERIOD: Duration = Duration::from_mins(2);

/// Since when each reachable standby has lacked the slot, if it does.
#[derive(Debug, Default)]
pub(super) struct Standbys(BTreeMap<String, Option<Moment>>);

impl Standbys {
    pub(super) fn observe(&mut self, found: Vec<(String, Result<Server, String>)>, now: Moment) {
        let before = std::mem::take(&mut self.0);
        for (host, server) in found {
            let Ok(server) = server else { continue };
            let since = before.get(&host).copied().flatten().unwrap_or(now);
            self.0.insert(host, (server.slot != SlotCopy::Synchronized).then_some(since));
        }
    }

    /// Returns how long each has lacked the slot.
    pub(super) fn times(&self, now: Moment) -> Vec<(String, Duration)> {
        self.0.iter().map(|(host, since)| (host.clone(), now.since(since.unwrap_or(now)))).collect()
    }

    pub(super) fn findings(&self, now: Moment) -> Vec<Finding> {
        let message =
            "it has had no synchronized copy of the slot for five minutes, so a failover to it may lose the slot";
        let remedy =
            "set sync_replication_slots there, and drop any older slot of that name; see `walpost man --read failover`";
        let overdue = self.times(now).into_iter().filter(|(_, time)| *time >= GRACE_PERIOD);
        overdue
            .map(|(host, _)| {
                Finding::warning(
                    codes::STANDBY_LACKS_SLOT,
                    Subject::other(format!("database replica {host}")),
                    message,
                    remedy,
                )
            })
            .collect()
    }
}

/// For each standby whose slot is behind the primary's and not synchronized, its position and since when it has had it.
#[derive(Debug, Default)]
pub(super) struct IdleSlots(BTreeMap<String, (Option<Lsn>, Moment)>);

impl IdleSlots {
    /// Reports the slots that nothing advances. Patroni and extensions advance their copies within seconds.
    pub(super) fn observe(
        &mut self,
        found: &[(String, Result<Server, String>)],
        primary: Server,
        slot: &str,
        now: Moment,
    ) -> Vec<Finding> {
        let before = std::mem::take(&mut self.0);
        let mut findings = Vec::new();
        for (host, server) in found {
            let Ok(Server { slot: SlotCopy::Unmanaged, confirmed, .. }) = *server else { continue };
            if confirmed == primary.confirmed {
                continue;
            }
            let since = before.get(host).filter(|(known, _)| *known == confirmed).map_or(now, |(_, since)| *since);
            self.0.insert(host.clone(), (confirmed, since));
            if now.since(since) >= IDLE_PERIOD {
                let message =
                    "it has an old slot of the relay that nothing advances, so it retains WAL until its disk is full";
                let remedy = Hint::new("on that server, run: ")
                    .sql(format!("SELECT pg_drop_replication_slot('{slot}') WHERE pg_is_in_recovery()"));
                findings.push(Finding::warning(
                    codes::STANDBY_RETAINS_WAL,
                    Subject::other(format!("database replica {host}")),
                    message,
                    remedy,
                ));
            }
        }
        findings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn standby(slot: SlotCopy, position: u64) -> Server {
        Server {
            is_standby: true,
            system: 1,
            tracks_commits: true,
            is_logical: true,
            slot,
            confirmed: Some(Lsn::new(position)),
        }
    }

    #[test]
    fn warns_only_of_a_slot_that_stays_behind() {
        let mut idle = IdleSlots::default();
        for (minute, slot, position, warnings) in [
            (0, SlotCopy::Unmanaged, 1, 0),
            (1, SlotCopy::Unmanaged, 1, 0),
            (2, SlotCopy::Unmanaged, 1, 1),
            (3, SlotCopy::Unmanaged, 2, 0),
            (6, SlotCopy::Synchronized, 2, 0),
            (7, SlotCopy::Unmanaged, 9, 0),
            (12, SlotCopy::Unmanaged, 9, 0),
        ] {
            let found = [("db-2:5432".to_owned(), Ok(standby(slot, position)))];
            let now = Moment::since_origin(Duration::from_mins(minute));
            assert_eq!(
                idle.observe(&found, standby(SlotCopy::Unmanaged, 9), "walpost", now).len(),
                warnings,
                "minute {minute}"
            );
        }
    }

    #[test]
    fn warns_after_five_minutes_without_a_break() {
        let server = |slot| Ok(standby(slot, 1));
        let mut standbys = Standbys::default();
        for (minute, found, warnings) in [
            (0, server(SlotCopy::None), 0),
            (4, server(SlotCopy::Unmanaged), 0),
            (5, server(SlotCopy::None), 1),
            (6, Err("unreachable".to_owned()), 0),
            (7, server(SlotCopy::None), 0),
            (12, server(SlotCopy::None), 1),
            (13, server(SlotCopy::Synchronized), 0),
        ] {
            let now = Moment::since_origin(Duration::from_mins(minute));
            standbys.observe(vec![("db-2:5432".to_owned(), found)], now);
            assert_eq!(standbys.findings(now).len(), warnings, "minute {minute}");
        }
    }
}
