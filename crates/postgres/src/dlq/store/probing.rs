//! Offers deferred entries for replay. They get no mark, so a closed route causes no writes.

use std::time::Instant;

use walpost_core::dlq::DeadLetterId;
use walpost_core::dlq::deferral::{Deferral, SEPARATOR};
use walpost_core::time::Moment;

use super::{DlqTable, cause_for_probes};
use crate::dlq::Error;
use crate::dlq::row::field;
use crate::dlq::statements::{Blocking, IS_DEFERRED, IS_ORDINARY};

impl DlqTable {
    /// Sets whether the relay defers rows, and whether its policy lets rows overtake a failed one.
    #[must_use]
    pub fn deferring(self, is_configured: bool, is_overtaking: bool) -> Self {
        let deferral = Deferral { is_configured, is_active: is_configured, ..Deferral::default() };
        Self { deferral, is_overtaking, ..self }
    }

    /// Returns what the adoption and the first inventory have found.
    #[must_use]
    pub fn deferral(&self) -> Deferral {
        self.deferral.clone()
    }

    pub(super) fn blocking(&self) -> Blocking {
        if self.is_overtaking && self.deferral.is_active { Blocking::ExceptFailed } else { Blocking::All }
    }

    pub(super) async fn load_deferred(&mut self) -> Result<(), Error> {
        let relay = self.relay.clone();
        let query = format!(
            "SELECT min(reason) AS reason, array_agg(id) AS ids FROM walpost.dead_letter
             WHERE relay = $1 AND {IS_ORDINARY} AND {IS_DEFERRED} GROUP BY split_part(reason, '{SEPARATOR}', 1)"
        );
        let routes = self.execute(&[(&query, vec![&relay])]).await?;
        // The session learns this only once, and must park the same rows as the store.
        if self.opened_at.is_none() {
            self.opened_at = Some(Instant::now());
            self.deferral.is_active |= !routes.is_empty();
        }
        for route in &routes {
            let cause = cause_for_probes(route)?;
            for id in field::<Vec<i64>>(route, "ids")? {
                self.probes.add(DeadLetterId(id), &cause);
            }
        }
        Ok(())
    }

    /// Returns the IDs of the deferred entries to send now. Each is the head of its queue.
    pub(super) async fn due_deferred(&mut self, limit: usize) -> Result<Vec<i64>, Error> {
        let now = Moment::since_origin(self.opened_at.as_ref().map(Instant::elapsed).unwrap_or_default());
        let due: Vec<i64> = self.probes.due(limit, now).iter().map(|id| id.0).collect();
        let mut ready = Vec::new();
        if due.is_empty() {
            return Ok(ready);
        }
        let relay = self.relay.clone();
        let head = self.blocking().head_of("entry.queue");
        let query = format!(
            "SELECT due.id,
                    (SELECT queue IS NULL OR id = (SELECT id FROM {head} AS head) FROM walpost.dead_letter AS entry
                     WHERE entry.id = due.id AND state NOT IN ('sent', 'dropped') AND attempts > 0
                       AND {IS_DEFERRED}) AS is_head
             FROM unnest($2::bigint[]) AS due (id)"
        );
        for row in self.execute(&[(&query, vec![&relay, &due])]).await? {
            let id = field(&row, "id")?;
            match field(&row, "is_head")? {
                Some(true) => ready.push(id),
                Some(false) => self.probes.skip(DeadLetterId(id)),
                None => self.probes.forget(DeadLetterId(id)),
            }
        }
        Ok(ready)
    }
}
