//! Copies the relay's slot, to find out which transactions the relay has not confirmed.

use walpost_core::internal::{Diagnostic, codes};
use walpost_core::wal::startup;
use walpost_core::wal::startup::{ServerState, SlotState, StartState};
use walpost_postgres::admin::inspect;
use walpost_postgres::client::sql;
use walpost_postgres::internal::horizon;
use walpost_postgres::wal::temporary::TemporarySlot;

use crate::backends::factory;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::setup::SetupError;
use crate::telemetry::events;

/// The most unconfirmed WAL that is decoded for a horizon. The server stores everything that it decodes for a query.
const MAX_DECODED_BYTES: i64 = 8 << 20;

/// Returns a temporary copy of the slot. Fails if the relay could not start, because the slot's position then says
/// nothing about what was published.
pub(crate) async fn create(sql: &sql::Session, settings: &Settings) -> Result<TemporarySlot, SetupError> {
    let copy = copy(sql, settings).await;
    start_state(sql, settings).await?;
    copy
}

/// Returns a transaction ID before which the relay has settled all events. Fails unless a checkpoint confirms the
/// slot's position.
pub(crate) async fn horizon(sql: &sql::Session, settings: &Settings) -> Result<i64, SetupError> {
    let backlog = horizon::backlog(sql, settings.source().slot()).await?;
    let is_small = backlog.is_some_and(|backlog| backlog.bytes <= MAX_DECODED_BYTES);
    // The copy comes first, but its error last, because the start state explains a missing slot better.
    let copy = if is_small { Some(copy(sql, settings).await) } else { None };
    let (state, server) = start_state(sql, settings).await?;
    let lacks_checkpoint = matches!(state, StartState::SlotOnly { .. });
    if lacks_checkpoint && settings.checkpoint().is_beside_the_slot() {
        let place = factory::store(settings).place();
        let refusal = Diagnostic::new(codes::PRUNE_UNPROVEN, "cannot prove that any row was published")
            .cause(format!("there is no checkpoint in {place}, so a recreated or advanced slot would go unnoticed"))
            .hint("run this command where it can read the relay's checkpoint, or start the relay first");
        return Err(CommandError::because(Exit::SourceRefused, refusal).into());
    }
    let Some(copy) = copy.transpose()? else {
        let stored = horizon::load(sql, settings.name(), server.system).await?;
        let stored_xid = stored.map_or(0, |stored| stored.xid);
        let slot_xid = backlog.map_or(0, |backlog| backlog.oldest_xid);
        return Ok(stored_xid.max(slot_xid));
    };
    let oldest = copy.oldest_pending_xid().await?;
    copy.close().await?;
    Ok(horizon::widen(sql, oldest).await?)
}

async fn copy(sql: &sql::Session, settings: &Settings) -> Result<TemporarySlot, SetupError> {
    let source = settings.source();
    let original = Some(source.slot());
    let copy = TemporarySlot::create(source.connection(), sql.endpoint(), source.publications(), original).await?;
    Ok(copy)
}

/// Compares the slot with the checkpoint, and fails if the relay could not start.
async fn start_state(sql: &sql::Session, settings: &Settings) -> Result<(StartState, ServerState), SetupError> {
    let source = settings.source();
    // A running relay writes the checkpoint before it advances the slot, so the checkpoint is read last.
    let slot = inspect::slot_state(sql, source.slot()).await?;
    let slot = slot.map(|slot| SlotState { active_pid: None, ..slot });
    let (stored, stale_warning) = factory::store(settings).peek().await?;
    let server = inspect::server_state(sql, source.connection()).await?;
    let wanted = factory::wanted(settings);
    let state = startup::compare(&server, slot.as_ref(), stored.as_ref(), &wanted);
    if state.start().is_some() {
        return Ok((state, server));
    }
    if let Some(warning) = stale_warning {
        return Err(CommandError::with_message(Exit::Unreachable, warning).into());
    }
    let message = events::with_remedy(&state.message(), state.remedy().as_deref());
    Err(CommandError::with_message(Exit::of_start(&state), message).into())
}
