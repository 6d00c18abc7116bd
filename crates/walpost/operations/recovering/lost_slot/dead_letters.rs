//! Finds the rows that a fill must skip because they are dead letters. An operator either handles those with
//! `walpost dlq` or has already dropped them.
//!
//! The fill does not skip a row that leaves the DLQ by itself. It also sends older rows of the same key, and one of
//! those would then be the key's last record.

use std::collections::BTreeSet;

use walpost_core::codes;
use walpost_core::dlq::DeadLetteredRows;
use walpost_core::dlq::admin::{Filter, Listed, State, Unreadable};
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::rows::Reason;
use walpost_postgres::client::sql;

use crate::backends::dlq::{self, drop_owner};
use crate::backends::dlq_admin::AnyDlqAdmin;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::error::SetupError;
use crate::operations::rows::dead_letters::Heads;

/// Returns the note about skipped dead letters.
pub(crate) async fn preview_note(settings: &Settings) -> Result<Option<Problem>, CommandError> {
    if !settings.dead_letter().is_used() {
        return Ok(None);
    }
    let count = skipped(&AnyDlqAdmin::open(settings).await?).await?.len();
    let what = format!("the fill skips any rows in the gap that belong to open or dropped dead letters ({count})");
    let hint = Hint::new("to list them, run: ").walpost("dlq list --state unmarked,dropped");
    Ok((count > 0).then(|| Problem::new(codes::FILL_SKIPS_DEAD_LETTERS, what).hint(hint)))
}

/// Returns the rows to skip, apart from the dropped ones that have a record.
pub(crate) async fn rows(sql: &sql::Session, settings: &Settings) -> Result<DeadLetteredRows, SetupError> {
    let mut rows = DeadLetteredRows::default();
    if !settings.dead_letter().is_used() {
        return Ok(rows);
    }
    let mut admin = AnyDlqAdmin::open(settings).await?;
    if let Some(entry) = admin.unreadable().first() {
        return Err(CommandError::new(Exit::CheckpointRefused, unreadable(entry)).into());
    }
    for identity in admin.filled_identities().await? {
        rows.reserve(identity);
    }
    let recorded = drop_owner(settings).recorded(sql).await?;
    for Skipped { id, event_id, is_open } in skipped(&admin).await? {
        if !is_open && event_id.is_some_and(|id| recorded.contains(&id)) {
            continue;
        }
        // An entry that has disappeared since the listing was sent or dropped long ago.
        if let Some((_, body)) = admin.show(id).await? {
            rows.add(&body);
            if is_open {
                rows.note_open(&body);
            }
        }
    }
    Ok(rows)
}

fn unreadable(entry: &Unreadable) -> Problem {
    let what = format!("cannot read dead letter {}, so the fill cannot identify the row to skip", entry.id);
    let problem = Problem::new(codes::DLQ_ENTRY_UNREADABLE, what).caused_by(entry.reason.clone());
    problem.also(Hint::new("to drop it, run: ").walpost(format!("dlq drop --id {} --yes", entry.id)))
}

/// An entry whose row a fill skips.
struct Skipped {
    id: i64,
    event_id: Option<String>,
    is_open: bool,
}

/// Returns the entries that are dropped, are about to be, or wait for an operator.
async fn skipped(admin: &AnyDlqAdmin) -> Result<Vec<Skipped>, dlq::Error> {
    let mut skipped = Vec::new();
    let mut heads = Heads::default();
    let mut failed_keys = BTreeSet::new();
    let classify = |mut entry: Listed| {
        heads.pass_on_reason(&mut entry);
        let reason = entry.row_reason();
        let Listed { id, event_id, outbox, route, key, state, .. } = entry;
        let is_skipped = match reason {
            Reason::Failed => {
                failed_keys.insert((outbox, route, key));
                true
            }
            Reason::BehindFailedRow if failed_keys.contains(&(outbox, route, key)) => true,
            _ => reason == Reason::Dropped || state == State::Drop,
        };
        if is_skipped {
            skipped.push(Skipped { id, event_id, is_open: reason != Reason::Dropped });
        }
    };
    let states = State::OPEN.into_iter().chain([State::Dropped]).collect();
    admin.visit(&Filter { states, ..Filter::default() }, classify).await?;
    Ok(skipped)
}
