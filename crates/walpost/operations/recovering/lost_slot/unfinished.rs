//! Recognizes the fills that did not finish.
//!
//! Before a fill creates its slot, it stores the checkpoint in its entry of `walpost.history`. A fill that finishes
//! moves the checkpoint, and so does every other repair. An entry therefore counts only until the gap is closed.

use walpost_core::codes;
use walpost_core::position::Checkpoint;
use walpost_core::problem::finding::Finding;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::time::Timestamp;
use walpost_core::wal::recovery::{self, Evidence, Recovery};
use walpost_core::wal::startup::{self, ServerState, SlotState, StartState};
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::objects::RelayTable;
use walpost_postgres::own_records::history;

use crate::backends::factory;
use crate::config::Settings;
use crate::operations::error::SetupError;
use crate::operations::rows::origin;
use crate::operations::setting_up::support;

/// The operation's name in the audit trail.
pub(crate) const OPERATION: &str = "fill";

/// The next step in a state from which the relay recovers.
pub(crate) const RELAY_FILLS: &str =
    "a running relay fills the gap by itself (source.on_slot_lost), or says why it cannot, so start one or wait for it";

/// The position of the checkpoint during a fill whose gap is known only by a time.
pub(crate) const START_OF_WAL: Lsn = Lsn::new(1);

/// Returns the progress that a fill records when it starts from this checkpoint.
pub(crate) fn progress(checkpoint: &Checkpoint) -> String {
    let progress = serde_json::json!({
        "version": 1,
        "timeline": checkpoint.timeline.0,
        "position": checkpoint.position.to_string(),
        "commit_time": checkpoint.commit_time.map(Timestamp::to_rfc3339),
    });
    progress.to_string()
}

/// If fills have begun at this checkpoint, returns how many of them were not asked to stop.
async fn failures(
    sql: &sql::Session,
    settings: &Settings,
    checkpoint: &Checkpoint,
) -> Result<Option<i64>, PostgresError> {
    if !RelayTable::History.is_usable(sql).await? {
        return Ok(None);
    }
    history::failures(sql, settings.name(), OPERATION, &progress(checkpoint)).await
}

/// Returns an error if the relay cannot record a fill. It could then neither resume nor count the unfinished ones.
pub(crate) async fn missing_history(sql: &sql::Session) -> Result<Option<Finding>, PostgresError> {
    if RelayTable::History.is_usable(sql).await? {
        return Ok(None);
    }
    let message = "the automatic fill needs walpost.history, which is missing or not writable";
    Ok(Some(Finding::error(codes::SUPPORT_TABLE_MISSING, "source.on_slot_lost", message, support::remedy(sql).await?)))
}

/// Returns whether a fill is running or was interrupted. Its slot is then ahead of events that are not published.
pub(crate) async fn exists(sql: &sql::Session, settings: &Settings) -> Result<bool, SetupError> {
    // Reading the checkpoint can be slow, so the last entry comes first.
    if !RelayTable::History.is_usable(sql).await?
        || history::latest(sql, settings.name(), OPERATION).await?.is_none_or(|last| last.finished_at.is_some())
    {
        return Ok(false);
    }
    let (Some(checkpoint), _) = factory::store(settings).peek().await? else { return Ok(false) };
    Ok(failures(sql, settings, &checkpoint).await?.is_some())
}

/// Compares the server, the slot and the checkpoint.
///
/// After a promotion, a slot may be a little ahead of the checkpoint, because the two are replicated separately. The
/// slot of an unfinished fill looks the same, but the whole gap is before it.
pub(crate) async fn start_state(
    sql: &sql::Session,
    settings: &Settings,
    server: &ServerState,
    slot: Option<&SlotState>,
    checkpoint: Option<&Checkpoint>,
) -> Result<StartState, PostgresError> {
    let expected = factory::wanted(settings);
    let state = startup::compare(server, slot, checkpoint, &expected);
    if let (StartState::ResumePromoted { start, .. }, Some(checkpoint)) = (&state, checkpoint)
        && *start > checkpoint.position
        && failures(sql, settings, checkpoint).await?.is_some()
    {
        return Ok(StartState::SlotAhead { slot: expected.slot, confirmed: *start, position: checkpoint.position });
    }
    Ok(state)
}

/// Returns what a relay with these settings does in this state.
pub(crate) async fn recovery(
    sql: &sql::Session,
    settings: &Settings,
    server: &ServerState,
    state: &StartState,
    checkpoint: Option<&Checkpoint>,
) -> Result<Recovery, PostgresError> {
    let Some(stored) = checkpoint.filter(|_| settings.source().fills_lost_slot()) else { return Ok(Recovery::None) };
    let has_horizon = origin::horizon(sql, settings, server, checkpoint).await?.is_some();
    let failed_fills = failures(sql, settings, stored).await?;
    Ok(recovery::decide(state, Evidence { has_horizon, failed_fills }))
}
