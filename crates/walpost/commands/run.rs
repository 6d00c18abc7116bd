//! `walpost run`: publishes events until stopped.

use crate::backends::database::STATEMENT_TIMEOUT;
use crate::operations::pausing;
use std::future::pending;
use std::net::SocketAddr;
use std::time::Duration;
use walpost_postgres::own_records::pause::Pauses;

use tokio::sync::watch::Sender;
use tokio::task::{LocalSet, spawn_local};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::protocol::lsn::Lsn;
use walpost_postgres::ConnectionSettings;

use super::{Outcome, system_error};
use crate::backends::sink::SelectedSink;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::checking::redactions;
use crate::operations::setting_up::polled::{Polled, require_wal};
use crate::report::Route;
use crate::runtime::drain::{Drain, until_stalled};
use crate::runtime::signals::{Stop, start_deadline, within_deadline};
use crate::runtime::supervisor::{Supervisor, takeover};
use crate::runtime::table_session::seed;
use crate::runtime::{checker, dlq_age, guard, poll, problem_record, retention, systemd};
use crate::telemetry::clock::Clock;
use crate::telemetry::health::Limits;
use crate::telemetry::log::Notice;
use crate::telemetry::log::instance;
use crate::telemetry::metrics::About;
use crate::telemetry::probe::Probe;
use crate::telemetry::recorder::Recorder;
use crate::telemetry::status::SharedStatus;
use crate::telemetry::traces::Exporter;
use crate::telemetry::{server, stall, summary};

/// How long to wait for the sink to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Publishes events until a signal arrives, or until the LSN `until` is checkpointed.
///
/// # Errors
/// The relay hit an error that it does not retry.
pub(crate) async fn run(settings: Settings, until: Option<Lsn>) -> Outcome {
    if until.is_some() {
        require_wal(&settings, "--until")?;
        // The relay retries a database that fails.
        if let Ok(sql) = settings.connect(STATEMENT_TIMEOUT).await
            && let Ok(Pauses { relay: Some(pause), .. }) = pausing::load(&sql, &settings).await
        {
            return Err(pausing::refusal(None, &pause));
        }
    }
    let stalled = async |status: &SharedStatus| match until {
        Some(_) => Err(until_stalled(&settings, status).await),
        None => pending().await,
    };
    relay_until(&settings, until.map_or(End::Signal, End::Position), stalled).await
}

/// Publishes the events that are committed now, or waits until another instance has.
pub(crate) async fn drain(settings: Settings) -> Outcome {
    let mut drain = Drain::start(&settings).await?;
    if !drain.wait_for_other().await? {
        relay_until(&settings, End::Drained(drain.end()), async |status| drain.wait_for_own(status).await).await?;
    }
    drain.finish().await?;
    Ok(Exit::Success)
}

/// When a relay ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Signal,
    Position(Lsn),
    /// In WAL mode, the relay reads no further than the position.
    Drained(Option<Lsn>),
}

/// Runs the relay, and stops it when `watch` returns.
async fn relay_until(
    settings: &Settings,
    end: End,
    watch: impl AsyncFnOnce(&SharedStatus) -> Result<(), CommandError>,
) -> Outcome {
    let status = SharedStatus::new(Clock::start());
    let stopper = Sender::new(false);
    let work = async {
        let mut relay = Box::pin(async {
            let relay = Box::pin(relay(settings.clone(), end, status.clone(), stopper.clone()));
            #[cfg(feature = "kafka")]
            let relay = crate::runtime::partitions::recording(settings, &status, relay);
            let outcome = crate::runtime::identity::recording(settings, relay).await;
            redactions::record_last(settings).await;
            outcome
        });
        let watched = tokio::select! {
            outcome = &mut relay => return outcome.and_then(|exit| ended_by_itself(end, exit)),
            watched = watch(&status) => watched,
        };
        stopper.send_replace(true);
        match relay.await {
            Err(error) if error.exit != Exit::ForcedStop => Err(error),
            // Only later events can be left after a drain.
            _ => watched.map(|()| Exit::Success),
        }
    };
    // The session, the watcher and the checkpoint writer share one thread, so they need no locks.
    LocalSet::new().run_until(work).await
}

/// A script must not take a drain that a signal has ended for a complete one.
fn ended_by_itself(end: End, exit: Exit) -> Outcome {
    let End::Drained(_) = end else { return Ok(exit) };
    let failure = Problem::new(codes::STOP_INCOMPLETE, "stopped before the drain had finished");
    Err(CommandError::new(Exit::ForcedStop, failure.hint("the next run publishes the rest")))
}

async fn relay(settings: Settings, end: End, status: SharedStatus, stopper: Sender<bool>) -> Outcome {
    let clock = status.clock();
    let source = settings.source();
    tracing::info!(
        code = Notice::Starting { outboxes: settings.outbox_list(), destination: settings.sink_in_words() }
            .with_code(codes::STARTING),
        version = env!("CARGO_PKG_VERSION"),
        relay = settings.name(),
        instance = instance(),
        outboxes = settings.outbox_names(),
        source = describe_database(source.connection()),
        slot = (!settings.is_polling()).then(|| source.slot().as_str()),
        sink = settings.sink_place(),
        destination = settings.sink_in_words(),
        "starting"
    );

    spawn_local(status.clone().beat());
    spawn_local(stall::tell(status.clone(), Limits::of(&settings)));
    spawn_local(summary::log(status.clone()));
    status.lock().redactions = settings.redaction_matches();
    let is_drain = matches!(end, End::Drained(_));
    let started = start_http(&settings, &status);
    if started.is_err() || settings.http().listen().is_none() {
        start_probe(&settings, &status);
    }
    match started {
        // Two drains may overlap, and the exit code reports a drain's failure.
        Err(error) if is_drain => tracing::debug!(%error, "draining without the HTTP endpoints"),
        started => started?,
    }
    let stop = Stop::listen_with(stopper).map_err(|error| system_error(&error))?;
    spawn_local(start_deadline(stop.clone(), settings.stop_timeout()));
    let mut sink = SelectedSink::open(&settings).map_err(|failure| CommandError::new(Exit::SinkRefused, failure))?;
    retention::start(&settings, &status)?;
    dlq_age::start(&settings, &status)?;
    crate::runtime::reconcile::start(&settings, &status)?;
    spawn_local(guard::run(settings.clone(), status.clone()));
    spawn_local(takeover::run(settings.clone(), status.clone()));
    spawn_local(systemd::notify(status.clone(), Limits::of(&settings), stop.clone()));
    let mut recorder = Recorder::new(status.clone());
    let exporter = Exporter::start(&settings, &status, &mut recorder.tracer);
    let checked = settings.clone();
    let on_first_stream = || drop(spawn_local(checker::run(checked.clone(), status.clone())));
    if let Some(polled) = Polled::of(&settings) {
        let outcome = poll::run(polled, (&mut sink, stop), recorder, on_first_stream).await;
        close(sink, exporter).await;
        return outcome.inspect(|_| {
            tracing::info!(code = "stopped", "stopped; the next start sends no event again");
        });
    }
    spawn_local(problem_record::run(settings.clone(), status.clone()));
    let until = match end {
        End::Signal => None,
        End::Position(position) => Some(position),
        End::Drained(position) => position,
    };
    let mut supervisor = Supervisor::new(settings, until, sink, stop, clock, seed(), recorder);
    supervisor.awaits_stop = is_drain;
    #[cfg(feature = "kafka")]
    if let Some(topic) = supervisor.open_dlq().into_topic() {
        spawn_local(dlq_age::follow_topic(topic, status.clone()));
    }
    let (sink, outcome) = supervisor.run(on_first_stream).await;
    close(sink, exporter).await;
    if outcome.is_ok() {
        tracing::info!(code = "stopped", "stopped; the next start sends no event again");
    }
    outcome
}

async fn close(sink: SelectedSink, exporter: Exporter) {
    let limit = within_deadline(CLOSE_TIMEOUT);
    let _ = tokio::join!(sink.close(limit), tokio::time::timeout(limit, exporter.finish()));
}

/// Starts the probe of WAL mode, which otherwise runs on the HTTP server's thread. Only the guard needs its metrics.
fn start_probe(settings: &Settings, status: &SharedStatus) {
    if settings.is_polling() {
        return;
    }
    let probe = Probe::new(settings.connection().clone(), settings.slot().clone());
    let measures = settings.guard().max.is_some();
    let status = status.clone();
    spawn_local(async move { probe.repeat(&status, measures).await });
}

/// Formats the database's hosts and name for the log.
fn describe_database(connection: &ConnectionSettings) -> String {
    let servers: Vec<_> = connection.endpoints().iter().map(ToString::to_string).collect();
    format!("{}/{}", servers.join(","), connection.database())
}

/// Starts the HTTP server, unless it is disabled.
///
/// A busy address stops the start, because failures of an unmonitored relay would go unnoticed.
fn start_http(settings: &Settings, status: &SharedStatus) -> Result<(), CommandError> {
    let Some(listen) = settings.http().listen() else { return Ok(()) };
    let listen_error = |error: std::io::Error| CommandError::new(Exit::Configuration, cannot_listen(listen, &error));
    let listener = server::bind(listen).map_err(listen_error)?;
    let address = listener.local_addr().map_err(listen_error)?;
    let source = settings.source();
    let about = About {
        relay: settings.name().into(),
        slot: source.slot().as_str().into(),
        database: source.connection().database().into(),
        limits: Limits::of(settings),
    };
    let probe = (!settings.is_polling()).then(|| Probe::new(source.connection().clone(), source.slot().clone()));
    let options = server::Options {
        token: settings.http().token().cloned(),
        is_forwarded_from_loopback: settings.http().is_forwarded_from_loopback(),
        is_polling: settings.is_polling(),
        route: Some(Route::of(settings)),
        dead_letters: Some(crate::operations::monitoring::dlq_listing::cache(settings)),
    };
    server::spawn(listener, status.clone(), about, probe, options).map_err(|error| system_error(&error))?;
    let code = Notice::Listening(address).with_code(codes::HTTP_LISTENING);
    tracing::info!(code, %address, "serving the status page, /metrics, /livez and /readyz");
    Ok(())
}

fn cannot_listen(listen: SocketAddr, error: &std::io::Error) -> Problem {
    let what = format!("cannot listen on {listen} (http.listen)");
    if error.kind() != std::io::ErrorKind::AddrInUse {
        let hint = "use a local address and port, such as \"127.0.0.1:9464\", or \"off\"";
        return Problem::new(codes::HTTP_LISTEN_FAILED, what).cause(error).hint(hint);
    }
    let other = SocketAddr::new(listen.ip(), listen.port().checked_add(1).unwrap_or(9464));
    let hint = Hint::new(format!("set [http] listen = \"{other}\" or \"off\", or find the process with: "))
        .shell(format!("fuser -n tcp {}", listen.port()));
    Problem::new(codes::HTTP_ADDRESS_IN_USE, what).cause("the address is in use by another process").hint(hint)
}
