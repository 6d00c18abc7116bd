//! Creates a database with the reference outbox table, loads a backlog, and holds a slot that retains its WAL.

use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;

use anyhow::Result;
use walpost_testkit::failure::succeed;
use walpost_testkit::relay::{Config, Walpost};
use walpost_testkit::servers::Database;

use crate::joined;
use crate::testbed::Testbed;
use crate::workload::Shape;

pub(crate) const TABLE: &str = "public.outbox";
/// The publication of all outbox rows.
pub(crate) const PUBLICATION: &str = "outbox";
/// The shard publications, each with half of the keys.
pub(crate) const SHARDS: [&str; 2] = ["outbox_0", "outbox_1"];
/// The columns that each INSERT sets.
pub(crate) const COLUMNS: &str = "aggregatetype, aggregateid, type, payload";

/// The approximate number of events that one statement loads.
const SLICE: u32 = 5_000;

/// An outbox that is ready for relays. Dropping it drops the database and its slots.
#[derive(Debug)]
pub(crate) struct Outbox {
    pub(crate) database: Database,
}

/// An outbox with a backlog. Its events are numbered from 0.
#[derive(Debug)]
pub(crate) struct Backlog {
    pub(crate) outbox: Outbox,
    pub(crate) shape: Shape,
    /// An LSN after the last commit of the backlog.
    pub(crate) end: String,
}

impl Outbox {
    pub(crate) fn create(testbed: &Testbed) -> Result<Self> {
        Self::create_with(testbed, "")
    }

    /// Creates an outbox with the shard publications that `docs/scaling.md` describes.
    pub(crate) fn create_with_shards(testbed: &Testbed) -> Result<Self> {
        let publication = |(shard, name)| {
            format!(
                "CREATE PUBLICATION {name} FOR TABLE {TABLE}
                     WHERE ((hashtext(coalesce(aggregateid, '')) & 2147483647) % 2 = {shard})
                     WITH (publish = 'insert', publish_via_partition_root = true);"
            )
        };
        Self::create_with(testbed, &SHARDS.iter().enumerate().map(publication).collect::<String>())
    }

    /// Creates an outbox and runs `statements`. The template slot is created last, because a slot cannot be read
    /// through a publication that is newer than the slot.
    pub(crate) fn create_with(testbed: &Testbed, statements: &str) -> Result<Self> {
        // PostgreSQL's CPU time is measured over the sessions that have exited.
        let database = testbed.postgres.endpoint().fresh_database("bench")?.without_idle_session();
        let config = Config::new(&database.url(), PUBLICATION).outbox(TABLE, &[]).stdout();
        succeed(&Walpost::new(&testbed.walpost, &config)?, "init --with-outbox")?;
        database.psql(&format!(
            "SELECT pg_drop_replication_slot('{PUBLICATION}');
             CREATE TABLE other (LIKE {TABLE} INCLUDING ALL);
             {statements}
             SELECT pg_create_logical_replication_slot(current_database(), 'pgoutput');"
        ))?;
        Ok(Self { database })
    }

    /// Creates a slot that starts before the first row, by copying the template slot.
    pub(crate) fn create_slot(&self, name: &str) -> Result<()> {
        self.database.psql(&format!("SELECT pg_copy_logical_replication_slot(current_database(), '{name}')"))?;
        Ok(())
    }

    /// Loads a backlog of the default rows.
    pub(crate) fn load(self, shape: Shape) -> Result<Backlog> {
        self.load_rows(shape, &row(shape.payload_bytes, shape.topics))
    }

    /// Loads the backlog in slices, with one connection per CPU and at most four. `row` is like the result of [`row`].
    pub(crate) fn load_rows(self, shape: Shape, row: &str) -> Result<Backlog> {
        self.database.psql(&procedure(shape, row))?;
        let (slice, next) = (SLICE.next_multiple_of(shape.per_transaction), AtomicU32::new(0));
        let load = || -> Result<()> {
            while let first = next.fetch_add(slice, Ordering::Relaxed)
                && first < shape.events
            {
                let last = shape.events.min(first + slice) - 1;
                self.database.psql(&format!("SET synchronous_commit = off; CALL load({first}, {last})"))?;
            }
            Ok(())
        };
        let loaders = thread::available_parallelism().map_or(1, |cpus| cpus.get().min(4));
        thread::scope(|scope| {
            let loaders: Vec<_> = (0..loaders).map(|_| scope.spawn(load)).collect();
            loaders.into_iter().try_for_each(joined)
        })?;
        // The checkpoint flushes WAL and data now, so that the writes do not overlap a turn.
        let end = self.database.value("CHECKPOINT; SELECT pg_current_wal_lsn()")?;
        Ok(Backlog { outbox: self, shape, end })
    }
}

fn procedure(Shape { per_transaction, other_rows, .. }: Shape, row: &str) -> String {
    let events = format!("generate_series(start, least(start + {per_transaction} - 1, last)) AS n");
    format!(
        "CREATE PROCEDURE load(first int, last int) LANGUAGE plpgsql AS $$
         BEGIN
             SET plan_cache_mode = force_generic_plan;
             SET jit = off;
             FOR start IN first..last BY {per_transaction} LOOP
                 IF {other_rows} > 0 THEN
                     INSERT INTO other ({COLUMNS}) SELECT {row} FROM {events}, generate_series(1, {other_rows});
                 END IF;
                 INSERT INTO {TABLE} ({COLUMNS}) SELECT {row} FROM {events};
                 COMMIT;
             END LOOP;
         END $$"
    )
}

/// Returns SQL expressions for the [`COLUMNS`] of event `n`. Events cycle through 10,000 aggregates.
pub(crate) fn row(payload_bytes: u32, topics: u32) -> String {
    format!("'order' || n % {topics}, 'order-' || n % 10000, 'OrderPlaced', {}", payload(payload_bytes))
}

/// Returns the SQL expression for the payload of event `n`. A large payload consists of hashes, which neither
/// PostgreSQL nor lz4 can compress.
pub(crate) fn payload(payload_bytes: u32) -> String {
    let note = match payload_bytes {
        Shape::PAYLOAD_BYTES => "repeat('pearl ', 22)".to_owned(),
        bytes => format!(
            "(SELECT string_agg(encode(sha512(int4send(n) || int4send(part)), 'hex'), '') FROM generate_series(1, {bytes} / 128) AS part)"
        ),
    };
    format!("jsonb_build_object('n', n, 'customer', 'customer-' || n % 977, 'total', 4711, 'note', {note})")
}

/// Parses an event's number from its payload. The number comes first, because `jsonb` sorts the shortest key first.
pub(crate) fn number_of(payload: &[u8]) -> Option<usize> {
    let digits = payload.strip_prefix(br#"{"n": "#)?.split(|byte| *byte == b',').next()?;
    str::from_utf8(digits).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_event_number_from_payload() {
        assert_eq!(number_of(br#"{"n": 17, "note": "pearl"}"#), Some(17));
        assert_eq!(number_of(br#"{"n": "x", "note": "pearl"}"#), None);
        assert_eq!(number_of(b"17"), None);
    }
}
