//! Reads what an operator has paused, for the relay and for the commands that publish or wait.

use crate::operations::setting_up::polled::Polled;
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::{inspect, repair};
use walpost_postgres::client::sql;
use walpost_postgres::own_records::pause::{self, Pause, Pauses};

use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::error::SetupError;
use crate::operations::reconfiguring::publisher::source;
use crate::operations::setting_up::schema::Schema;
use crate::output;
use crate::report::pauses::problem;

/// Returns whether the rows of one topic can wait while the others flow.
pub(crate) fn can_hold_one_topic(settings: &Settings) -> bool {
    settings.is_polling() || settings.dead_letter().defers
}

/// Returns the pauses in effect, as far as the role can read them.
pub(crate) async fn load(sql: &sql::Session, settings: &Settings) -> Result<Pauses, PostgresError> {
    follow(sql, settings, &Pauses::default()).await
}

/// Returns the pauses in effect. The `known` ones stay if the table has become unreadable, because only `resume` ends a
/// pause. If the file has changed so that a paused topic cannot wait alone, everything waits.
pub(crate) async fn follow(sql: &sql::Session, settings: &Settings, known: &Pauses) -> Result<Pauses, PostgresError> {
    let mut pauses = Pauses::read(sql, &source(settings)).await?.unwrap_or_else(|| known.clone());
    if pauses.relay.is_none() && !can_hold_one_topic(settings) {
        pauses.relay = pauses.topics.values().next().cloned();
    }
    Ok(pauses)
}

/// Returns the error of a command that would have to wait for the end of a pause, or to ignore it.
pub(crate) fn refusal(topic: Option<&str>, pause: &Pause) -> CommandError {
    CommandError::new(Exit::Paused, problem(topic, pause))
}

/// Fails if the relay or any topic is paused, or may be, because the command would publish by itself.
pub(crate) async fn refuse_any(sql: &sql::Session, settings: &Settings) -> Result<(), SetupError> {
    Schema::read(sql, settings).await?.map_err(|finding| CommandError::refusal(&finding))?;
    match load(sql, settings).await?.all().next() {
        Some((topic, pause)) => Err(refusal(topic, pause).into()),
        None => Ok(()),
    }
}

/// Prints a note for each pause. A command that cannot read them reports the database itself.
pub(crate) async fn print_notes(sql: &sql::Session, settings: &Settings) {
    for (topic, pause) in load(sql, settings).await.unwrap_or_default().all() {
        output::note(problem(topic, pause));
    }
}

/// Returns the number of processes that can publish, and the names of those that have not confirmed the stored pauses.
pub(crate) async fn unconfirmed(sql: &sql::Session, settings: &Settings) -> Result<(u64, Vec<String>), PostgresError> {
    let mut running = running(sql, settings).await?;
    let count = running.len() as u64;
    let stored = Pauses::load(sql, &source(settings)).await?;
    running.retain(|process| !stored.confirmed.contains(&process.id));
    Ok((count, running.into_iter().map(|process| process.name).collect()))
}

/// Returns the problem of a pause that these processes have not confirmed.
pub(crate) fn unconfirmed_problem(names: &[String]) -> Problem {
    let what = format!("a pause is stored, but {} has not confirmed it, and may still send", names.join(" and "));
    Problem::new(codes::PAUSE_UNCONFIRMED, what)
        .cause("it is still finishing its events, has died, or cannot use walpost.destination")
        .hint("read its log, and stop it if necessary; then run `pause` again")
}

/// A process that can publish.
struct Running {
    /// How it signs a confirmation.
    id: String,
    name: String,
}

async fn running(sql: &sql::Session, settings: &Settings) -> Result<Vec<Running>, PostgresError> {
    if let Some(polled) = Polled::of(settings) {
        let instance = |id: String| Running { name: format!("the instance {id:?}"), id };
        return Ok(pause::pollers(sql, &polled.outbox.table).await?.into_iter().map(instance).collect());
    }
    let mut running = Vec::new();
    // A fill ends before its relay takes the slot, so it is looked for first.
    if let Some(pid) = repair::lock_holder(sql, settings.slot()).await? {
        running.push(Running { id: String::new(), name: format!("a fill (server process {pid})") });
    }
    if let Some(pid) = inspect::slot_state(sql, settings.slot()).await?.and_then(|slot| slot.active_pid) {
        let name = format!("the instance that reads the slot {} (server process {pid})", settings.slot());
        running.push(Running { id: pid.to_string(), name });
    }
    Ok(running)
}
