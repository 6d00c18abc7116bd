//! Copies the relay's slot, to find out which transactions the relay has not confirmed.

use walpost_core::wal::startup;
use walpost_core::wal::startup::SlotState;
use walpost_postgres::admin::inspect;
use walpost_postgres::client::sql;
use walpost_postgres::wal::temporary::TemporarySlot;

use crate::backends::factory;
use crate::backends::setup::SetupError;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::telemetry::events;

/// Returns a temporary copy of the slot. Fails if the relay could not start, because the slot's position then says
/// nothing about what was published.
pub(crate) async fn create(sql: &sql::Session, settings: &Settings) -> Result<TemporarySlot, SetupError> {
    let source = settings.source();
    let copy = TemporarySlot::create(source.connection(), sql.endpoint(), source.publications(), Some(source.slot()));
    let copy = copy.await;
    // A running relay writes the checkpoint before it advances the slot, so the checkpoint is read last.
    let slot = inspect::slot_state(sql, source.slot()).await?.map(|slot| SlotState { active_pid: None, ..slot });
    let (stored, stale_warning) = factory::store(settings).peek().await?;
    let server = inspect::server_state(sql, source.connection()).await?;
    let state = startup::compare(&server, slot.as_ref(), stored.as_ref(), &factory::wanted(settings));
    match (state.start(), stale_warning) {
        (Some(_), _) => Ok(copy?),
        (None, Some(stale_warning)) => Err(CommandError::with_message(Exit::Unreachable, stale_warning).into()),
        (None, None) => {
            let message = events::with_remedy(&state.message(), state.remedy().as_deref());
            Err(CommandError::with_message(Exit::of_start(&state), message).into())
        }
    }
}
