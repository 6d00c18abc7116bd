//! Finds the rows that a fill must skip because they are dead letters. An operator either handles those with
//! `walpost dlq` or has already dropped them.

use walpost_core::dlq::DeadLetteredRows;
use walpost_core::dlq::admin::{Filter, State};
use walpost_core::internal::rows::Reason;
use walpost_core::position::{Identity, NO_TIMELINE};
use walpost_postgres::client::sql;

use crate::backends::dlq::drop_owner;
use crate::backends::dlq_admin::AnyDlqAdmin;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::hint::command;
use crate::operations::error::SetupError;
use crate::operations::rows::dead_letters::reason_of;

/// Returns the note about skipped dead letters.
pub(crate) async fn preview_note(settings: &Settings) -> Result<Option<String>, CommandError> {
    if !settings.dead_letter().is_used() {
        return Ok(None);
    }
    let states = State::OPEN.into_iter().chain([State::Dropped]).collect();
    let count = AnyDlqAdmin::open(settings).await?.count(&Filter { states, ..Filter::default() }).await?;
    Ok((count > 0).then(|| {
        format!(
            "[fill_skips_dead_letters] the fill skips any rows in the gap that belong to open or dropped dead letters \
             ({count}); to list them, run: {}",
            command("dlq list")
        )
    }))
}

/// Returns the rows of the open dead letters, and of the dropped ones that have no record.
pub(crate) async fn rows(sql: &sql::Session, settings: &Settings) -> Result<DeadLetteredRows, SetupError> {
    let mut rows = DeadLetteredRows::default();
    if !settings.dead_letter().is_used() {
        return Ok(rows);
    }
    let mut admin = AnyDlqAdmin::open(settings).await?;
    if let Some(entry) = admin.unreadable().first() {
        let message = format!(
            "[dlq_entry_unreadable] cannot read dead letter {}, so the fill cannot identify the row to skip: {}; to \
             drop it, run: {}",
            entry.id,
            entry.reason,
            command(&format!("dlq drop --id {} --yes", entry.id))
        );
        return Err(CommandError::with_message(Exit::CheckpointRefused, message).into());
    }
    let recorded = drop_owner(settings).recorded(sql).await?;
    for entry in admin.all(&Filter::default()).await? {
        if entry.timeline == i64::from(NO_TIMELINE.0) {
            let ordinal = entry.ordinal.cast_unsigned();
            rows.reserve(Identity { timeline: NO_TIMELINE, commit_lsn: entry.commit_lsn, ordinal });
        }
        let is_open = match reason_of(&entry) {
            Reason::Settled => continue,
            Reason::Dropped if entry.event_id.as_ref().is_some_and(|id| recorded.contains(id)) => continue,
            reason => reason != Reason::Dropped,
        };
        // An entry that has disappeared since the listing was sent or dropped long ago.
        if let Some((_, body)) = admin.show(entry.id).await? {
            rows.add(&body);
            if is_open {
                rows.note_open(&body);
            }
        }
    }
    Ok(rows)
}
