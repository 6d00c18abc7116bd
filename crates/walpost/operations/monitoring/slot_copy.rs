//! Copies the relay's slot, to find out which transactions the relay has not confirmed.

use walpost_core::codes;
use walpost_core::position::Checkpoint;
use walpost_core::problem::Problem;
use walpost_core::router::Input;
use walpost_core::wal::recovery::Recovery;

use walpost_core::wal::startup::{ServerState, SlotState, StartState};
use walpost_postgres::admin::inspect;
use walpost_postgres::client::sql;
use walpost_postgres::objects::{RelayTable, TableAccess};
use walpost_postgres::own_records::horizon;
use walpost_postgres::retention::proof::Confirmed;
use walpost_postgres::wal::temporary::TemporarySlot;

use crate::backends::factory;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::error::{SetupError, start_error, start_problem};
use crate::operations::recovering::continuity::{open_gaps, record_gaps};
use crate::operations::recovering::lost_slot::unfinished;
use crate::operations::rows::lineage::Lineage;
use crate::operations::rows::origin;
use crate::output;

/// The most unconfirmed WAL that is decoded for a horizon. The server stores everything that it decodes for a query.
const MAX_DECODED_BYTES: i64 = 8 << 20;

/// Returns a temporary copy of the slot. Fails if the relay could not start, because the slot's position then says
/// nothing about what was published.
pub(crate) async fn create(sql: &sql::Session, settings: &Settings) -> Result<TemporarySlot, SetupError> {
    let copy = copy(sql, settings).await;
    start_state(sql, settings).await?;
    copy
}

/// Returns how far the relay has settled the events. Fails unless a checkpoint confirms the slot's position, and the
/// stored progress is this server's.
pub(crate) async fn confirmed(sql: &sql::Session, settings: &Settings) -> Result<Confirmed, SetupError> {
    let backlog = horizon::backlog(sql, settings.slot()).await?;
    let is_small = backlog.is_some_and(|backlog| backlog.bytes <= MAX_DECODED_BYTES);
    // The copy comes first, but its error last, because the start state explains a missing slot better.
    let copy = if is_small { Some(copy(sql, settings).await) } else { None };
    let (state, server, checkpoint) = start_state(sql, settings).await?;
    let lacks_checkpoint = matches!(state, StartState::SlotOnly { .. });
    if lacks_checkpoint && settings.checkpoint().is_beside_the_slot() {
        let place = factory::store(settings).place();
        let refusal = Problem::new(codes::PRUNE_UNPROVEN, "cannot prove that any row was published")
            .cause(format!("there is no checkpoint in {place}, so a recreated or advanced slot would go unnoticed"))
            .hint("run this command where it can read the relay's checkpoint, or start the relay first");
        return Err(CommandError::refusal(refusal).into());
    }
    if settings.checkpoint().is_beside_the_slot()
        && !origin::is_own(sql, settings, &server, checkpoint.as_ref()).await?
    {
        let refusal = Problem::new(codes::PRUNE_UNPROVEN, "cannot prove that any row was published")
            .cause("the relay's progress was copied from another server")
            .hint("start the relay, which then proves the rows that follow");
        return Err(CommandError::refusal(refusal).into());
    }
    let Some(copy) = copy.transpose()? else {
        let stored = horizon::load(sql, settings.name(), server.system).await?;
        let stored_xid = stored.map_or(0, |stored| stored.xid);
        let slot_xid = backlog.map_or(0, |backlog| backlog.oldest_xid);
        return Ok(Confirmed::before(stored_xid.max(slot_xid)));
    };
    let sample = horizon::sample(sql).await?;
    let oldest_waiting = copy.oldest_waiting_xid(sample.next_xid).await?;
    copy.close().await?;
    let oldest_waiting = horizon::widen(sql, oldest_waiting).await?;
    Ok(Confirmed { horizon: oldest_waiting.min(sample.xid), oldest_waiting })
}

/// Returns the progress that the relay stored last, if it counts on this server. It needs no slot.
pub(crate) async fn last_stored(sql: &sql::Session, settings: &Settings) -> Result<Option<Confirmed>, SetupError> {
    // Only progress without a record of its origin needs the checkpoint, and proves nothing without it.
    let checkpoint = factory::readable_checkpoint(settings).await;
    let server = Lineage::read(sql, settings, checkpoint.as_ref()).await?.known()?;
    let horizon = origin::horizon(sql, settings, &server, checkpoint.as_ref()).await?;
    Ok(horizon.map(|horizon| Confirmed::before(horizon.xid)))
}

pub(super) async fn copy(sql: &sql::Session, settings: &Settings) -> Result<TemporarySlot, SetupError> {
    let source = settings.source();
    let original = Some(source.slot());
    let copy = TemporarySlot::create(source.connection(), sql.endpoint(), source.publications(), original).await?;
    Ok(copy.with_messages(settings.reads(Input::Messages)))
}

/// Compares the slot with the checkpoint, and fails if the relay could not start.
pub(crate) async fn start_state(
    sql: &sql::Session,
    settings: &Settings,
) -> Result<(StartState, ServerState, Option<Checkpoint>), SetupError> {
    let source = settings.source();
    // A running relay writes the checkpoint before it advances the slot, so the checkpoint is read last.
    let slot = inspect::slot_state(sql, source.slot()).await?;
    let slot = slot.map(|slot| SlotState { active_pid: None, ..slot });
    let (stored, stale_warning) = factory::store(settings).peek().await?;
    let server = Lineage::read(sql, settings, stored.as_ref()).await?.known()?;
    let state = unfinished::start_state(sql, settings, &server, slot.as_ref(), stored.as_ref()).await?;
    if state.start().is_some() {
        return Ok((state, server, stored));
    }
    if let Some(warning) = stale_warning {
        return Err(CommandError::new(Exit::Unreachable, warning).into());
    }
    if unfinished::recovery(sql, settings, &server, &state, stored.as_ref()).await? == Recovery::Fill {
        let problem = start_problem(&state).hint(unfinished::RELAY_FILLS);
        return Err(CommandError::new(Exit::Unreachable, problem).into());
    }
    Err(start_error(&state).into())
}

/// Records the gaps that a command beside the relay is about to read. Without a gap, it writes nothing.
pub(crate) async fn record_gaps_before_reading(sql: &sql::Session, configured: &Settings) -> Result<(), SetupError> {
    if !configured.is_polling() && RelayTable::Publisher.access(sql).await? == TableAccess::Denied {
        let what = "the role cannot read and write walpost.publisher, so this command neither sees nor closes a gap";
        output::warning(&Problem::new(codes::SUPPORT_TABLE_MISSING, what).hint("for that, use the relay's role"));
    }
    if !configured.is_polling() && !open_gaps(sql, configured).await?.is_empty() {
        // On another server, the stored entries would show a change that never happened.
        start_state(sql, configured).await?;
        record_gaps(sql, configured).await?;
    }
    Ok(())
}
