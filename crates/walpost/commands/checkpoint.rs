//! `walpost checkpoint`: shows, copies or deletes the checkpoint.

use std::path::PathBuf;

use walpost_core::codes;
use walpost_core::position::Checkpoint as Stored;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::wal::startup;
use walpost_core::wal::startup::{ServerState, SlotState, StartState};
use walpost_postgres::admin::inspect;
use walpost_postgres::client::sql;

use super::Outcome;
use crate::backends::database::STATEMENT_TIMEOUT;
use crate::backends::factory;
use crate::config::Settings;
use crate::config::settings::Store as StoreKind;
use crate::exit::{CommandError, Exit};
use crate::output;

/// A `walpost checkpoint` subcommand.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Checkpoint {
    /// Print the checkpoint and the slot's position.
    Show,
    /// Delete the checkpoint.
    Forget,
    /// Copy the checkpoint to another store.
    Copy(Target),
}

/// The destination of `walpost checkpoint copy`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Target {
    /// The checkpoint table in the source database.
    Postgres,
    /// The file at this path.
    File(PathBuf),
    /// The topic named by `checkpoint.topic`, on the sink's brokers.
    Kafka,
}

impl Target {
    #[cfg_attr(
        not(feature = "kafka"),
        expect(unreachable_code, reason = "Kafka settings cannot exist without the kafka feature")
    )]
    fn store(&self, settings: &Settings) -> Result<StoreKind, CommandError> {
        match self {
            Self::Postgres => Ok(StoreKind::Postgres),
            Self::File(path) => Ok(StoreKind::File(path.clone())),
            Self::Kafka => match settings.kafka() {
                Some(kafka) => Ok(StoreKind::Kafka(kafka.clone())),
                None => {
                    let what = "cannot copy the checkpoint to Kafka";
                    let cause = "the store uses the sink's brokers, and the sink is not Kafka";
                    let problem = Problem::new(codes::CONFIG_CONFLICT, what)
                        .cause(cause)
                        .hint("set type = \"kafka\" under [sink]");
                    Err(CommandError::new(Exit::Configuration, problem))
                }
            },
        }
    }
}

/// Runs a `walpost checkpoint` subcommand.
///
/// # Errors
/// A checkpoint store or the database is unreachable or rejects the request.
pub(crate) async fn checkpoint(settings: Settings, action: Checkpoint) -> Outcome {
    crate::operations::setting_up::polled::require_wal(&settings, "walpost checkpoint")?;
    match action {
        Checkpoint::Show => show(&settings).await,
        Checkpoint::Forget => forget(&settings).await,
        Checkpoint::Copy(to) => copy(&settings, &to).await,
    }
}

async fn show(settings: &Settings) -> Outcome {
    let (server, slot) = server_and_slot(settings).await?;
    let mut store = factory::store(settings);
    let (stored, stale_warning) = store.peek().await?;
    if let Some(warning) = stale_warning {
        output::error_line(warning.to_line());
    }
    report!("store:      {}", store.place());
    match &stored {
        Some(stored) => print_checkpoint(stored),
        None => report!("checkpoint: none"),
    }
    match &slot {
        Some(slot) => {
            let (confirmed, restart) = (lsn_or_none(slot.confirmed), lsn_or_none(slot.restart));
            report!("slot:       {}, confirmed_flush_lsn {confirmed}, restart_lsn {restart}", slot.name);
        }
        None => report!("slot:       [slot_missing] {} does not exist", settings.slot()),
    }
    report!(
        "server:     system {}, timeline {}, WAL flushed to {}",
        server.system.0,
        server.timeline.0,
        server.flushed
    );
    let state = startup::compare(&server, slot.as_ref(), stored.as_ref(), &factory::wanted(settings));
    let hint = state.problem().map(|problem| problem.hint).unwrap_or_default();
    output::report(Hint::new(format!("next start: {}", describe_start(&state))).also(hint));
    Ok(Exit::Success)
}

/// Says what a start in this state does, or why it is refused, without the next step.
pub(super) fn describe_start(state: &StartState) -> String {
    match state.problem() {
        Some(problem) => problem.without_hint().to_string(),
        None => format!("resuming at {}", state.start().unwrap_or_default()),
    }
}

fn print_checkpoint(stored: &Stored) {
    report!("checkpoint: {} on timeline {} of system {}", stored.position, stored.timeline.0, stored.system.0);
    report!("            database {}, slot {}, epoch {}", stored.database, stored.slot, stored.epoch.0);
    if let Some(rows) = stored.settled_rows {
        report!(
            "            the transaction that commits at {} is partly settled, up to the row at {}",
            rows.commit_lsn,
            rows.through
        );
    }
    if let Some(time) = stored.commit_time {
        report!("            last settled commit at {} ({} ms since 1970)", time.to_rfc3339(), time.unix_millis());
    }
}

async fn forget(settings: &Settings) -> Outcome {
    let mut store = factory::store(settings);
    if store.forget().await? {
        report!("deleted the checkpoint in {}", store.place());
    } else {
        report!("there is no checkpoint to delete in {}", store.place());
    }
    Ok(Exit::Success)
}

async fn copy(settings: &Settings, to: &Target) -> Outcome {
    let (mut from, mut to) = (factory::store(settings), factory::store_of(settings, &to.store(settings)?));
    to.create().await?;
    let copied = from.copy_to(&mut to).await?;
    report!("copied the checkpoint at {} from {} to {}", copied.position, from.place(), to.place());
    Ok(Exit::Success)
}

pub(super) async fn server_and_slot(settings: &Settings) -> Result<(ServerState, Option<SlotState>), CommandError> {
    let connection = settings.connection();
    let sql = sql::Session::connect(connection, STATEMENT_TIMEOUT).await?;
    let slot = inspect::slot_state(&sql, settings.slot()).await?;
    let server = inspect::server_state(&sql, connection).await?;
    Ok((server, slot))
}

fn lsn_or_none(position: Option<walpost_core::protocol::lsn::Lsn>) -> String {
    position.map_or_else(|| "none".to_owned(), |position| position.to_string())
}
