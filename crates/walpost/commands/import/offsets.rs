//! Derives a checkpoint from the offset that Kafka Connect stored for a connector.
//!
//! The table gives the meaning of Debezium's offset fields (see `PostgresOffsetContext`,
//! `PostgresStreamingChangeEventSource` and `WalPositionLocator`). `L` is the LSN in the header of an `XLogData` frame:
//! for a row, the start of its WAL record; for a COMMIT, the end of the commit record (see `change_cb_wrapper` and
//! `commit_cb_wrapper` in PostgreSQL's logical.c).
//!
//! | field | meaning |
//! |---|---|
//! | `lsn_commit` | `L` of the last COMMIT before the record: its `end_lsn`, and so a walpost position |
//! | `lsn_proc` | `L` of the record's row; for a heartbeat, `L` of the last row or COMMIT read before it |
//! | `messageType` | the last message read: INSERT or another change for a row, COMMIT or BEGIN for a heartbeat |
//! | `lsn_events_processed` | since 3.7: the number of changes read at this `L`, which the rows of one COPY share |
//!
//! Connect stores a record's offset only when all earlier records are acknowledged. So everything before `lsn_commit`
//! is published, as are the rows of the next transaction up to `lsn_proc`. The offset does not show whether that
//! transaction has more rows, so the import reads it from the slot without confirming anything. When in doubt, the
//! import duplicates rows and never skips them.

mod java;
mod resume;
mod stored;

use std::path::{Path, PathBuf};
use std::str::FromStr;

use resume::Resumed;
use stored::{Offset, Resume};
use walpost_core::codes;
use walpost_core::position::{Checkpoint, Epoch};
use walpost_core::problem::Problem;
use walpost_core::problem::subject::Subject;
use walpost_core::wal::startup::{ServerState, SlotState, StartState};
use walpost_postgres::checkpoint;

use crate::backends::database::STATEMENT_TIMEOUT;
use crate::backends::factory;
use crate::checks;
use crate::commands::checkpoint::server_and_slot;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::error::SetupError;
use crate::operations::recovering::continuity;
use crate::operations::setting_up::older_rows;
use crate::operations::setting_up::setup::{create_prepared, inspect_for_another_checkpoint};
use crate::output::{self, ProblemLines};

/// A generous limit: a real offsets file is a few kilobytes.
const MAX_FILE_BYTES: u64 = 64 << 20;

/// The location of Kafka Connect's offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Offsets {
    /// The file of a standalone worker or of Debezium Server.
    File(PathBuf),
    /// The offsets topic of distributed workers.
    Topic {
        /// The name of the topic.
        topic: String,
        /// The bootstrap servers, if they differ from the sink's.
        servers: Option<String>,
    },
}

impl FromStr for Offsets {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some(topic) = text.strip_prefix("kafka:") else {
            return if text.is_empty() {
                Err("expected a file path".to_owned())
            } else {
                Ok(Self::File(PathBuf::from(text)))
            };
        };
        let (topic, servers) = match topic.split_once('@') {
            Some((topic, servers)) => (topic, Some(servers.to_owned())),
            None => (topic, None),
        };
        if topic.is_empty() || servers.as_deref() == Some("") {
            return Err("expected kafka:TOPIC or kafka:TOPIC@HOST:PORT".to_owned());
        }
        Ok(Self::Topic { topic: topic.to_owned(), servers })
    }
}

/// Identifies the connector whose offset to find.
#[derive(Debug, Clone, Copy)]
pub(super) struct Owner<'a> {
    /// The connector's name.
    pub(super) connector: &'a str,
    /// The connector's `topic.prefix`.
    pub(super) prefix: &'a str,
}

/// How long to wait for other producers' open transactions before reading the offset. A killed worker may have left one
/// open.
#[cfg(feature = "kafka")]
const OPEN_TRANSACTION_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// Sets the checkpoint to the slot's confirmed position.
///
/// # Errors
/// The slot is in use or missing, or the checkpoint cannot be written.
pub(super) async fn import_slot_position(settings: &Settings) -> Result<(), CommandError> {
    let (server, slot) = server_and_idle_slot(settings).await?;
    prepare(settings).await?;
    take_over(settings).await?;
    let mut store = factory::store(settings);
    let adopted = store.adopt_slot(&server, &slot, &factory::wanted(settings)).await?;
    let place = store.place();
    complain!(
        "the checkpoint of relay {:?} is now at the slot's position, {}, in {place}",
        adopted.relay,
        adopted.position
    );
    complain!(
        "the relay will duplicate any events that the connector published after that position, with the same IDs"
    );
    Ok(())
}

/// Sets the checkpoint from the offset that Kafka Connect stored.
///
/// # Errors
/// The offset is missing, the slot is in use or does not match the offset, or the checkpoint cannot be written.
pub(super) async fn import_offset(settings: &Settings, from: &Offsets, owner: Owner<'_>) -> Result<(), CommandError> {
    let offset = read(settings, from, owner)?;
    let resume = offset
        .resume()
        .map_err(|problem| CommandError::new(Exit::Configuration, problem.hint("use --checkpoint instead")))?;
    let (server, slot) = server_and_idle_slot(settings).await?;
    prepare(settings).await?;
    let base = checkpoint::at_slot(&server, &slot, &factory::wanted(settings)).map_err(SetupError::from)?;
    if base.position > resume.commit() {
        let what = format!(
            "the slot {:?} is confirmed up to {}, beyond the stored offset {}",
            slot.name,
            base.position,
            resume.commit()
        );
        let cause = "another client advanced the slot or the offset is out of date, and the WAL before the slot's \
                     position can no longer be read";
        let hint = "to continue from the slot's position, use --checkpoint instead";
        let problem = Problem::new(codes::IMPORT_SLOT_AHEAD, what).cause(cause).hint(hint);
        return Err(CommandError::new(Exit::SlotAhead, problem));
    }
    if resume.commit() > server.flushed {
        let state = StartState::Future { position: resume.commit(), flushed: server.flushed };
        let what = format!(
            "the stored offset {} is beyond the end of the server's WAL at {}, so it was not imported",
            resume.commit(),
            server.flushed
        );
        let cause = "the offset belongs to another server, or this server was restored from older data";
        let problem = Problem::new(codes::IMPORT_OFFSET_BEYOND_WAL, what).cause(cause);
        return Err(CommandError::new(Exit::of_start(&state), problem));
    }
    let resumed = match resume {
        Resume::At(commit) if commit == base.position => Resumed::at(commit),
        Resume::At(_) | Resume::Within { .. } => {
            resume::find_position(settings, &server, base.position, resume).await?
        }
    };
    let checkpoint = Checkpoint {
        position: resumed.position,
        settled_rows: resumed.settled_rows,
        commit_time: None,
        epoch: Epoch(0),
        ..base
    };
    take_over(settings).await?;
    let mut store = factory::store(settings);
    store.replace(&checkpoint).await?;
    let (place, Checkpoint { relay, position, .. }) = (store.place(), &checkpoint);
    complain!("the checkpoint of relay {relay:?} is now at {position}, in {place}: {}", resumed.message);
    Ok(())
}

/// Warns of a backlog that the relay may not deliver, and creates the tables that the connector did not need.
async fn prepare(settings: &Settings) -> Result<(), CommandError> {
    let preparation = inspect_for_another_checkpoint(settings).await?;
    let warnings = preparation.adoption_warnings(settings).await?;
    for warning in checks::gaps::with_unreadable_slot(settings, warnings).await? {
        output::error_problem(&ProblemLines::new("warning", warning));
    }
    Ok(create_prepared(settings, preparation).await?)
}

/// Prepares the relay's records for a slot that the connector has read.
async fn take_over(settings: &Settings) -> Result<(), CommandError> {
    continuity::take_over(settings).await?;
    let sql = settings.connect(STATEMENT_TIMEOUT).await?;
    Ok(older_rows::leave_to_previous_reader(&sql, settings).await?)
}

/// Reads the state of the server and the slot. Fails if the slot is missing or in use.
async fn server_and_idle_slot(settings: &Settings) -> Result<(ServerState, SlotState), CommandError> {
    let (server, slot) = server_and_slot(settings).await?;
    let Some(slot) = slot else {
        let what = "cannot import the connector's position";
        let cause = format!("the slot {} does not exist", settings.slot());
        let problem = Problem::new(codes::SLOT_MISSING, what).cause(cause);
        return Err(CommandError::refusal(problem));
    };
    if let Some(pid) = slot.active_pid {
        let what = format!("the slot {:?} is in use by process {pid}", slot.name);
        let hint = "stop it first, so that it stores its final offset";
        let problem = Problem::new(codes::SLOT_BUSY, what).cause("the connector is still running").hint(hint);
        return Err(CommandError::new(Exit::SlotBusy, problem));
    }
    Ok((server, slot))
}

fn read(settings: &Settings, from: &Offsets, owner: Owner<'_>) -> Result<Offset, CommandError> {
    let refused = |problem: Problem| CommandError::new(Exit::Configuration, problem);
    let (pairs, place) = match from {
        Offsets::File(path) => (read_file(path).map_err(refused)?, path.display().to_string()),
        Offsets::Topic { topic, servers } => {
            let pairs = read_topic(settings, topic, servers.as_deref())?;
            (pairs, format!("topic {topic}"))
        }
    };
    stored::find(&pairs, owner.connector, owner.prefix).map_err(|problem| refused(problem.about(Subject::other(place))))
}

fn read_file(path: &Path) -> Result<java::Pairs, Problem> {
    let name = path.display().to_string();
    let bytes = crate::input::read_binary_argument(path, MAX_FILE_BYTES)
        .map_err(|error| invalid("cannot read the file").caused_by(&error).about(Subject::other(&name)))?;
    java::parse(&bytes).map_err(|problem| problem.about(Subject::other(name)))
}

/// Returns the problem of offsets that cannot be imported.
fn invalid(what: impl Into<String>) -> Problem {
    Problem::new(codes::CONFIG_INVALID_VALUE, what)
}

#[cfg(feature = "kafka")]
fn read_topic(settings: &Settings, topic: &str, servers: Option<&str>) -> Result<java::Pairs, CommandError> {
    let Some(kafka) = settings.kafka() else {
        let cause = "the configuration has no Kafka sink";
        let problem = Problem::new(codes::CONFIG_CONFLICT, "cannot read the offsets topic").cause(cause);
        return Err(CommandError::new(Exit::Configuration, problem));
    };
    let refused = |error: walpost_kafka::ReadError| {
        let exit = if error.is_retried() { Exit::Unreachable } else { Exit::Configuration };
        let problem = match error {
            walpost_kafka::ReadError::Hidden { .. } => {
                Problem::new(codes::IMPORT_OFFSET_HIDDEN, "a newer offset may exist that is not visible yet")
                    .because(error)
                    .also("try again later")
            }
            _ => error.problem(),
        };
        CommandError::new(exit, problem)
    };
    // Resuming from an older offset would duplicate every event between it and the latest one.
    walpost_kafka::settle_topic(kafka, servers, topic, OPEN_TRANSACTION_TIMEOUT).map_err(refused)?;
    walpost_kafka::read_topic(kafka, servers, topic).map_err(refused)
}

#[cfg(not(feature = "kafka"))]
fn read_topic(_: &Settings, _: &str, _: Option<&str>) -> Result<java::Pairs, CommandError> {
    let cause = "this walpost was built without Kafka support";
    let problem = Problem::new(codes::KAFKA_NOT_BUILT_IN, "cannot read the offsets topic").cause(cause);
    Err(CommandError::new(Exit::Configuration, problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_file_and_topic_locations() {
        let topic = |topic: &str, servers: Option<&str>| {
            Ok(Offsets::Topic { topic: topic.to_owned(), servers: servers.map(str::to_owned) })
        };
        assert_eq!("/data/offsets.dat".parse(), Ok(Offsets::File(PathBuf::from("/data/offsets.dat"))));
        assert_eq!("kafka:connect-offsets".parse(), topic("connect-offsets", None));
        assert_eq!("kafka:o@a:1,b:2".parse(), topic("o", Some("a:1,b:2")));
        for bad in ["", "kafka:", "kafka:@a:1", "kafka:o@"] {
            assert!(bad.parse::<Offsets>().is_err(), "{bad}");
        }
    }
}
