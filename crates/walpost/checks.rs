//! The one list of checks, which answers "is all well?" for every command and for the running relay.
//!
//! A check reads what it needs from the [`Context`], and returns findings. It changes nothing, except that the
//! relay stores the counts of its redaction rules.

mod context;
mod delayed;
pub(crate) mod dlq;
pub(crate) mod failover;
pub(crate) mod gaps;
pub(crate) mod neighbours;
pub(crate) mod observer;
mod poll;
mod records;
mod rows;
mod servers;
mod setup;
mod slot;
mod wal;

use std::pin::Pin;
use std::time::Duration;

pub(crate) use context::{Context, Position};
use futures_util::future::join_all;
pub(crate) use rows::shared_ids;
pub(crate) use setup::{exposed_dead_letters, exposed_outboxes, failing_dumps, functions_of_relay, marker_indexes};
use walpost_core::codes;
use walpost_core::diagnostics::failure::chain;
use walpost_core::diagnostics::finding::Severity;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_postgres::Error as PostgresError;

use crate::config::Settings;
use crate::operations::error::SetupError;
use crate::operations::setting_up::polled::refuse_errors;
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
    /// Like `Setup`, but it depends on the privileges of the session's role, so `status` skips it for an observer.
    Role,
    /// An error means that delivery needs an operator. It does not prevent a start, so only `status` and `wait`
    /// fail, and the relay logs it as a warning.
    Health,
    /// A warning is about a weak setting of a server. The relay logs it, and then shows it as a note.
    Advice,
}

impl Kind {
    /// A command fails if it could not answer its own question.
    fn severity_if_unfinished(self, user: User) -> Severity {
        match (self, user) {
            (Self::Advice, _) | (Self::Setup | Self::Role, User::Status) => Severity::Warning,
            _ => Severity::Error,
        }
    }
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

/// The pause before a check that has met a lock is tried once more.
const LOCK_RETRY_PAUSE: Duration = Duration::from_millis(500);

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
    // A denied function can make any later check fail, which ends the report.
    servers::functions: Database, Role, [Check, Status, Start];
    servers::certificate: Database, Advice, [Check];
    neighbours::connection_limit: Database, Role, [Check, Status, Start];
    neighbours::locks: Database, Setup, [Check, Status];
    slot::start: Wal, Setup, [Check, Status];
    gaps::unreadable_slot: Wal, Setup, [Check, Status, Wait];
    slot::health: Wal, Health, [Check, Status];
    slot::two_phase: Wal, Setup, [Check, Status, Start];
    // The stream watches these two itself, because they stop it.
    wal::bypasses: Wal, Setup, [Check, Status, Wait];
    wal::unpublished_outbox: Wal, Setup, [Status, Wait, Takeover];
    wal::pattern_publication: Wal, Setup, [Check, Status, Wait, Takeover];
    wal::pattern_tables: Wal, Setup, [Check, Status, Wait, Relay];
    wal::preflight_errors: Wal, Setup, [Check, Status, Start];
    wal::dead_letter_access: Wal, Setup, [Takeover];
    wal::row_filters: Wal, Setup, [Status];
    wal::preflight_advice: Wal, Advice, [Check, Start];
    wal::schemas: Wal, Setup, [Check, Status, Takeover];
    wal::standbys: Wal, Advice, [Check, Status, Start];
    failover::automatic_fill: Wal, Role, [Check, Status, Relay];
    failover::standby_slots: Wal, Health, [Check, Status, Relay];
    failover::forecast: Wal, Advice, [Check];
    wal::local_times: Wal, Setup, [Check, Status, Start];
    wal::unfillable_tables: Wal, Setup, [Check, Status, Start];
    wal::backfills: Wal, Role, [Check, Status, Takeover];
    wal::backfill_suggestions: Wal, Advice, [Check];
    wal::retention: Wal, Role, [Check, Status];
    wal::partitions: Wal, Role, [Check, Status, Relay];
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
    records::tables: Database, Role, [Check, Status, Relay];
    setup::exposed_dead_letters: Wal, Setup, [Check, Status, Start];
    setup::exposed_outboxes: Database, Setup, [Check, Status, Start];
    setup::foreign_code: Database, Role, [Check, Status, Start];
    setup::functions_of_relay: Database, Advice, [Check, Start];
    setup::failing_dumps: Database, Advice, [Check];
    setup::closed_schema: Wal, Role, [Check, Status, Start];
    setup::marker_indexes: Database, Setup, [Check, Status, Relay];
    records::changes: Database, Setup, [Check, Status];
    records::active_instance: Wal, Setup, [Check, Status, Wait];
    neighbours::different_standbys: Wal, Setup, [Check, Status, Relay];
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
    rows::never_cleaned: Database, Advice, [Check];
    servers::http_address: Host, Setup, [Check];
    servers::constant_headers: Host, Setup, [Check];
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
    /// The query that failed. The findings of later checks are left out.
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

    /// Returns whether it reports rows that go out by themselves. The relay notices when their number changes.
    pub(crate) fn is_about_waiting_rows(&self) -> bool {
        [stringify!(delayed::deferred_rows), stringify!(poll::retrying_rows)].contains(&self.name)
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
        if self.kind == Kind::Role && context.observer().is_some() {
            return Ok(Vec::new());
        }
        let mut findings = (self.run)(context).await?;
        if context.observer().is_some() {
            findings.retain(|finding| !observer::is_about_privileges(finding));
        }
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
    let checks: Vec<&Check> = LIST.iter().filter(|check| check.server() == server && check.applies(context)).collect();
    let mut report = Report::default();
    if server == Server::Postgres {
        if !checks.is_empty() {
            report.failure = report.add_database(context, &checks).await.err();
        }
        return report;
    }
    for check in checks {
        match check.findings(context).await {
            Ok(findings) => report.add(findings),
            // The checks of the database report the lock.
            Err(error) if error.is_lock_timeout() => {}
            Err(error) => return Report { failure: Some(error), ..report },
        }
    }
    report
}

/// Runs a check, and once more if it has met a lock, because most locks are brief.
async fn with_retry(check: &Check, context: &Context) -> Checked {
    match check.findings(context).await {
        Err(error) if error.is_lock_timeout() => {
            tokio::time::sleep(LOCK_RETRY_PAUSE).await;
            check.findings(context).await
        }
        result => result,
    }
}

/// Fails if the relay would not see some events. Otherwise returns the warnings.
pub(crate) async fn refuse_skipped_events(settings: &Settings, user: User) -> Result<Vec<Finding>, SetupError> {
    let Report { mut findings, failure } = run(&Context::new(settings, user), Server::Postgres).await;
    refuse_errors(&findings)?;
    findings.retain(|finding| finding.severity == Severity::Warning);
    failure.map_or(Ok(findings), |error| Err(error.into()))
}

impl Report {
    /// Runs these checks together, so that they share their round trips.
    async fn add_database(&mut self, context: &Context, checks: &[&Check]) -> Result<(), PostgresError> {
        context.sql().await?;
        let results = join_all(checks.iter().map(|check| with_retry(check, context))).await;
        let mut blocked = Vec::new();
        let mut denied = Vec::new();
        for (check, result) in checks.iter().zip(results) {
            match result {
                Ok(findings) => self.add(findings),
                Err(error) if error.is_lock_timeout() => blocked.push(check.kind),
                Err(error) if error.is_denied() && context.observer().is_some() => denied.push(check.kind),
                Err(error) => return Err(error),
            }
        }
        if let Some(severity) = blocked.iter().map(|kind| kind.severity_if_unfinished(context.user)).max() {
            let known = self.findings.extract_if(.., |finding| finding.code == codes::WAITING_FOR_LOCK);
            let severity = known.map(|finding| finding.severity).fold(severity, Severity::max);
            self.findings.push(neighbours::unfinished(context, severity).await);
        }
        if let Some(role) = context.observer() {
            let sees_rows = denied.is_empty() && context.user == User::Status && !context.trial().await.is_denied;
            self.findings.push(observer::limits(role, &context.configured, denied.contains(&Kind::Health), sees_rows));
        }
        if matches!(context.user, User::Check | User::Status) && blocked.is_empty() {
            setup::merge_missing(context, &mut self.findings).await?;
        }
        Ok(())
    }

    fn add(&mut self, mut findings: Vec<Finding>) {
        findings.retain(|finding| !self.findings.iter().any(|earlier| earlier.is_same_problem(finding)));
        self.findings.extend(findings);
    }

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
            "servers::certificate",
            "wal::preflight_advice",
            "wal::backfill_suggestions",
            "failover::forecast",
            "rows::deletes",
            "rows::asynchronous_writers",
            "rows::costs",
            "rows::never_cleaned",
            "setup::functions_of_relay",
            "setup::failing_dumps",
            "rows::deferral_order",
        ];
        for check in LIST.iter().filter(|check| check.users.contains(&User::Check)) {
            let is_expected = check.server() == Server::Postgres && !cannot_fail.contains(&check.name);
            assert_eq!(check.users.contains(&User::Status), is_expected, "{}", check.name);
        }
    }
}
