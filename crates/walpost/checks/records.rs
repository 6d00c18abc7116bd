//! Checks what the relay stores beside its position, and compares the configuration with it.

use crate::operations::relays;
use walpost_core::problem::finding::Finding;
use walpost_core::severity::Severity;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::objects::{Object, RelayTable};

use super::{Checked, Context, User};
use crate::backends::discards;
use crate::operations::reconfiguring::confirmation;
use crate::operations::reconfiguring::profile::Profile;
use crate::operations::reconfiguring::{destination, routes, switch};
use crate::operations::recovering::backfill;
use crate::operations::rows::sequences;
use crate::operations::setting_up::schema::Schema;
use crate::operations::setting_up::support;

pub(super) async fn tables(context: &Context) -> Checked {
    if !is_set_up(context).await? {
        return Ok(Vec::new());
    }
    let sql = context.sql().await?;
    let settings = context.expanded().await?;
    let mut findings = support::findings(sql, settings).await?;
    findings.extend(support::outdated_enqueue(sql, &context.configured).await?);
    findings.extend(sequences::findings(sql, &context.configured).await?);
    findings.extend(backfill::changed_conditions(sql, settings).await?);
    Ok(findings)
}

/// Reports the tables without which an instance would not take over.
pub(super) async fn complete_schema(context: &Context) -> Checked {
    Ok(Vec::from_iter(Schema::read(context.sql().await?, &context.configured).await?.err()))
}

/// Warns about the tables that the role of a setup could neither create nor use.
pub(super) async fn support_tables(context: &Context) -> Checked {
    support::findings(context.sql().await?, &context.configured).await
}

/// Reports a changed sink or mode. A starting relay does that before it publishes.
pub(super) async fn changes(context: &Context) -> Checked {
    if !is_set_up(context).await? {
        return Ok(Vec::new());
    }
    if context.user == User::Check {
        destination::identify(&context.configured).await;
    }
    Ok(confirmation::review(context.sql().await?, &context.configured).await?.findings())
}

/// Reports the events that a topic without subscribers may have discarded.
pub(super) async fn discarded_events(context: &Context) -> Checked {
    discards::findings(context.sql().await?, &context.configured).await
}

/// Reports that the instance which reads the slot has another configuration.
pub(super) async fn active_instance(context: &Context) -> Checked {
    let difference = switch::active_instance(context.sql().await?, &context.configured).await?;
    Ok(Vec::from_iter(difference.map(|_| Profile::for_command())))
}

/// Without a slot or without leases, other checks already ask for `walpost init`.
async fn is_set_up(context: &Context) -> Result<bool, PostgresError> {
    if context.configured.is_polling() {
        return Ok(!context.inspected().await?.plan.creates(&Object::Table(RelayTable::Leases)));
    }
    Ok(context.inspection().await?.slot.is_some())
}

/// Names the relays that already publish an outbox of a new one.
pub(super) async fn other_relays(context: &Context) -> Checked {
    let creates_slot =
        !context.configured.is_polling() && context.newness.as_ref().is_some_and(|new| new.is_first_set_up);
    if creates_slot && let Some(error) = routes::abandoned_slot(context.sql().await?, &context.configured).await? {
        return Ok(vec![error]);
    }
    let tables = Vec::from_iter(context.configured.outboxes().iter().map(|outbox| outbox.table.clone()));
    let note = relays::publishers_of(context.sql().await?, &tables, Some(&context.configured)).await?;
    Ok(Vec::from_iter(note.map(|note| Finding::of(Severity::Note, "", note))))
}
