//! Checks whether the slot survives a failover, and whether commits can wait for the relay.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;

use crate::admin::failover::{FIRST_VERSION, Failover};
use crate::admin::synchronous;
use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::sql::Session;

/// Returns the findings about failover slots. `is_enabled` is the value of `source.failover`.
#[must_use]
pub fn failover(found: &Failover, is_enabled: bool) -> Vec<Finding> {
    let Failover { version, is_failover_slot, standbys, waits_for } = found;
    let mut findings = Vec::new();
    if !is_enabled {
        if *version >= FIRST_VERSION && *standbys > 0 && *is_failover_slot == Some(false) {
            let message = "the server has database replicas, but the slot is not a failover slot, so it will be \
                           missing after a failover";
            let remedy = Hint::new("set source.failover = true and run: ")
                .walpost("init")
                .text("; otherwise, after a failover run: ")
                .walpost("repair");
            findings.push(Finding::note(codes::SLOT_NOT_ON_STANDBYS, "source.failover", message, remedy));
        }
        return findings;
    }
    if *version < FIRST_VERSION {
        return vec![failover_unsupported(*version)];
    }
    if *is_failover_slot == Some(false) {
        let message = "the slot is not a failover slot";
        findings.push(Finding::error(
            codes::SLOT_FAILOVER_OFF,
            "source.failover",
            message,
            Hint::new("stop the relay and run: ").walpost("init").text(", which turns it into one"),
        ));
    }
    if *standbys > 0 && waits_for.trim().is_empty() {
        let message = "logical replication does not wait for the database replicas, so a failover can lose rows that \
                       were already published and reuse their LSNs for other rows";
        let remedy = Hint::new("run: ")
            .sql("ALTER SYSTEM SET synchronized_standby_slots = 'SLOT_NAMES'")
            .text(" with the physical slots of the database replicas that can be promoted, then ")
            .sql("SELECT pg_reload_conf()");
        findings.push(Finding::warning(
            codes::STANDBYS_NOT_SYNCHRONIZED,
            "synchronized_standby_slots",
            message,
            remedy,
        ));
    }
    findings
}

pub(crate) fn failover_unsupported(version: i32) -> Finding {
    let major = version / 10_000;
    let minor = version % 10_000;
    let message = format!("failover slots need PostgreSQL 17 or later, but the server is PostgreSQL {major}.{minor}");
    let remedy = Hint::new("set source.failover = false; after a failover run: ")
        .walpost("repair")
        .text(", which fills the gap from the outbox tables");
    Finding::error(codes::FAILOVER_SLOTS_UNSUPPORTED, "source.failover", message, remedy)
}

/// Returns the warning for a server that Patroni manages.
#[must_use]
pub fn patroni(slot: &SlotName) -> Finding {
    let message = format!(
        "Patroni manages this server and drops the slot \"{slot}\" while it is inactive, for example during a restart, \
         unless its configuration lists the slot under ignore_slots or slots (walpost cannot read that configuration)"
    );
    let remedy = format!(
        "if patronictl show-config does not list the slot, run patronictl edit-config and add: ignore_slots: [{{name: \
         {slot}, type: logical}}]"
    );
    Finding::warning(codes::PATRONI_MAY_DROP_SLOT, "source.slot", message, remedy)
}

/// Returns a warning if `synchronous_standby_names` lists the relay's `application_name`.
pub async fn synchronous_name(session: &Session) -> Result<Option<Finding>, Error> {
    synchronous::listed_name(session).await
}
