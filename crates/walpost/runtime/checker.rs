//! Runs the relay's checks when it starts to publish and each minute after that, because a migration can add a problem.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use walpost_core::diagnostics::failure::chain;
use walpost_core::internal::lasting::log_finding;
use walpost_core::internal::{Finding, Severity, codes};
use walpost_postgres::Error as PostgresError;
use walpost_postgres::internal::standby;
use walpost_postgres::poll::internal::old_snapshot;

use super::standbys::{IdleSlots, Standbys};
use crate::checks::{self, Check, Context, Kind, Server, User};
use crate::config::Settings;
use crate::operations::observed::{self, Counters};
use crate::operations::polled::Polled;
use crate::telemetry::findings::is_raised;
use crate::telemetry::status::SharedStatus;
use crate::telemetry::upkeep::Upkeep;

/// Keeps the first round from slowing down the first events.
const FIRST_DELAY: Duration = Duration::from_millis(200);

/// A round takes place after this many pauses. Between them, only the checks of health that have a finding run again.
const PAUSES_PER_ROUND: u32 = 6;
const PAUSE: Duration = Duration::from_secs(10);

/// The name under which the findings about standbys are kept.
const STANDBYS: &str = "standbys";

/// The name under which the finding about a lock is kept.
const LOCKS: &str = "locks";

struct Checker {
    status: SharedStatus,
    /// The last result of each check that has run, so that a finding is logged once.
    results: BTreeMap<&'static str, Vec<Finding>>,
    standbys: Standbys,
    idle_slots: IdleSlots,
    /// Whether a lock has kept a check of the last round from finishing.
    is_blocked: bool,
}

pub(crate) async fn run(settings: Settings, status: SharedStatus) {
    let mut checker = Checker {
        status,
        results: BTreeMap::new(),
        standbys: Standbys::default(),
        idle_slots: IdleSlots::default(),
        is_blocked: false,
    };
    let finding = Finding::warning(codes::CHECK_FAILED, "source.url", "cannot check the database", "");
    let mut upkeep = Upkeep::of(&settings, &checker.status, finding.clone());
    let _ = timeout(FIRST_DELAY, until_awaited(&checker.status)).await;
    let mut outcome = checker.round(&settings).await;
    checker.status.measurements().has_checked = true;
    if let Err(error) = &outcome {
        log_finding!(&finding.cause(chain(error)));
    }
    loop {
        upkeep.record(outcome.map_err(|error| chain(&error)));
        for _ in 1..PAUSES_PER_ROUND {
            sleep(PAUSE).await;
            checker.recheck_health(&settings).await;
        }
        sleep(PAUSE).await;
        outcome = checker.round(&settings).await;
    }
}

async fn until_awaited(status: &SharedStatus) {
    while !status.measurements().awaits_checks {
        sleep(FIRST_DELAY / 20).await;
    }
}

impl Checker {
    /// Runs the checks that are due. After a failed query, it skips the other checks of the database.
    async fn round(&mut self, settings: &Settings) -> Result<(), PostgresError> {
        let mut context = Context::new(settings, User::Start);
        let has_run_all =
            checks::LIST.iter().all(|check| !check.applies(&context) || self.results.contains_key(check.name));
        // The check of the automatic fill needs every table.
        if has_run_all && !settings.source().fills_lost_slot() {
            context.rechecked = Some(self.results.values().flatten().cloned().collect());
        }
        let mut outcome = Ok(());
        let mut is_blocked = false;
        for check in checks::LIST.iter().filter(|check| check.applies(&context)) {
            if !self.is_due(check) || (outcome.is_err() && check.server() == Server::Postgres) {
                continue;
            }
            match check.findings(&context).await {
                Ok(findings) => self.record(check, findings),
                Err(error) if error.is_lock_timeout() => is_blocked = true,
                Err(error) => outcome = Err(error),
            }
        }
        outcome?;
        self.record_lock(&context, is_blocked).await;
        if settings.connection().endpoints().len() > 1 && !settings.is_polling() {
            self.watch_standbys(&context).await?;
        }
        if let Some(polled) = Polled::of(settings)
            && !is_blocked
            && let Some(table) = context.table().await?
        {
            let sql = context.sql().await?;
            let holder = old_snapshot(sql, &table).await?;
            self.status.measurements().old_snapshot = holder;
            Counters::advance(sql, polled, true).await?;
            observed::store_delete_limit(sql, settings, &table, true).await?;
        }
        Ok(())
    }

    /// Reports a lock that has kept checks from finishing in two rounds in a row.
    async fn record_lock(&mut self, context: &Context, is_blocked: bool) {
        let was_blocked = std::mem::replace(&mut self.is_blocked, is_blocked);
        let mut findings = Vec::new();
        if was_blocked && is_blocked {
            findings.push(checks::neighbours::unfinished(context, Severity::Warning).await);
        }
        self.status.show_findings(LOCKS, findings.clone(), true);
        self.log_new(LOCKS, findings, Severity::Warning);
    }

    /// Lets the end of such a problem show soon. The next round reports a failed query.
    async fn recheck_health(&mut self, settings: &Settings) {
        let context = Context::new(settings, User::Start);
        for check in checks::LIST.iter().filter(|check| check.kind == Kind::Health) {
            let ends_by_itself =
                |finding: &Finding| [codes::ROWS_DEFERRED, codes::POLL_ROWS_RETRYING].contains(&finding.code);
            if self.results.get(check.name).is_some_and(|findings| findings.iter().any(ends_by_itself))
                && let Ok(findings) = check.findings(&context).await
            {
                self.record(check, findings);
            }
        }
    }

    async fn watch_standbys(&mut self, context: &Context) -> Result<(), PostgresError> {
        let found = checks::failover::standbys(context).await?;
        let now = self.status.clock().now();
        let source = context.configured.source();
        let primary = standby::read(context.sql().await?, source.slot()).await?;
        let mut findings = self.idle_slots.observe(&found, primary, source.slot().as_str(), now);
        if source.is_for_standbys() {
            self.standbys.observe(found, now);
            self.status.measurements().standbys = self.standbys.times(now);
            findings.extend(self.standbys.findings(now));
        }
        self.status.show_findings(STANDBYS, findings.clone(), false);
        self.log_new(STANDBYS, findings, Severity::Error);
        Ok(())
    }

    fn is_due(&self, check: &Check) -> bool {
        let needs_action = |findings: &Vec<Finding>| findings.iter().any(|finding| finding.severity > Severity::Note);
        check.users.contains(&User::Relay) || self.results.get(check.name).is_none_or(needs_action)
    }

    fn record(&mut self, check: &Check, findings: Vec<Finding>) {
        let shown = findings.iter().filter_map(|finding| match finding.severity {
            Severity::Note => None,
            // The relay's readiness shows a failing broker or route, and clears as soon as that recovers.
            Severity::Error if check.server() == Server::Broker && !finding.code.is_lasting() => None,
            Severity::Warning if check.kind == Kind::Advice => {
                Some(Finding { severity: Severity::Note, ..finding.clone() })
            }
            _ => Some(finding.clone()),
        });
        self.status.show_findings(check.name, shown.collect(), check.is_rechecked());
        let highest_level = if check.kind == Kind::Health { Severity::Warning } else { Severity::Error };
        self.log_new(check.name, findings, highest_level);
    }

    fn log_new(&mut self, check: &'static str, findings: Vec<Finding>, highest_level: Severity) {
        let known = self.results.get(check).map_or(&[][..], Vec::as_slice);
        for finding in &findings {
            if !is_raised(finding) && !known.iter().any(|known| known.is_same_problem(finding)) {
                log_finding!(&Finding { severity: finding.severity.min(highest_level), ..finding.clone() });
            }
        }
        self.results.insert(check, findings);
    }
}
