//! Runs the relay's checks when it starts to publish and each minute after that, because a migration can add a problem.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use walpost_core::codes;
use walpost_core::dlq::deferral::Deferred;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting::log_finding;
use walpost_core::severity::Severity;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::standby;
use walpost_postgres::poll::old_snapshot::old_snapshot;

use super::standbys::{IdleSlots, Standbys};
use crate::checks::dlq::DlqStatus;
use crate::checks::list::{LIST, Sign};
use crate::checks::slot::Pressure;
use crate::checks::{self, Check, Context, Server, User};
use crate::config::Settings;
use crate::telemetry::events;
use crate::telemetry::findings::is_raised;
use crate::telemetry::measurements::{DlqMeasurement, QueriedCounts, WaitingTopic};
use crate::telemetry::status::SharedStatus;
use crate::telemetry::upkeep::Upkeep;
use crate::wall_clock::wall_clock;

/// Keeps the first round from slowing down the first events.
const FIRST_DELAY: Duration = Duration::from_millis(200);

const ROUND_INTERVAL: Duration = Duration::from_mins(1);

/// How often the relay's own counters are compared. That costs the database nothing.
const TICK: Duration = Duration::from_millis(500);

/// The shortest time between two repetitions of the checks for one sign.
const MIN_RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The longest, while they find something. The relay sees each change of the waiting rows, but not the end of a lock.
const MAX_RECHECK_INTERVAL: Duration = Duration::from_secs(5);
const MAX_RECHECK_INTERVAL_OF_ROWS: Duration = Duration::from_secs(10);

/// A check of the waiting rows reads all open entries of the DLQ. With many of them, it waits until it stays below this
/// rate.
const RECHECKED_ENTRIES_PER_SECOND: u64 = 1000;

/// The instances of a rolling update differ for a while, which is only information.
const UPDATE_TIME: Duration = Duration::from_mins(5);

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
    /// What the relay saw when it last repeated the checks of each sign, and when that was.
    signs: BTreeMap<Sign, (Seen, Instant)>,
    /// When a difference between the instances was first seen, until it is logged as a warning.
    differs_since: Option<Instant>,
}

/// The state of a [`Sign`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Seen {
    WaitingRows { open: u64, failed: u64, is_retrying: bool },
    SlotPressure(Pressure),
    Gaps(usize),
    Blockage(bool),
}

impl Seen {
    fn of(sign: Sign, status: &SharedStatus) -> Self {
        match sign {
            Sign::WaitingRows => match status.poll() {
                Some(poll) => Self::WaitingRows { open: 0, failed: 0, is_retrying: poll.retrying_rows > Some(0) },
                None => {
                    let DlqMeasurement { open, failed, .. } = status.lock().dlq_entries;
                    Self::WaitingRows { open, failed, is_retrying: false }
                }
            },
            Sign::SlotPressure => {
                let pressure = status.lock().server.usage.as_ref().map(|(usage, _)| Pressure::of(usage));
                Self::SlotPressure(pressure.unwrap_or_default())
            }
            Sign::Gaps => Self::Gaps(status.lock().open_gaps),
            Sign::Blockage => Self::Blockage(status.poll().is_some() && status.lock().link.is_none()),
        }
    }

    fn min_interval(self) -> Duration {
        let Self::WaitingRows { open, .. } = self else { return MIN_RECHECK_INTERVAL };
        MIN_RECHECK_INTERVAL.max(Duration::from_secs(open / RECHECKED_ENTRIES_PER_SECOND))
    }
}

pub(crate) async fn run(settings: Settings, status: SharedStatus) {
    let mut checker = Checker {
        status,
        results: BTreeMap::new(),
        standbys: Standbys::default(),
        idle_slots: IdleSlots::default(),
        is_blocked: false,
        signs: BTreeMap::new(),
        differs_since: None,
    };
    checker.status.lock().dlq_entries.can_defer = can_defer(&settings);
    let finding = Finding::warning(codes::CHECK_FAILED, "source.url", "cannot check the database", "");
    let mut upkeep = Upkeep::of(&settings, &checker.status, finding.clone());
    let _ = timeout(FIRST_DELAY, until_awaited(&checker.status)).await;
    let mut outcome = checker.round(&settings).await;
    checker.status.lock().has_checked = true;
    if let Err(error) = &outcome {
        log_finding!(&finding.because(error));
    }
    loop {
        upkeep.record(outcome.map_err(Problem::from));
        let next_round = Instant::now() + ROUND_INTERVAL;
        while Instant::now() < next_round {
            sleep(TICK).await;
            for sign in Sign::ALL {
                if checker.is_recheck_due(sign) {
                    checker.recheck(sign, &settings).await;
                }
            }
        }
        outcome = checker.round(&settings).await;
    }
}

fn can_defer(settings: &Settings) -> bool {
    !settings.is_polling() && settings.dead_letter().is_used_table()
}

fn ends_by_itself(finding: &Finding) -> bool {
    [codes::ROWS_DEFERRED, codes::POLL_ROWS_RETRYING].contains(&finding.code)
}

async fn until_awaited(status: &SharedStatus) {
    while !status.lock().awaits_checks {
        sleep(FIRST_DELAY / 20).await;
    }
}

impl Checker {
    /// Runs the checks that are due. After a failed query, it skips the other checks of the database.
    async fn round(&mut self, settings: &Settings) -> Result<(), PostgresError> {
        let seen = Seen::of(Sign::WaitingRows, &self.status);
        for sign in Sign::ALL {
            self.signs.insert(sign, (Seen::of(sign, &self.status), Instant::now()));
        }
        let mut context = Context::new(settings, User::Start);
        context.has_failed_events = self.status.lock().dlq_entries.failed > 0;
        let has_run_all = LIST.iter().all(|check| !check.applies(&context) || self.results.contains_key(check.name));
        // The check of the automatic fill needs every table.
        if has_run_all && !settings.source().fills_lost_slot() {
            context.rechecked = Some(self.results.values().flatten().cloned().collect());
        }
        let mut outcome = Ok(());
        let mut is_blocked = false;
        for check in LIST.iter().filter(|check| check.applies(&context)) {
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
        self.keep_dlq_counts(&context, seen).await;
        self.record_lock(&context, is_blocked).await;
        if settings.connection().endpoints().len() > 1 && !settings.is_polling() {
            self.watch_standbys(&context).await?;
        }
        if settings.is_polling()
            && !is_blocked
            && let Some(table) = context.table().await?
        {
            let sql = context.sql().await?;
            let holder = old_snapshot(sql, &table).await?;
            self.status.lock().old_snapshot = holder;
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

    fn is_recheck_due(&self, sign: Sign) -> bool {
        let Some((before, checked_at)) = self.signs.get(&sign) else { return false };
        let seen = Seen::of(sign, &self.status);
        let has_findings = |check: &Check| self.results.get(check.name).is_some_and(|findings| !findings.is_empty());
        let is_shown = LIST.iter().any(|check| check.repeats_on(sign) && has_findings(check));
        let max_interval = if sign == Sign::WaitingRows { MAX_RECHECK_INTERVAL_OF_ROWS } else { MAX_RECHECK_INTERVAL };
        let elapsed = checked_at.elapsed();
        elapsed >= seen.min_interval() && (seen != *before || (is_shown && elapsed >= max_interval))
    }

    /// Shows within seconds that a problem has begun or ended. The next round reports a failed query.
    async fn recheck(&mut self, sign: Sign, settings: &Settings) {
        let seen = Seen::of(sign, &self.status);
        let mut context = Context::new(settings, User::Start);
        context.has_failed_events = self.status.lock().dlq_entries.failed > 0;
        for check in LIST.iter().filter(|check| check.repeats_on(sign) && check.applies(&context)) {
            if let Ok(findings) = check.findings(&context).await {
                self.record(check, findings);
            }
        }
        self.keep_dlq_counts(&context, seen).await;
        self.signs.insert(sign, (seen, Instant::now()));
    }

    /// Keeps the counts that the checks have read while the relay had `seen` these waiting rows.
    async fn keep_dlq_counts(&self, context: &Context, seen: Seen) {
        if let Seen::WaitingRows { open, failed, .. } = seen
            && can_defer(&context.configured)
            && context.connected().is_some()
            && let Ok(DlqStatus::Open(tally)) = context.dlq().await
        {
            let waiting = tally.routes.iter().filter_map(|route| {
                let reason = Deferred::from_stored(route.reason.as_deref()?)?;
                Some(WaitingTopic { reason, events: route.rows, since: wall_clock().before(route.age) })
            });
            let mut snapshot = self.status.lock();
            snapshot.waiting_topics = waiting.collect();
            snapshot.dlq_entries.queried = Some(QueriedCounts { counts: tally.counts, open, failed });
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
            self.status.lock().standbys = self.standbys.times(now);
            findings.extend(self.standbys.findings(now));
        }
        self.status.show_findings(STANDBYS, findings.clone(), false);
        self.log_new(STANDBYS, findings, Severity::Error);
        Ok(())
    }

    fn is_due(&self, check: &Check) -> bool {
        let needs_action = |findings: &Vec<Finding>| findings.iter().any(|finding| finding.severity() > Severity::Note);
        check.users.contains(&User::Relay) || self.results.get(check.name).is_none_or(needs_action)
    }

    fn record(&mut self, check: &Check, findings: Vec<Finding>) {
        let shown = findings.iter().filter_map(|finding| check.shown(finding));
        self.status.show_findings(check.name, shown.collect(), check.is_rechecked());
        self.log_new(check.name, findings, check.log_level());
    }

    fn log_new(&mut self, check: &'static str, findings: Vec<Finding>, highest_level: Severity) {
        let known = self.results.remove(check).unwrap_or_default();
        let is_in = |list: &[Finding], finding: &Finding| list.iter().any(|other| other.is_same_problem(finding));
        for finding in &findings {
            // A problem is news again when it gets worse, or when its cause becomes known.
            let is_known = |other: &Finding| {
                let says_as_much =
                    other.severity() >= finding.severity() && (other.cause.is_some() || finding.cause.is_none());
                other.is_same_problem(finding) && says_as_much
            };
            let is_new = !known.iter().any(is_known);
            if finding.code == codes::INSTANCE_DIFFERS {
                self.log_difference(finding, is_new);
            } else if is_new && !is_raised(finding) {
                log_finding!(&finding.clone().at_most(highest_level));
            }
        }
        // A topic that a shortened list no longer names may still wait.
        if !checks::delayed::omits_waiting_topics(&findings) {
            for finding in known.iter().filter(|finding| ends_by_itself(finding) && !is_in(&findings, finding)) {
                events::wait_ended(finding);
            }
        }
        self.results.insert(check, findings);
    }

    /// Logs a difference between the instances as information, and as a warning once it has outlasted an update.
    fn log_difference(&mut self, finding: &Finding, is_new: bool) {
        if is_new {
            self.differs_since = Some(Instant::now());
            log_finding!(&finding.clone().at_most(Severity::Note));
        } else if self.differs_since.take_if(|since| since.elapsed() >= UPDATE_TIME).is_some() {
            log_finding!(finding);
        }
    }
}
