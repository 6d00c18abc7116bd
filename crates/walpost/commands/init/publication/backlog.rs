//! Says what a change of the publication does to the rows that wait in the relay's own slot.
//!
//! When a publication begins to send partitions under their root's name, those rows keep the names of their partitions,
//! and the relay skips them. A connector that still reads the slot gets the later rows under the root's name, and its
//! table filter may drop them without a trace.
//!
//! Any other change skips no row. Before a handover, however, walpost has no records in which it could note that.

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::table::TableName;
use walpost_postgres::admin::inspect::{self, Publication};
use walpost_postgres::admin::publication_change::PublicationChange;
use walpost_postgres::client::sql;

use super::refusal;
use crate::backends::factory;
use crate::config::Settings;
use crate::exit::CommandError;
use crate::operations::reconfiguring::{added_outboxes, switch};
use crate::output;

/// Refuses the change while another program reads the slot, and otherwise warns of the slot's backlog.
pub(super) async fn check(
    sql: &sql::Session,
    settings: &Settings,
    publications: &[Publication],
    change: PublicationChange,
    is_dry_run: bool,
) -> Result<(), CommandError> {
    let slot = settings.slot();
    let Some(state) = inspect::slot_state(sql, slot).await? else { return Ok(()) };
    let changes_names = change != PublicationChange::OnlyInserts && publications.iter().any(|found| !found.via_root);
    let partitioned = if changes_names { partitioned_outboxes(sql, settings).await? } else { Vec::new() };
    if partitioned.is_empty() && lacks_checkpoint(settings).await {
        let what =
            format!("walpost has not taken over the slot \"{slot}\" yet, and may report this change as a gap then");
        let hint = "let the slot's reader run for a few minutes before the handover, or accept that gap";
        output::warning(&Problem::new(codes::OUTBOX_ROWS_MAYBE_SKIPPED, what).hint(hint));
    }
    for table in partitioned {
        // A dry run may use a role that cannot read the relay's records.
        if state.active_pid.is_some() && !is_dry_run && !switch::is_recorded(sql, settings).await? {
            let cause = format!(
                "another program is reading the slot \"{slot}\", and may ignore the rows of {table} once they \
                         have that name"
            );
            let hint = Hint::new("give the relay a publication of its own, as `walpost man --read handover` shows");
            return Err(refusal(codes::PUBLICATION_SHARED, cause, hint));
        }
        if added_outboxes::records(sql, settings).was_written(&table).await? {
            let what = format!("the relay will skip any rows of {table} that already wait in the slot \"{slot}\"");
            let hint = Hint::new("the relay then reports a gap. Once it runs, to send those rows, run: ");
            output::warning(
                &Problem::new(codes::OUTBOX_ROWS_MAYBE_SKIPPED, what)
                    .cause("they keep the names of their partitions")
                    .hint(hint.walpost("replay --gap --yes")),
            );
        }
    }
    Ok(())
}

async fn lacks_checkpoint(settings: &Settings) -> bool {
    settings.checkpoint().is_beside_the_slot() && factory::readable_checkpoint(settings).await.is_none()
}

async fn partitioned_outboxes(sql: &sql::Session, settings: &Settings) -> Result<Vec<TableName>, CommandError> {
    let mut paths = inspect::insert_paths(sql, &factory::subject(settings).outboxes).await?;
    paths.retain(|path| path.partitions().next().is_some());
    Ok(paths.into_iter().map(|path| path.outbox).collect())
}
