//! The output of `walpost status --json`. The field names are a stable interface.

use crate::report::pauses::{self, PauseEntry};
use serde::Serialize;
use serde_json::Value;
use walpost_core::position;
use walpost_core::severity::Severity;
use walpost_postgres::admin::usage::Usage;
use walpost_postgres::dlq::admin::Tally;

use super::delivery::Delivery;
use crate::operations::monitoring::endpoint::Readiness;

use super::{Source, Status, poll};
use crate::checks::dlq::DlqStatus;
use crate::config::Settings;

/// Prints the report as one line with sorted keys.
pub(super) fn print(settings: &Settings, status: &Status<'_>) {
    // Converting to a `Value` sorts the keys.
    let report = serde_json::to_value(Report::new(settings, status)).expect("all keys are strings");
    say!("{report}");
}

#[derive(Serialize)]
struct Report<'a> {
    /// The relay's name.
    relay: &'a str,
    /// Whether `findings` is empty.
    healthy: bool,
    /// One message per problem.
    findings: Vec<String>,
    /// Settings that are harmless if they are intentional.
    notes: Vec<String>,
    /// Problems that leave the relay healthy.
    warnings: Vec<String>,
    /// What the database shows about delivery. Null if the relay responded, or the database cannot be queried.
    delivery: Option<&'a Delivery>,
    /// What an operator has paused.
    paused: Vec<PauseEntry<'a>>,
    /// The body of the relay's `/readyz` response. Null if this relay did not respond.
    endpoint: Option<&'a Value>,
    #[serde(flatten)]
    mode: Mode<'a>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Mode<'a> {
    Wal(Box<Wal<'a>>),
    /// Null if the database cannot be queried.
    Poll {
        poll: Option<poll::Table<'a>>,
    },
}

#[derive(Serialize, Default)]
struct Wal<'a> {
    /// The replication slot. Null if the database cannot be queried.
    slot: Option<Slot<'a>>,
    /// The stored checkpoint. Null if there is none or it cannot be read.
    checkpoint: Option<Checkpoint>,
    /// The open dead letters. Null if they cannot be read.
    dead_letters: Option<DeadLetters>,
    /// The server's WAL flush position. Null if the database cannot be queried.
    flushed: Option<String>,
}

impl<'a> Report<'a> {
    fn new(settings: &'a Settings, status: &'a Status<'_>) -> Self {
        let mode = match status.source {
            Some(Source::Slot(position, dlq)) => Mode::Wal(Box::new(Wal {
                slot: Some(Slot::new(settings.slot().as_str(), &position.usage)),
                checkpoint: position.stored.as_ref().ok().and_then(Option::as_ref).map(Checkpoint::new),
                dead_letters: DeadLetters::new(dlq),
                flushed: Some(position.usage.flushed.to_string()),
            })),
            Some(Source::Table(summary)) => Mode::Poll { poll: Some(poll::Table::new(summary)) },
            None if settings.is_polling() => Mode::Poll { poll: None },
            None => Mode::Wal(Box::default()),
        };
        // In poll mode, the released format has the warnings among the notes.
        let warnings = status.problems.messages(Severity::Warning);
        let mut notes = status.problems.messages(Severity::Note);
        if settings.is_polling() {
            notes.extend(warnings.clone());
        }
        Self {
            relay: settings.name(),
            healthy: status.problems.is_healthy(),
            findings: status.problems.messages(Severity::Error),
            notes,
            warnings,
            delivery: status.delivery.as_ref(),
            paused: pauses::as_json(&status.pauses),
            endpoint: match &status.relay {
                Readiness::Responded { response, .. } => Some(response),
                _ => None,
            },
            mode,
        }
    }
}

#[derive(Serialize)]
struct Slot<'a> {
    /// The configured slot name.
    name: &'a str,
    /// Whether the slot exists.
    exists: bool,
    /// The remaining fields, which are omitted if the slot does not exist.
    #[serde(flatten)]
    details: Option<SlotDetails<'a>>,
}

#[derive(Serialize)]
struct SlotDetails<'a> {
    /// The server process that is using the slot, if any.
    active_pid: Option<u32>,
    /// The slot's `confirmed_flush_lsn`.
    confirmed: Option<String>,
    /// The slot's `restart_lsn`.
    restart: Option<String>,
    /// `reserved`, `extended`, `unreserved` or `lost`.
    wal_status: Option<&'a str>,
    /// How much more WAL can be written before the slot may be invalidated. Null without a limit.
    safe_bytes: Option<i64>,
    /// The amount of WAL that the slot retains.
    retained_bytes: Option<u64>,
    /// The amount of WAL after the confirmed position.
    unconfirmed_bytes: Option<u64>,
}

impl<'a> Slot<'a> {
    fn new(name: &'a str, usage: &'a Usage) -> Self {
        let details = usage.slot.as_ref().map(|slot| SlotDetails {
            active_pid: slot.active_pid,
            confirmed: slot.confirmed.map(|position| position.to_string()),
            restart: slot.restart.map(|position| position.to_string()),
            wal_status: slot.wal_status.as_deref(),
            safe_bytes: slot.safe_bytes,
            retained_bytes: usage.retained(),
            unconfirmed_bytes: usage.unconfirmed(),
        });
        Self { name, exists: details.is_some(), details }
    }
}

#[derive(Serialize)]
struct Checkpoint {
    /// The LSN before which everything is settled.
    position: String,
    /// The timeline of that position.
    timeline: u32,
    /// The fencing epoch of the checkpoint's owner.
    epoch: u64,
    /// The commit time of the last settled transaction, in milliseconds since the Unix epoch.
    last_settled_commit_unix_ms: Option<i64>,
}

impl Checkpoint {
    fn new(stored: &position::Checkpoint) -> Self {
        Self {
            position: stored.position.to_string(),
            timeline: stored.timeline.0,
            epoch: stored.epoch.0,
            last_settled_commit_unix_ms: stored.commit_time.map(|time| time.unix_millis()),
        }
    }
}

#[derive(Serialize)]
pub(super) struct DeadLetters {
    /// Whether the DLQ store exists.
    exists: bool,
    /// The remaining fields, which are omitted if the store does not exist.
    #[serde(flatten)]
    counts: Option<DeadLetterCounts>,
}

#[derive(Serialize)]
struct DeadLetterCounts {
    /// The number of open dead letters: those that are neither sent nor dropped.
    letters: i64,
    /// How many of them failed, as opposed to being parked. `dead_letter.flood_limit` applies to this count.
    roots: i64,
    /// The number of keys that they block.
    keys: i64,
    /// The size of the parked ones. `dead_letter.parked_bytes` applies to this size.
    parked_bytes: i64,
    /// How many are marked to be replayed or dropped.
    marked: i64,
    /// The age of the oldest one. Null if there are none.
    oldest_seconds: Option<u64>,
}

impl DeadLetters {
    /// Returns `None` if the DLQ cannot be read.
    pub(super) fn new(status: &DlqStatus) -> Option<Self> {
        let counts = match status {
            DlqStatus::Unreadable(_) => return None,
            DlqStatus::NoTable => None,
            DlqStatus::Open(Tally { summary, .. }) => Some(DeadLetterCounts {
                letters: summary.entries,
                roots: summary.roots,
                keys: summary.keys,
                parked_bytes: summary.parked_bytes,
                marked: summary.marked,
                oldest_seconds: summary.oldest.map(|oldest| oldest.as_secs()),
            }),
        };
        Some(Self { exists: counts.is_some(), counts })
    }
}
