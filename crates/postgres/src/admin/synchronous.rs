//! Detects whether PostgreSQL uses the relay as a synchronous standby.
//!
//! Any walsender whose `application_name` matches `synchronous_standby_names` is eligible, including a logical one.
//! Commits then wait for the relay, which confirms only at checkpoints and keeps no copy of the data.
//!
//! The rules are those of `SyncRepGetCandidateStandbys` in PostgreSQL's `syncrep.c`. A quorum counts every matching
//! walsender that streams. A priority list takes the first N by position in the list, and breaks ties by position in
//! the server's walsender array. `pg_stat_get_wal_senders()` shows that order to every role, so the choice can be
//! predicted without `pg_read_all_stats`, and before the relay has blocked a commit.

mod names;

use names::StandbyNames;
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;

use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::sql::{Session, field};

const SETTING: &str = "
SELECT CASE WHEN pg_is_in_recovery() THEN '' ELSE current_setting('synchronous_standby_names') END AS setting,
       current_setting('application_name') AS name,
       (SELECT active_pid FROM pg_replication_slots WHERE slot_name = $1::text) AS slot_holder";

// Without pg_read_all_stats only `pid` is set. A walsender is then assumed to stream unless it is a base backup or a
// logical replication connection without a slot.
const SENDERS: &str = "
SELECT w.pid, coalesce(a.application_name, '') AS name, w.sync_state IN ('sync', 'quorum') AS is_chosen,
       CASE WHEN w.state IS NOT NULL THEN w.state IN ('streaming', 'stopping') AND w.flush_lsn IS NOT NULL
            ELSE a.application_name IS DISTINCT FROM 'pg_basebackup'
                 AND (a.datid IS NULL OR w.pid IN (SELECT active_pid FROM pg_replication_slots WHERE active))
       END AS is_streaming,
       EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep'
               AND clock_timestamp() - query_start > interval '2 seconds') AS commit_waits
FROM pg_stat_get_wal_senders() WITH ORDINALITY AS w LEFT JOIN pg_stat_activity a ON a.pid = w.pid
ORDER BY w.ordinality";

const NAME_THE_STANDBYS: &str =
    "name the database replicas explicitly in synchronous_standby_names and reload PostgreSQL";

/// The state of the relay's walsender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Walsender {
    /// The relay streams from this process.
    Connected(u32),
    /// The relay does not stream. The process of its last connection may still be exiting.
    Disconnected(Option<u32>),
}

/// The relay is a synchronous standby, or would become one. Two conflicts are equal if the setting and the other
/// eligible walsenders are the same.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict {
    setting: String,
    name: String,
    others: Vec<u32>,
}

impl Conflict {
    /// Returns why streaming is paused, and the next step.
    #[must_use]
    pub fn problem(&self) -> Problem {
        let Self { setting, name, .. } = self;
        let what = format!(
            "synchronous_standby_names = {setting:?} makes walpost (application_name {name:?}) a synchronous \
                     database replica, so streaming is paused"
        );
        Problem::new(codes::SYNCHRONOUS_STANDBY, what)
            .cause("while no real one is connected, every commit waits")
            .hint(NAME_THE_STANDBYS)
    }
}

/// A snapshot of a server whose `synchronous_standby_names` matches the relay.
#[derive(Debug)]
pub struct Standbys {
    setting: String,
    name: String,
    names: StandbyNames,
    priority: usize,
    /// In the order of the server's walsender array.
    senders: Vec<Sender>,
    /// Whether a commit that this role can see, such as a checkpoint write, has waited two seconds for a standby.
    commit_waits: bool,
}

#[derive(Debug)]
struct Sender {
    pid: u32,
    name: String,
    is_streaming: bool,
    /// From `sync_state`; `None` without `pg_read_all_stats`.
    is_chosen: Option<bool>,
}

/// What a streaming relay reads periodically, in one statement.
#[derive(Debug)]
pub struct Replication {
    /// `synchronous_standby_names`, which has no effect during recovery.
    setting: String,
    /// The session's `application_name`.
    name: String,
    /// The process that streams from the slot.
    pub slot_holder: Option<u32>,
}

impl Replication {
    /// Reads the state of the server and of this slot.
    pub async fn read(session: &Session, slot: &SlotName) -> Result<Self, Error> {
        Self::of_slot(session, slot.as_str()).await
    }

    async fn of_slot(session: &Session, slot: &str) -> Result<Self, Error> {
        let row = session.query_one_prepared(SETTING, &[&slot]).await?;
        let slot_holder = field::<Option<i32>>(&row, "slot_holder")?.map(i32::cast_unsigned);
        Ok(Self { setting: field(&row, "setting")?, name: field(&row, "name")?, slot_holder })
    }

    /// Returns whether a commit can wait for a standby.
    #[must_use]
    pub fn has_standbys(&self) -> bool {
        !self.setting.is_empty()
    }
}

impl Standbys {
    /// Reads the server's walsenders. Returns `None` if the setting does not match the session's `application_name`.
    ///
    /// # Errors
    /// The session has ended, or the server rejected a query.
    pub async fn read(session: &Session, replication: Replication) -> Result<Option<Self>, Error> {
        let Some(mut standbys) = Self::matching(replication.setting, replication.name) else { return Ok(None) };
        for row in session.query(SENDERS, &[]).await? {
            standbys.commit_waits = field(&row, "commit_waits")?;
            standbys.senders.push(Sender {
                pid: field::<i32>(&row, "pid")?.cast_unsigned(),
                name: field(&row, "name")?,
                is_streaming: field(&row, "is_streaming")?,
                is_chosen: field(&row, "is_chosen")?,
            });
        }
        Ok(Some(standbys))
    }

    fn matching(setting: String, name: String) -> Option<Self> {
        let names = StandbyNames::parse(&setting);
        let priority = names.priority(&name)?;
        Some(Self { setting, name, names, priority, senders: Vec::new(), commit_waits: false })
    }

    /// Whether the server uses the relay as a synchronous standby, or will once the relay has caught up.
    ///
    /// A disconnected relay is assumed to lose every tie, because its position is known only after it connects.
    #[must_use]
    pub fn is_relay_chosen(&self, relay: Walsender) -> bool {
        let own = match relay {
            Walsender::Connected(pid) => self.senders.iter().enumerate().find(|(_, sender)| sender.pid == pid),
            Walsender::Disconnected(_) => None,
        };
        let rank = (self.priority, own.map_or(usize::MAX, |(position, _)| position));
        let ahead = self.others(relay).filter(|(_, other)| *other < rank).count();
        let is_observed = match own {
            Some((_, sender)) => sender.is_chosen.unwrap_or(self.commit_waits),
            None => self.commit_waits && self.others(relay).any(|(sender, _)| sender.is_chosen.is_none()),
        };
        self.names.is_quorum || ahead < self.names.count || is_observed
    }

    /// Describes the current state as a conflict.
    #[must_use]
    pub fn conflict(&self, relay: Walsender) -> Conflict {
        let others = self.others(relay).map(|(sender, _)| sender.pid).collect();
        Conflict { setting: self.setting.clone(), name: self.name.clone(), others }
    }

    /// Returns the other eligible walsenders, each with its priority and position.
    fn others(&self, relay: Walsender) -> impl Iterator<Item = (&Sender, (usize, usize))> {
        let own = match relay {
            Walsender::Connected(pid) => Some(pid),
            Walsender::Disconnected(pid) => pid,
        };
        self.senders
            .iter()
            .enumerate()
            .filter(move |(_, sender)| sender.is_streaming && Some(sender.pid) != own)
            .filter_map(|(position, sender)| Some((sender, (self.names.priority(&sender.name)?, position))))
    }
}

/// Returns a warning if the setting contains `*`.
pub(crate) fn wildcard_finding(setting: &str) -> Option<Finding> {
    StandbyNames::parse(setting).has_wildcard().then(|| finding("*", NAME_THE_STANDBYS))
}

pub(crate) async fn listed_name(session: &Session) -> Result<Option<Finding>, Error> {
    let Replication { setting, name, .. } = Replication::of_slot(session, "").await?;
    let remedy = "remove the name from synchronous_standby_names, or set another application_name in source.url";
    Ok(StandbyNames::parse(&setting).lists(&name).then(|| finding(&format!("{name:?}"), remedy)))
}

fn finding(entry: &str, remedy: &str) -> Finding {
    let message = format!(
        "the entry {entry} matches walpost, so PostgreSQL can use it as a synchronous database replica (walpost then \
         stops streaming, but until it has disconnected, commits wait for it and can return without reaching a real \
         database replica)"
    );
    Finding::warning(codes::SYNCHRONOUS_STANDBY_MATCH, "synchronous_standby_names", message, remedy)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A snapshot with these walsenders. `walpost` is the relay, and a leading `-` marks one that does not stream.
    fn is_chosen(setting: &str, senders: &[&str], commit_waits: bool, is_privileged: bool) -> bool {
        let Some(mut standbys) = Standbys::matching(setting.to_owned(), "walpost".to_owned()) else { return false };
        standbys.commit_waits = commit_waits;
        standbys.senders.extend((1..).zip(senders).map(|(pid, name)| Sender {
            pid,
            name: name.trim_start_matches('-').to_owned(),
            is_streaming: !name.starts_with('-'),
            is_chosen: is_privileged.then_some(false),
        }));
        let own = standbys.senders.iter().find(|sender| sender.name == "walpost");
        standbys.is_relay_chosen(own.map_or(Walsender::Disconnected(None), |own| Walsender::Connected(own.pid)))
    }

    #[test]
    fn predicts_the_choice_from_priority_and_position() {
        let cases: &[(&str, &[&str], bool)] = &[
            ("", &["walpost"], false),
            ("a", &["walpost"], false),
            ("*", &["walpost", "a"], true),
            ("*", &["a", "walpost"], false),
            ("*", &["-a", "walpost"], true),
            ("a, *", &["walpost", "a"], false),
            ("a, *", &["walpost", "b"], true),
            ("a, WALPOST", &["b", "walpost"], true),
            ("FIRST 2 (*)", &["a", "walpost", "b"], true),
            ("2 (*)", &["a", "b", "walpost"], false),
            ("ANY 1 (*)", &["a", "walpost"], true),
            ("ANY 1 (a, b)", &["walpost", "a"], false),
            ("*", &[], true),
            ("*", &["a"], false),
            ("walpost, a", &["a"], true),
        ];
        for (setting, senders, expected) in cases {
            assert_eq!(is_chosen(setting, senders, false, false), *expected, "{setting} {senders:?}");
        }
    }

    #[test]
    fn a_waiting_commit_counts_only_when_sync_state_is_hidden() {
        for senders in [&["a", "walpost"][..], &["a"]] {
            assert!(is_chosen("*", senders, true, false));
            assert!(!is_chosen("*", senders, true, true));
        }
    }
}
