//! Answers whether the stream had a break, and whether it is closed, for the relay and for every command.
//!
//! This module reads the records and the catalog, asks [`plan`], and applies its writes. It decides nothing itself.

pub(crate) mod checklist;
pub(crate) mod closing;
pub(crate) mod facts;
mod listing;
mod progress;
pub(crate) mod report;

pub(crate) use progress::{claim, take_over};
use walpost_core::continuity::{CatalogFacts, Entries, Occasion, OpenGap, Plan, Write, plan};
use walpost_core::problem::finding::Finding;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect;
use walpost_postgres::client::sql;
use walpost_postgres::continuity::{Applied, RecordStore, Stored};
use walpost_postgres::retention::attachments::Attachments;

use crate::config::Settings;

/// How often to plan again because another process has changed the records meanwhile.
const MAX_ATTEMPTS: usize = 20;

/// The inputs of a plan, apart from the database and the event.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Continuity<'a> {
    pub(crate) sql: &'a sql::Session,
    /// The settings, before their table patterns were expanded.
    pub(crate) settings: &'a Settings,
    /// The attached partitions that the stream includes, if its start is known.
    pub(crate) attachments: Option<&'a Attachments>,
    /// The entries of the relay's last check, for a role that cannot store them.
    pub(crate) remembered: Option<&'a Entries>,
    /// Whether to list the rows of every leaf, however long that takes. No stream waits for `init`.
    pub(crate) lists_all: bool,
}

/// A plan, and what it was made from.
#[derive(Debug)]
pub(crate) struct Planned {
    pub(crate) plan: Plan,
    pub(crate) stored: Stored,
    pub(crate) catalog: CatalogFacts,
}

impl Planned {
    /// Returns the entries after the plan's writes.
    pub(crate) fn entries(&self) -> Option<&Entries> {
        for write in &self.plan.writes {
            if let Write::StoreEntries(entries) = write {
                return Some(entries);
            }
        }
        self.stored.records.entries.as_ref()
    }
}

impl<'a> Continuity<'a> {
    /// Returns the inputs of a command.
    pub(crate) fn new(sql: &'a sql::Session, settings: &'a Settings) -> Self {
        Self { sql, settings, attachments: None, remembered: None, lists_all: false }
    }

    pub(crate) fn store(self) -> RecordStore<'a> {
        RecordStore { session: self.sql, relay: self.settings.name(), slot: self.settings.slot() }
    }

    /// Plans an event, and writes nothing.
    pub(crate) async fn preview(self, event: Occasion<'_>) -> Result<Planned, PostgresError> {
        for _ in 0..MAX_ATTEMPTS {
            let planned = self.read_and_plan(event).await?;
            // walpost's own SQL may have changed the publication and the records between the two reads.
            if planned.plan.notices.is_empty() || self.store().is_current(&planned.stored).await? {
                return Ok(planned);
            }
        }
        Err(keeps_changing())
    }

    /// Plans an event, and applies the writes. The caller then [lists](Self::list) the new ranges.
    pub(crate) async fn commit(self, event: Occasion<'_>) -> Result<Planned, PostgresError> {
        for _ in 0..MAX_ATTEMPTS {
            let planned = self.read_and_plan(event).await?;
            let applied = self.store().apply(&planned.stored, &planned.plan.writes, self.settings.all_outboxes());
            if applied.await? == Applied::All {
                return Ok(planned);
            }
        }
        Err(keeps_changing())
    }

    /// Plans an event, applies the writes, and lists the new ranges.
    pub(crate) async fn apply(self, event: Occasion<'_>) -> Result<Planned, PostgresError> {
        let planned = self.commit(event).await?;
        self.list(&planned).await?;
        Ok(planned)
    }

    async fn read_and_plan(self, event: Occasion<'_>) -> Result<Planned, PostgresError> {
        let mut stored = Box::pin(self.store().read()).await?;
        if !stored.keeps_gaps {
            stored.records.entries = self.remembered.cloned();
        }
        let catalog = Box::pin(self.read_catalog(&mut stored.records, event)).await?;
        Ok(Planned { plan: plan(&stored.records, &catalog, event), stored, catalog })
    }
}

/// Applies an event of a command.
pub(crate) async fn apply(
    sql: &sql::Session,
    settings: &Settings,
    event: Occasion<'_>,
) -> Result<Planned, PostgresError> {
    Box::pin(Continuity::new(sql, settings).apply(event)).await
}

/// Returns whether a relay is streaming, and so watches the catalog.
pub(crate) async fn is_watched(sql: &sql::Session, settings: &Settings) -> Result<bool, PostgresError> {
    Ok(inspect::slot_state(sql, settings.slot()).await?.is_some_and(|slot| slot.active_pid.is_some()))
}

/// Returns the open gaps, also those that no relay has recorded yet. It writes nothing.
pub(crate) async fn open_gaps(sql: &sql::Session, settings: &Settings) -> Result<Vec<OpenGap>, PostgresError> {
    let event = Occasion::Inspection { is_watched: is_watched(sql, settings).await? };
    Ok(Continuity::new(sql, settings).preview(event).await?.plan.gaps)
}

/// Like [`open_gaps`], and records them.
pub(crate) async fn record_gaps(sql: &sql::Session, settings: &Settings) -> Result<Planned, PostgresError> {
    apply(sql, settings, Occasion::Inspection { is_watched: is_watched(sql, settings).await? }).await
}

/// Warns of the rows that the relay would miss if it took over the slot now. It writes nothing.
pub(crate) async fn foresee_adoption(sql: &sql::Session, settings: &Settings) -> Result<Vec<Finding>, PostgresError> {
    let is_watched = is_watched(sql, settings).await?;
    let planned = Continuity::new(sql, settings).preview(Occasion::Inspection { is_watched }).await?;
    Ok(report::adoptions(&planned.plan.notices, is_watched))
}

fn keeps_changing() -> PostgresError {
    PostgresError::Unexpected { what: "the relay's records", value: "another process keeps changing them".to_owned() }
}
