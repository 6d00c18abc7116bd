//! The one list of checks. An entry says who runs a check, and how serious its findings are for each of them.

use walpost_core::codes::{self, Code};

use self::Milestone::{FirstEvent, FirstSetUp};
use self::Omission::{CopiesSlot, ReadsRows, RelaySeesIt};
use self::Rule::{NeedsFile, NotInRelay, NotesOf, OnlyBefore, RepeatsOn, WarnsFor, WarnsOf};
use super::User::{AfterSetUp, BeforeSetUp, Check, Drain, Relay, Start, Status, Takeover, Wait};
use super::{
    Kind, Scope, User, delayed, dlq, failover, gaps, neighbours, poll, records, rows, servers, setup, slot, wal,
};

/// What an entry says beyond its kind and its users.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rule {
    /// For these users, its errors are only warnings.
    WarnsFor(&'static [User]),
    /// The same for one code.
    WarnsOf(Code, &'static [User]),
    /// For these users, the findings with this code are only notes.
    NotesOf(Code, &'static [User]),
    /// It can refuse a setup only before this. A relay that has worked must not be stopped.
    OnlyBefore(Milestone),
    /// The relay repeats it within seconds when this changes, and while it finds something.
    RepeatsOn(Sign),
    /// `status` runs it, and the relay does not, so the status page and the log may lack its findings.
    NotInRelay(Omission),
    /// It compares or uses keys that the relay does not store, so a command with only `--url` leaves it out.
    NeedsFile,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Milestone {
    /// The first event of an outbox.
    FirstEvent,
    /// The end of the first setup. In poll mode, that is the relay's first start.
    FirstSetUp,
}

/// Something that the relay sees without a query of its checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Sign {
    /// The number of failed, deferred or retrying rows.
    WaitingRows,
    /// How close the slot is to its limit.
    SlotPressure,
    /// The open gaps.
    Gaps,
    /// Whether a poller's statements hang or fail.
    Blockage,
}

impl Sign {
    pub(crate) const ALL: [Self; 4] = [Self::WaitingRows, Self::SlotPressure, Self::Gaps, Self::Blockage];
}

/// Why only commands run a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Omission {
    ReadsRows,
    CopiesSlot,
    /// The relay meets the problem in its own work, and then stops or reports it.
    RelaySeesIt,
}

macro_rules! list {
    ($( $function:path: $scope:ident, $kind:ident, [$($user:expr),+] $(, $rule:expr)*; )+) => {
        /// All checks. A finding is dropped if an earlier check has reported its code for the same subject.
        pub(crate) const LIST: &[super::Check] = &[$( super::Check {
            name: stringify!($function),
            kind: Kind::$kind,
            users: &[$( $user ),+],
            rules: &[$( $rule ),*],
            scope: Scope::$scope,
            run: |context| Box::pin($function(context)),
        } ),+];
    };
}

list! {
    servers::replication_login: Wal, Setup, [Takeover];
    // A denied function can make any later check fail, which ends the report.
    servers::functions: Database, Role, [Check, Status, Start];
    servers::certificate: Database, Advice, [Check];
    neighbours::connection_limit: Database, Role, [Check, Status, Start], WarnsFor(&[Status, Start]);
    neighbours::locks: Database, Setup, [Check, Status, Relay], WarnsFor(&[Check]), RepeatsOn(Sign::Blockage);
    // The later checks only warn of these codes.
    setup::open_questions: Database, Setup, [Check, Status, BeforeSetUp], NotInRelay(RelaySeesIt), NeedsFile;
    slot::start: Wal, Setup, [Check, Status], NotInRelay(RelaySeesIt);
    gaps::unreadable_slot: Wal, Setup, [Check, Status, Wait], NotInRelay(CopiesSlot);
    slot::health: Wal, Health, [Check, Status], NotInRelay(RelaySeesIt);
    slot::retained_wal: Wal, Health, [Check, Status, Relay], RepeatsOn(Sign::SlotPressure);
    slot::two_phase: Wal, Setup, [Check, Status, Start];
    wal::bypasses: Wal, Setup, [Check, Status, Wait], NotInRelay(RelaySeesIt);
    wal::unpublished_outbox: Wal, Setup, [Status, Wait, Takeover], NotInRelay(RelaySeesIt);
    wal::pattern_publication: Wal, Setup, [Check, Status, Wait, Takeover], NotInRelay(RelaySeesIt);
    wal::pattern_tables: Wal, Setup, [Check, Status, Wait, Relay];
    wal::preflight_errors: Wal, Setup, [Check, Status, Start];
    wal::dead_letter_access: Wal, Setup, [Takeover];
    wal::row_filters: Wal, Setup, [Status], NotInRelay(RelaySeesIt);
    // PostgreSQL's default is a valid choice.
    wal::preflight_advice: Wal, Advice, [Check, Start], NotesOf(codes::WAL_RETENTION_UNLIMITED, &[Start]);
    wal::schemas: Wal, Setup, [Check, Status, Takeover, Relay], RepeatsOn(Sign::WaitingRows);
    wal::standbys: Wal, Advice, [Check, Status, Start];
    failover::automatic_fill: Wal, Role, [Check, Status, Relay];
    failover::standby_slots: Wal, Health, [Check, Status, Relay];
    failover::forecast: Wal, Advice, [Check];
    wal::local_times: Wal, Setup, [Check, Status, Start, BeforeSetUp];
    wal::unfillable_tables: Wal, Setup, [Check, Status, Start];
    wal::backfills: Wal, Role, [Check, Status, Takeover], NotInRelay(ReadsRows);
    wal::planned_backfills: Wal, Setup, [BeforeSetUp];
    wal::undecided_rows: Wal, Setup, [Check, Status, Wait], NotInRelay(RelaySeesIt), NeedsFile;
    wal::retention: Wal, Role, [Check, Status], NotInRelay(RelaySeesIt);
    wal::partitions: Wal, Role, [Check, Status, Relay];
    dlq::orphans: Wal, Setup, [Check, Status], NotInRelay(ReadsRows), NeedsFile;
    dlq::health: Wal, Health, [Check, Status, Relay], RepeatsOn(Sign::WaitingRows);
    delayed::deferred_rows: Wal, Health, [Check, Status, Relay], RepeatsOn(Sign::WaitingRows);
    delayed::pauses: Database, Advice, [Check];
    delayed::unconfirmed_pause: Database, Health, [Check, Status], NotInRelay(RelaySeesIt);
    gaps::skipped_rows: Wal, Health, [Check, Status, Wait, Relay], RepeatsOn(Sign::Gaps);
    poll::setup: Poll, Setup, [Check, Status, AfterSetUp, Relay];
    poll::misconfigured_statuses: Poll, Setup, [BeforeSetUp];
    poll::statuses: Poll, Setup, [Check, Status, AfterSetUp, Wait, Relay],
        WarnsOf(codes::POLL_STATUS_UNLISTED, &[AfterSetUp]);
    poll::hazards: Poll, Setup, [Check, Status, AfterSetUp, Relay];
    poll::triggers: Poll, Setup, [Check, Status, AfterSetUp, Relay], WarnsFor(&[AfterSetUp]);
    // Instances with other settings stop only a start.
    poll::instances: Poll, Setup, [Check, Status, AfterSetUp, Start],
        WarnsOf(codes::POLL_SETTINGS_DIFFER, &[AfterSetUp]), NeedsFile;
    poll::unused_slot: Poll, Setup, [Check, Status, AfterSetUp, Start];
    // A test suite that empties the table between its cases must keep passing.
    poll::deleted_rows: Poll, Health, [Check, Status, Wait, Relay], WarnsFor(&[Wait]);
    poll::dead_rows: Poll, Health, [Check, Status, AfterSetUp, Relay];
    poll::retrying_rows: Poll, Health, [Check, Status, Relay], RepeatsOn(Sign::WaitingRows);
    poll::progress: Poll, Health, [Check, Status], NotInRelay(ReadsRows);
    records::other_relays: Database, Setup, [BeforeSetUp];
    records::tables: Database, Role, [Check, Status, Relay];
    records::discarded_events: Database, Health, [Check, Status, Relay];
    records::support_tables: Database, Role, [AfterSetUp], WarnsOf(codes::SCHEMA_INCOMPLETE, &[AfterSetUp]);
    records::complete_schema: Database, Role, [Takeover];
    setup::exposed_dead_letters: Wal, Setup, [Check, Status, Start, AfterSetUp];
    setup::exposed_outboxes: Database, Setup, [Check, Status, Start, BeforeSetUp, AfterSetUp],
        WarnsFor(&[Check, Status, Start, AfterSetUp]), OnlyBefore(FirstSetUp);
    setup::exposed_functions: Database, Setup, [Check, Status, Start, AfterSetUp];
    setup::foreign_code: Database, Role, [Check, Status, Start];
    setup::functions_of_relay: Database, Advice, [Check, Start, AfterSetUp];
    setup::failing_dumps: Database, Advice, [Check, AfterSetUp];
    setup::closed_schema: Wal, Role, [Check, Status, Start];
    setup::marker_indexes: Database, Setup, [Check, Status, Relay, BeforeSetUp, AfterSetUp],
        WarnsFor(&[Relay, AfterSetUp]), OnlyBefore(FirstEvent);
    records::changes: Database, Setup, [Check, Status], NotInRelay(RelaySeesIt), NeedsFile;
    // Only a start is refused, because the steps of a switch begin with `init`.
    records::changes: Database, Setup, [AfterSetUp], WarnsFor(&[AfterSetUp]);
    records::active_instance: Wal, Setup, [Check, Status, Wait], NotInRelay(RelaySeesIt), NeedsFile;
    neighbours::different_standbys: Wal, Setup, [Check, Status, Relay], NeedsFile;
    rows::trial: Database, Setup, [Check, Status], NotInRelay(ReadsRows), NeedsFile;
    rows::redactions: Database, Setup, [Check, Status, Drain, Relay];
    rows::filters: Wal, Setup, [Check, Status, Drain, Relay];
    rows::deletes: Wal, Advice, [Check];
    rows::ids: Database, Setup, [Check, Status, Start];
    rows::event_times: Database, Setup, [Check, Status, Start];
    rows::shared_ids: Wal, Setup, [Check, Status, Start, AfterSetUp], WarnsFor(&[AfterSetUp]);
    rows::existing_rows: Database, Setup, [AfterSetUp], WarnsFor(&[AfterSetUp]);
    rows::updates: Wal, Setup, [Check, Status, Drain, Relay];
    rows::asynchronous_writers: Database, Advice, [Check, Start];
    rows::costs: Database, Advice, [Check];
    rows::never_cleaned: Database, Advice, [Check];
    servers::http_address: Host, Setup, [Check];
    servers::constant_headers: Host, Setup, [Check];
    servers::broker_login: Broker, Setup, [Takeover];
    servers::destination: Broker, Advice, [Check, Start];
    servers::transactions: Broker, Setup, [Check, Start], WarnsFor(&[Start]);
    servers::envelopes: Host, Advice, [Check];
    servers::refused_events: Host, Advice, [Check];
    servers::topic_partitions: Broker, Setup, [Check];
    servers::registries: Registry, Setup, [Check, Takeover];
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::Server;

    #[test]
    fn status_runs_every_database_check_of_check_that_can_fail() {
        let cannot_fail = [
            "servers::certificate",
            "wal::preflight_advice",
            "failover::forecast",
            "delayed::pauses",
            "rows::deletes",
            "rows::asynchronous_writers",
            "rows::costs",
            "rows::never_cleaned",
            "setup::functions_of_relay",
            "setup::failing_dumps",
        ];
        for check in LIST.iter().filter(|check| check.users.contains(&Check)) {
            let is_expected = check.server() == Server::Postgres && !cannot_fail.contains(&check.name);
            assert_eq!(check.users.contains(&Status), is_expected, "{}", check.name);
        }
    }

    #[test]
    fn the_relay_runs_every_check_of_status_unless_its_entry_says_why_not() {
        for check in LIST.iter().filter(|check| check.users.contains(&Status)) {
            let is_in_relay = check.users.contains(&Start) || check.users.contains(&Relay);
            let has_reason = check.rules.iter().any(|rule| matches!(rule, NotInRelay(_)));
            assert_ne!(is_in_relay, has_reason, "{}", check.name);
        }
    }
}
