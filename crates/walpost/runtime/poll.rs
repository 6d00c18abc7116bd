//! The driver of poll mode. It connects a [`Poller`] to the sink and to three database sessions.
//!
//! An error that needs an operator ends the process only at the start. Later, every failed statement is retried, and
//! `/readyz` reports it.

mod backlog;
mod changed;
mod database;

mod membership;
mod report;
mod topics;

use std::pin::pin;
use std::time::Duration;
use walpost_postgres::own_records::pause::Pauses;

use database::{Database, Response};
use membership::Membership;
use report::Reporter;
use tokio::time::{sleep, sleep_until, timeout};
use walpost_core::codes::{self, Code};
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::poll::{Fatal, Poller, Request};
use walpost_core::port::{Delivery, Sink as _};
use walpost_core::problem::{Problem, logged};
use walpost_core::time::Moment;
use walpost_core::util::backoff::Backoff;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql::Session;
use walpost_postgres::poll::PolledTable;

use crate::backends::database::STATEMENT_TIMEOUT;
use crate::backends::sink::SelectedSink;
use crate::checks::SAMPLED_PAGES;
use crate::exit::{CommandError, Exit, Outcome};
use crate::operations::checking::trial::statuses;
use crate::operations::error::SetupError;
use crate::operations::reconfiguring::{confirmation, switch};
use crate::operations::rows::sequences;
use crate::operations::setting_up::polled::Polled;
use crate::operations::setting_up::schema::Schema;
use crate::runtime::signals::{Stop, until_stop};
use crate::runtime::table_session::seed;
use crate::telemetry::clock::Clock;
use crate::telemetry::events;
use crate::telemetry::lock_wait;
use crate::telemetry::log::instance;
use crate::telemetry::recorder::Recorder;
use crate::telemetry::server::wall_clock;
use crate::telemetry::traces;

/// How long a stopping relay waits to give up its leases. They expire anyway.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// The reasons with which a row waits in the table while its destination fails.
const OUTAGES: [Code; 2] = [codes::DESTINATION_FAILED, codes::DESTINATION_UNREACHABLE];

/// Polls until a stop is requested or an error needs an operator. Calls `on_start` once the table is open.
pub(crate) async fn run(
    polled: Polled<'_>,
    (sink, mut stop): (&mut SelectedSink, Stop),
    mut recorder: Recorder,
    on_start: impl FnOnce(),
) -> Outcome {
    let (table, membership) = tokio::select! {
        opened = open(polled, &mut recorder) => opened?,
        () = stop.asked() => return Ok(Exit::Success),
    };
    let clock = recorder.status().clock();
    if polled.settings.http().listen().is_some() || polled.settings.guard().max.is_some() {
        tokio::task::spawn_local(backlog::count(polled.settings.clone(), table.clone(), recorder.status().clone()));
    }

    let database = Database::start(polled.settings, table, membership);
    tracing::info!(code = "polling", instance = instance(), table = %polled.outbox.table, "polling");
    on_start();
    let mut driver = Driver {
        poller: Poller::new(polled.options.settings.clone(), seed(), clock.now()),
        reporter: Reporter::new(polled, recorder),
        database,
        clock,
        advanced_at: clock.now(),
        stop,
        stop_timeout: polled.settings.stop_timeout(),
        stop_by: None,
        unapplied: None,
    };
    let outcome = driver.run(sink).await;
    let dead_letters = driver.reporter.recorder.status().lock().dlq.as_ref().map_or(0, |dlq| dlq.open);
    events::open_dead_letters(dead_letters);
    driver.reporter.recorder.stopping();
    if let Ok(Err(error)) = timeout(LEAVE_TIMEOUT, driver.database.leave()).await {
        tracing::debug!(%error, "cannot give up the leases");
    }
    outcome
}

/// Fails while a table that no relay has polled needs a trigger or a decision. Later starts only report these, so that
/// a running deployment keeps publishing.
async fn refuse_first_start(sql: &Session, polled: Polled<'_>, table: &PolledTable) -> Result<(), SetupError> {
    let mut findings = polled.triggers(sql, table).await?.findings();
    // A previous poller may have left such a row for a retry, and the later rows of its key would overtake it.
    let statuses = statuses::findings(sql, polled, table.shape(), SAMPLED_PAGES).await?;
    findings.extend(statuses.into_iter().filter(|finding| finding.code == codes::POLL_STATUS_UNLISTED));
    match findings.iter().find(|finding| finding.is_error()) {
        Some(error) => Err(CommandError::refusal(error).into()),
        None => Ok(()),
    }
}

/// Opens the table and joins its instances. Retries while the database is unreachable, or a moved destination.
async fn open(polled: Polled<'_>, recorder: &mut Recorder) -> Result<(PolledTable, Membership), CommandError> {
    let retry = polled.settings.retry();
    let mut backoff = Backoff::new(retry.initial(), retry.max(), seed());
    loop {
        let attempt = async {
            let sql = polled.settings.connect(STATEMENT_TIMEOUT).await?;
            if polled.settings.source().may_create() {
                polled.create(&sql).await?;
            }
            sql.keep_facts();
            let table = polled.open(&sql, None).await?;
            Schema::read(&sql, polled.settings).await?.map_err(|finding| CommandError::refusal(&finding))?;
            match confirmation::obstacle(&sql, polled.settings).await? {
                Some(change) if change.is_uncertain => return Ok(Err(change.finding)),
                Some(change) => return Err(CommandError::refusal(&change.finding).into()),
                None => {}
            }
            if !table.was_polled(&sql).await? {
                refuse_first_start(&sql, polled, &table).await?;
            }
            // Before this instance joins, because a running poller shows that the switch has been made.
            switch::apply_discards(&sql, polled, &table).await?;
            let membership = Membership::start(polled, &sql, &table).await?;
            if let Err(refusal) = confirmation::adopt(&sql, polled.settings, None).await? {
                return Err(CommandError::refusal(&refusal).into());
            }
            sequences::advance_all(&sql, polled.settings).await?;
            let reasons = table.retry_reasons(&sql).await?;
            let mut problems = reasons.iter().map(|reason| polled.retry_problem(reason));
            let outage = problems.find(|problem| OUTAGES.contains(&problem.code));
            Ok(Ok((table, membership, outage)))
        };
        let status = recorder.status();
        let reason = match lock_wait::recording(polled.settings.connection(), status, Box::pin(attempt)).await {
            Err(SetupError::Postgres(error))
                if error.class().is_retried()
                    || matches!(error, PostgresError::PasswordCommand { .. } | PostgresError::LoginToken { .. }) =>
            {
                error.problem()
            }
            Err(error) => return Err(error.into()),
            Ok(Err(unidentified)) => Problem::from(unidentified),
            Ok(Ok((table, membership, outage))) => {
                // The outage that an earlier instance has met lasts until the destination accepts an event.
                if let Some(problem) = outage {
                    recorder.poll_failed(&Failure::new(Class::Sink, problem), None, recorder.status().clock().now());
                }
                return Ok((table, membership));
            }
        };
        recorder.reconnecting("postgres", &reason);
        let wait = backoff.next_wait();
        let tries = backoff.tries();
        let wait_ms = wait.as_millis();
        tracing::warn!(
            code = "reconnecting",
            reason = logged::reason(reason),
            tries,
            wait_ms,
            "retrying after a delay"
        );
        sleep(wait).await;
    }
}

struct Driver {
    poller: Poller,
    reporter: Reporter,
    database: Database,
    clock: Clock,
    /// When the poller was last asked for requests. A timer that has expired since then is still due.
    advanced_at: Moment,
    stop: Stop,
    stop_timeout: Duration,
    /// When to give up on the remaining rows, once the poller is stopping.
    stop_by: Option<Moment>,
    /// The pauses that were read last, until the poller has applied them.
    unapplied: Option<Pauses>,
}

impl Driver {
    async fn run(&mut self, sink: &mut SelectedSink) -> Outcome {
        let mut deliveries: Vec<Delivery> = Vec::new();
        let stop = self.stop.clone();
        loop {
            if let Some(failure) = sink.fatal_error() {
                return Err(CommandError::new(sink.exit(), failure));
            }
            if stop.is_asked() {
                self.poller.stop();
                sink.begin_drain();
            }
            self.poller.set_sink_reachable(sink.outage().is_none());
            self.reporter.recorder.sink_unreachable(sink.outage());
            self.publish(sink);
            if self.poller.take_reset(self.clock.now()) && self.reset(sink).await {
                continue;
            }
            if !self.advance() {
                return self.outcome(sink.exit());
            }
            if self.poller.is_stopping() {
                sink.begin_drain();
            }
            // The sink must not add a connection between the stop request and the poller's notice of it.
            let pending_stop = (!self.poller.is_stopping()).then_some(&stop);
            tokio::select! {
                () = until_stop(pending_stop, sink.next_deliveries(&mut deliveries)) => {
                    let now = self.clock.now();
                    let wall = wall_clock();
                    for delivery in deliveries.drain(..) {
                        self.notice_refused_topic(&delivery);
                        self.reporter.delivered(&delivery, self.poller.row(delivery.ticket), wall);
                        if let Some(record) = self.poller.delivered(delivery, now) {
                            self.reporter.published(&record);
                        }
                    }
                }
                () = self.next_event() => {}
            }
        }
    }

    fn notice_refused_topic(&self, delivery: &Delivery) {
        if delivery.outcome.as_ref().is_err_and(|failure| failure.class == Class::Route)
            && let Some(Some(Ok(record))) = self.poller.row(delivery.ticket).map(|row| &row.record)
        {
            self.database.topics().forget(&record.topic);
        }
    }

    fn publish(&mut self, sink: &mut SelectedSink) {
        let mut has_published = false;
        self.poller.publish(self.clock.now(), |ticket, record| {
            has_published = true;
            let recorder = &mut self.reporter.recorder;
            traces::publish(&mut recorder.tracer, sink, ticket, record).inspect_err(|refusal| recorder.refused(refusal))
        });
        // No further record follows until these are acknowledged and their bucket is read again.
        if has_published {
            sink.hurry();
        }
    }

    /// Resets the sink, and keeps the leases meanwhile. Returns `false` if the relay must exit first.
    async fn reset(&mut self, sink: &mut SelectedSink) -> bool {
        let mut reset = pin!(sink.reset());
        while self.advance() {
            tokio::select! {
                outcome = &mut reset => {
                    self.reporter.reset(&outcome);
                    self.poller.sink_reset(outcome, self.clock.now());
                    return true;
                }
                () = self.next_event() => {}
            }
        }
        false
    }

    /// Starts the database requests that are due. Returns `false` if the relay must exit.
    fn advance(&mut self) -> bool {
        let now = self.clock.now();
        self.advanced_at = now;
        while let Some(mut request) = self.poller.next_request(now) {
            if let Request::Read(read) = &mut request {
                read.buckets.retain(|bucket| !self.reporter.changed_rows.is_paused(*bucket, now));
            }
            self.reporter.requested(&request, now);
            self.database.send(request);
        }
        if let Some(pauses) = self.unapplied.take_if(|_| self.poller.has_applied_pause()) {
            self.database.confirm_pauses(pauses.revision);
            self.reporter.recorder.status().show_pauses(&pauses);
        }
        self.reporter.turn(&self.poller, now);
        if self.poller.is_stopping() {
            self.stop_by.get_or_insert(now.after(self.stop_timeout));
        }
        !self.poller.is_stopped() && self.stop_by.is_none_or(|stop_by| now < stop_by)
    }

    /// Waits for a response, a timer or a stop request, and passes it to the poller. Cancel-safe.
    async fn next_event(&mut self) {
        let wake_at = [self.stop_by, self.reporter.deadline()]
            .into_iter()
            .flatten()
            .fold(self.poller.deadline(self.advanced_at), Moment::min);
        tokio::select! {
            response = self.database.next() => self.respond(response),
            () = self.stop.asked(), if !self.poller.is_stopping() => self.poller.stop(),
            () = sleep_until(self.clock.instant_of(wake_at)) => {}
        }
    }

    fn respond(&mut self, response: Response) {
        let now = self.clock.now();
        self.reporter.responded(&response, &self.database.held(), now);
        match response {
            Response::Paused(pauses) => {
                self.poller.set_pause(pauses.paused(), now);
                self.unapplied = Some(pauses);
            }
            Response::Leased(grant) => self.poller.leased(grant.ok()),
            Response::Read(read, _, server_time) => {
                let rows = read.ok().map(|(rows, _)| rows);
                self.database.topics().inform(&mut self.poller, rows.as_deref().unwrap_or_default(), now);
                self.poller.read_took(server_time, rows.as_deref().unwrap_or_default(), now);
                self.poller.read(rows, now);
            }
            Response::Written(_, written) => {
                self.poller.written(written.as_ref().ok().map(|written| &*written.fenced), now);
            }
            Response::Swept(sweep) => {
                if let Some(sweep) = sweep.as_ref().ok().filter(|sweep| sweep.released == 0) {
                    let held = self.database.held().outcomes();
                    self.poller.counted(sweep.dead, sweep.retrying, &held);
                }
                self.poller.swept(sweep.ok().map(|sweep| sweep.released > 0), now);
            }
            Response::Retried(outcomes, written) => self.poller.retried(&outcomes, &written.fenced),
        }
    }

    fn outcome(&self, sink_exit: Exit) -> Outcome {
        match self.poller.fatal() {
            Some(Fatal::Sink(failure)) => Err(CommandError::new(sink_exit, failure.clone())),
            Some(Fatal::Row(id, reason)) => {
                let hint = format!(
                    "the relay stopped at row {id} because dead_letter.on_bad_row is \"stop\", so correct or delete \
                     that row, and start it again"
                );
                Err(CommandError::new(Exit::BadRow, reason.clone().also(hint)))
            }
            _ if self.poller.is_stopped() && self.database.held().is_empty() => Ok(Exit::Success),
            _ => {
                let message =
                    Problem::new(codes::STOP_INCOMPLETE, "stopped before all rows that were read were marked as sent")
                        .hint("they stay in the table, and will be published again");
                Err(CommandError::new(Exit::ForcedStop, message))
            }
        }
    }
}
