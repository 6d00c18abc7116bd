//! The one list of checks, which answers "is all well?" for every command and for the running relay.
//!
//! A check reads what it needs from the [`Context`], and returns findings. It changes nothing, except that the
//! relay stores the counts of its redaction rules.

mod context;
mod delayed;
pub(crate) mod dlq;
pub(crate) mod failover;
pub(crate) mod gaps;
mod poll;
mod records;
mod rows;
mod servers;
mod setup;
mod slot;
mod wal;

use std::pin::Pin;

pub(crate) use context::{Context, Position};
pub(crate) use rows::shared_ids;
pub(crate) use setup::exposed_dead_letters;
use walpost_core::diagnostics::failure::chain;
use walpost_core::internal::{Finding, Hint, Severity, codes};
use walpost_postgres::Error as PostgresError;

use crate::config::Settings;
use crate::operations::error::SetupError;
use crate::operations::polled::refuse_errors;
pub(crate) use crate::telemetry::takeover::Server;

/// Who runs a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum User {
    /// `walpost check`.
    Check,
    /// `walpost status`, which never connects to the destination.
    Status,
    /// `walpost init` in poll mode, after its setup.
    Init,
    /// `walpost wait`, which must not succeed while rows are skipped.
    Wait,
    /// `walpost run --drain` when it ends. It also runs the checks of `wait`.
    Drain,
    /// The takeover check. Each error keeps a standby from replacing the active instance.
    Takeover,
    /// The relay when it starts to publish, and then each minute until the check finds nothing.
    Start,
    /// The relay when it starts to publish, and each minute.
    Relay,
}

/// What a check's findings mean.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// An error means that the relay cannot run, or would lose events.
    Setup,
    /// An error means that delivery needs an operator. It does not prevent a start, so only `status` and `wait`
    /// fail, and the relay logs it as a warning.
    Health,
    /// A warning is about a weak setting of a server. The relay logs it, and then shows it as a note.
    Advice,
}

/// When a check applies, and which server it needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    Wal,
    Poll,
    Database,
    /// It needs no server, and runs with the checks of the broker.
    Host,
    Broker,
    Registry,
}

type Checked = Result<Vec<Finding>, PostgresError>;
type Running<'a> = Pin<Box<dyn Future<Output = Checked> + 'a>>;

/// An entry of the list.
#[derive(Debug)]
pub(crate) struct Check {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) users: &'static [User],
    scope: Scope,
    run: fn(&Context) -> Running<'_>,
}

macro_rules! list {
    ($( $function:path: $scope:ident, $kind:ident, [$($user:ident),+]; )+) => {
        /// All checks. A finding is dropped if an earlier check has reported its code for the same subject.
        pub(crate) const LIST: &[Check] = &[$( Check {
            name: stringify!($function),
            kind: Kind::$kind,
            users: &[$( User::$user ),+],
            scope: Scope::$scope,
            run: |context| Box::pin($function(context)),
        } ),+];
    };
}

list! {
    servers::replication_login: Wal, Setup, [Takeover];
    // A denied function can make any later check fail, which ends the list.
    servers::functions: Database, Setup, [Check, Status, Start];
    slot::start: Wal, Setup, [Check, Status];
    gaps::unreadable_slot: Wal, Setup, [Check, Status, Wait];
    slot::health: Wal, Health, [Check, Status];
    slot::two_phase: Wal, Setup, [Check, Status, Start];
    // The stream watches these two itself, because they stop it.
    wal::bypasses: Wal, Setup, [Check, Status, Wait];
    wal::publication_gap: Wal, Setup, [Status, Wait, Takeover];
    wal::pattern_publication: Wal, Setup, [Check, Status, Wait, Takeover];
    wal::pattern_tables: Wal, Setup, [Check, Status, Wait, Relay];
    wal::preflight_errors: Wal, Setup, [Check, Status, Start];
    wal::dead_letter_access: Wal, Setup, [Takeover];
    wal::row_filters: Wal, Setup, [Status];
    wal::preflight_advice: Wal, Advice, [Check, Start];
    wal::schemas: Wal, Setup, [Check, Status, Takeover];
    wal::standbys: Wal, Advice, [Check, Status, Start];
    failover::automatic_fill: Wal, Setup, [Check, Status, Relay];
    failover::standby_slots: Wal, Health, [Check, Status, Relay];
    failover::forecast: Wal, Advice, [Check];
    wal::local_times: Wal, Setup, [Check, Status, Start];
    wal::unfillable_tables: Wal, Setup, [Check, Status, Start];
    wal::backfills: Wal, Setup, [Check, Status, Takeover];
    wal::backfill_suggestions: Wal, Advice, [Check];
    wal::retention: Wal, Setup, [Check, Status];
    wal::partitions: Wal, Setup, [Check, Status, Relay];
    dlq::orphans: Wal, Setup, [Check, Status];
    dlq::health: Wal, Health, [Check, Status];
    delayed::deferred_rows: Wal, Health, [Check, Status, Relay];
    gaps::skipped_rows: Wal, Health, [Check, Status, Wait, Relay];
    delayed::retired_outboxes: Wal, Setup, [Check, Status, Start];
    poll::setup: Poll, Setup, [Check, Status, Init, Relay];
    poll::statuses: Poll, Setup, [Check, Status, Init, Wait, Relay];
    poll::hazards: Poll, Setup, [Check, Status, Init, Relay];
    poll::instances: Poll, Setup, [Check, Status, Init, Start];
    poll::unused_slot: Poll, Setup, [Check, Status, Init, Start];
    poll::deleted_rows: Poll, Health, [Check, Status, Wait, Relay];
    poll::dead_rows: Poll, Health, [Check, Status, Init, Relay];
    poll::retrying_rows: Poll, Health, [Check, Status, Relay];
    poll::progress: Poll, Health, [Check, Status];
    records::tables: Database, Setup, [Check, Status, Relay];
    setup::exposed_dead_letters: Wal, Setup, [Check, Status, Start];
    setup::foreign_code: Database, Setup, [Check, Status, Start];
    records::changes: Database, Setup, [Check, Status];
    records::active_instance: Wal, Setup, [Check, Status, Wait];
    rows::trial: Database, Setup, [Check, Status];
    rows::redactions: Database, Setup, [Check, Status, Drain, Relay];
    rows::filters: Wal, Setup, [Check, Status, Drain, Relay];
    rows::deletes: Wal, Advice, [Check];
    rows::ids: Database, Setup, [Check, Status, Start];
    rows::event_times: Database, Setup, [Check, Status, Start];
    rows::shared_ids: Wal, Setup, [Check, Status, Start];
    rows::deferral_order: Wal, Advice, [Check];
    rows::updates: Wal, Setup, [Check, Status, Drain, Relay];
    rows::asynchronous_writers: Database, Advice, [Check, Start];
    rows::costs: Database, Advice, [Check];
    servers::http_address: Host, Setup, [Check];
    servers::broker_login: Broker, Setup, [Takeover];
    servers::destination: Broker, Advice, [Check, Start];
    servers::transactions: Broker, Setup, [Check, Start];
    servers::refused_events: Host, Advice, [Check];
    servers::topic_partitions: Broker, Setup, [Check, Start];
    servers::registries: Registry, Setup, [Check, Takeover];
}

/// The result of the checks of one server.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) findings: Vec<Finding>,
    /// The query that failed. The later checks did not run.
    pub(crate) failure: Option<PostgresError>,
}

impl Check {
    /// Returns whether the context's user runs this check in the relay's mode.
    pub(crate) fn applies(&self, context: &Context) -> bool {
        let other_mode = if context.configured.is_polling() { Scope::Wal } else { Scope::Poll };
        let implied = match context.user {
            User::Start => User::Relay,
            User::Drain => User::Wait,
            user => user,
        };
        self.scope != other_mode && (self.users.contains(&context.user) || self.users.contains(&implied))
    }

    /// Returns whether `walpost status` runs this check too.
    pub(crate) fn is_rechecked(&self) -> bool {
        self.kind != Kind::Advice && self.users.contains(&User::Status)
    }

    pub(crate) fn server(&self) -> Server {
        match self.scope {
            Scope::Wal | Scope::Poll | Scope::Database => Server::Postgres,
            Scope::Host | Scope::Broker => Server::Broker,
            Scope::Registry => Server::Registry,
        }
    }

    pub(crate) async fn findings(&self, context: &Context) -> Checked {
        let mut findings = (self.run)(context).await?;
        match (self.kind, context.user) {
            (Kind::Advice, User::Status) => findings.retain(is_error),
            (Kind::Health, user) if !matches!(user, User::Status | User::Wait | User::Start) => {
                for finding in &mut findings {
                    finding.severity = finding.severity.min(Severity::Warning);
                }
            }
            _ => {}
        }
        Ok(findings)
    }
}

/// Runs the checks of one server for the context's user.
pub(crate) async fn run(context: &Context, server: Server) -> Report {
    let mut report = Report::default();
    for check in LIST.iter().filter(|check| check.server() == server && check.applies(context)) {
        match check.findings(context).await {
            Ok(mut findings) => {
                findings.retain(|finding| !report.findings.iter().any(|earlier| earlier.is_same_problem(finding)));
                report.findings.extend(findings);
            }
            Err(error) => {
                report.failure = Some(error);
                return report;
            }
        }
    }
    if server == Server::Postgres && matches!(context.user, User::Check | User::Status) {
        report.failure = setup::merge_missing(context, &mut report.findings).await.err();
    }
    report
}

/// Fails if the relay would not see some events. Otherwise returns the warnings.
pub(crate) async fn refuse_skipped_events(settings: &Settings, user: User) -> Result<Vec<Finding>, SetupError> {
    let Report { mut findings, failure } = run(&Context::new(settings, user), Server::Postgres).await;
    refuse_errors(&findings)?;
    findings.retain(|finding| finding.severity == Severity::Warning);
    failure.map_or(Ok(findings), |error| Err(error.into()))
}

impl Report {
    /// Returns the findings, with the failure as an error among them.
    pub(crate) fn into_findings(mut self) -> Vec<Finding> {
        self.findings.extend(self.failure.as_ref().map(failure_finding));
        self.findings
    }
}

pub(crate) fn is_error(finding: &Finding) -> bool {
    finding.severity == Severity::Error
}

fn failure_finding(error: &PostgresError) -> Finding {
    let remedy = match error {
        // The error message already includes the next step.
        PostgresError::Unreachable { .. } => "",
        error => error.remedy().unwrap_or("try again"),
    };
    Finding::parse(codes::POSTGRES_REFUSED, "source.url", &chain(error)).also(Hint::parse(remedy))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_runs_every_database_check_of_check_that_can_fail() {
        let cannot_fail = [
            "wal::preflight_advice",
            "wal::backfill_suggestions",
            "failover::forecast",
            "rows::deletes",
            "rows::asynchronous_writers",
            "rows::costs",
            "rows::deferral_order",
        ];
        for check in LIST.iter().filter(|check| check.users.contains(&User::Check)) {
            let is_expected = check.server() == Server::Postgres && !cannot_fail.contains(&check.name);
            assert_eq!(check.users.contains(&User::Status), is_expected, "{}", check.name);
        }
    }
}
