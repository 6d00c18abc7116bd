//! `walpost run`: publishes events until stopped.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::task::LocalSet;
use walpost_core::protocol::lsn::Lsn;
use walpost_postgres::ConnectionSettings;

use super::{Outcome, check};
use crate::backends::sink::SelectedSink;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::polled::{Polled, require_wal};
use crate::runtime::signals::Stop;
use crate::runtime::supervisor::{Supervisor, takeover};
use crate::runtime::table_session::seed;
use crate::runtime::{dlq_age, guard, poll, retention, systemd};
use crate::telemetry::clock::Clock;
use crate::telemetry::health::Limits;
use crate::telemetry::log::instance;
use crate::telemetry::metrics::About;
use crate::telemetry::probe::Probe;
use crate::telemetry::recorder::Recorder;
use crate::telemetry::status::SharedStatus;
use crate::telemetry::traces::Exporter;
use crate::telemetry::{server, stall};

/// How long to wait for the sink to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Delays the background check of the database and brokers, so that it does not slow down the first events. The check
/// only logs warnings.
const CHECK_AFTER: Duration = Duration::from_millis(200);

/// Publishes events until a signal arrives, or until the LSN `until` is checkpointed.
///
/// # Errors
/// The relay hit an error that it does not retry.
pub async fn run(settings: Settings, until: Option<Lsn>) -> Outcome {
    // The session, the watcher and the checkpoint writer share one thread, so they need no locks.
    LocalSet::new().run_until(relay(settings, until)).await
}

async fn relay(settings: Settings, until: Option<Lsn>) -> Outcome {
    if until.is_some() {
        require_wal(&settings, "--until")?;
    }
    let clock = Clock::start();
    let source = settings.source();
    tracing::info!(
        code = "starting",
        version = env!("CARGO_PKG_VERSION"),
        relay = settings.name(),
        instance = instance(),
        outboxes = settings.outbox_names(),
        source = describe_database(source.connection()),
        slot = (!settings.is_polling()).then(|| source.slot().as_str()),
        sink = settings.sink_place(),
        "starting"
    );
    let status = SharedStatus::new(clock);
    tokio::task::spawn_local(status.clone().beat());
    tokio::task::spawn_local(stall::tell(status.clone(), Limits::of(&settings)));
    status.measurements().redactions = settings.redaction_matches();
    start_http(&settings, &status)?;
    let stop = Stop::listen().map_err(|error| CommandError::because(Exit::Unexpected, error))?;
    let mut sink =
        SelectedSink::open(&settings).map_err(|failure| CommandError::because(Exit::SinkRefused, failure))?;
    retention::start(&settings, &status)?;
    dlq_age::start(&settings, &status)?;
    super::reconcile::scheduled::start(&settings, &status)?;
    start_guard(&settings, &status);
    tokio::task::spawn_local(takeover::run(settings.clone(), status.clone()));
    tokio::task::spawn_local(systemd::notify(status.clone(), Limits::of(&settings), stop.clone()));
    let mut recorder = Recorder::new(status.clone());
    let exporter = Exporter::start(&settings, &status, &mut recorder.tracer);
    let check_settings = settings.clone();
    let on_first_stream = move || {
        let check_settings = check_settings.clone();
        tokio::task::spawn_local(async move {
            tokio::time::sleep(CHECK_AFTER).await;
            check::log_findings(&check_settings).await;
        });
    };
    if let Some(polled) = Polled::of(&settings) {
        let outcome = poll::run(polled, (&mut sink, stop), recorder, on_first_stream).await;
        tokio::join!(sink.close(CLOSE_TIMEOUT), exporter.finish());
        return outcome.inspect(|_| {
            tracing::info!(code = "stopped", "stopped; the outcomes of all rows that were read are stored");
        });
    }
    let supervisor = Supervisor::of_sink(settings, until, sink, stop, clock, seed(), recorder);
    #[cfg(feature = "kafka")]
    if let Some(topic) = supervisor.open_dlq().into_topic() {
        tokio::task::spawn_local(dlq_age::follow_topic(topic, status.clone()));
    }
    let (sink, outcome) = supervisor.supervise(on_first_stream).await;
    tokio::join!(sink.close(CLOSE_TIMEOUT), exporter.finish());
    if outcome.is_ok() {
        tracing::info!(code = "stopped", "stopped; all received rows are published or dead-lettered, and checkpointed");
    }
    outcome
}

/// Starts the guard. Its measurements of the slot otherwise come from the HTTP server's thread.
fn start_guard(settings: &Settings, status: &SharedStatus) {
    tokio::task::spawn_local(guard::run(settings.clone(), status.clone()));
    if settings.guard().max.is_some() && !settings.is_polling() && settings.http().listen().is_none() {
        let (source, status) = (settings.source(), status.clone());
        let probe = Probe::new(source.connection().clone(), source.slot().clone());
        tokio::task::spawn_local(async move { probe.run(&status).await });
    }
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
    let listen_error =
        |error: std::io::Error| CommandError::with_message(Exit::Configuration, cannot_listen(listen, &error));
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
        token: settings.http_token().cloned(),
        is_polling: settings.is_polling(),
        dead_letters: Some(crate::operations::dlq_listing::cache(settings)),
    };
    server::spawn_with(listener, status.clone(), about, probe, options)
        .map_err(|error| CommandError::because(Exit::Unexpected, error))?;
    tracing::info!(code = "http_listening", %address, "serving the status page, /metrics, /livez and /readyz");
    Ok(())
}

fn cannot_listen(listen: SocketAddr, error: &std::io::Error) -> String {
    match error.kind() {
        std::io::ErrorKind::AddrInUse => {
            let other = SocketAddr::new(listen.ip(), listen.port().checked_add(1).unwrap_or(9464));
            format!(
                "[http_address_in_use] cannot listen on {listen} (http.listen): the address is in use, perhaps by \
                 another relay; set [http] listen = \"{other}\" or \"off\", or find the process with: fuser -n tcp {}",
                listen.port()
            )
        }
        _ => format!(
            "[http_listen_failed] cannot listen on {listen} (http.listen): {error}; use a local address and port, \
             such as \"127.0.0.1:9464\", or \"off\""
        ),
    }
}
