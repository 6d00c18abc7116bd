//! Sends the records of a replay, and stores its progress.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::record::{Header, Record};
use walpost_postgres::Error as PostgresError;
use walpost_postgres::own_records::{erased, history};

use super::request::Progress;
use crate::commands::resend::{Interruption, Position, Sender, Sorted};
use crate::compare::REPLAY_HEADER;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::history::{Entry, connect};
use crate::{output, progress};

const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// How often the progress is printed if there is no terminal for a bar.
const PRINT_INTERVAL: Duration = Duration::from_secs(10);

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
    let tracker = Tracker { settings, entry, progress, position: Cell::new(progress.position) };
    let mut sender = Sender::open(settings, &tracker.position).await?;
    sender.skips_bad = progress.request.skips_bad;
    let header = Header { name: REPLAY_HEADER.into(), value: Some(progress.started_at.clone().into()) };
    let to: Option<Arc<str>> = progress.request.to.as_deref().map(Arc::from);
    let replayed = |mut record: Record| {
        record.headers.push(header.clone());
        if let Some(topic) = to.as_ref().filter(|topic| **topic != record.topic) {
            record.topic = Arc::clone(topic);
            // The other topic may have fewer partitions.
            record.partition = None;
        }
        record
    };
    tracker.save_or_warn().await;
    output::error_line(Hint::new("sending").also(progress.resume_hint(entry.id)));
    let outcome = tokio::select! {
        outcome = sender.send(settings, records, replayed) => outcome,
        interruption = tracker.track(total, erasures) => Err(interruption),
    };
    let skipped = sender.close().await;
    let Err(interruption) = outcome else { return Ok(skipped) };
    tracker.save_or_warn().await;
    let what = format!("the replay stopped after {} of {total} events", tracker.position.get().events);
    let is_bad_row = interruption.exit == Exit::BadRow;
    let skip = if is_bad_row { "to skip rejected events, start a new replay with --skip-bad; " } else { "" };
    let hint = Hint::new(skip).append(progress.resume_hint(entry.id));
    let failure = Problem::new(codes::REPLAY_INTERRUPTED, what).hint(hint);
    Err(interruption.into_error(failure))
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
                    let cause = "an event was erased meanwhile, so the rows must be read again".into();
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
        let sql = connect(self.settings.connection()).await?;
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
    output::warning(&Problem::new(codes::HISTORY_NOT_RECORDED, what).because(error));
}
