//! Admits an instance only among those that share its sink type, table, key and ordering.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use tokio::time::sleep;
use walpost_core::poll::Grant;
use walpost_core::problem::lasting::log_finding;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql::Session;
use walpost_postgres::poll::join::{Conflict, SharedSettings, records_settings};
use walpost_postgres::poll::{Instance, PolledTable};

use crate::exit::CommandError;
use crate::operations::error::SetupError;
use crate::operations::setting_up::polled::{Polled, refuse_to_join};
use crate::telemetry::log;

const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// This instance's place among the instances of a table.
pub(super) struct Membership {
    pub(super) instance: Instance,
    settings: SharedSettings,
    /// Whether `walpost init` has added the column for the settings.
    can_record: Cell<bool>,
    conflict: RefCell<Option<Conflict>>,
}

/// A registered instance that this one must not join, unless it has crashed.
struct Obstacle {
    instance: String,
    expires_at: String,
    difference: String,
    refusal: CommandError,
}

impl Membership {
    /// Joins the running instances, or fails if one has other settings. Waits for one that has crashed to expire.
    pub(super) async fn start(polled: Polled<'_>, sql: &Session, table: &PolledTable) -> Result<Self, SetupError> {
        let membership = Self {
            instance: Instance::new(log::instance()),
            settings: polled.shared_settings(table),
            can_record: Cell::new(false),
            conflict: RefCell::new(None),
        };
        let mut last: Option<Obstacle> = None;
        while let Some(obstacle) = membership.try_start(sql, table).await? {
            match last.filter(|last| last.instance == obstacle.instance) {
                Some(last) if last.expires_at != obstacle.expires_at => return Err(obstacle.refusal.into()),
                Some(_) => {}
                None => tracing::info!(
                    code = "poll_join_waiting",
                    other = obstacle.instance,
                    difference = obstacle.difference,
                    until = obstacle.expires_at,
                    "an instance with other settings is registered; waiting to see whether it still runs"
                ),
            }
            last = Some(obstacle);
            sleep(RETRY_INTERVAL).await;
        }
        if let Some(finding) = polled.difference(sql, table).await? {
            // The relay's checks warn if the difference outlasts a rolling update.
            log_finding!(&finding.at_most(Severity::Note));
        }
        Ok(membership)
    }

    async fn try_start(&self, sql: &Session, table: &PolledTable) -> Result<Option<Obstacle>, PostgresError> {
        let Some(conflict) = self.join(sql, table).await? else { return Ok(None) };
        let refusal = refuse_to_join(&conflict);
        let Conflict { instance, difference, expires_at } = conflict;
        Ok(Some(Obstacle { instance, expires_at, difference, refusal }))
    }

    /// Performs a lease request. It fails while instances with other settings run, which can have started while this
    /// one was expired.
    pub(super) async fn lease(
        &self,
        sql: &Session,
        table: &PolledTable,
        released: &[u8],
        renewal_age: Duration,
    ) -> Result<Grant, SetupError> {
        self.conflict.replace(self.join(sql, table).await?);
        self.require()?;
        Ok(self.instance.renew(sql, table, released, renewal_age).await?)
    }

    /// Fails if the last lease request found a conflict. Unordered reads need no lease, so they must ask.
    pub(super) fn require(&self) -> Result<(), CommandError> {
        self.conflict.borrow().as_ref().map_or(Ok(()), |conflict| Err(refuse_to_join(conflict)))
    }

    async fn join(&self, sql: &Session, table: &PolledTable) -> Result<Option<Conflict>, PostgresError> {
        // After an error, look for the column again, because a failover may have lost it.
        if !self.can_record.take() && !records_settings(sql).await? {
            return Ok(None);
        }
        let conflict = self.settings.join(sql, table, &self.instance).await?;
        self.can_record.set(true);
        Ok(conflict)
    }
}
