//! Finds the rows that a fill must skip because they are dead letters. An operator either handles those with
//! `walpost dlq` or has already dropped them.

use walpost_core::dlq::DeadLetteredRows;
use walpost_core::dlq::admin::{Filter, State};
use walpost_core::position::{Identity, NO_TIMELINE};

use crate::backends::dlq_admin::AnyDlqAdmin;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};

/// The number of dead letters to read at a time.
const PAGE: u32 = 1000;

/// Selects open and dropped dead letters. The fill publishes the rows of sent ones like any other row.
fn filter() -> Filter {
    let states = State::OPEN.into_iter().chain([State::Dropped]).collect();
    Filter { states, limit: Some(PAGE), ..Filter::default() }
}

/// Returns the note about skipped dead letters for the preview of a fill.
pub(super) async fn preview_note(settings: &Settings) -> Result<Option<String>, CommandError> {
    if !settings.dead_letter().is_used() {
        return Ok(None);
    }
    let count = AnyDlqAdmin::open(settings).await?.count(&filter()).await?;
    Ok((count > 0).then(|| {
        format!(
            "[fill_skips_dead_letters] the fill skips any rows in the gap that belong to the {count} open or dropped \
             dead letters; to list them, run: walpost dlq list"
        )
    }))
}

/// Returns the rows of all open and dropped dead letters.
pub(super) async fn rows(settings: &Settings) -> Result<DeadLetteredRows, CommandError> {
    let mut rows = DeadLetteredRows::default();
    if !settings.dead_letter().is_used() {
        return Ok(rows);
    }
    let mut admin = AnyDlqAdmin::open(settings).await?;
    if let Some(entry) = admin.unreadable().first() {
        let message = format!(
            "[dlq_entry_unreadable] cannot read dead letter {}, so the fill cannot identify the row to skip: {}; to \
             drop it, run: walpost dlq drop --id {} --yes",
            entry.id, entry.reason, entry.id
        );
        return Err(CommandError::with_message(Exit::CheckpointRefused, message));
    }
    let (all, mut after_id) = (Filter { states: State::ALL.to_vec(), ..filter() }, -1);
    loop {
        let listed = admin.list(&all, after_id).await?;
        let Some(last) = listed.last() else { return Ok(rows) };
        after_id = last.id;
        for entry in &listed {
            if entry.timeline == i64::from(NO_TIMELINE.0) {
                let (commit_lsn, ordinal) = (entry.commit_lsn, entry.ordinal.cast_unsigned());
                rows.reserve(Identity { timeline: NO_TIMELINE, commit_lsn, ordinal });
            }
            // An entry that has disappeared since the listing was sent or dropped long ago.
            if entry.state != State::Sent.word()
                && let Some((_, body)) = admin.show(entry.id).await?
            {
                rows.add(&body);
                if entry.state != State::Dropped.word() {
                    rows.note_open(&body);
                }
            }
        }
    }
}
