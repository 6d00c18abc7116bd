//! Sends the records of a replay, and stores its progress.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use walpost_core::diagnostics::failure::{Class, Failure, chain};
use walpost_core::diagnostics::label::EventLabel;
use walpost_core::internal::{Diagnostic, Resender, codes};
use walpost_core::port::{Sink as _, Window};
use walpost_core::record::{Header, Record};
use walpost_core::util::backoff::Backoff;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::internal::{erased, history};

use super::request::{Position, Progress};
use super::spool::Sorted;
use crate::backends::sink::SelectedSink;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::history::{Entry, connect};
use crate::operations::preview::REPLAY_HEADER;
use crate::runtime::signals::Stop;
use crate::runtime::table_session::seed;
use crate::telemetry::clock::Clock;
use crate::telemetry::log;
use crate::{output, progress};

/// The longest wait for a delivery report before the rate limit and the signals are checked again.
const TICK: Duration = Duration::from_millis(20);

const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// How often the progress is printed if there is no terminal for a bar.
const PRINT_INTERVAL: Duration = Duration::from_secs(10);

/// How long a stop waits for the records in flight.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of attempts for a record that the broker rejects. A topic that was just created can seem missing.
const MAX_REJECTIONS: u32 = 4;

/// Why the replay stops early.
struct Interruption {
    exit: Exit,
    cause: String,
}

/// Sends the remaining records, and returns how many of them `--skip-bad` has skipped. `erasures` is the number of
/// erased events before the rows were read.
pub(super) async fn run(
    settings: &Settings,
    entry: &Entry,
    progress: &Progress,
    records: Sorted<'_>,
    total: u64,
    erasures: i64,
) -> Result<u64, CommandError> {
    log::start(settings.log());
    let stop = Stop::listen().map_err(|error| CommandError::because(Exit::Unexpected, error))?;
    let sink = SelectedSink::open_without_transactions(settings);
    let tracker = Tracker { settings, entry, progress, position: Cell::new(progress.position) };
    let mut sender = Sender {
        sink: sink.map_err(|failure| CommandError::because(Exit::SinkRefused, failure))?,
        resender: Resender::new(progress.position, settings.limits().rate()),
        header: Header { name: REPLAY_HEADER.into(), value: Some(progress.started_at.clone().into()) },
        to: progress.request.to.as_deref().map(Arc::from),
        backoff: Backoff::new(settings.retry().initial(), settings.retry().max(), seed()),
        rejections: 0,
        skips_bad: progress.request.skips_bad,
        skipped: 0,
        position: &tracker.position,
        stop,
    };
    tracker.save_or_warn().await;
    complain!("sending; {}", progress.resume_hint(entry.id));
    let outcome = tokio::select! {
        outcome = sender.send(settings, records) => outcome,
        interruption = tracker.track(total, erasures) => Err(interruption),
    };
    for delivery in sender.sink.close(DRAIN_TIMEOUT).await {
        sender.resender.reported(delivery);
    }
    let Err(Interruption { exit, cause }) = outcome else { return Ok(sender.skipped) };
    tracker.position.set(sender.resender.acknowledged());
    tracker.save_or_warn().await;
    let what = format!("the replay stopped after {} of {total} events", tracker.position.get().events);
    let skip = if exit == Exit::BadRow { "to skip rejected events, start a new replay with --skip-bad; " } else { "" };
    let hint = format!("{skip}{}", progress.resume_hint(entry.id));
    let failure = Diagnostic::new(codes::REPLAY_INTERRUPTED, what).cause(cause).hint(hint);
    Err(CommandError::because(exit, failure))
}

struct Sender<'a> {
    sink: SelectedSink,
    resender: Resender<Position>,
    header: Header,
    to: Option<Arc<str>>,
    backoff: Backoff,
    /// The number of rejections since the position last advanced.
    rejections: u32,
    skips_bad: bool,
    skipped: u64,
    position: &'a Cell<Position>,
    stop: Stop,
}

impl Sender<'_> {
    async fn send(&mut self, settings: &Settings, mut records: Sorted<'_>) -> Result<(), Interruption> {
        let clock = Clock::start();
        let limits =
            Window { records: settings.limits().in_flight_records(), bytes: settings.limits().in_flight_bytes() };
        let mut was_reachable = true;
        loop {
            let window = self.sink.window().within(limits);
            while self.resender.has_room(window)
                && let Some((record, position)) = records.next()?
            {
                self.resender.push(self.replayed(record), position);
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
            if let Some(reason) = self.sink.away().filter(|_| was_reachable) {
                complain!("warning: waiting for the sink: {reason}");
            }
            was_reachable = self.sink.away().is_none();
        }
    }

    fn replayed(&self, mut record: Record) -> Record {
        record.headers.push(self.header.clone());
        if let Some(topic) = self.to.as_ref().filter(|topic| **topic != record.topic) {
            record.topic = Arc::clone(topic);
            // The other topic may have fewer partitions.
            record.partition = None;
        }
        record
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
            return Err(Interruption { exit: Exit::ForcedStop, cause: "a signal stopped it".to_owned() });
        }
        self.sink.verdict().map_or(Ok(()), |failure| Err(self.interruption(failure)))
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
            output::warning(&Diagnostic::new(codes::REPLAY_BAD_ROWS, what).cause(failure.reason));
            self.skipped += 1;
            return Ok(());
        }
        let Some(failure) = self.resender.rewind() else { return Ok(()) };
        self.rejections += u32::from(matches!(failure.class, Class::Row | Class::Route));
        if failure.class == Class::Configuration || self.rejections == MAX_REJECTIONS {
            return Err(self.interruption(failure));
        }
        complain!("warning: retrying: {}", failure.reason);
        let _ = timeout(self.backoff.next_wait(), self.stop.asked()).await;
        Ok(())
    }

    fn interruption(&self, failure: Failure) -> Interruption {
        let exit = if failure.class == Class::Row { Exit::BadRow } else { self.sink.exit() };
        Interruption { exit, cause: failure.reason }
    }
}

impl From<CommandError> for Interruption {
    fn from(error: CommandError) -> Self {
        Self { exit: error.exit, cause: error.to_string() }
    }
}

/// Shows and stores the position.
struct Tracker<'a> {
    settings: &'a Settings,
    entry: &'a Entry,
    progress: &'a Progress,
    position: Cell<Position>,
}

impl Tracker<'_> {
    /// Returns only after an erasure, because the temporary file may hold the erased event.
    async fn track(&self, total: u64, erasures: i64) -> Interruption {
        let bar = progress::start("resending", Some(total));
        let mut printed_at = Instant::now();
        let mut was_saved = true;
        loop {
            let sent = self.position.get().events;
            bar.set_position(sent);
            if bar.is_hidden() && printed_at.elapsed() >= PRINT_INTERVAL {
                complain!("sent {sent} of {total} events");
                printed_at = Instant::now();
            }
            sleep(SAVE_INTERVAL).await;
            let saved = self.save().await;
            match &saved {
                Ok(count) if *count > erasures => {
                    let cause = "an event was erased meanwhile, so the rows must be read again".to_owned();
                    return Interruption { exit: Exit::ForcedStop, cause };
                }
                Err(error) if was_saved => warn_unsaved(error),
                _ => {}
            }
            was_saved = saved.is_ok();
        }
    }

    /// Stores the position, and returns the number of erased events.
    async fn save(&self) -> Result<i64, PostgresError> {
        let sql = connect(self.settings.source().connection()).await?;
        if let Some(id) = self.entry.id {
            let position = self.position.get();
            let json = serde_json::to_string(&self.progress.at(position)).ok();
            history::update(&sql, id, position.events, json.as_deref(), false).await?;
        }
        erased::count(&sql).await
    }

    async fn save_or_warn(&self) {
        if let Err(error) = self.save().await {
            warn_unsaved(&error);
        }
    }
}

fn warn_unsaved(error: &PostgresError) {
    let what = "cannot store the progress, so a resumed replay would repeat more events";
    output::warning(&Diagnostic::new(codes::HISTORY_NOT_RECORDED, what).cause(chain(error)));
}
