//! The rows of a gap of which dead letters tell: an operator decides on those by `walpost dlq`, or has decided that they are never published.

use walpost_core::dlq::DeadLetteredRows;
use walpost_core::dlq::admin::{Filter, State};
use walpost_core::position::{Identity, NO_TIMELINE};

use crate::commands::dlq::admin::Desk;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};

/// How many letters are listed at once.
const PAGE: u32 = 1000;

/// The letters that are open or were dropped; those that were sent are published like any row.
fn filter() -> Filter {
    let states = State::OPEN.into_iter().chain([State::Dropped]).collect();
    Filter { states, limit: Some(PAGE), ..Filter::default() }
}

/// What is to be known of them beforehand.
pub(super) async fn prospect(settings: &Settings) -> Result<Option<String>, CommandError> {
    if !settings.dead_letter().is_used() {
        return Ok(None);
    }
    let count = Desk::open(settings).await?.count(&filter()).await?;
    Ok((count > 0).then(|| {
        format!("[fill_skips_dead_letters] rows of {count} dead letters that are open or were dropped are passed over, where they lie in the gap; walpost dlq list shows them")
    }))
}

/// Their rows.
pub(super) async fn rows(settings: &Settings) -> Result<DeadLetteredRows, CommandError> {
    let mut rows = DeadLetteredRows::default();
    if !settings.dead_letter().is_used() {
        return Ok(rows);
    }
    let mut desk = Desk::open(settings).await?;
    if let Some(letter) = desk.unreadable().first() {
        let sentence = format!(
            "[dlq_entry_unreadable] dead letter {} cannot be read, so nobody knows which row is to be passed over for it: {}; to give it up, run: walpost dlq drop --id {} --yes",
            letter.id, letter.reason, letter.id
        );
        return Err(CommandError::with_message(Exit::CheckpointRefused, sentence));
    }
    let (all, mut behind) = (Filter { states: State::ALL.to_vec(), ..filter() }, -1);
    loop {
        let listed = desk.list(&all, behind).await?;
        let Some(last) = listed.last() else { return Ok(rows) };
        behind = last.id;
        for letter in &listed {
            if letter.timeline == i64::from(NO_TIMELINE.0) {
                let (commit_lsn, ordinal) = (letter.commit_lsn, letter.ordinal.cast_unsigned());
                rows.reserve(Identity { timeline: NO_TIMELINE, commit_lsn, ordinal });
            }
            // One that is gone by now ended long ago.
            if letter.state != State::Sent.word()
                && let Some((_, body)) = desk.show(letter.id).await?
            {
                rows.add(&body);
                if letter.state != State::Dropped.word() {
                    rows.note_open(&body);
                }
            }
        }
    }
}
