//! Turns the events of poll mode into log lines, metrics and health.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use walpost_core::codes;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::poll::{Failed, Outcomes, Poller, Request, Row};
use walpost_core::port::Delivery;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting::{self, Lifetime, log_finding};
use walpost_core::problem::logged;
use walpost_core::problem::subject::Subject;
use walpost_core::record::Record;
use walpost_core::table::TableName;
use walpost_core::time::{Moment, Timestamp};
use walpost_core::wal::session::LossyValues;
use walpost_postgres::poll::held::HeldOutcomes;
use walpost_postgres::poll::write::Written;

use super::changed::ChangedRows;
use super::database::Response;
use crate::hint::command;
use crate::operations::setting_up::polled::Polled;
use crate::runtime::driver::LossLog;
use crate::telemetry::event_log::{self, about};
use crate::telemetry::events;
use crate::telemetry::log::Notice;
use crate::telemetry::recorder::{PollReport, Recorder};

/// The shortest time between two updates of the shared status.
const COPY_INTERVAL: Duration = Duration::from_millis(100);

/// The number of failed rows that are logged one by one, and the sampling interval after that.
const FAILED_ROW_LOG_LIMIT: u64 = 100;

/// The time after which a statement that keeps failing is logged again.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy)]
enum Statement {
    Lease,
    Read,
    Write,
    Sweep,
    /// A write of one row, whose outcome is held.
    RowWrite,
}

#[derive(Debug, Default)]
struct StatementState {
    requested_at: Option<Moment>,
    /// The error of the last attempt, and when it was logged.
    failure: Option<(Problem, Moment)>,
}

pub(super) struct Reporter {
    pub(super) recorder: Recorder,
    pub(super) changed_rows: ChangedRows,
    table: TableName,
    stalled_after: Duration,
    report: PollReport,
    statements: [StatementState; 5],
    is_ordered: bool,
    leases: usize,
    failed_rows: u64,
    locked_since: Option<Moment>,
    locks_logged_at: Option<Moment>,
    delivery_logged_at: Option<std::time::Instant>,
    loss_log: LossLog,
    next_copy_at: Option<Moment>,
    is_copied: bool,
}

impl Reporter {
    pub(super) fn new(polled: Polled<'_>, recorder: Recorder) -> Self {
        let mut report = PollReport::default();
        report.retry_ceiling = polled.options.settings.retry_ceiling;
        Self {
            recorder,
            changed_rows: ChangedRows::new(polled.outbox.table.clone(), polled.options.settings.lease),
            table: polled.outbox.table.clone(),
            stalled_after: polled.settings.http().stalled_after(),
            report,
            statements: Default::default(),
            is_ordered: polled.options.settings.is_ordered,
            leases: 0,
            failed_rows: 0,
            locked_since: None,
            locks_logged_at: None,
            delivery_logged_at: None,
            loss_log: LossLog::default(),
            next_copy_at: None,
            is_copied: false,
        }
    }

    /// Counts a delivery report. Only the first failure before a reset is logged, because a whole batch shares it.
    /// A rejected batch is not logged, because its message may name a good record; the bad row is logged later.
    pub(super) fn delivered(&mut self, delivery: &Delivery, row: Option<&Row>, now: Timestamp) {
        let record = row.and_then(|row| row.record.as_ref()?.as_ref().ok());
        let written = record.and_then(|record| Timestamp::from_unix_micros(record.timestamp_ms.checked_mul(1000)?));
        // A scheduled row's time says nothing about the relay's latency.
        let written = if row.is_some_and(|row| row.is_scheduled) { None } else { written };
        let event = || row.map(|row| (row.label(), row.attempts.saturating_add(1))).unwrap_or_default();
        if let Some(tracer) = &mut self.recorder.tracer {
            tracer.finish(delivery, (written, now), || event().0);
        }
        let Err(failure) = &delivery.outcome else {
            event_log::published(event);
            events::delivered(self.recorder.status().clock().now());
            if let Some(written) = written {
                self.recorder.latency(written, now);
            }
            return self.recorder.delivered();
        };
        self.recorder.report_failed(failure);
        let event_id = row.and_then(|row| row.label().message_id);
        if failure.class == Class::Sink {
            self.recorder.failed_in(row.and_then(|row| Some(Arc::clone(&row.record.as_ref()?.as_ref().ok()?.topic))));
        }
        self.recorder.poll_failed(failure, event_id, self.recorder.status().clock().now());
        if !matches!(failure.class, Class::Withdrawn | Class::Row)
            && event_log::begins_retry_period(&mut self.delivery_logged_at)
        {
            event_log::retried(failure, &event());
        }
    }

    pub(super) fn published(&mut self, record: &Record) {
        self.report.traffic.count(&self.table, record);
    }

    pub(super) fn reset(&mut self, outcome: &Result<(), Failure>) {
        self.recorder.reset(outcome.is_ok());
        if let Err(failure) = outcome {
            events::reset_failed(failure);
        }
        self.delivery_logged_at = None;
    }

    pub(super) fn requested(&mut self, request: &Request, now: Moment) {
        let statement = match request {
            Request::Lease(_) | Request::IdleLease(_) => Statement::Lease,
            Request::Read(_) => Statement::Read,
            Request::Write(_) => Statement::Write,
            _ => Statement::Sweep,
        };
        self.statements[statement as usize].requested_at = Some(now);
    }

    pub(super) fn responded(&mut self, response: &Response, held: &HeldOutcomes, now: Moment) {
        if matches!(response, Response::Written(..) | Response::Retried(..)) {
            self.held(held, now);
        }
        let (statement, result) = match response {
            Response::Paused(_) => return,
            Response::Retried(outcomes, written) => return self.retried(outcomes, written, now),
            Response::Leased(grant) => (Statement::Lease, grant.as_ref().map(|grant| self.leased(grant.leases.len()))),
            Response::Read(read, hold, _) => {
                self.report.hold.clone_from(hold);
                (Statement::Read, read.as_ref().map(|(_, lossy)| self.lost_values(lossy, now)))
            }
            Response::Written(outcomes, written) => {
                (Statement::Write, written.as_ref().map(|written| self.written(outcomes, written, now)))
            }
            Response::Swept(sweep) => (Statement::Sweep, sweep.as_ref().map(|sweep| self.report.swept(*sweep))),
        };
        self.finished(statement, result, now);
    }

    fn held(&mut self, held: &HeldOutcomes, now: Moment) {
        self.finished(Statement::RowWrite, held.rejection().map_or(Ok(()), Err), now);
        let locked = held.locked_ids();
        let Some(row) = locked.first() else {
            if self.locked_since.take().is_some() {
                lasting::clear(codes::POLL_ROW_LOCKED, Subject::outbox(&self.table));
            }
            return;
        };
        let locked_for = now.since(*self.locked_since.get_or_insert(now));
        if self.locks_logged_at.is_none_or(|at| now.since(at) >= LOG_INTERVAL) {
            self.locks_logged_at = Some(now);
            let message = "another transaction has locked unsent rows";
            let hint = "the relay goes on, and marks them once they are free";
            let finding = Finding::warning(codes::POLL_ROW_LOCKED, Subject::outbox(&self.table), message, hint);
            log_finding!(&finding, table = %self.table, row, rows = locked.len());
            if locked_for >= self.stalled_after {
                lasting::show(finding, Lifetime::UNLESS_RENEWED);
            }
        }
    }

    fn finished(&mut self, statement: Statement, result: Result<(), &Problem>, now: Moment) {
        let was_failing = self.statements.iter().any(|state| state.failure.is_some());
        let last = std::mem::take(&mut self.statements[statement as usize]).failure;
        let Err(reason) = result else {
            if was_failing && self.statements.iter().all(|state| state.failure.is_none()) {
                tracing::info!(code = "polling_resumed", "the database accepts all statements again");
            }
            return;
        };
        let others = self.statements.iter().filter_map(|state| state.failure.as_ref());
        let logged = others.chain(&last).find(|(known, at)| known == reason && now.since(*at) < LOG_INTERVAL);
        let logged_at = logged.map(|(_, at)| *at).unwrap_or_else(|| {
            tracing::warn!(
                code = "poll_statement_failed",
                ?statement,
                reason = logged::reason(reason),
                "a database statement failed; retrying"
            );
            now
        });
        self.statements[statement as usize].failure = Some((reason.clone(), logged_at));
        self.report.failed_statements += 1;
    }

    /// Updates the shared status, if that is due.
    pub(super) fn turn(&mut self, poller: &Poller, now: Moment) {
        self.is_copied = self.next_copy_at.is_none_or(|at| now >= at);
        if !self.is_copied {
            return;
        }
        self.next_copy_at = Some(now.after(COPY_INTERVAL));
        let waited = self.statements.iter().filter_map(|state| Some(now.since(state.requested_at?))).max();
        let hang = waited.filter(|waited| *waited >= self.stalled_after).map(|waited| {
            Problem::new(codes::POLL_STATEMENT_STALLED, format!("a statement has run for {} s", waited.as_secs()))
                .hint(format!("check for locks on {}", self.table))
        });
        let failure = self.statements.iter().find_map(|state| Some(state.failure.as_ref()?.0.clone()));
        let failure = failure.or(hang).or_else(|| self.changed_rows.failure(now));
        self.recorder.polled(poller, &self.report, failure, now);
    }

    /// Returns when the shared status must be updated, if it is out of date.
    pub(super) fn deadline(&self) -> Option<Moment> {
        if self.is_copied { None } else { self.next_copy_at }
    }

    fn leased(&mut self, leases: usize) {
        if leases != self.leases {
            self.leases = leases;
            tracing::info!(code = "leases_changed", leases, "this instance now holds {leases} of the 16 buckets");
        }
        // An instance without leases reads nothing, so no read would clear the failure.
        if leases == 0 && self.is_ordered {
            self.statements[Statement::Read as usize].failure = None;
            self.report.hold = None;
        }
    }

    fn lost_values(&mut self, lossy: &[Arc<str>], now: Moment) {
        let mut values: LossyValues = BTreeMap::new();
        for column in lossy {
            *values.entry((self.table.clone(), column.clone())).or_default() += 1;
        }
        self.recorder.status().add_lossy_values(lossy.len() as u64);
        self.loss_log.record(values, now);
    }

    /// Reports another attempt to store held outcomes, whose failures were logged at the first.
    fn retried(&mut self, outcomes: &[Outcomes], written: &Written, now: Moment) {
        self.changed_rows.record(outcomes, &written.changed, now);
        for bucket in BTreeSet::from_iter(&written.fenced) {
            let of_bucket = outcomes.iter().filter(|outcome| outcome.bucket == *bucket);
            self.lease_lost(*bucket, of_bucket.map(|outcome| outcome.sent.len()).sum());
        }
    }

    fn lease_lost(&mut self, bucket: u8, duplicates: usize) {
        self.report.fenced_writes += 1;
        self.recorder.resend(duplicates);
        tracing::warn!(
            code = "lease_lost",
            bucket,
            duplicates,
            "another instance took over a bucket and publishes its last rows again; if this recurs, raise poll.lease_ms"
        );
    }

    fn written(&mut self, outcomes: &[Outcomes], Written { fenced, changed }: &Written, now: Moment) {
        self.changed_rows.record(outcomes, changed, now);
        for Outcomes { bucket, sent, parked, failed, .. } in outcomes {
            if fenced.contains(bucket) {
                self.lease_lost(*bucket, sent.len());
                continue;
            }
            self.report.parked_rows += parked.len() as u64;
            for failed in failed.iter().filter(|failed| failed.problem.code != codes::PAUSED) {
                if failed.retry_after.is_none() {
                    self.report.dead_rows += 1;
                }
                self.failed_rows += 1;
                if self.failed_rows > FAILED_ROW_LOG_LIMIT && !self.failed_rows.is_multiple_of(FAILED_ROW_LOG_LIMIT) {
                    continue;
                }
                log_failed_row(&self.table, failed);
            }
        }
    }
}

fn log_failed_row(table: &TableName, failed: &Failed) {
    let Failed { id: row, attempts, problem, retry_after, label, .. } = failed;
    let attempt = &(label.clone(), *attempts);
    let notice = Notice::EventFailed { event_id: label.message_id.clone(), number: (*row).into() };
    match retry_after.map(|delay| delay.as_millis()) {
        Some(wait_ms) => about!(
            warn, target: module_path!(), attempt, code = "row_retrying", %table, row, attempts, wait_ms,
            reason = logged::reason(problem),
            "cannot publish an event; retrying"
        ),
        None => about!(
            warn, target: module_path!(), attempt, code = notice.with_code(codes::ROW_DEAD), %table, row, attempts,
            reason = logged::reason(problem),
            "an event has failed; to inspect it, run: {}", command("dlq list")
        ),
    }
}
