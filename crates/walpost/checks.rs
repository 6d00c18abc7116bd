//! Answers "is all well?" for every command and for the running relay, from the one [list] of checks.
//!
//! A check reads what it needs from the [`Context`], and returns findings. It changes nothing, except that the
//! relay stores the counts of its redaction rules.

mod context;
pub(crate) mod delayed;
pub(crate) mod dlq;
pub(crate) mod failover;
pub(crate) mod gaps;
pub(crate) mod list;
pub(crate) mod neighbours;
pub(crate) mod observer;
mod poll;
mod records;
mod rows;
mod servers;
mod setup;
pub(crate) mod slot;
mod wal;

use std::pin::Pin;
use std::time::Duration;

pub(crate) use context::{Context, Position, SAMPLED_PAGES};
use futures_util::future::join_all;
use list::{LIST, Milestone, Rule, Sign};
use walpost_core::codes::{self, Code};
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::subject::Subject;
use walpost_core::severity::Severity;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql::Session;

use crate::config::Settings;
use crate::operations::error::{SetupError, refuse_errors};
use crate::operations::setting_up::polled::Inspected;
use crate::operations::setting_up::setup::{Newness, Preparation};
pub(crate) use crate::telemetry::takeover::Server;

/// Who runs a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum User {
    /// `walpost check`.
    Check,
    /// `walpost status`, which never connects to the destination.
    Status,
    /// `walpost init`, or a relay with `source.create`, before it changes anything. An error refuses the setup.
    BeforeSetUp,
    /// `walpost init`, after its setup.
    AfterSetUp,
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

impl User {
    /// A starting relay also runs the checks of each minute, and a drain those of `wait`.
    fn is_among(self, users: &[Self]) -> bool {
        let implied = match self {
            Self::Start => Self::Relay,
            Self::Drain => Self::Wait,
            user => user,
        };
        users.contains(&self) || users.contains(&implied)
    }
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
    rules: &'static [Rule],
    scope: Scope,
    run: fn(&Context) -> Running<'_>,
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
        let lacks_file = self.rules.contains(&Rule::NeedsFile) && context.configured.description().is_some();
        self.scope != other_mode && !lacks_file && context.user.is_among(self.users) && !self.is_too_late(context)
    }

    fn is_too_late(&self, context: &Context) -> bool {
        let Some(newness) = &context.newness else { return false };
        self.rules.iter().any(|rule| match rule {
            Rule::OnlyBefore(Milestone::FirstEvent) => newness.has_published && newness.added_tables.is_empty(),
            Rule::OnlyBefore(Milestone::FirstSetUp) => !newness.is_first_set_up,
            _ => false,
        })
    }

    pub(crate) fn repeats_on(&self, sign: Sign) -> bool {
        self.rules.contains(&Rule::RepeatsOn(sign))
    }

    /// Returns how serious a finding with this code can be for a user.
    fn highest_severity(&self, user: User, code: Code) -> Severity {
        let judges_health = user.is_among(&[User::Status, User::Wait, User::Start]) && user != User::Drain;
        let mut highest = if self.kind == Kind::Health && !judges_health { Severity::Warning } else { Severity::Error };
        for rule in self.rules {
            let limit = match *rule {
                Rule::WarnsFor(users) if user.is_among(users) => Severity::Warning,
                Rule::WarnsOf(of, users) if of == code && user.is_among(users) => Severity::Warning,
                Rule::NotesOf(of, users) if of == code && user.is_among(users) => Severity::Note,
                _ => continue,
            };
            highest = highest.min(limit);
        }
        highest
    }

    /// Returns a finding of the relay as its status page and its metrics show it, if they do.
    pub(crate) fn shown(&self, finding: &Finding) -> Option<Finding> {
        match finding.severity() {
            Severity::Note => None,
            // The relay's readiness shows a failing broker or route, and clears as soon as that recovers.
            Severity::Error if self.server() == Server::Broker && !finding.code.is_lasting() => None,
            Severity::Warning if self.kind == Kind::Advice => Some(finding.clone().at_most(Severity::Note)),
            _ => Some(finding.clone()),
        }
    }

    /// Returns the highest level at which the relay logs its findings.
    pub(crate) fn log_level(&self) -> Severity {
        if self.kind == Kind::Health { Severity::Warning } else { Severity::Error }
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
        if self.kind == Kind::Advice {
            findings.retain(|finding| finding.is_error() || !context.configured.accepts(finding.code));
        }
        if self.kind == Kind::Advice && context.user == User::Status {
            findings.retain(is_error);
        }
        let for_user = |finding: Finding| {
            let highest = self.highest_severity(context.user, finding.code);
            finding.at_most(highest)
        };
        Ok(findings.into_iter().map(for_user).collect())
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

/// Runs the checks before a setup in its session, and returns that with the findings.
pub(crate) async fn before_set_up(
    settings: &Settings,
    sql: Session,
    newness: Newness,
    inspected: Option<Inspected>,
) -> Result<(Session, Vec<Finding>), PostgresError> {
    let context = Context::before_set_up(settings, sql, newness, inspected);
    let Report { findings, failure } = run(&context, Server::Postgres).await;
    match failure {
        Some(error) => Err(error),
        None => Ok((context.into_session()?, findings)),
    }
}

/// Adds the findings of the checks to the plan of WAL mode.
pub(crate) async fn review(settings: &Settings, preparation: Preparation) -> Result<Preparation, SetupError> {
    preparation.review(settings, async |sql, newness| before_set_up(settings, sql, newness, None).await).await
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
    findings.retain(|finding| finding.severity() == Severity::Warning);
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
            let severity = known.map(|finding| finding.severity()).fold(severity, Severity::max);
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
    finding.severity() == Severity::Error
}

fn failure_finding(error: &PostgresError) -> Finding {
    failed_request("source.url", error.problem())
}

/// Reports a request that has failed. If its problem has no next step, the failure may be temporary.
fn failed_request(subject: impl Into<Subject>, problem: Problem) -> Finding {
    let finding = Finding::of(Severity::Error, subject, problem);
    if finding.hint.is_empty() { finding.hint("try again") } else { finding }
}
