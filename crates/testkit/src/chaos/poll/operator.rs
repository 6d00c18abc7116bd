//! A simulated operator who lists the dead rows with `walpost dlq`, and then fixes and replays them, or drops them.
//!
//! The kind of a row decides which, so the audit knows the expected records even if a command's result is lost. The
//! operator leaves any other dead row alone.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use serde_json::Value;

use super::Error;
use super::stage::NAME;
use super::writers::{DROPPED, FIXED};
use crate::chaos::operator::FaultPhase;
use crate::clock::sleep_for;
use crate::relay::Walpost;
use crate::servers::PostgresEndpoint;

/// The pause between two looks at the dead rows.
const PAUSE: Duration = Duration::from_millis(500);

/// The results of the operator's commands.
#[derive(Clone, Debug, Default)]
pub struct Commands {
    /// The number of successful replays.
    pub replays: usize,
    /// The number of successful drops.
    pub drops: usize,
    /// The errors of commands that failed although the database was up.
    pub errors: Vec<String>,
}

/// A running operator. On drop, it finishes its current commands and stops.
pub(super) struct Operator {
    is_stopping: Arc<AtomicBool>,
    thread: Option<JoinHandle<Commands>>,
}

impl Operator {
    pub(super) fn start(walpost: Arc<Walpost>, database: PostgresEndpoint, outage: Arc<FaultPhase>) -> Self {
        let is_stopping = Arc::new(AtomicBool::new(false));
        let stopping = Arc::clone(&is_stopping);
        let thread = thread::spawn(move || {
            let mut commands = Commands::default();
            while !stopping.load(Ordering::Relaxed) {
                let phase = outage.now();
                if let Err(error) = resolve_dead_rows(&walpost, &database, &mut commands)
                    && phase.is_multiple_of(2)
                    && phase == outage.now()
                {
                    commands.errors.push(error.to_string());
                }
                sleep_for(PAUSE);
            }
            commands
        });
        Self { is_stopping, thread: Some(thread) }
    }

    pub(super) fn stop(mut self) -> Commands {
        self.join().unwrap_or_default()
    }

    fn join(&mut self) -> Option<Commands> {
        self.is_stopping.store(true, Ordering::Relaxed);
        // If the thread panicked, it has already printed its message.
        self.thread.take()?.join().ok()
    }
}

impl Drop for Operator {
    fn drop(&mut self) {
        self.join();
    }
}

fn resolve_dead_rows(walpost: &Walpost, database: &PostgresEndpoint, commands: &mut Commands) -> Result<(), Error> {
    for line in dlq(walpost, "dlq list", &["--json", "--cause", "row,route"])?.lines() {
        let id = serde_json::from_str::<Value>(line).ok().and_then(|entry| entry.get("id")?.as_u64());
        let id = id.ok_or_else(|| Error::Undone(format!("`walpost dlq list --json` printed no id: {line}")))?;
        let selection = ["--id", &id.to_string(), "--yes"];
        let kind = database.value(NAME, &format!("SELECT event_type FROM outbox WHERE id = {id}"))?;
        if FIXED.contains(&kind.as_str()) {
            database.psql(NAME, &format!("UPDATE outbox SET payload = payload - 'padding' WHERE id = {id}"))?;
            dlq(walpost, "dlq replay", &selection)?;
            commands.replays += 1;
        } else if DROPPED.contains(&kind.as_str()) {
            dlq(walpost, "dlq drop", &selection)?;
            commands.drops += 1;
        }
    }
    Ok(())
}

/// Runs a command that must succeed, and returns its output.
fn dlq(walpost: &Walpost, command: &'static str, options: &[&str]) -> Result<String, Error> {
    let arguments: Vec<&str> = command.split(' ').chain(options.iter().copied()).collect();
    let ended = walpost.call(&arguments)?;
    if ended.status.success() {
        Ok(ended.output)
    } else {
        Err(Error::Refused { command, status: ended.status, log: ended.log })
    }
}
