//! Tracks which parked entries follow a failed one. Those keep their rows after they are sent, unlike those that follow
//! a deferred one. No column says which it is, and no index finds a queue's sent entries.

use std::collections::BTreeSet;

use tokio_postgres::Row;
use walpost_core::dlq::Cause;

use super::DlqTable;
use crate::dlq::Error;
use crate::dlq::row::field;
use crate::dlq::statements::{Blocking, HAS_FAILED, IS_ORDINARY};

/// The queues in which the last entry that left, apart from parked ones, had failed.
pub(super) type FailedQueues = BTreeSet<Vec<u8>>;

impl DlqTable {
    /// Finds the queues whose failed entry has left in an earlier session, before the parked ones.
    pub(super) async fn load_failed_queues(&mut self) -> Result<(), Error> {
        if !self.distinguishes_queues() {
            return Ok(());
        }
        let relay = self.relay.clone();
        let query = format!(
            "SELECT DISTINCT queue FROM walpost.dead_letter
             WHERE relay = $1 AND state IN ('sent', 'dropped') AND {HAS_FAILED} AND queue IS NOT NULL
               AND ended_at >= (SELECT min(first_at) FROM walpost.dead_letter
                                WHERE relay = $1 AND {IS_ORDINARY} AND cause = 'parked')"
        );
        for row in self.execute(&[(&query, vec![&relay])]).await? {
            self.failed_queues.insert(field(&row, "queue")?);
        }
        Ok(())
    }

    /// Notes an entry that is about to leave its queue.
    pub(super) fn note_leaving(&mut self, row: &Row, cause: &Cause) -> Result<(), Error> {
        let Some(queue) = field::<Option<&[u8]>>(row, "queue")? else { return Ok(()) };
        if cause.is_root() && self.distinguishes_queues() {
            self.failed_queues.insert(queue.to_vec());
        } else if *cause != Cause::Parked {
            self.failed_queues.remove(queue);
        }
        Ok(())
    }

    fn distinguishes_queues(&self) -> bool {
        self.deferral.is_active && self.blocking() == Blocking::All
    }
}
