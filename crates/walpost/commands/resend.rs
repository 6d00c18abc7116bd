//! Sends sorted records for a command, while the relay may be running.
//!
//! It uses no Kafka transaction, and touches neither the checkpoint nor the DLQ.

mod spool;

use std::cell::Cell;
use std::time::Duration;

pub(super) use spool::{Position, Sorted, Spool};
use tokio::time::timeout;
use walpost_core::codes;
use walpost_core::delivery::resender::Resender;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::diagnostics::label::EventLabel;
use walpost_core::port::{Sink as _, Window};
use walpost_core::problem::hint::Hint;
use walpost_core::problem::{Problem, Reason};
use walpost_core::record::Record;
use walpost_core::util::backoff::Backoff;

use super::system_error;
use crate::backends::database::STATEMENT_TIMEOUT;
use crate::backends::sink::SelectedSink;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::reconfiguring::partitions;
use crate::output;
use crate::runtime::signals::Stop;
use crate::runtime::table_session::seed;
use crate::telemetry::clock::Clock;
use crate::telemetry::log;

/// The longest wait for a delivery report before the rate limit and the signals are checked again.
const TICK: Duration = Duration::from_millis(20);

/// How long a stop waits for the records in flight.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of attempts for a record that the broker rejects. A topic that was just created can seem missing.
const MAX_REJECTIONS: u32 = 4;

/// Why the sending stops early.
pub(super) struct Interruption {
    pub(super) exit: Exit,
    pub(super) cause: Reason,
}

impl Interruption {
    /// Returns the error of the command. The next step of the cause comes before that of `failure`.
    pub(super) fn into_error(self, failure: Problem) -> CommandError {
        let last_step = failure.hint.clone();
        CommandError::new(self.exit, failure.without_hint().caused_by(self.cause).also(last_step))
    }
}

pub(super) struct Sender<'a> {
    sink: SelectedSink,
    resender: Resender<Position>,
    backoff: Backoff,
    /// The number of rejections since the position last advanced.
    rejections: u32,
    /// Whether to skip a record that the sink rejects.
    pub(super) skips_bad: bool,
    skipped: u64,
    /// Follows the acknowledged records.
    position: &'a Cell<Position>,
    stop: Stop,
}

impl<'a> Sender<'a> {
    pub(super) async fn open(settings: &Settings, position: &'a Cell<Position>) -> Result<Self, CommandError> {
        if settings.kafka().is_some() {
            partitions::load(&settings.connect(STATEMENT_TIMEOUT).await?, settings).await?;
        }
        log::start(settings.log());
        let stop = Stop::listen().map_err(|error| system_error(&error))?;
        let sink = SelectedSink::open_without_transactions(settings);
        Ok(Self {
            sink: sink.map_err(|failure| CommandError::new(Exit::SinkRefused, failure))?,
            resender: Resender::new(position.get(), settings.limits().rate()),
            backoff: Backoff::new(settings.retry().initial(), settings.retry().max(), seed()),
            rejections: 0,
            skips_bad: false,
            skipped: 0,
            position,
            stop,
        })
    }

    /// Waits for the records in flight, and returns the number of skipped ones.
    pub(super) async fn close(mut self) -> u64 {
        for delivery in self.sink.close(DRAIN_TIMEOUT).await {
            self.resender.reported(delivery);
        }
        self.position.set(self.resender.acknowledged());
        self.skipped
    }

    /// Sends each record as `adapt` returns it.
    pub(super) async fn send(
        &mut self,
        settings: &Settings,
        mut records: Sorted<'_>,
        adapt: impl Fn(Record) -> Record,
    ) -> Result<(), Interruption> {
        let clock = Clock::start();
        let limits =
            Window { records: settings.limits().in_flight_records(), bytes: settings.limits().in_flight_bytes() };
        let mut was_reachable = true;
        loop {
            let window = self.sink.window().within(limits);
            while self.resender.has_room(window)
                && let Some((record, position)) = records.next()?
            {
                self.resender.push(adapt(record), position);
            }
            if self.resender.is_empty() {
                return Ok(());
            }
            self.resender.publish(clock.now(), |ticket, record| self.sink.publish(ticket, record));
            self.sink.hurry();
            self.await_reports().await?;
            if self.resender.has_failed() {
                self.recover().await?;
            }
            if let Some(outage) = self.sink.outage().filter(|_| was_reachable) {
                output::error_line(Hint::new("warning: waiting for the sink: ").append(outage.to_line()));
            }
            was_reachable = self.sink.outage().is_none();
        }
    }

    async fn await_reports(&mut self) -> Result<(), Interruption> {
        let mut deliveries = Vec::new();
        // A timeout only means that there is no report yet.
        let _ = timeout(TICK, self.sink.next_deliveries(&mut deliveries)).await;
        for delivery in deliveries {
            self.resender.reported(delivery);
        }
        if self.position.replace(self.resender.acknowledged()) != self.position.get() {
            self.backoff.reset();
            self.rejections = 0;
        }
        // A sink that is always ready would keep the signals and the tracker from running.
        tokio::task::yield_now().await;
        if self.stop.is_asked() {
            return Err(Interruption { exit: Exit::ForcedStop, cause: "a signal stopped it".into() });
        }
        self.sink.fatal_error().map_or(Ok(()), |failure| Err(self.interruption(failure)))
    }

    /// Resets the sink after a failure, and waits before the retry. An outage is retried without limit.
    async fn recover(&mut self) -> Result<(), Interruption> {
        self.sink.reset().await.map_err(|failure| self.interruption(failure))?;
        while self.resender.in_flight() > 0 {
            self.await_reports().await?;
        }
        if self.skips_bad
            && let Some((record, failure)) = self.resender.skip_rejected()
        {
            let id = EventLabel::default().or(Some(&record)).message_id.unwrap_or_default();
            let what = format!("skipping the event {id:?}");
            output::warning(&Problem::new(codes::REPLAY_BAD_ROWS, what).because(failure));
            self.skipped += 1;
            return Ok(());
        }
        let Some(failure) = self.resender.rewind() else { return Ok(()) };
        self.rejections += u32::from(matches!(failure.class, Class::Row | Class::Route));
        if failure.class == Class::Configuration || self.rejections == MAX_REJECTIONS {
            return Err(self.interruption(failure));
        }
        output::error_line(Hint::new("warning: retrying: ").append(failure.problem.to_line()));
        let _ = timeout(self.backoff.next_wait(), self.stop.asked()).await;
        Ok(())
    }

    fn interruption(&self, failure: Failure) -> Interruption {
        let exit = if failure.class == Class::Row { Exit::BadRow } else { self.sink.exit() };
        Interruption { exit, cause: Problem::from(failure).into() }
    }
}

impl From<CommandError> for Interruption {
    fn from(error: CommandError) -> Self {
        Self { exit: error.exit, cause: error.problem().into() }
    }
}
