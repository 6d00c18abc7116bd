//! Adopts the rows that an instance without their table has deferred. They become parked rows that are due for replay.

use walpost_core::dlq::admin::FOLLOWS;
use walpost_core::dlq::deferral::UNLISTED_PREFIX;
use walpost_core::router::adoption::Adoption;
use walpost_core::router::outbox::{self, Outbox};
use walpost_core::table::TableName;

use super::{DlqTable, MAX_MARKED_BYTES};
use crate::dlq::row::{self, field};
use crate::dlq::statements::{self, IS_ORDINARY};
use crate::dlq::{Error, text};

const BATCH: usize = 500;

const ADOPT: &str = "
UPDATE walpost.dead_letter AS entry
SET event_id = adopted.event_id, route = adopted.route, key = adopted.key, queue = sha256(adopted.queue_text),
    cause = 'parked', reason = NULL, state = 'replay', marked_by = $1, marked_at = NULL
FROM unnest($2::bigint[], $3::text[], $4::text[], $5::text[], $6::bytea[]) AS adopted (id, event_id, route, key, queue_text)
WHERE entry.id = adopted.id AND entry.id = ANY ($2) AND entry.state NOT IN ('drop', 'sent', 'dropped')";

impl DlqTable {
    /// Adopts the rows of these outboxes. Call it before the inventory, and while no other instance streams.
    ///
    /// # Errors
    /// The table cannot be read or written. Another call goes on with the remaining rows.
    pub async fn adopt(&mut self, outboxes: &[Outbox]) -> Result<(), Error> {
        let relay = self.relay.clone();
        // The rows that an earlier session has adopted are the parked ones without a record.
        let query = format!(
            "SELECT outbox_schema, outbox_table, array_agg(id ORDER BY id) FILTER (WHERE cause = 'route') AS ids
             FROM walpost.dead_letter
             WHERE relay = $1 AND {IS_ORDINARY}
               AND (starts_with(reason, $2) OR ($3 AND cause = 'parked' AND state = 'replay' AND topic IS NULL))
             GROUP BY outbox_schema, outbox_table"
        );
        let is_configured = self.deferral.is_configured;
        for row in self.execute(&[(&query, vec![&relay, &UNLISTED_PREFIX, &is_configured])]).await? {
            let table = row::outbox(&row)?;
            let Some(outbox) = outbox::of_table(outboxes, &table) else { continue };
            if let Some(ids) = field::<Option<Vec<i64>>>(&row, "ids")? {
                let mut adoption = self.begin_adoption(outbox, &table).await?;
                for batch in ids.chunks(BATCH) {
                    let mut last = Some(i64::MIN);
                    while let Some(after) = last {
                        last = self.adopt_some(&mut adoption, batch, after).await?;
                    }
                }
            }
            self.deferral.is_active = true;
            self.deferral.adopted.insert(table);
        }
        self.find_tables_in_wal_order(outboxes).await
    }

    /// Reads the queues that the table's other entries have, because the adopted rows must join them.
    async fn begin_adoption<'a>(&mut self, outbox: &'a Outbox, table: &TableName) -> Result<Adoption<'a>, Error> {
        let relay = self.relay.clone();
        let query = format!(
            "SELECT DISTINCT queue, outbox_schema, outbox_table, route, key FROM walpost.dead_letter
             WHERE (relay, outbox_schema, outbox_table) = ($1, $2, $3) AND {IS_ORDINARY}
               AND starts_with(reason, $4) IS NOT TRUE"
        );
        let mut adoption = Adoption::new(outbox);
        for row in self.execute(&[(&query, vec![&relay, &table.schema, &table.table, &UNLISTED_PREFIX])]).await? {
            // The inventory reports a damaged key.
            if let Ok(Some(parked)) = row::parking_key(&row, 0) {
                adoption.join(&parked.key, parked.route.as_deref());
            }
        }
        Ok(adoption)
    }

    /// Adopts as many of these entries after an ID as fit in memory, and returns the last one.
    async fn adopt_some(
        &mut self,
        adoption: &mut Adoption<'_>,
        batch: &[i64],
        after: i64,
    ) -> Result<Option<i64>, Error> {
        let charset = self.charset().await?;
        let query = statements::entries_within("ARRAY(SELECT id FROM unnest($1::bigint[]) AS id WHERE id > $2)");
        let mut ids: Vec<i64> = Vec::new();
        let mut event_ids = Vec::new();
        let mut routes = Vec::new();
        let mut keys = Vec::new();
        let mut queues = Vec::new();
        for row in self.execute(&[(&query, vec![&batch, &after, &MAX_MARKED_BYTES])]).await? {
            let mut entry = row::read_damaged(&row)?;
            adoption.adopt(&mut entry);
            let parked = entry.parking_key.as_ref();
            ids.push(field(&row, "id")?);
            event_ids.push(entry.event_id.as_ref().map(|id| text::write(id.as_bytes(), charset)));
            routes.push(parked.and_then(|parked| parked.route.as_ref()).map(|route| text::write(route, charset)));
            keys.push(parked.map(|parked| text::write(&parked.key, charset)));
            queues.push(parked.map(row::queue));
        }
        self.execute(&[(ADOPT, vec![&FOLLOWS, &ids, &event_ids, &routes, &keys, &queues])]).await?;
        Ok(ids.last().copied())
    }
}
