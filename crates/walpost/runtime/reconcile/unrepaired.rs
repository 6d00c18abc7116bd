//! Remembers the events that a scheduled reconciliation found missing, until they are in their topics.
//!
//! They would otherwise leave its window, or be pruned. An unfinished entry of `walpost.history` keeps them across a
//! restart, so the field names of [`Unrepaired`] are part of that table's format.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use walpost_core::time::Timestamp;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::objects::RelayTable;
use walpost_postgres::own_records::history;

use crate::compare::{Kind, Report};
use crate::config::Settings;
use crate::operations::history::{Audit, connect};

const OPERATION: &str = "missing events";

/// The most event IDs that are remembered.
const MAX_IDS: usize = 1000;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Unrepaired {
    /// The start of the window in which the first one was found, in microseconds since 2000.
    since: Option<i64>,
    pub(super) ids: BTreeSet<String>,
    /// The ID of the entry.
    #[serde(skip)]
    pub(super) entry: Option<i64>,
}

impl Unrepaired {
    /// Returns the start of a window that includes them.
    pub(super) fn widen(&self, since: Timestamp) -> Timestamp {
        self.since.map_or(since, |first| since.min(Timestamp::from_postgres_micros(first)))
    }

    /// Reads the entry, which another instance may have written or an operator may have deleted.
    pub(super) async fn load(&mut self, settings: &Settings) -> Result<(), PostgresError> {
        let sql = connect(settings.connection()).await?;
        if !RelayTable::History.is_usable(&sql).await? {
            return Ok(());
        }
        *self = Self::default();
        if let Some(entry) = history::latest(&sql, settings.name(), OPERATION).await?
            && let Some(json) = history::progress(&sql, settings.name(), entry.id).await?
        {
            *self = Self { entry: Some(entry.id), ..serde_json::from_str(&json).unwrap_or_default() };
        }
        Ok(())
    }

    /// Stores the result of a comparison. `not_found` has the remembered IDs without a row and a record.
    pub(super) async fn update(
        &mut self,
        settings: &Settings,
        since: Timestamp,
        report: &Report,
        not_found: &BTreeSet<String>,
    ) -> Result<(), PostgresError> {
        let unverifiable = report.ids(Kind::Unverifiable).filter(|id| self.ids.contains(*id));
        self.ids =
            not_found.iter().chain(unverifiable).chain(report.ids(Kind::Missing)).take(MAX_IDS).cloned().collect();
        let is_repaired = self.ids.is_empty();
        self.since = (!is_repaired).then(|| since.postgres_micros());
        let sql = connect(settings.connection()).await?;
        if self.entry.is_none() && !is_repaired && RelayTable::History.is_usable(&sql).await? {
            let subject = format!(
                "{}, found by a scheduled reconciliation since {}",
                settings.outbox_names(),
                since.to_rfc3339()
            );
            self.entry = Some(history::begin(&sql, Audit::new(settings, None, &[]).start(OPERATION, &subject)).await?);
        }
        let Some(entry) = self.entry else { return Ok(()) };
        let json = serde_json::to_string(self).ok().filter(|_| !is_repaired);
        history::update(&sql, entry, self.ids.len() as u64, json.as_deref(), is_repaired).await
    }
}
