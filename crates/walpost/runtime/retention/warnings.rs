//! Reports what keeps `[retention]` from removing rows. The findings of a round replace those of the previous one.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::lasting::{self, Lifetime, log_finding};
use walpost_core::problem::subject::Subject;
use walpost_core::table::TableName;
use walpost_postgres::retention::Tally;
use walpost_postgres::snapshot::Time;

use crate::exit::{CommandError, Exit};
use crate::operations::prune::{self, Target};

/// A running relay advances its horizon at least once a minute.
const STUCK_AFTER: Duration = Duration::from_mins(5);

/// How long an open transaction may keep a prune waiting. Batch jobs and dumps often take minutes.
const OPEN_TRANSACTION_LIMIT: Duration = Duration::from_hours(1);

/// The number of failed rounds in a row from which a failure of the database is shown. A single lock timeout is normal.
const LASTING_FAILURES: u32 = 3;

const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// How long a round may take before the findings of the previous one expire, as they must on a standby instance.
const ROUND_TIME: Duration = Duration::from_mins(10);

#[derive(Default)]
pub(super) struct Warnings {
    previous: Vec<Finding>,
    current: Vec<Finding>,
    /// The number of earlier rounds in a row that have failed, and whether this one has.
    failed_rounds: u32,
    has_failed: bool,
    /// The horizon of each table's slowest other relay, and since when it has had that value.
    other_horizons: BTreeMap<TableName, (i64, Instant)>,
    /// This relay's horizon, and since when it has had that value.
    horizon: Option<(i64, Instant)>,
}

impl Warnings {
    /// Shows the findings of the round that has ended.
    pub(super) fn end_round(&mut self, interval: Duration) {
        for ended in self.previous.iter().filter(|previous| !has(&self.current, previous)) {
            lasting::clear(ended.code, &ended.subject);
        }
        for finding in &self.current {
            lasting::show(finding.clone(), Lifetime::For(interval.saturating_add(ROUND_TIME)));
        }
        self.previous = std::mem::take(&mut self.current);
        self.failed_rounds =
            if std::mem::take(&mut self.has_failed) { self.failed_rounds.saturating_add(1) } else { 0 };
    }

    /// Returns the time until the next round. It is short after a failure, so that its finding ends soon after the remedy.
    pub(super) fn pause(&self, interval: Duration) -> Duration {
        if self.failed_rounds > 0 { interval.min(RETRY_INTERVAL) } else { interval }
    }

    /// Returns whether the last round has reported expired rows that it must keep.
    pub(super) fn keeps_rows(&self) -> bool {
        self.previous.iter().any(|finding| finding.code == codes::PRUNE_KEEPS_ROWS)
    }

    pub(super) fn add(&mut self, finding: Finding) {
        if !has(&self.previous, &finding) {
            log_finding!(&finding);
        }
        self.current.push(finding);
    }

    pub(super) fn failed(&mut self, subject: &Subject, error: &CommandError) {
        self.has_failed = true;
        for problem in &error.problems {
            let code = problem.code;
            let what = "cannot prune; retrying in the next round";
            let finding = Finding::warning(codes::PRUNE_FAILED, subject, what, "").because(problem);
            let is_same =
                |known: &Finding| known.is_same_problem(&finding) && known.codes_of_cause().next() == Some(code);
            if !self.previous.iter().any(is_same) {
                log_finding!(&finding, cause = code.name());
            }
            let may_pass = error.exit == Exit::Unreachable || code == codes::POSTGRES_REFUSED;
            if !may_pass || self.failed_rounds + 1 >= LASTING_FAILURES {
                self.current.push(finding);
            }
        }
    }

    /// Returns how long a round may wait for open transactions. A finding about one must not expire meanwhile.
    pub(super) fn patience(&self) -> Duration {
        if has(&self.previous, &open_transaction()) { ROUND_TIME / 2 } else { OPEN_TRANSACTION_LIMIT }
    }

    pub(super) fn transaction_is_open(&mut self) {
        if !has(&self.current, &open_transaction()) {
            self.add(open_transaction());
        }
    }

    pub(super) fn follow_horizon(&mut self, horizon: i64) {
        if self.horizon.is_none_or(|(known, _)| known != horizon) {
            self.horizon = Some((horizon, Instant::now()));
        }
    }

    /// Reports the expired rows that stay until an operator acts.
    pub(super) fn kept(&mut self, target: &Target, tally: &Tally, older_than: Duration) {
        let table = target.name();
        let stuck = target.other_relays.first().filter(|relay| self.is_stuck(table, relay.released_xid));
        let mut reasons = Vec::new();
        let keeping = Finding::warning(codes::PRUNE_KEEPS_ROWS, Subject::outbox(table), "keeping expired rows", "");
        if let Some(relay) = stuck.filter(|_| tally.for_other_relays > 0) {
            reasons.push((tally.for_other_relays, keeping.clone().cause(prune::other_relay_reason(relay))));
        }
        if tally.unproven > 0 {
            let hint = prune::unproven_hint(&target.table, older_than);
            reasons.push((tally.unproven, keeping.cause(unproven_reason(target)).hint(hint)));
        }
        for (rows, mut finding) in reasons {
            if !has(&self.previous, &finding) {
                log_finding!(&finding, %table, rows);
            }
            finding.what = format!("keeping expired rows ({rows})");
            self.current.push(finding);
        }
        if tally.unconfirmed > 0 && self.horizon.is_some_and(|(_, since)| since.elapsed() >= OPEN_TRANSACTION_LIMIT) {
            self.transaction_is_open();
        }
    }

    fn is_stuck(&mut self, table: &TableName, horizon: i64) -> bool {
        let known = self.other_horizons.entry(table.clone()).or_insert((horizon, Instant::now()));
        if known.0 != horizon {
            *known = (horizon, Instant::now());
        }
        known.1.elapsed() >= STUCK_AFTER
    }
}

fn has(findings: &[Finding], finding: &Finding) -> bool {
    findings.iter().any(|known| known.is_same_problem(finding))
}

fn unproven_reason(target: &Target) -> &'static str {
    match target.table.time {
        Time::Commit => {
            "they are not proven to be published. Without a time column, 200,000 such rows also keep new rows unproven \
             until they are gone"
        }
        Time::Column(_) => "they are not proven to be published",
    }
}

fn open_transaction() -> Finding {
    let hint = Hint::new("end it; to find it, run: ").sql(
        "SELECT pid, xact_start, state FROM pg_stat_activity ORDER BY xact_start LIMIT 5; TABLE pg_prepared_xacts",
    );
    Finding::warning(codes::PRUNE_KEEPS_ROWS, "retention", "keeping expired rows", hint)
        .cause("a transaction has been open for over an hour")
}
