//! Step 6: reads the DLQ. After the claim, it includes the entries of other instances and of unanswered transactions.

use walpost_core::dlq::Inventory;
use walpost_core::port::DeadLetters;
use walpost_core::position::Checkpoint;
use walpost_postgres::client::sql;

use crate::backends::dlq::AnyDlq;
use crate::operations::recovering::backfill;
use crate::operations::recovering::backfill::Pending;
use crate::runtime::supervisor::Supervisor;
use crate::runtime::supervisor::decide::AttemptEnd;

use super::claim::Claimed;
use super::observe::Observed;

/// The relay knows every open dead letter.
pub(super) struct Inventoried {
    pub(super) observed: Observed,
    pub(super) checkpoint: Checkpoint,
    /// The backfill that must finish before streaming starts.
    pub(super) backfill: Option<Box<Pending>>,
    /// The DLQ store, if the policy uses one.
    pub(super) dlq_store: Option<AnyDlq>,
    pub(super) inventory: Inventory,
}

impl Supervisor {
    pub(super) async fn read_dlq(&mut self, claimed: Claimed) -> Result<Inventoried, AttemptEnd> {
        let Claimed { observed, checkpoint } = claimed;
        self.standby.close_dlq();
        let backfill = self.next_backfill(&observed.point.sql).await?;
        let (dlq_store, inventory) = self.take_inventory(backfill.is_none()).await?;
        Ok(Inventoried { observed, checkpoint, backfill, dlq_store, inventory })
    }

    async fn next_backfill(&self, sql: &sql::Session) -> Result<Option<Box<Pending>>, AttemptEnd> {
        let pending = backfill::pending(sql, &self.settings, false).await?;
        let pending: Vec<Pending> = pending.into_iter().collect::<Result<_, _>>().map_err(AttemptEnd::Unpublished)?;
        Ok(pending.into_iter().next().map(Box::new))
    }

    /// Opens the DLQ store and reads its inventory, if the policy uses one.
    async fn take_inventory(&self, will_stream: bool) -> Result<(Option<AnyDlq>, Inventory), AttemptEnd> {
        if !self.session_settings.dlq_policy.needs_store() {
            return Ok((None, Inventory::default()));
        }
        let mut dlq_store = self.open_dlq();
        // The rows of a backfill are older than the deferred ones, and go first.
        if will_stream {
            dlq_store.adopt(self.settings.all_outboxes()).await.map_err(|error| self.classify_dlq_error(error))?;
        }
        let has_queues = self.settings.has_topic_queues();
        dlq_store.open_topic_queues(has_queues).await.map_err(|error| self.classify_dlq_error(error))?;
        let inventory = dlq_store.inventory().await.map_err(|error| self.classify_dlq_error(error))?;
        Ok((Some(dlq_store), inventory))
    }
}
