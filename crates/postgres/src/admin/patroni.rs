//! Recognises a server that Patroni manages. Patroni drops inactive slots that its configuration does not list.

use walpost_core::diagnostics::finding::Finding;

use crate::admin::setup::{Plan, StepKind};
use crate::client::error::Error;
use crate::client::identifier::{SlotName, quote_literal};
use crate::client::sql::Session;

// Patroni keeps a session open as "Patroni" or "Patroni heartbeat". Every role can see application_name.
const IS_PATRONI: &str = "
SELECT EXISTS (SELECT FROM pg_stat_activity WHERE application_name IN ('Patroni', 'Patroni heartbeat', 'Patroni restapi'))";

/// Returns whether Patroni is connected to this server.
///
/// # Errors
/// The session has ended.
pub async fn is_present(session: &Session) -> Result<bool, Error> {
    session.query_value(IS_PATRONI, &[]).await
}

/// Returns a warning if Patroni manages the server. Patroni's configuration is not visible through SQL, so the warning
/// remains after the slot is listed.
///
/// # Errors
/// The session has ended.
pub async fn finding(session: &Session, slot: &SlotName) -> Result<Option<Finding>, Error> {
    let message = format!(
        "[patroni_may_drop_slot] Patroni manages this server and drops the slot \"{slot}\" while it is inactive, \
         for example during a restart, unless its configuration lists the slot under ignore_slots or slots (walpost \
         cannot read that configuration)"
    );
    let remedy = format!(
        "if patronictl show-config does not list the slot, run patronictl edit-config and add: \
         ignore_slots: [{{name: {slot}, type: logical}}]"
    );
    Ok(is_present(session).await?.then(|| Finding::warning("source.slot", message, remedy)))
}

// A pgoutput slot cannot be read without a publication, so no other consumer can be using it.
const IS_UNUSED: &str = "
SELECT EXISTS (SELECT FROM pg_replication_slots
               WHERE slot_name = $1 AND database = current_database() AND plugin = 'pgoutput' AND NOT active)
       AND NOT EXISTS (SELECT FROM pg_publication)";

/// Whether the slot looks like one that Patroni created from its `slots` setting: Patroni is present, the slot is
/// inactive, and the database has no publication yet. The caller must also know that no relay has a checkpoint for it.
///
/// # Errors
/// The session has ended.
pub async fn has_created(session: &Session, slot: &SlotName) -> Result<bool, Error> {
    Ok(is_present(session).await? && session.query_value(IS_UNUSED, &[&slot.as_str()]).await?)
}

/// Changes a plan that creates the slot into one that replaces Patroni's.
///
/// A slot cannot decode WAL that is older than its publication. Advancing it is not enough, because a transaction that
/// is open at that moment would still be decoded from its start. Both statements go in one request, which leaves
/// Patroni almost no time to create the slot again in between.
pub fn replace_slot(plan: &mut Plan, slot: &SlotName) {
    for step in plan.steps.iter_mut().filter(|step| step.kind == StepKind::Slot) {
        step.sql = format!("SELECT pg_drop_replication_slot({});\n{}", quote_literal(slot.as_str()), step.sql);
        step.reason =
            "replaces the unused slot that Patroni created, because a slot must be newer than its publication"
                .to_owned();
    }
}
