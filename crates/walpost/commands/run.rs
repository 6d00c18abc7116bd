//! `walpost run`: publishes until told to stop.

use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hasher};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::task::LocalSet;
use walpost_core::protocol::lsn::Lsn;
use walpost_postgres::ConnectionSettings;

use super::{Outcome, check};
use crate::backends::sink::AnySink;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::runtime::driver::Clock;
use crate::runtime::signals::Stop;
use crate::runtime::supervisor::Supervisor;
use crate::telemetry::health::Limits;
use crate::telemetry::metrics::About;
use crate::telemetry::probe::Probe;
use crate::telemetry::recorder::Recorder;
use crate::telemetry::status::SharedStatus;
use crate::telemetry::{server, stall};

/// How long a sink may take to go.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long after the start of the stream database and brokers are checked. Their answers change nothing, and would stand in the way of the first events.
const CHECK_AFTER: Duration = Duration::from_millis(200);

/// Publishes until told to stop.
///
/// # Errors
/// Why the relay cannot go on.
pub async fn run(settings: Settings, until: Option<Lsn>) -> Outcome {
    // The session, the watcher and the writer of checkpoints share one thread, and need no locks.
    LocalSet::new().run_until(relay(settings, until)).await
}

async fn relay(settings: Settings, until: Option<Lsn>) -> Outcome {
    let clock = Clock::start();
    let tables: Vec<_> = settings.outboxes().iter().map(|outbox| outbox.table.to_string()).collect();
    let source = settings.source();
    tracing::info!(
        code = "starting",
        version = env!("CARGO_PKG_VERSION"),
        relay = settings.name(),
        outboxes = tables.join(", "),
        source = place_of(source.connection()),
        slot = source.slot().as_str(),
        sink = settings.sink().place(),
        "starting"
    );
    let board = SharedStatus::new(clock);
    tokio::task::spawn_local(board.clone().beat());
    tokio::task::spawn_local(stall::tell(board.clone(), Limits::of(&settings)));
    observe(&settings, &board)?;
    let stop = Stop::listen().map_err(|error| CommandError::because(Exit::Unexpected, error))?;
    let sink = AnySink::open(&settings).map_err(|failure| CommandError::because(Exit::SinkRefused, failure))?;
    let beside = settings.clone();
    let on_first_stream = move || {
        let beside = beside.clone();
        tokio::task::spawn_local(async move {
            tokio::time::sleep(CHECK_AFTER).await;
            check::beside_the_stream(&beside).await;
        });
    };
    let supervisor = Supervisor::new(settings, until, sink, stop, clock, seed(), Recorder::new(board));
    let (sink, outcome) = supervisor.run(on_first_stream).await;
    sink.close(CLOSE_TIMEOUT).await;
    if outcome.is_ok() {
        tracing::info!(
            code = "stopped",
            "stopped; everything that was taken from the WAL is delivered and checkpointed"
        );
    }
    outcome
}

/// Where the database is: each server that is tried, and the database's name.
fn place_of(connection: &ConnectionSettings) -> String {
    let servers: Vec<_> = connection.endpoints().iter().map(ToString::to_string).collect();
    format!("{}/{}", servers.join(","), connection.database())
}

/// Starts to answer over HTTP, where that is not off. A relay that nobody can watch would be found out too late, so one whose address is taken
/// does not start.
fn observe(settings: &Settings, board: &SharedStatus) -> Result<(), CommandError> {
    let Some(listen) = settings.http().listen() else { return Ok(()) };
    let refused =
        |error: std::io::Error| CommandError::with_message(Exit::Configuration, cannot_listen(listen, &error));
    let listener = server::bind(listen).map_err(refused)?;
    let address = listener.local_addr().map_err(refused)?;
    let source = settings.source();
    let about = About {
        relay: settings.name().into(),
        slot: source.slot().as_str().into(),
        database: source.connection().database().into(),
        limits: Limits::of(settings),
    };
    let probe = Probe::new(source.connection().clone(), source.slot().clone());
    server::spawn(listener, board.clone(), about, probe)
        .map_err(|error| CommandError::because(Exit::Unexpected, error))?;
    tracing::info!(code = "http_listening", %address, "serving /metrics, /livez and /readyz");
    Ok(())
}

fn cannot_listen(listen: SocketAddr, error: &std::io::Error) -> String {
    match error.kind() {
        std::io::ErrorKind::AddrInUse => {
            let other = SocketAddr::new(listen.ip(), listen.port().checked_add(1).unwrap_or(9464));
            format!(
                "[http_address_in_use] http.listen: {listen} is in use, perhaps by another relay; give this one an address of its own, such as [http] listen = \"{other}\", or listen = \"off\" (fuser -n tcp {} says who has it)",
                listen.port()
            )
        }
        _ => format!(
            "[http_listen_failed] http.listen: {listen} cannot be listened at: {error}; write an address of this machine and a port, such as \"127.0.0.1:9464\", or \"off\""
        ),
    }
}

/// Another number for each process, for the jitter of its waits.
fn seed() -> u64 {
    RandomState::new().build_hasher().finish()
}
